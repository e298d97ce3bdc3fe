"""Repeat the runs that were computed by code that has changed since, for `--redo-changed`."""

from collections.abc import Callable

from harness.config.experiment.definition import name_owner
from harness.core.errors import ConfigError
from harness.core.text import Say, pluralize
from harness.planning.estimate import format_hours
from harness.planning.plan import Plan, name_runs
from harness.planning.site import Site
from harness.tracking.cleanup import retire_runs
from harness.tracking.code_version import find_all_changed_files
from harness.tracking.results import Results


def announce_changed_runs(plan: Plan, site: Site, say: Say) -> set[str]:
    """Print the cost of repeating the runs whose code has changed, even if it was accepted; return their keys."""
    changed = {run.key for run in plan.runs if run.changed_files}
    records = Results(site.store).list_records(
        run.key for run in plan.runs if run.status not in ("running", "outdated")
    )
    accepted = {
        record.key for record in records if record.accepted and find_all_changed_files(record, plan.specs, site.store)
    }
    if overridden := accepted - changed:
        say(f"--redo-changed overrides `accept-code` for {pluralize(len(overridden), 'run')}")
    changed |= accepted
    again = [run for run in plan.runs if run.key in changed or (run.finished and changed.intersection(run.spec.needs))]
    if not again:
        return set()
    device_hours = sum(run.cost.device_hours for run in again)  # an interrupted run starts again too
    hours = f"{format_hours(device_hours)} {plan.speeds.machine.device} hours"
    say(f"runs to repeat: {name_runs(again)} (about {hours}); their evaluations in other tables are retired too")
    return changed


def retire_changed_runs(plan: Plan, site: Site, say: Say, confirm: Callable[[], bool]) -> set[str]:
    """Announce the runs whose code has changed; if confirmed, retire them and return their keys."""
    changed = announce_changed_runs(plan, site, say)
    if not changed:
        return set()
    if not confirm():
        raise ConfigError("nothing was retired or repeated", "use --yes to skip the confirmation")
    retire_runs(site.store, changed, "its code has changed since then")  # with their evaluations
    names = dict.fromkeys(name_owner(table_spec.name) for table_spec in plan.table_specs)
    say(f"until they have been repeated, `harness clean --restore {' '.join(names)}` restores these runs")
    return changed
