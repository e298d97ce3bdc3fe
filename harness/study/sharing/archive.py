"""Export all runs, with the definitions of the saved experiments, to a results file."""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from harness.config.experiment.reading import (
    saved_names,
)
from harness.config.site_settings import home_folder
from harness.core.errors import ConfigError
from harness.core.text import escape_controls, join_words, pluralize, print_notice
from harness.planning.site import read_site
from harness.study.sharing.packing import pack_definitions
from harness.tracking.code_version import current_commit
from harness.tracking.records import RecordError
from harness.tracking.results import Results, read_results
from harness.tracking.results_file import ResultsFile, write_results_file


def export_results(file: Path) -> int:
    """Export all runs and the definitions of custom experiments to one file; return the number of runs."""
    site = read_site()
    keys = site.store.keys()
    if not keys:
        raise ConfigError(f"{site.home} has no runs to export", "set HARNESS_HOME to your results directory")
    definitions = pack_definitions(saved_names())
    results = read_results(site.store, keys, warn=print_notice)
    _refuse_other_archive(file, results, definitions)
    for key in keys:
        if results.record(key) is not None:
            continue
        with suppress(RecordError):  # a corrupt record was already reported, and retrying would not help
            if site.store.read(key):
                raise ConfigError(f"the record of {key} could not be read, so nothing was exported", "try again")
    try:
        return write_results_file(file, results, keys, current_commit(), definitions)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written ({error.strerror})", "name another file") from None


def _refuse_other_archive(file: Path, results: Results, names: Collection[str]) -> None:
    """Raise ConfigError if an export would replace a results file that has other results or experiments."""
    try:
        archive = ResultsFile(file)
    except ConfigError:  # there is none, or it is damaged
        return
    runs = []
    for theirs in archive.list_records(archive.keys()):
        ours = results.record(theirs.key)
        if ours is None or (theirs.state == "done" and theirs.started_unix_s != ours.started_unix_s):
            runs.append(theirs.key)
    lost = [pluralize(len(runs), "run")] if runs else []
    lost += [f"the experiment {escape_controls(name)}" for name in archive.definitions() if name not in names]
    if lost:
        problem = f"{file} has {join_words(lost)} that an export of {home_folder()} would lose"
        raise ConfigError(problem, "name another file with --out, or delete that file first")
