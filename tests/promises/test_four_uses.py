"""The four uses that the README shows, with real but short runs; test_whole_table.py has a table on Ray."""

import json
import os
import re
import shutil
from pathlib import Path

import pandas as pd
import pytest
from scipy import stats

import harness
from harness.cli import main
from tests.support import CHECKOUT
from tests.support.checkout import Checkout
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.programs.slurm import FakeSlurm
from tests.support.public_commands import (
    SHORT,
    SHORT_UPDATES,
    TEST_SCORE,
    VALIDATION_SCORE,
    read_plan,
    read_table,
    run_here,
    watch_updates,
)

pytestmark = pytest.mark.usefixtures("project")
BARLOW = str(CHECKOUT / "examples/methods/barlow_twins.py")
PAPER = r"""\documentclass{article}
\usepackage{adjustbox,amssymb,booktabs,threeparttable}
\input{supporting/barlow.numbers}
\begin{document}
\input{barlow} \input{barlow.figure}
\setbox0\hbox{\harnessnumber{barlow}{CELL}{top1}}
\showboxdepth=9 \showboxbreadth=99 \tracingoutput=1 \shipout\box0 \tracingoutput=0
\end{document}
"""


@pytest.mark.slow
def test_a_submitted_table_is_made_by_its_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The job script itself is tested in cluster/test_job_script.py and cluster/test_real_slurm.py."""
    checkout = Checkout(tmp_path / "checkout", epochs=1)
    slurm = FakeSlurm(tmp_path / "slurm")
    shutil.copytree(CHECKOUT / "cluster", checkout.root / "cluster")
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    monkeypatch.setenv("PATH", f"{slurm.folder}{os.pathsep}{os.environ['PATH']}")
    queued = slurm.folder / "queued"

    def submit() -> int:
        monkeypatch.setenv("RAY_ADDRESS", "")  # so that the one which `--submit` sets ends with the test
        return main(["run", "table5b", "--seeds", "1", "--submit", "--nodes", "8"])

    assert submit() == 0
    arguments, _ = json.loads(queued.read_text())
    start = arguments.index("harness")
    assert "--nodes=8" in arguments[:start]
    assert Path(arguments[start - 1]).read_text().startswith("#!")
    assert not list(Path("home").glob("runs/*")), "nothing may run on the login node"

    monkeypatch.delenv("RAY_ADDRESS")
    assert main([*arguments[start + 1 :], "--debug"]) == 0
    table = pd.read_csv(checkout.root / "tables/built/laptop-1seed/supporting/table5b.details.csv").set_index("cell")
    assert table["status"].to_dict() == {"byol": "complete", "simclr": "complete"}
    assert table["paper"].to_dict() == {"byol": 72.5, "simclr": 69.4}

    queued.unlink()
    capfd.readouterr()
    assert submit() == 0
    assert not queued.exists(), "a finished table needs no job"
    assert "72.5" in capfd.readouterr().out, "the table must be printed at once"


@pytest.mark.slow
def test_a_sweep_trains_each_combination_once() -> None:
    command = ["byol_r50_300ep", *SHORT, "--grid", "objective.tau_base=0.5,0.99", "--name", "mine"]
    assert read_plan(*command, "--grid", "optimizer.base_lr=0.2,0.4")["pretrainings"] == 4
    assert not list(Path("home").glob("runs/*")), "a plan starts nothing"
    for rates in ("0.2", "0.2,0.4"):
        with watch_updates() as updates:
            assert main(["sweep", *command, "--grid", f"optimizer.base_lr={rates}", "--replace", "--debug"]) == 0
        assert len(updates) == 2 * SHORT_UPDATES

    results = harness.results("mine").query("cell != 'untrained'")
    validation = results[results["metric"] == VALIDATION_SCORE].set_index("cell")
    tried = zip(validation["objective.tau_base"], validation["optimizer.base_lr"], strict=True)
    assert sorted(tried) == [(0.5, 0.2), (0.5, 0.4), (0.99, 0.2), (0.99, 0.4)]
    shown = read_table("mine").query("cell != 'untrained'").set_index(["metric", "cell"])["ours"]
    assert shown[VALIDATION_SCORE].to_dict() == pytest.approx(validation["value"].to_dict())
    (winner,) = shown[TEST_SCORE].index
    assert validation["value"][winner] == validation["value"].max()


def compare_with_simclr(*options: str) -> pd.DataFrame:
    """Run the README's comparison, and return the test results of its table by cell."""
    methods = ["--method", BARLOW, "--method", "simclr", "--grid", "optimizer.base_lr=0.2,0.8"]
    run_here(*methods, *options, *SHORT, "--seeds", "3", "--baseline", "simclr", "--differences", "--name", "barlow")
    table = read_table("barlow").query("cell != 'untrained'")
    return table[table["metric"] == TEST_SCORE].set_index("cell")


@pytest.mark.slow
def test_a_comparison_gives_the_paired_difference_from_simclr_to_the_table_and_its_macros() -> None:
    winners = compare_with_simclr()
    barlow, simclr = sorted(winners.index)
    results = harness.results("barlow").query("cell != 'untrained'")
    assert len(results[results["metric"] == VALIDATION_SCORE].groupby(["cell", "seed"])) == 2 * 2 * 3
    scores = results[results["metric"] == TEST_SCORE].pivot(index="seed", columns="cell", values="value")
    difference = (scores[barlow] - scores[simclr]).mean()
    interval = stats.ttest_rel(scores[barlow], scores[simclr]).confidence_interval()
    row = winners.loc[barlow]
    assert row["baseline"] == simclr
    assert row[["difference", "difference_low", "difference_high"]].tolist() == pytest.approx([difference, *interval])

    folder = Path("home/experiments/barlow")
    shutil.rmtree(folder / "supporting")
    for file in folder.glob("barlow.*"):
        file.unlink()
    assert main(["report", "barlow"]) == 0
    endings = ("csv", "md", "tex", "svg", "png", "pdf", "figure.tex")
    saved = ("experiment.yaml", "files", "originals.json")
    stems = ("barlow", "barlow.best")
    names = {f"{stem}.{ending}" for stem in stems for ending in endings} | {"barlow.best.html"}
    assert {path.name for path in folder.iterdir()} == {*saved, "index.html", "supporting", *names}
    supporting = {f"{stem}.{ending}" for stem in stems for ending in ("details.csv", "notes.md", "numbers.tex")}
    assert {path.name for path in (folder / "supporting").iterdir()} == supporting
    macros = (folder / "supporting" / "barlow.numbers.tex").read_text()
    for cell in (barlow, simclr):
        assert f"{{barlow}}{{{cell}}}{{top1}}{{{scores[cell].mean():.1f}}}" in macros


@pytest.mark.soak
@pytest.mark.browser
@needs_pdflatex
def test_a_paper_typesets_the_table_the_figure_and_a_number() -> None:
    scores = compare_with_simclr("--method", "byol")["ours"]
    shutil.copytree("home/experiments/barlow", "paper")
    Path("paper/main.tex").write_text(PAPER.replace("CELL", scores.index[0]))
    document = compile_latex(Path("paper/main.tex").resolve())
    assert "barlow.pdf" in document.log
    glyphs = re.findall(r"^\.+\\OT1/\S+ (.)$", document.log, re.MULTILINE)  # TeX lists the box of the number
    assert "".join(glyphs) == f"{scores.iloc[0]:.1f}"
