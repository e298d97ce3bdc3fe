"""Accept the present code for the runs of experiments, after an edit that does not affect their results."""

from collections.abc import Callable, Collection

from harness.core.errors import ConfigError
from harness.core.text import Say, pluralize
from harness.planning.plan import list_runs, name_runs
from harness.specs.base import RunSpec
from harness.study.mlflow_sync import update_mlflow
from harness.study.resolved import ResolvedStudy
from harness.study.stages import list_and_warn, require_runs
from harness.tracking.accepted_code import store_acceptance
from harness.tracking.cleanup import explain_write_error
from harness.tracking.code_version import (
    CODE_FOLDER,
    DATASET_FACTS,
    UNKNOWN_FILES,
    current_commit,
    find_changed_files,
    make_acceptance,
    name_files,
)
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results


def accept_changed_runs(resolved: ResolvedStudy, reason: str, say: Say, confirm: Callable[[], bool]) -> None:
    """Accept the present code for each run that other code has computed. Outdated and running runs are left out."""
    require_runs(resolved, "accept")
    table_specs = resolved.requested
    store = resolved.site.store
    if not reason.strip():
        raise ConfigError("--reason is empty", "say why the change does not affect the results")
    specs: dict[str, RunSpec] = {}
    for table_spec in table_specs:
        specs |= table_spec.runs()

    results = Results(store)
    commit = current_commit()
    changed = []
    files: set[str] = set()
    for run in list_runs(table_specs, store):
        record = results.record(run.key)
        if record is None:
            continue
        # a report with `--from` has only the digests, so it also notices a new file that nothing imports
        has_other_digest = run.status in FINISHED_STATES and find_changed_files(record, specs, None)
        if run.changed_files or has_other_digest:
            changed.append((run, make_acceptance(record, specs, store, reason.strip(), commit)))
            files.update(run.changed_files)
    _refuse_changed_data(files)
    if not changed:
        problem = "nothing to accept: the harness's code is unchanged or already accepted for these runs"
        limits = "changed data, methods and transforms need new runs"
        raise ConfigError(problem, f"{limits}; if the weights come from another experiment, name that one")

    say(f"runs: {name_runs([run for run, _ in changed])}")
    if named := sorted({file for _, acceptance in changed for file in acceptance.files}):
        say(f"all of these have changed since: {', '.join(named)}")
    if not confirm():
        raise ConfigError("nothing was accepted", "if none of these changes affects the results, add --yes")
    with explain_write_error(store):
        for run, acceptance in changed:
            store_acceptance(store, run.key, acceptance)
    say(f"accepted the present code for {pluralize(len(changed), 'run')}")
    list_and_warn(table_specs, resolved.site)
    update_mlflow(resolved.site)


def _refuse_changed_data(files: Collection[str]) -> None:
    if facts := [name for name in files if name.startswith(DATASET_FACTS)]:
        problem = f"{name_files(facts)} have changed, and changed data cannot be accepted"
        raise ConfigError(problem, "repeat the runs with `run --redo-changed`")
    if UNKNOWN_FILES in files:
        problem = f"the folder `{CODE_FOLDER}` of the results no longer says what has changed, so it may be the data"
        raise ConfigError(problem, "restore this folder, or repeat the runs with `run --redo-changed`")
