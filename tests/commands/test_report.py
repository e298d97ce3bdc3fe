"""Test the tables and the PDF file that `harness report` makes of finished runs."""

from __future__ import annotations

import gzip
import json
import os
import re
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.config.experiment import table_sort_key
from harness.core.errors import UserError
from harness.reporting.layouts.figure_yaml import figure_ids
from harness.reporting.layouts.table_yaml import table_layout_ids
from harness.reporting.paper.pdflatex import compile_pdf
from harness.reporting.paper.sections import read_paper_file
from harness.study.study import Study
from harness.tracking.code_digest import UNKNOWN_FILES, code_digest
from harness.tracking.local_store import LocalStore
from harness.tracking.record import Record
from harness.tracking.results import LiveResults
from harness.tracking.results_file import ResultsFile, write_results_file
from harness.tracking.runs_folder import RunsFolder
from tests.support import CHECKOUT, copy_declarations
from tests.support.checkout import Checkout, csv_matches_golden
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.memory_store import MemoryStore
from tests.support.sweeps import declare, finish

RESULTS = CHECKOUT / "docs" / "results" / "laptop.json.gz"


def test_a_read_only_home_without_an_mlflow_database(
    checkout: Checkout, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a report from a read-only HARNESS_HOME without an MLflow database reads the runs' own files instead.

    MLflow would try for minutes to create its database in a read-only folder.
    """
    (checkout.home / "mlflow.db").unlink()
    access = os.access
    refused = (checkout.home, os.W_OK)
    monkeypatch.setattr(os, "access", lambda path, mode: (Path(path), mode) != refused and access(path, mode))
    monkeypatch.setattr(LocalStore, "_mlflow", lambda _: pytest.fail("MLflow was called"))
    assert main(["report", "table5b", "--seeds", "1"]) == 0
    (line,) = capsys.readouterr().err.splitlines()
    rest = f"reporting from {checkout.home / 'runs'}, and `harness mlflow sync` updates MLflow later"
    assert line == f"harness: MLflow at sqlite:///{checkout.home / 'mlflow.db'} cannot be written; {rest}"
    built = checkout.root / "tables" / "built" / "laptop" / "table5b.csv"
    assert csv_matches_golden(built, checkout.home / "table5b.csv")


def test_a_figure_without_results(own_checkout: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that the output names a requested figure without results, and that no file is written for the figure."""
    assert main(["report", "figure7", "--from", str(RESULTS)]) == 0
    assert capfd.readouterr().out.splitlines()[-1].endswith("figures 7")
    assert not list(own_checkout.rglob("figure7.svg"))


def test_the_notes_name_cells_made_by_changed_code_also_from_a_file(
    runs: RunsFolder, write: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    store = MemoryStore()
    monkeypatch.setattr("harness.study.plans.open_tracking_store", lambda _uri: store)
    keys = set()
    for cell, code in (("byol", "0" * 16), ("simclr", code_digest())):
        (replicate,) = expand_table("5b", "laptop", seeds=1, cell=cell).replicates
        write(replicate.encoder, "done", code=code_digest())
        write(replicate.evaluation, "done", code=code, results={"linear_imagenet.top1": 90.0})
        keys |= set(replicate.keys)
    assert main(["report", "5b", "--seeds", "1"]) == 0
    write_results_file(tmp_path / "results.json", LiveResults(store, runs), keys, "c0ffee")
    assert main(["report", "5b", "--seeds", "1", "--from", str(tmp_path / "results.json")]) == 0
    built = tmp_path / "tables" / "built"
    for folder in ("laptop", "laptop-from-results"):
        lines = (built / folder / "table5b.notes.md").read_text().splitlines()
        (note,) = (line for line in lines if UNKNOWN_FILES in line)
        assert "byol" in note
        assert "simclr" not in note
    notes = (built / "laptop-from-results" / "table5b.notes.md").read_text()
    assert "Our numbers come from results.json, written at commit c0ffee." in notes


@pytest.mark.parametrize(
    ("table", "profile", "shown"), [("1a", "gpu-day", True), ("1b", "gpu-day", False), ("1a", "cpu-evening", False)]
)
def test_the_note_of_a_profile(table: str, profile: str, shown: bool, own_checkout: Path) -> None:
    """Check that published CIFAR-10 results are noted for the baseline of `gpu-day`, and not at `cpu-evening`."""
    assert main(["report", table, "--profile", profile]) == 0
    assert ("92.58" in (own_checkout / "tables" / "built" / profile / f"table{table}.notes.md").read_text()) == shown


@pytest.fixture
def installation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run a test in a folder that has only what an installed package has: no docs/, and no runs."""
    root = tmp_path / "checkout"
    copy_declarations(root)
    monkeypatch.chdir(root)
    monkeypatch.setenv("HARNESS_ROOT", str(root))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    return root


@pytest.mark.usefixtures("installation")
def test_sources_without_latex(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the counts against the results file, and that neither an empty table nor an earlier PDF file remains."""
    monkeypatch.setenv("PATH", "")
    earlier = Path("tables/built/laptop-from-laptop/paper/paper.pdf")
    earlier.parent.mkdir(parents=True)
    earlier.write_text("other numbers")
    report = Study(["5b", "4b", "figure5"], source=RESULTS).report(pdf=True)
    (source,) = report.files
    text = source.read_text(encoding="utf-8")
    assert "no PDF file was made, because pdflatex is not installed" in str(report)
    assert not earlier.exists()
    runs = json.loads(gzip.decompress(RESULTS.read_bytes()))["runs"]
    records = [runs[key]["record"] for key in expand_table("5b", "laptop").runs()]
    hours = sum(record["cost"]["worker_s"] for record in records) / 3600
    assert f"{len(records)} have finished" in text
    assert f"took {hours:.2f} hours on a CPU" in text
    assert "stand-in data" in text.partition("\\end{abstract}")[0]
    assert "no results yet for Tables~4b and fractions" in text
    assert {path.stem for path in source.parent.glob("tables/*")} == {"table5b"}
    assert records[0]["commit"] in text
    assert "69.0 in Table 19" in text.partition("\\section{Misprints")[2]
    assert text.count("69.0 in Table 19") == 1


@pytest.mark.usefixtures("installation")
def test_the_report_holds_what_was_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the report of all tables after 5a and 5b, whose runs also fill a few rows of a dozen other tables."""
    monkeypatch.setenv("PATH", "")
    (source,) = Study("tables", source=RESULTS).report(pdf=True).files
    text = source.read_text(encoding="utf-8")
    assert re.findall(r"\\input\{\w+/(\w+)", text) == ["table5a", "table5b", "figurecollapse"]
    abstract, set_up, *_ = text.split("\\section{S")
    assert re.search(r"96\.3\S+ for BYOL and 97\.4\S+ for SimCLR", abstract)
    assert "72.5" not in abstract, "the digits cannot be compared with ImageNet"
    assert "LARS & 0.001 & 0.0149" in set_up
    assert "digits~\\cite{harness:alpaydin1998}" in set_up
    assert "Initial target network" in text
    assert "Segmentation: " not in text


@pytest.mark.slow
@needs_pdflatex
@pytest.mark.parametrize("columns", [1, 2])
@pytest.mark.usefixtures("installation")
def test_the_sources_compile_elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, columns: int) -> None:
    """Check that the folder is complete and fits the page, and that text from a results file is not read as LaTeX."""
    read_record, hostile = ResultsFile.record, {"torch": "\\undefined{ $ & # _ ^ %"}
    monkeypatch.setattr(
        ResultsFile,
        "record",
        lambda file, key: (found := read_record(file, key)) and replace(found, environment=hostile),
    )
    source, _ = Study(["5b", "figure3b"], source=RESULTS).report(pdf=True, columns=columns).files
    assert source.parent.name == ("paper" if columns == 1 else "paper-two-columns")
    assert {path.name for path in source.parent.glob("figures/*.pdf")} == {"figure3b.pdf"}
    assert "\\textbackslash{}undefined" in source.read_text(encoding="utf-8")
    assert source.with_suffix(".pdf").read_bytes().startswith(b"%PDF")
    assert "undefined references" not in source.with_suffix(".log").read_text(errors="replace")
    assert b"/Type3" not in (source.parent / "figures" / "figure3b.pdf").read_bytes()
    moved = Path(shutil.move(source.parent, tmp_path / "elsewhere"))
    assert compile_latex(moved / source.name, passes=2).overfull == []


@pytest.mark.slow
@needs_pdflatex
@pytest.mark.usefixtures("installation")
def test_the_pdf_of_a_custom_experiment(write: Callable[..., Record]) -> None:
    """Check that a sweep in HARNESS_HOME gets its table and its figure, even if its name has an underscore."""
    declare(["sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.9,0.99", "--name", "my_tau"])
    cells = expand_table("my_tau", "laptop").cells
    finish(write, "my_tau", {cell: 50.0 + place for place, cell in enumerate(cells)})
    assert main(["report", "--pdf", "my_tau", "--profile", "laptop", "--columns", "2"]) == 0
    source = Path("tables/built/laptop/paper-my_tau-two-columns/paper.tex")
    log = source.with_suffix(".log").read_text(errors="replace").replace("\n", "")
    assert "\\begin{settings}" not in source.read_text(encoding="utf-8")
    assert "tables/my_tau.tex" in log
    assert "figures/my_tau.pdf" in log
    assert "Overfull" not in log
    assert "undefined references" not in log


def test_no_pdf_if_nothing_has_finished(installation: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that an empty home gives one sentence, and no report of empty tables."""
    assert main(["report", "--pdf", "5b", "--profile", "laptop"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "no run of these tables has finished at the profile laptop" in line
    assert not list(installation.rglob("paper.tex"))


@needs_pdflatex
@pytest.mark.parametrize(
    ("preamble", "message"),
    [
        ("\\usepackage{absent}\n\\relax", r"LaTeX lacks absent\.sty, which paper/paper\.tex needs; install it"),
        ("\\mistake", r"paper\.tex:2: Undefined control sequence\); see paper/paper\.log"),
    ],
)
def test_a_failure_of_latex_is_one_sentence(installation: Path, preamble: str, message: str) -> None:
    """Check that the message names the missing package, or the line of the error."""
    source = installation / "paper" / "paper.tex"
    source.parent.mkdir()
    source.write_text(f"\\documentclass{{article}}\n{preamble}\n\\begin{{document}}x\\end{{document}}\n")
    with pytest.raises(UserError, match=message) as raised:
        compile_pdf(source)
    assert "\n" not in str(raised.value)


def test_every_table_and_figure_has_one_section() -> None:
    """Check that tables/paper.yaml has no typing mistake, which would move a table to the last section."""
    layouts = read_paper_file().sections
    assert sorted(table for layout in layouts for table in layout.tables) == sorted(table_layout_ids())
    assert sorted(figure for layout in layouts for figure in layout.figures) == sorted(figure_ids())


def test_the_sections_have_the_order_of_the_paper() -> None:
    tables = [table for layout in read_paper_file().sections for table in layout.tables if table[0].isdigit()]
    assert tables == sorted(tables, key=table_sort_key)
