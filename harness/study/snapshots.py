"""Validate `--snapshot-every`, and warn about runs that finished without the requested snapshots."""

from collections.abc import Sequence

from harness.config.expansion.table_spec import TableSpec
from harness.core.text import pluralize, print_notice
from harness.planning.plan import NeededRun, run_title
from harness.tracking.records import RunsFolder
from harness.tracking.snapshots import list_snapshots, suggest_training_again


def refuse_useless_snapshots(table_specs: Sequence[TableSpec]) -> None:
    """Raise ConfigError if snapshots are requested, but no pretraining run is long enough to have any."""
    requesting = [table_spec for table_spec in table_specs if table_spec.experiment.snapshot_every]
    lengths = []
    for table_spec in requesting:
        pretrainings = [cell_seed.pretraining for cell_seed in table_spec.cell_seeds if cell_seed.pretraining]
        if any(map(table_spec.list_snapshot_epochs, pretrainings)):
            return
        lengths += [spec.schedule.epochs for spec in pretrainings]
    if not requesting:
        return
    experiment = requesting[0].experiment
    problem = "nothing is pretrained, so there is no encoder to save; leave it out"
    if lengths:
        longest = f"the longest run has {pluralize(max(lengths), 'epoch')} with the {requesting[0].profile} profile"
        problem = f"{experiment.snapshot_every} gives no snapshot, because {longest}; lower it, or use 0 for none"
    raise experiment.error("snapshot_every", problem)


def warn_of_missing_snapshots(needed: Sequence[NeededRun], store: RunsFolder) -> None:
    """Warn about finished runs that lack requested snapshots, since finished runs are not repeated automatically."""
    for run in needed:
        if not run.snapshot_epochs or not (run.status == "done" or run.only_rescores):
            continue
        missing = set(run.snapshot_epochs) - set(list_snapshots(store.attempt_folder(run.key)))
        if missing:
            count = f"{len(missing)} of the {len(run.snapshot_epochs)} requested snapshots"
            print_notice(f"{run_title(run)} has finished without {count}; {suggest_training_again(run.key)}")
