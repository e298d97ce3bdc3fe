"""Compare the numbers in the README and the pages with the recorded runs in docs/results/."""

import csv
import json
import re
from pathlib import Path
from statistics import fmean

import pandas as pd
import pytest

import harness
from bench.lightly_recipe.summary import summarize
from harness.cli import main
from harness.reporting.figures.papers import FIGURES
from harness.reporting.formats.markdown import escape_markdown
from harness.reporting.formats.notes import describe_origin
from harness.study.resolved import resolve_findings
from harness.tracking.results_file import ResultsFile
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.recorded_runs import RECORDED, export_table_5
from tools.site.results import compose_page, draw_figures

RESULTS = CHECKOUT / "docs" / "results"


def read_rows(page: Path) -> str:
    """Return the lines of a page's tables."""
    return "\n".join(line for line in page.read_text().splitlines() if line.startswith("|"))


@pytest.mark.usefixtures("real_laptop_profile")
def test_the_table_of_the_quickstart_is_the_recorded_one(own_checkout: Path) -> None:
    assert main(["report", "5b", "--seeds", "3", "--from", str(RESULTS / "laptop.json.gz")]) == 0
    table = own_checkout / "tables" / "built" / "laptop-3seeds-from-laptop" / "table5b.md"
    assert read_rows(table) in read_rows(CHECKOUT / "docs" / "quickstart.md")


@pytest.mark.usefixtures("real_laptop_profile")
def test_the_page_has_every_table_figure_and_finding_of_the_recorded_runs() -> None:
    study = harness.Study("all", source=RESULTS / "laptop.json.gz")
    report = study.report()
    drawings = draw_figures(study, report)
    page = compose_page(report, drawings)
    assert page.count(escape_markdown(describe_origin(*report.tables.values()))) == 1
    assert page == (RESULTS / "laptop" / "README.md").read_text(), "run `make docs`"
    assert [drawing.figure for drawing in drawings] == list(FIGURES)
    for name, table in report.tables.items():
        for number in table.expected_numbers:
            assert number.status == "complete", name

    three_seeds = harness.Study(["findings", "5b"], seeds=3).resolved.table_specs
    shown = {key for table_spec in (*study.resolved.table_specs, *three_seeds) for key in table_spec.runs()}
    assert shown.issuperset(ResultsFile(RESULTS / "laptop.json.gz").keys()), "every recorded seed is shown"
    (findings,) = (path for path in report.files if path.name == "findings.csv")
    assert {row["seeds"] for row in csv.DictReader(findings.read_text().splitlines())} == {"3"}


@pytest.mark.usefixtures("own_checkout")
def test_a_report_from_a_file_shows_its_own_seeds_and_mentions_further_ones() -> None:
    report = harness.Study("1a", source=RECORDED).report()
    assert {number.seeds for number in report.tables["1a"].expected_numbers} == {1}
    assert mentions(report.lines[-1], "--seeds 3", "--from")
    assert set(harness.results("1a", seeds=3, source=RECORDED)["seed"]) == {0, 1, 2}


def test_recorded_seeds_of_other_cells_do_not_make_a_finding_incomplete(own_checkout: Path) -> None:
    """Table 16 shares its BYOL baseline with Table 5b, so only that cell has three seeds in this file."""
    file = export_table_5(own_checkout)
    findings = resolve_findings(harness.Study("findings", source=file).resolved, ResultsFile(file))
    seeds = {one.table_id: len(one.seeds) for one in findings.table_specs}
    assert (seeds["5b"], seeds["16"]) == (3, 1)


def test_the_results_on_photographs(own_checkout: Path) -> None:
    """Check that the table and curves in docs/results/ are those of cpu-evening.json.gz; `make docs` updates them."""
    scale = ["--profile", "cpu-evening", "--seeds", "1"]
    assert main(["report", "5b", "figurecollapse", *scale, "--from", str(RESULTS / "cpu-evening.json.gz")]) == 0
    built = own_checkout / "tables" / "built" / "cpu-evening-1seed-from-cpu-evening"
    # the SVG file is left out, because it depends on the version of matplotlib
    for path in (*built.rglob("table5b.*"), built / "figurecollapse.csv"):
        assert path.read_bytes() == (RESULTS / path.name).read_bytes(), f"{path.name} is out of date; run `make docs`"
    assert read_rows(built / "table5b.md") in (RESULTS / "README.md").read_text()


def test_the_findings_on_photographs(own_checkout: Path) -> None:
    """Check that the page's findings, lengths and search have the numbers of cpu-evening.json.gz, and of the paper."""
    names = ["5b", "17", "length"]
    scale = ["--profile", "cpu-evening", "--seeds", "1"]
    assert main(["report", *names, *scale, "--from", str(RESULTS / "cpu-evening.json.gz")]) == 0
    page = (RESULTS / "README.md").read_text()

    def read_column(table: str, column: str) -> dict[str, float]:
        (path,) = own_checkout.glob(f"**/*-from-cpu-evening/supporting/{table}.details.csv")
        rows = [row for row in csv.DictReader(path.read_text().splitlines()) if row["metric"] == "linear.top1"]
        return {row["cell"]: float(row[column]) for row in rows if row[column]}

    def compute_findings(column: str) -> list[str]:
        variants = read_column("table5b", column)
        views = read_column("table17", column)
        methods = ("byol", "simclr")
        return [
            f"{max(top1 for cell, top1 in variants.items() if cell.endswith('beta0')):.1f}",
            " ".join(f"{views[f'{name}_crop_only'] - views[f'{name}_baseline']:+.1f}" for name in methods),
            " ".join(f"{variants[name]:.1f}" for name in methods),
            f"{variants['pred_ema_beta1'] - variants['byol']:+.1f}",
            f"{variants['nopred_ema_beta1'] - variants['simclr']:+.1f}",
        ]

    only_numbers = "|".join(" ".join(re.findall(r"[-+]?\d+\.\d+", entry)) for entry in page.split("|"))
    for paper, ours in zip(compute_findings("paper"), compute_findings("ours"), strict=True):
        assert f"|{paper}|{ours}|" in only_numbers

    lengths = read_column("length", "ours")
    for epochs in (10, 20, 40):
        byol, simclr = lengths[f"epochs{epochs}"], lengths[f"simclr-epochs{epochs}"]
        assert f"| {epochs} | {byol:.1f} | {simclr:.1f} | {byol - simclr:+.1f} |" in page

    def list_trials(table: str) -> list[tuple[str, str, str, float, float]]:
        results = harness.results(table, profile="cpu-evening", seeds=1, source=RESULTS / "cpu-evening.json.gz")
        validation = results.query("metric == 'linear.valid.top1'").dropna(subset="value")
        top1 = {row.cell: round(row.value, 1) for row in validation.itertuples()}
        found = []
        for cell, score in top1.items():
            if trial := re.fullmatch("tau_base(.+)-trust_coefficient(.+)-weight_decay(.+)", cell):
                tau, trust, decay = trial.groups()
                (simclr,) = (
                    one for one in top1 if re.fullmatch(f"simclr-.*trust_coefficient{trust}-weight_decay{decay}", one)
                )
                found.append((trust, tau, decay, score, top1[simclr]))
        return found

    page = (RESULTS / "tuning.md").read_text()
    trials = sorted(list_trials("evening-search"), key=lambda trial: trial[3] + trial[4], reverse=True)
    assert len(trials) == 8
    assert "\n".join(f"| {' | '.join(map(str, trial))} |" for trial in trials) in page
    ((*_, byol, simclr),) = list_trials("evening-search-best")
    assert any(mentions(paragraph, byol, simclr) for paragraph in page.split("\n\n"))


@pytest.mark.usefixtures("own_checkout")
def test_every_seed_on_photographs_is_published() -> None:
    top1: dict[str, dict[int, float]] = {}
    for name in ("cpu-evening", "cpu-evening-seeds"):
        results = harness.results("17", "21", profile="cpu-evening", seeds=3, source=RESULTS / f"{name}.json.gz")
        for row in results.query("metric == 'linear.top1'").dropna(subset="value").itertuples():
            top1.setdefault(row.cell, {})[row.seed] = row.value
    del top1["untrained"], top1["byol"]  # Table 21's name for Table 17's baseline
    assert len(top1) == 6
    page = (RESULTS / "README.md").read_text()
    for seeds in top1.values():
        assert "| " + " | ".join(f"{value:.1f}" for _, value in sorted(seeds.items())) + " |\n" in page


@pytest.mark.usefixtures("own_checkout")
def test_the_sweep_of_the_projectors_learning_rate() -> None:
    results = harness.results("projector-lr", profile="cpu-evening", source=RESULTS / "projector-lr.json.gz")
    values = results.set_index(["cell", "metric"])["value"]
    page = (RESULTS / "README.md").read_text()
    for multiplier in ("1", "0.1", "0.01"):
        row = [multiplier]
        for method in ("byol", "simclr"):
            own = values[f"{method}-projector_lr_multiplier{multiplier}"]
            row += [f"{own['linear.valid.top1']:.1f}", f"{own['pretrain.effective_rank']:.1f}"]
        assert f"| {' | '.join(row)} |" in page


def test_the_probes_of_the_encoders_from_lightlys_parts() -> None:
    file = ResultsFile(RESULTS / "lightly.json.gz")
    probes = [record for record in file.list_records(file.keys()) if record.kind == "linear"]
    byol, other_byol, other_simclr, simclr = sorted(record.results["linear_imagenet.top1"] for record in probes)
    difference = (byol + other_byol - simclr - other_simclr) / 2
    row = f"| {byol:.1f}, {other_byol:.1f} | {simclr:.1f}, {other_simclr:.1f} | {difference:+.1f} |"
    assert row in (RESULTS / "README.md").read_text()


def test_the_comparison_on_lightlys_recipe_reports_all_runs_of_its_protocol() -> None:
    rows = pd.read_csv(RESULTS / "lightly_recipe.csv")
    final = rows.query("epoch == 10")
    assert final.groupby("side")["seed"].agg(sorted).to_dict() == {"harness": [0, 1, 2, 3], "lightly": [0, 1, 2, 3]}
    lines = summarize(rows)
    page = (RESULTS / "README.md").read_text()
    assert "\n".join(lines) in page
    assert mentions(page, f"{rows.query('epoch == 0')['top1'].mean():.1f}")

    means = [f"{mean:.1f}" for mean in final.groupby("side")["top1"].mean()]
    difference = re.findall(r"[-+]\d+\.\d", lines[-2])
    assert any(mentions(row, *means, *difference) for row in read_rows(CHECKOUT / "README.md").splitlines())


@pytest.mark.usefixtures("own_checkout")
def test_the_page_on_imagenette_claims_only_the_recorded_results() -> None:
    results = harness.results("accept-imagenette", source=RESULTS / "imagenette.json.gz")
    top1 = results.query("metric == 'knn.top1'").dropna(subset="value")["value"]
    page = (RESULTS / "imagenette.md").read_text()
    claimed = re.findall(r"^\| [A-Z][\w ]+ \| (\d+\.\d) \|", page, re.MULTILINE)
    assert claimed
    assert claimed == [f"{value:.1f}" for value in top1]
    byol, simclr, _untrained = claimed
    assert mentions(read_rows(CHECKOUT / "README.md"), byol, simclr)


def test_the_page_on_imagenette_has_every_recorded_value_of_the_knn_monitor() -> None:
    curves = pd.read_csv(RESULTS / "imagenette_curves.csv")
    page = (RESULTS / "imagenette.md").read_text()
    rows = []
    for point in curves.dropna(subset="knn_valid").to_dict("records"):
        method = {"byol": "BYOL", "simclr": "SimCLR"}[point["cell"]]
        loss = f"{point['loss']:.3f} " if point["update"] else ""
        rows.append(f"| {method} | {point['update']:,} | {point['epoch']:.0f} | {loss}| {point['knn_valid']:.1f} |")
    assert "--- |\n" + "\n".join(rows) + "\n\n" in page
    assert mentions(page, f"{curves['update'].max():,}")


@pytest.mark.usefixtures("own_checkout")
def test_the_recorded_conv4_run_is_within_its_margin_of_the_published_result() -> None:
    results = harness.results("conv4", source=RESULTS / "conv4.json.gz")
    top1 = results[results.metric == "linear.top1"].set_index("cell").value
    assert abs(top1["simclr_variant"] - 60.43) < 1.5
    assert mentions(read_rows(RESULTS / "README.md"), *(f"{value:.2f}" for value in top1))


def test_the_recorded_simclr_losses_are_within_their_margin_of_the_published_log() -> None:
    recorded = ResultsFile(RESULTS / "simclr_cifar.json.gz")
    (key,) = recorded.keys()
    points = [point for point in recorded.curve(key) if "pretrain.loss" in point.metrics]
    for steps, published in ((range(1, 99), 6.204), (range(99, 196), 5.977)):
        loss = fmean(point.metrics["pretrain.loss"] / 2 for point in points if point.step in steps)
        assert abs(loss - published) < 0.1
        assert mentions(read_rows(RESULTS / "README.md"), f"{loss:.3f}")


def list_recorded_probes(*names: str) -> list[str]:
    recorded = []
    for name in names:
        file = ResultsFile(RESULTS / f"{name}.json.gz")
        records = filter(None, map(file.record, file.keys()))
        recorded += [f"{one.results['transfer.mean_per_class']:.2f}" for one in records if one.kind == "logistic"]
    return sorted(recorded)


def test_the_published_encoders() -> None:
    """Check that the page has every recorded linear probe, and that each is within a point of its published number."""
    page = (CHECKOUT / "docs" / "benchmarks.md").read_text()
    rows = re.findall(r"` \| [A-Z]\S+ \| ?([\d.]*) \| ([\d.]+) \| ([\d.]*)", page)
    assert sorted(ours for ours, _, _ in rows if ours) == list_recorded_probes("antialiased")
    assert sorted(aliased for _, aliased, _ in rows) == list_recorded_probes("transfer", "caltech101")
    compared = [(score, published) for *scores, published in rows for score in scores if score and published]
    assert [abs(float(score) - float(published)) < 1 for score, published in compared] == [True] * 4
    readme = (CHECKOUT / "README.md").read_text().splitlines()
    ours, _, published = rows[1]
    assert any(mentions(line, ours, published) for line in readme)


def test_the_speeds_of_the_h200_are_the_measured_ones() -> None:
    results = {row["program"]: row for row in json.loads((RESULTS / "h200_speeds.json").read_text())["results"]}
    page = (CHECKOUT / "docs" / "benchmarks.md").read_text()
    for program in ("this harness", "PyTorch, compiled"):
        row = results[program]
        speeds = f"{row['images_per_s']:,.0f} | {results[f'{program}, no CUDA graph']['images_per_s']:,.0f}"
        assert f"| {program} | {speeds} | {row['busy_percent']:.1f} | {row['memory_gb']:.1f} |" in page
    assert f"{results['this harness']['images_per_s']:,.0f} images/s" in (CHECKOUT / "README.md").read_text()


@pytest.mark.parametrize(("ranks", "name"), [(1, "one-rank"), (2, "two-ranks")])
def test_the_losses_over_nccl_are_the_recorded_ones(ranks: int, name: str) -> None:
    file = ResultsFile(RESULTS / f"{name}.json.gz")
    page = (RESULTS / "nccl.md").read_text()
    keys = {"BYOL": "a3ea54ee03695cd2", "SimCLR": "1c3838a9aa578b58", "untrained encoder": "d2e6f4afc426fab8"}
    for title, key in keys.items():
        record = file.record(key)
        assert (record.state, record.environment["world"]) == ("done", ranks)
        losses = {point.step: point.metrics.get(f"{record.kind}.loss") for point in file.curve(key)}
        shown = " | ".join(f"{losses[step]:.3f}" for step in (1, 2, 3, 8))
        assert f"{title} | {ranks} | {shown} |" in page
