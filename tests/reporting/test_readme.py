"""Check documents against the runs in docs/results/."""

from __future__ import annotations

import csv
import re
import shlex
import shutil
from pathlib import Path

import pytest

from harness.cli import main, parse_arguments
from harness.study.study import Study
from harness.tracking.results_file import ResultsFile
from tests.support import CHECKOUT

GUIDE = CHECKOUT / "docs" / "reproduce.md"
# a command that rebuilds tables from docs/results/, in a block of code or between backticks
COMMAND = re.compile(
    r"harness\s+(report(?:\s+(?!harness\b)[\w-]+)*?\s+--from\s+docs/results/[\w.-]+\.json\.gz[^`#\n]*)"
)
# the caption, rows and notes of a table; the notes end at an empty line or at the end of a block of code
TABLE = re.compile(r"^\*\*Table .+\n\n(?:\|.+\n)+\n(?:(?!```).+\n)+", re.MULTILINE)


def test_the_table_of_the_first_guide_is_what_its_command_prints(
    own_checkout: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Check that the page shows every line of the table that its command prints, and no other line."""
    text = GUIDE.read_text()
    commands = {tuple(command.split()) for command in COMMAND.findall(text)}
    assert len(commands) == 1, "the page must give one command `harness report ... --from docs/results/...`"
    shutil.copytree(CHECKOUT / "docs" / "results", own_checkout / "docs" / "results")
    monkeypatch.chdir(own_checkout)
    assert main(list(commands.pop())) == 0
    printed, _, paths = capfd.readouterr().out.partition("written: ")
    # whether a warning names changed code depends on the edits since the results were recorded
    lines = [line for line in paths.splitlines() if line and "code that has changed" not in line]
    written, notes, conclusion, *collapses = lines
    assert conclusion in " ".join(text.split())
    assert "\n    ".join(collapses) in text
    assert re.fullmatch(r"tables/built/laptop-from-laptop/table5b\.\{[\w.,]+\}, \S+/harness\.bib", written)
    assert notes == "notes: tables/built/laptop-from-laptop/table5b.notes.md"
    assert printed == "".join(f"\n{table}\n" for table in TABLE.findall(text))


@pytest.mark.slow
def test_what_the_documents_say_about_the_laptop_profile(own_checkout: Path) -> None:
    """Check that the documents' statements about Tables 5a and 5b are true for the runs in laptop.json.gz."""
    assert main(["report", "5a", "5b", "--from", str(CHECKOUT / "docs" / "results" / "laptop.json.gz")]) == 0
    built = own_checkout / "tables" / "built" / "laptop-from-laptop"
    table = (built / "table5b.md").read_text().splitlines()

    def ours(name: str) -> dict[str, float]:
        rows = csv.DictReader((built / f"table{name}.csv").open())
        return {row["cell"]: float(row["ours"]) for row in rows if row["ours"] and row["metric"].endswith("top1")}

    numbers, targets = ours("5b"), ours("5a")
    untrained = numbers.pop("untrained")
    collapsed = {"pred_online_beta0", "nopred_ema_beta0", "nopred_online_beta0"}
    learned = min(number for cell, number in numbers.items() if cell not in collapsed)
    assert max(numbers[cell] for cell in collapsed) < learned == numbers["byol"], "BYOL is last of the other rows"
    assert f"the untrained one scores {untrained:.1f}" in GUIDE.read_text()
    assert sum(numbers[cell] > untrained for cell in collapsed) == 1
    assert learned > 90
    assert sum("†" in line for line in table if line.startswith("|")) == len(collapsed)
    assert targets["stop_gradient"] > 90, "the documents say that a copy of the online network learns here"
    assert numbers["simclr"] > numbers["byol"], "the documents say that the order of the rows is not the paper's"


@pytest.mark.slow
def test_the_results_on_photographs(own_checkout: Path) -> None:
    """Check that the table and curves in docs/results/ are those of cpu-evening.json.gz; `make docs` updates them."""
    kept = CHECKOUT / "docs" / "results"
    scale = ["--profile", "cpu-evening", "--seeds", "1"]
    assert main(["report", "5b", "figurecollapse", *scale, "--from", str(kept / "cpu-evening.json.gz")]) == 0
    built = own_checkout / "tables" / "built" / "cpu-evening-from-cpu-evening"
    # the SVG file is left out, because it depends on the version of matplotlib
    for path in (*built.glob("table5b.*"), built / "figurecollapse.csv"):
        assert path.read_bytes() == (kept / path.name).read_bytes(), f"{path.name} is out of date; run `make docs`"
    rows = [line for line in (built / "table5b.md").read_text().splitlines() if line.startswith("|")]
    assert "\n".join(rows) in (kept / "README.md").read_text()


@pytest.mark.slow
def test_the_findings_on_photographs(own_checkout: Path) -> None:
    """Check that the page's findings, lengths and search have the numbers of cpu-evening.json.gz, and of the paper."""
    kept = CHECKOUT / "docs" / "results"
    names = ["5b", "16", "17", "length", "evening-search", "evening-search-best"]
    scale = ["--profile", "cpu-evening", "--seeds", "1"]
    assert main(["report", *names, *scale, "--from", str(kept / "cpu-evening.json.gz")]) == 0
    page = (kept / "README.md").read_text()

    def read_column(table: str, column: str, metric: str = "linear_imagenet.top1") -> dict[str, float]:
        (path,) = own_checkout.glob(f"**/cpu-evening-from-cpu-evening/{table}.csv")
        rows = csv.DictReader(path.read_text().splitlines())
        return {row["cell"]: round(float(row[column]), 1) for row in rows if row["metric"] == metric and row[column]}

    def compute_findings(column: str) -> list[str]:
        variants, batches, views = (read_column(f"table{name}", column) for name in ("5b", "16", "17"))
        methods = ("byol", "simclr")
        return [
            str(max(top1 for cell, top1 in variants.items() if cell.endswith("beta0"))),
            " against ".join(f"{views[f'{name}_crop_only'] - views[f'{name}_baseline']:+.1f}" for name in methods),
            " against ".join(f"{batches[f'{name}_512'] - batches[f'{name}_4096']:+.1f}" for name in methods),
            " against ".join(str(variants[name]) for name in methods),
            f"{variants['pred_ema_beta1'] - variants['byol']:+.1f}",
            f"{variants['nopred_ema_beta1'] - variants['simclr']:+.1f}",
        ]

    for paper, ours in zip(compute_findings("paper"), compute_findings("ours"), strict=True):
        assert f"| {paper} | {ours} |" in page

    lengths = read_column("length", "ours")
    for epochs in (10, 20, 40):
        byol, simclr = lengths[f"epochs{epochs}"], lengths[f"simclr-epochs{epochs}"]
        assert f"| {epochs} | {byol} | {simclr} | {byol - simclr:+.1f} |" in page

    def list_trials(table: str) -> list[tuple[str, str, str, float, float]]:
        top1 = read_column(table, "ours", "linear_imagenet.valid.top1")
        found = []
        for cell in top1:
            if trial := re.fullmatch("tau_base(.+)-trust(.+)-weight_decay(.+)", cell):
                tau, trust, decay = trial.groups()
                (simclr,) = (one for one in top1 if re.fullmatch(f"simclr-.*trust{trust}-weight_decay{decay}", one))
                found.append((trust, tau, decay, top1[cell], top1[simclr]))
        return found

    trials = sorted(list_trials("evening-search"), key=lambda trial: trial[3] + trial[4], reverse=True)
    assert len(trials) == 8
    assert "\n".join(f"| {' | '.join(map(str, trial))} |" for trial in trials) in page
    ((*_, byol, simclr),) = list_trials("evening-search-best")
    assert f"gave {byol} for BYOL and {simclr} for SimCLR" in page


def test_the_rank_on_photographs() -> None:
    """Check that the effective rank orders the rows that learn as their accuracy does, with the page's numbers."""
    kept = CHECKOUT / "docs" / "results"
    frame = Study("5b", profile="cpu-evening", seeds=1, source=kept / "cpu-evening.json.gz").results()
    cells = frame[~frame.collapsed].pivot_table(index="cell", columns="metric", values="value").drop("untrained")
    ranks = cells.sort_values("linear_imagenet.top1")["pretrain.effective_rank"]
    assert len(ranks) == 5
    assert ranks.is_monotonic_increasing
    assert re.search(".*".join(f"{rank:.1f}" for rank in ranks), (kept / "README.md").read_text())


def test_the_published_encoders() -> None:
    """Check that the page has every recorded linear probe, and that each is within a point of its published number."""
    kept = CHECKOUT / "docs" / "results"
    recorded = []
    for file in (ResultsFile(kept / "transfer.json.gz"), ResultsFile(kept / "caltech101.json.gz")):
        records = filter(None, map(file.record, file.keys()))
        recorded += [f"{one.results['transfer.mean_per_class']:.2f}" for one in records if one.kind == "logistic"]
    rows = re.findall(r"` \| [A-Z]\S+ \| ([\d.]+) \| ([\d.]*)", (kept / "published.md").read_text())
    assert sorted(ours for ours, _ in rows) == sorted(recorded)
    assert [abs(float(ours) - float(published)) < 1 for ours, published in rows if published] == [True] * 3
    quoted = re.findall(r"the published ([\d.]+) \| \[([\d.]+)\]", (CHECKOUT / "README.md").read_text())
    assert [(ours, published) for published, ours in quoted] == rows[:2]


def test_the_commands_of_the_readme_are_valid() -> None:
    commands = re.findall(r"(?m)^harness (.+)", (CHECKOUT / "README.md").read_text().replace("\\\n", " "))
    assert commands
    for command in commands:
        parse_arguments(shlex.split(command, comments=True))
