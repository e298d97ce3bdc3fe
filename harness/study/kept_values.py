"""Warn if an experiment that moves to another profile keeps values that were chosen for its former scale."""

from collections import defaultdict

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment
from harness.config.experiment.labels import spell_value
from harness.config.settings.layers import select_literal
from harness.core.text import escape_controls, print_notice


def warn_of_kept_values(table_spec: TableSpec, target: Experiment) -> None:
    """Name the values that a copy of `target` keeps, although the new profile gives BYOL others than the old one."""
    experiment = table_spec.experiment
    if not (target.profile and experiment.profile) or target.profile == experiment.profile:
        return
    before, now = (_list_byol_settings(profile) for profile in (target.profile, experiment.profile))
    kept, chosen = [], []
    ranges = target.search.over if target.search else {}
    for setting, stated in _list_stated_values(table_spec).items():
        if setting in now and now[setting] != before.get(setting) and now[setting] not in stated:
            values = [ranges[setting]] if setting in ranges else stated
            kept.append(f"{experiment.spell(setting)}={','.join(dict.fromkeys(map(spell_value, values)))}")
            chosen.append(f"{experiment.spell(setting)}={spell_value(now[setting])}")
    if kept:
        problem = f"Warning: this keeps {' '.join(kept)} from the {target.profile} profile's experiment"
        usual = f"for BYOL with LARS, the {experiment.profile} profile has {' '.join(chosen)}"
        remedy = "To scale up, repeat the original command with the new --profile, and values for that scale"
        print_notice(escape_controls(f"{experiment.name}: {problem}; {usual}. {remedy}."))


def _list_byol_settings(profile: str) -> dict[str, object]:
    return dict(expand_table("5b", profile, seeds=1, cell_id="byol").cells[0].settings)


def _list_stated_values(table_spec: TableSpec) -> dict[str, list[object]]:
    """Return the values that the user's files give to each setting. Those of the present command are meant."""
    values = defaultdict[str, list[object]](list)
    for cell in table_spec.trained_cells:
        for setting, assignment in (select_literal(cell.effects.requested) | cell.declared.overrides).items():
            if not assignment.where.is_option:
                values[setting].append(assignment.value)
    return values
