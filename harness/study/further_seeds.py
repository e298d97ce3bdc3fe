"""Tell the user about finished seeds that a table does not show."""

import shlex
from collections import defaultdict
from collections.abc import Iterator

from harness.config.experiment.definition import name_owner
from harness.config.experiment.naming import has_default_name
from harness.config.saving import read_same_runs
from harness.core.text import mask_address
from harness.reporting.requested import count_available_seeds
from harness.study.resolved import ResolvedStudy
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results


def mention_further_seeds(resolved: ResolvedStudy, results: Results) -> Iterator[str]:
    """Yield the command that shows the seeds which have finished beyond those of the requested tables."""
    requested = set(map(name_owner, resolved.tables))  # a final table takes its seeds from its sweep
    names_by_command = defaultdict[tuple[int, str], list[str]](list)
    for table_spec in resolved.table_specs:
        experiment = resolved.experiments[table_spec.table_id]
        if table_spec.table_id not in requested or experiment.search:
            continue
        if not any(results.seed_state(cell_seed) in FINISHED_STATES for cell_seed in table_spec.cell_seeds):
            continue
        count = count_available_seeds(table_spec, results)
        if count == len(table_spec.seeds):
            continue
        if experiment.is_packaged:
            names_by_command[count, f" --profile {resolved.profile}"].append(experiment.name)
        elif experiment.origin.kind == "exported" or read_same_runs(experiment):
            is_renamed = has_default_name(experiment) and experiment.origin.kind != "exported"
            option = "" if is_renamed else f" --name {experiment.name}-{count}seeds"
            names_by_command[count, option].append(experiment.name)
        else:
            yield f"{count} seeds of {experiment.name} have finished; --seeds {count} shows them"
    source = f" --from {shlex.quote(mask_address(resolved.source.address))}" if resolved.source else ""
    for (count, option), names in names_by_command.items():
        command = f"harness report {' '.join(dict.fromkeys(names))} --seeds {count}{option}{source}"
        yield f"{count} seeds have finished; `{command}` shows them"
