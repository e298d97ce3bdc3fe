"""Write docs/catalogue.md: the question, command, data and predicted cost of every table and figure."""

import tempfile
from pathlib import Path

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import read_table, table_ids
from harness.core.paths import project_root
from harness.planning.compile_time import add_compile_time
from harness.planning.cost import UNMEASURED_SLOWDOWN, MachineSpeeds
from harness.planning.machines import read_machines
from harness.planning.plan import make_plan, total_device_hours
from harness.reporting.figures.papers import FIGURES
from harness.study.targets import is_byol_table
from harness.tracking.records import RunsFolder

INTRODUCTION = """\
# Catalogue of tables

<!-- `python -m tools.site.catalogue` writes this page, and `make docs` calls it. -->

Each command trains any missing runs and prints the table. The default [profile](profiles.md), `laptop`, is small and
needs no downloads. Add `PROFILE=imagenet` for the paper's scale. Tables are numbered as in the BYOL paper; `raft` is
the follow-up paper RAFT (Shi et al. 2020). The other names are experiments that the papers only mention or plot.
Rows of other methods are [only quoted](protocol.md#results-quoted-from-the-paper).

The [data](data.md#public-datasets), seeds and hours are for the paper's scale. **The hours are predictions** from
`harness plan NAME --profile imagenet --gpu h100`. Tables share many runs, so `make tables` (Tables 1-22) takes only
{tables} H100-hours, and `make all` (with the other tables and the figures) takes {everything}.

## Tables

| command | question | data | seeds | H100-hours |
| --- | --- | --- | --- | --- |"""

FIGURES_HEAD = """
`make table6` (the augmentations) and `make table10` (the sizes of the datasets) train nothing.

## Figures

| command | shows | uses the runs of tables |
| --- | --- | --- |"""


def compose_catalogue() -> str:
    """Return the page. It does not depend on the runs, the GPU or the loader of the machine that writes it."""
    speeds = MachineSpeeds(read_machines()["h100"])
    all_runs = {}
    byol_runs = {}
    rows = []
    with tempfile.TemporaryDirectory() as empty:
        for table in table_ids():
            table_spec = expand_table(table, "imagenet")
            runs = add_compile_time(make_plan([table_spec], RunsFolder(Path(empty)), speeds)).runs
            all_runs.update({run.key: run for run in runs})
            if is_byol_table(table):
                byol_runs.update({run.key: run for run in runs})
            datasets = ", ".join(dict.fromkeys(run.dataset for run in runs))
            hours = format_range(total_device_hours(runs))
            question = read_table(table).display.question
            rows.append(f"| `make table{table}` | {question} | {datasets} | {len(table_spec.seeds)} | {hours} |")

    introduction = INTRODUCTION.format(
        tables=format_range(total_device_hours(byol_runs.values())),
        everything=format_range(total_device_hours(all_runs.values())),
    )
    lines = [introduction, *rows, FIGURES_HEAD]
    for name, figure in FIGURES.items():
        lines.append(f"| `make figure{name}` | {figure.caption} | {', '.join(figure.cell_ids)} |")
    return "\n".join(lines) + "\n"


def format_range(hours: float) -> str:
    """Return the range that `harness plan` predicts, with two significant digits."""
    low = float(f"{hours:.2g}")
    high = float(f"{hours * UNMEASURED_SLOWDOWN:.2g}")
    return f"{low:,g} to {high:,g}"


if __name__ == "__main__":
    (project_root() / "docs" / "catalogue.md").write_text(compose_catalogue(), encoding="utf-8")
