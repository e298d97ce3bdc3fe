"""Test the tables and the PDF file that `harness report` makes of finished runs."""

import os
import re
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import UserError
from harness.core.version import VERSION
from harness.reporting.formats.notes import EXTEND_RANGE, MEANINGS, describe_origin, list_warnings
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.paper import DEBIAN_PACKAGE, compile_pdf
from harness.reporting.run_remarks import RunRemarks
from harness.study.output.pdf import write_pdf
from harness.study.output.tables import BuiltTables, build_tables
from harness.study.study import Study
from harness.tracking.code_version import UNKNOWN_FILES, code_digest
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results
from harness.tracking.results_file import write_results_file
from tests.support import CHECKOUT, copy_declarations
from tests.support.changed_tables import change_cells
from tests.support.checkout import Checkout, csv_matches_golden
from tests.support.generated_results import GeneratedResults
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.messages import mentions, raises_naming
from tests.support.recorded_runs import RECORDED, export_table_5
from tests.support.reproduction import Reproduction
from tests.support.sweeps import declare, finish, saved_file


def test_report_from_read_only_results_without_an_mlflow_database(
    checkout: Checkout, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a report from a read-only HARNESS_HOME without an MLflow database reads the runs' own files instead.

    MLflow would try for minutes to create its database in a read-only folder.
    """
    (checkout.home / "mlflow.db").unlink()
    access = os.access
    refused = (checkout.home, os.W_OK)
    monkeypatch.setattr(os, "access", lambda path, mode: (Path(path), mode) != refused and access(path, mode))
    assert main(["report", "table5b", "--seeds", "1"]) == 0
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, checkout.home / "mlflow.db", checkout.home / "runs", "harness mlflow sync")
    assert not (checkout.home / "mlflow.db").exists()
    built = checkout.root / "tables" / "built" / "laptop-1seed" / "supporting" / "table5b.details.csv"
    assert csv_matches_golden(built, checkout.home / "table5b.csv")


def test_a_figure_without_results_is_named_and_not_written(
    own_checkout: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["report", "figure7", "--from", str(export_table_5(own_checkout))]) == 0
    assert mentions(capfd.readouterr().out.splitlines()[-1], 7)
    assert not list(own_checkout.rglob("figure7.svg"))


@pytest.mark.soak
@pytest.mark.usefixtures("installation")
def test_a_redefined_sweep_without_a_figure_loses_its_old_one(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.9,0.99", "--name", "mine"])
    finish(write_record, "mine", {"tau_base0.9": 50.0, "tau_base0.99": 51.0})
    earlier = Study("mine").report().files
    declare(["sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.9", "--name", "mine", "--replace"])
    files = Study("mine").report().files
    assert {"mine.pdf", "mine.figure.tex"} <= {path.name for path in set(earlier) - set(files)}
    definition = {saved_file("mine"), saved_file("mine").with_name("originals.json")}
    assert set(files[-1].parent.rglob("*.*")) == {*files, *definition}


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize(("profile", "has_results"), [("laptop", True), ("imagenet", False)])
def test_a_results_file_of_another_profile_is_not_reported_silently(
    profile: str, has_results: bool, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["report", "5b", "--profile", profile, "--from", str(RECORDED)]) == 0
    assert ("--profile" in capfd.readouterr().err) != has_results


@pytest.mark.usefixtures("own_checkout", "without_mlflow")
def test_a_results_file_without_other_runs_suggests_no_other_settings(
    runs: RunsFolder,
    write_record: Callable[..., Record],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    study = Study("accept-imagenette", replace=True)
    untrained = study.resolved.table_specs[0].cell_seeds[-1]
    write_record(untrained.evaluation, "done", results={"knn_imagenet.top1": 33.3})
    study.report()
    archive = str(tmp_path / "results.json")
    assert main(["export", "results", "--out", archive]) == 0
    capfd.readouterr()

    assert main(["report", "accept-imagenette", "--from", archive]) == 0

    printed = capfd.readouterr()
    assert "33.3" in printed.out
    assert not printed.err


@pytest.mark.usefixtures("without_mlflow")
def test_changed_code_is_noted_per_cell_for_local_runs_and_in_one_line_for_a_file(
    runs: RunsFolder, write_record: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    keys = set()
    for cell in ("byol", "simclr"):
        (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id=cell).cell_seeds
        write_record(cell_seed.encoder, "done", code=code_digest(cell_seed.pretraining))
        code = "0" * 16 if cell == "byol" else code_digest(cell_seed.evaluation)
        write_record(cell_seed.evaluation, "done", code=code, results={"linear_imagenet.top1": 90.0})
        keys |= set(cell_seed.keys)
    assert main(["report", "5b", "--seeds", "1"]) == 0
    write_results_file(tmp_path / "results.json", Results(runs), keys, "c0ffee")
    built = tmp_path / "tables" / "built"
    lines = (built / "laptop-1seed" / "supporting" / "table5b.notes.md").read_text().splitlines()
    (note,) = (line for line in lines if UNKNOWN_FILES in line)
    assert "byol" in note
    assert "simclr" not in note

    report = Study("5b", seeds=1, source=tmp_path / "results.json").report()
    table = report.tables["5b"]
    origin = describe_origin(table)
    notes = (built / "laptop-1seed-from-results" / "supporting" / "table5b.notes.md").read_text()
    assert notes.count(origin) == report.lines.count(origin) == 1
    assert origin != describe_origin(change_cells(table, table.cells, remarks=RunRemarks()))
    assert UNKNOWN_FILES not in notes
    assert not list_warnings(table)


@pytest.mark.usefixtures("installation")
@pytest.mark.parametrize(("commit", "is_known"), [("a" * 40, True), ("b" * 40, False), ("a" * 40 + "+changes", False)])
def test_the_origin_names_the_commit_of_the_runs_and_only_a_known_version(commit: str, is_known: bool) -> None:
    results = GeneratedResults([expand_table("5b", "laptop", seeds=1, cell_id="byol")])
    results.records = {key: replace(record, commit=commit) for key, record in results.records.items()}
    write_results_file(Path("results.json"), results, results.records, "a" * 40)
    origin = describe_origin(Study("5b", source="results.json").report().tables["5b"])
    assert mentions(origin, "results.json", commit[:7])
    assert (VERSION in origin) == is_known


@pytest.mark.parametrize(
    ("table", "profile", "shown"), [("1a", "cifar10", True), ("1b", "cifar10", False), ("1a", "cpu-evening", False)]
)
def test_the_note_of_a_profile(table: str, profile: str, shown: bool, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that published CIFAR-10 results are noted for the baseline of `cifar10`, and not at `cpu-evening`."""
    assert main(["report", table, "--profile", profile]) == 0
    assert ("92.58" in capsys.readouterr().out) == shown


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
def test_without_latex_the_sources_replace_an_earlier_pdf(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    earlier = Path("tables/built/laptop-from-laptop/paper/paper.pdf")
    earlier.parent.mkdir(parents=True)
    earlier.write_text("other numbers")
    report = Study(["5b", "4b", "figure5"], source=export_table_5(Path())).report(pdf=True)
    (source,) = report.files
    text = source.read_text(encoding="utf-8")
    assert mentions(report, "pdflatex")
    assert not earlier.exists()
    assert mentions(report, "4b"), "it is left out"
    assert re.findall(r"\\input\{(.*?)\.tex", text) == ["findings", "tables/table5b"]


@pytest.mark.soak
@pytest.mark.usefixtures("installation")
def test_the_paper_holds_what_is_finished(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the paper after Tables 5a and 5b, whose runs also fill a few rows of a dozen other tables."""
    monkeypatch.setenv("PATH", "")
    (source,) = Study("all", source=export_table_5(Path())).report(pdf=True).files
    floats = re.findall(r"\{(\w+)\}\\input\{\w+/(\w+)", source.read_text(encoding="utf-8"))
    assert floats == [
        ("5a", "table5a"),
        ("5b", "table5b"),
        ("6", "table6"),
        ("10", "table10"),
        ("S1", "figurecollapse"),
    ]


@pytest.mark.soak
@needs_pdflatex
@pytest.mark.usefixtures("installation")
def test_the_paper_of_a_perfect_reproduction_fits_its_pages_in_one_and_two_columns(tmp_path: Path) -> None:
    resolved = Study("all", profile="imagenet").resolved
    results = Reproduction(resolved)
    tables = build_tables(resolved, results, PreparedDatasets(), origin="\\undefined{ $ & # _ ^ %")
    source, pdf = write_pdf(BuiltTables(resolved, results, tables, {}), two_columns=False).files
    assert pdf.read_bytes().startswith(b"%PDF")
    assert len(list(source.parent.glob("tables/*"))) == len(tables) - 1, "only Table 10 needs prepared data"
    assert len(list(source.parent.glob("figures/*.pdf"))) == len(resolved.figures)
    assert not re.search("Overfull|too large|undefined", source.with_suffix(".log").read_text(errors="replace"))
    assert b"/Type3" not in (source.parent / "figures" / "figure3b.pdf").read_bytes()

    moved = Path(shutil.move(source.parent, tmp_path / "elsewhere")) / source.name
    moved.write_text(moved.read_text(encoding="utf-8").replace("onecolumn", "twocolumn"), encoding="utf-8")
    assert compile_latex(moved, passes=3, bibtex=True).overfull == []


@pytest.mark.usefixtures("installation")
def test_the_paper_cites_its_sources_and_explains_findings_with_more_seeds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    (source,) = Study(["findings", "1a", "1b"], source=CHECKOUT / "docs/results/laptop.json.gz").report(pdf=True).files
    judged, other = ((source.parent / f"tables/table{name}.tex").read_text() for name in ("1a", "1b"))
    assert mentions(re.findall(r".*findings.*", judged)[0], 3)
    assert "findings" not in other
    assert mentions(judged, r"SimCLR \cite{chen2020}", r"MoCo v2 \cite{chen2020moco}", r"\cite{grill2020}")
    assert "nocite" not in source.read_text()


@needs_pdflatex
@pytest.mark.usefixtures("installation")
def test_the_pdf_of_a_custom_experiment(write_record: Callable[..., Record]) -> None:
    """Check that a sweep in HARNESS_HOME gets its table and its figure, even if its name has an underscore."""
    declare(["sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.9,0.99", "--name", "my_tau"])
    cells = expand_table("my_tau", "laptop").cell_ids
    finish(write_record, "my_tau", {cell: 50.0 + place for place, cell in enumerate(cells)})
    assert main(["report", "--pdf", "my_tau", "--profile", "laptop", "--columns", "2"]) == 0
    source = Path("tables/built/laptop/paper-my_tau-two-columns/paper.tex")
    log = source.with_suffix(".log").read_text(errors="replace").replace("\n", "")
    assert "tables/my_tau.tex" in log
    assert "figures/my_tau.pdf" in log
    assert "Overfull" not in log
    assert "undefined references" not in log
    assert "bibliography" not in source.read_text(), "a sweep cites nothing"


@pytest.mark.usefixtures("installation", "without_mlflow")
def test_advice_is_printed_but_never_typeset(
    write_record: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    declare(["sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.5,0.9,0.99", "--name", "mine"])
    finish(write_record, "mine", {"tau_base0.5": 49.0, "tau_base0.9": 50.0, "tau_base0.99": 51.0})
    assert str(Study("mine").report()).count(EXTEND_RANGE) == 1
    monkeypatch.setenv("PATH", "")
    Study("mine").report(pdf=True)
    texts = {path.name: path.read_text() for path in tmp_path.rglob("*.tex")}
    assert texts.keys() >= {"mine.tex", "mine.figure.tex", "paper.tex"}
    assert not re.search(rf"{EXTEND_RANGE}|harness (run|report|prepare)| --[a-z]", "".join(texts.values()))


@pytest.mark.usefixtures("installation", "without_mlflow")
def test_the_findings_do_not_repeat_the_warning_of_a_table(write_record: Callable[..., Record]) -> None:
    (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds
    write_record(cell_seed.encoder, "done")
    write_record(cell_seed.evaluation, "done", results={cell_seed.test_metric: 90.0}, flags={"grid_edge": True})
    for targets in (["findings"], ["findings", "5b"]):
        lines = Study(targets, seeds=1).report().lines
        assert sum(mentions(line, "table5b", MEANINGS["grid_edge"]) for line in lines) == 1


def test_no_pdf_if_nothing_has_finished(installation: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that an empty results directory gives a one-line error, and no report of empty tables."""
    assert main(["report", "--pdf", "5b", "--profile", "laptop"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "harness run 5b --profile laptop")
    assert not list(installation.rglob("paper.tex"))


@needs_pdflatex
@pytest.mark.parametrize(
    ("preamble", "names"),
    [
        ("\\usepackage{absent}\n\\relax", ["absent.sty", "paper/paper.tex", DEBIAN_PACKAGE]),
        ("\\mistake", ["paper.tex:2: Undefined control sequence", "paper/paper.log"]),
    ],
)
def test_a_failure_of_latex_is_one_sentence(installation: Path, preamble: str, names: list[str]) -> None:
    """Check that the message names the missing package, or the line of the error."""
    source = installation / "paper" / "paper.tex"
    source.parent.mkdir()
    source.write_text(f"\\documentclass{{article}}\n{preamble}\n\\begin{{document}}x\\end{{document}}\n")
    with raises_naming(UserError, *names) as raised:
        compile_pdf(source)
    assert "\n" not in str(raised.value)


@needs_pdflatex
def test_latex_does_not_load_a_class_from_the_output_folder(tmp_path: Path) -> None:
    (tmp_path / "article.cls").write_text("\\mistake\n")
    (tmp_path / "own.bib").write_text("@misc{one, title={One}}\n")
    body = "\\cite{one}\\bibliographystyle{plain}\\bibliography{own}"
    (tmp_path / "paper.tex").write_text(f"\\documentclass{{article}}\\begin{{document}}{body}\\end{{document}}\n")
    assert compile_pdf(tmp_path / "paper.tex").is_file()


@pytest.mark.usefixtures("drawn_figures")
def test_a_report_of_several_tables_prints_a_summary_and_writes_its_warnings(
    own_checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["--seeds", "3", "--from", str(RECORDED)]
    for tables in (["1a", "5a"], ["5b", "21"]):
        assert main(["report", *tables, *arguments]) == 0
    warnings = [line for line in capsys.readouterr().out.splitlines() if line.startswith("Warning")]
    assert warnings

    assert main(["report", "1a", "5a", "5b", "21", *arguments]) == 0
    printed = capsys.readouterr()
    assert printed.err, "a line of progress"
    assert len(printed.out.splitlines()) < 10
    assert mentions(printed.out, "table21", "warnings.txt")
    (file,) = own_checkout.rglob("warnings.txt")
    assert set(warnings) <= set(file.read_text().splitlines())


@pytest.mark.slow
@pytest.mark.usefixtures("real_laptop_profile")
def test_the_file_of_warnings_has_the_leak_of_table_13(own_checkout: Path) -> None:
    assert main(["report", "1a", "5a", "13", "--from", str(CHECKOUT / "docs/results/laptop.json.gz")]) == 0
    (file,) = own_checkout.rglob("warnings.txt")
    assert any(mentions(line, "table13", 38, "caltech101-synthetic") for line in file.read_text().splitlines())


@pytest.mark.slow
def test_a_small_report_keeps_the_warnings_of_a_larger_one(own_checkout: Path) -> None:
    arguments = ["--seeds", "3", "--from", str(RECORDED)]
    assert main(["report", "1a", "5a", "5b", "21", *arguments]) == 0
    (file,) = own_checkout.rglob("warnings.txt")
    warnings = file.read_text().splitlines()
    assert "table1a" in warnings[0]
    file.write_text("\n".join([*warnings, warnings[0].replace("table1a", "table5b")]))
    assert main(["report", "5a", "5b", "21", *arguments]) == 0
    assert sorted(file.read_text().splitlines()) == sorted(warnings), "only the outdated warning is gone"


@pytest.mark.usefixtures("without_mlflow")
def test_the_printed_paths_exist_from_a_subfolder_of_the_checkout(
    own_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(own_checkout / "experiments")
    assert main(["report", "6"]) == 0
    (notes,) = [word for word in capsys.readouterr().out.split() if word.endswith(".notes.md")]
    assert Path(notes).is_file()
