"""Check what a user's table of winners claims, what it warns of, and what a copy for another profile keeps."""

import re
from collections.abc import Callable
from pathlib import Path

import pandas as pd
import pytest

from harness.cli import main
from harness.planning.site import read_site
from harness.reporting.figures.sweeps import draw_sweep_figure
from harness.reporting.winner_warnings import BELOW_UNTRAINED, DEGRADED, NEAR_COLLAPSE
from harness.reporting.winners import describe_edges
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.foreign_encoders import write_timm_folder
from tests.support.messages import mentions
from tests.support.sweeps import declare, expand_named, finish
from tests.support.yaml_files import edit_yaml

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow", "drawn_figures")
Write = Callable[..., Record]
SWEEP = ["sweep", "byol", "simclr", "--grid", "lr=0.2,0.8", "--name", "mine"]
FOLDER = Path("experiments/mine")


def finish_sweep(write_record: Write, byol: float, simclr: float, untrained: float) -> None:
    """Record results in which the first cell of each row wins with this validation score."""
    best = {"byol": byol, "simclr": simclr, "untrained": untrained}
    scores = {cell.id: best[cell.row] - max(0, cell.declared.trial - 1) for cell in expand_named("mine").cells}
    finish(write_record, "mine", scores)


def let_degrade(cell_id: str, seed: int, images: int = 1000) -> None:
    log = read_site().store.metric_log(expand_named("mine").find_cell(cell_id).seeds[seed].encoder_key)
    log.append(0, {"pretrain.knn_valid": 30.0, "pretrain.knn_images": images})
    log.append(9, {"pretrain.knn_valid": 20.0, "pretrain.loss": 1.0})


def find_lines(start: str, text: str) -> list[str]:
    return [line for line in text.splitlines() if start in line]


def assert_marked(mark: str, sign: str, latex: str, methods: list[str]) -> None:
    """Check that all files, and the results in Python, give one of two seeds of exactly these methods a mark."""
    for name, written in (("mine.md", sign), ("mine.best.md", sign), ("mine.best.tex", latex)):
        rows = find_lines(f"{written} 1/2", (FOLDER / name).read_text())
        assert [re.findall(r"\w+", row)[0] for row in rows] == methods, name
    for name in ("mine.csv", "mine.best.csv", "supporting/mine.best.details.csv"):
        names = pd.read_csv(FOLDER / name).query(f"{mark} == 1")["name"]
        assert [name.partition(",")[0] for name in names] == methods
    assert list(Study("mine").results().query(mark)["method"].unique()) == methods


def test_a_winner_below_the_untrained_encoder_or_degraded_is_named_but_the_advice_is_not_typeset(
    write_record: Write,
) -> None:
    declare([*SWEEP, "--seeds", "2"])
    finish_sweep(write_record, byol=40, simclr=60, untrained=50)
    let_degrade("simclr-base_lr0.2", seed=1)
    let_degrade("byol-base_lr0.8", seed=0)  # it has not won
    printed = str(Study("mine").report())
    for text in (printed, (FOLDER / "supporting" / "mine.best.notes.md").read_text()):
        (below,), (degraded,) = find_lines(BELOW_UNTRAINED, text), find_lines(DEGRADED, text)
        assert ("BYOL" in below, "SimCLR" in below) == (True, False)
        assert ("BYOL" in degraded, "SimCLR" in degraded) == (False, True)
        assert mentions(degraded, 1, 2)
    assert not re.search(f"{BELOW_UNTRAINED}|{DEGRADED}", (FOLDER / "mine.best.tex").read_text())


@pytest.mark.parametrize(("rank", "spread"), [(2.5, 0.9), (20.0, 0.3)], ids=["low rank", "falling output std"])
def test_a_winner_that_is_close_to_collapse_is_named(write_record: Write, rank: float, spread: float) -> None:
    declare([*SWEEP, "--seeds", "2"])
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    log = read_site().store.metric_log(expand_named("mine").find_cell("byol-base_lr0.2").seeds[0].encoder_key)
    log.append(1, {"pretrain.loss": 1.0, "pretrain.effective_rank": 20.0, "pretrain.spread": 0.9})
    log.append(9, {"pretrain.loss": 1.0, "pretrain.effective_rank": rank, "pretrain.spread": spread})
    (warning,) = Study("mine").report().warnings
    assert mentions(warning, NEAR_COLLAPSE, "BYOL", 1, 2)
    assert "SimCLR" not in warning
    assert NEAR_COLLAPSE in (FOLDER / "supporting" / "mine.best.notes.md").read_text()
    assert_marked("near_collapse", "¶", r"\P{}", ["BYOL"])


def test_sound_winners_get_no_warning(write_record: Write) -> None:
    declare(SWEEP)
    finish_sweep(write_record, byol=50, simclr=60, untrained=50)
    assert Study("mine").report().warnings == []


def test_the_winner_of_a_single_method_is_checked_too(write_record: Write) -> None:
    declare([word for word in SWEEP if word != "simclr"])
    finish_sweep(write_record, byol=40, simclr=0, untrained=50)
    (warning,) = Study("mine").report().warnings
    assert mentions(warning, BELOW_UNTRAINED, 0.2)


@pytest.mark.parametrize(("seeds", "bold"), [(1, []), (2, ["61.5"])])
def test_bold_needs_two_seeds(write_record: Write, seeds: int, bold: list[str]) -> None:
    declare([*SWEEP, "--seeds", str(seeds)])
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    Study("mine").report()
    assert re.findall(r"\\textbf\{([\d.]+)", (FOLDER / "mine.best.tex").read_text()) == bold
    assert ("Bold" in (FOLDER / "mine.best.tex").read_text()) == bool(bold)


@pytest.mark.parametrize(("images", "is_degraded"), [(1000, True), (60, False)])
def test_a_degraded_row_is_marked_unless_its_fall_is_noise(write_record: Write, images: int, is_degraded: bool) -> None:
    declare([*SWEEP, "--seeds", "2"])
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    let_degrade("simclr-base_lr0.2", seed=1, images=images)
    assert bool(Study("mine").report().warnings) == is_degraded
    assert_marked("degraded", "§", r"\S{}", ["SimCLR"] * is_degraded)


def test_only_the_trials_say_which_way_to_change_a_setting(write_record: Write) -> None:
    declare(["sweep", "byol", "simclr", "--grid", "lr=0.8,0.4,0.2", "--name", "mine"])
    finish_sweep(write_record, byol=40, simclr=45, untrained=50)
    let_degrade("byol-base_lr0.8", seed=0)
    warnings = Study("mine").report().warnings
    assert any(mentions(warning, "BYOL", "largest") for warning in warnings)
    assert any(mentions(warning, "BYOL", DEGRADED) for warning in warnings)
    assert not re.search("lower|smaller|longer", " ".join(warnings))


@pytest.mark.parametrize(("last", "warnings"), [(59, 1), (60, 0)], ids=["best", "tied"])
def test_a_tie_is_no_reason_to_extend_the_range(write_record: Write, last: float, warnings: int) -> None:
    declare(["sweep", "byol", "--grid", "lr=0.2,0.4,0.8", "--name", "mine"])
    finish(write_record, "mine", dict(zip(expand_named("mine").cell_ids, (60, 55, last, 50), strict=True)))
    assert len(Study("mine").report().warnings) == warnings


def test_a_table_of_winners_states_how_its_rows_differ_in_few_notes(write_record: Write) -> None:
    options = ["--grid", "tau=0.9,0.99", "--grid", "weight_decay=1e-05,1e-06", "--seeds", "3", "--baseline", "simclr"]
    declare([*SWEEP, *options])
    finish_sweep(write_record, byol=75, simclr=80, untrained=50)
    let_degrade(expand_named("mine").swept_rows["byol"][0].id, seed=0)
    figure = draw_sweep_figure(Study("mine").report().tables["mine.best"])
    assert figure
    assert "projector" in figure.caption
    for name in ("mine.best.md", "mine.best.tex"):
        assert "projector" in (FOLDER / name).read_text(), name
    assert (FOLDER / "mine.best.tex").read_text().count(r"\item") == 2, "the symbols, and the tuning"


def test_a_table_of_winners_credits_each_method_with_only_its_own_settings(write_record: Write) -> None:
    declare([*SWEEP, "--grid", "tau=0.9,0.99", "--set", "temperature=0.3"])
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    layout = Study("mine").report().tables["mine.best"].layout
    topic, _, setup = layout.caption.partition(" (")
    assert [("BYOL" in part, "τ" in part) for part in topic.split(";")] == [(True, True), (False, False)]
    (temperature,) = [part for part in setup.split(",") if "temperature" in part]
    assert ("SimCLR" in temperature, "BYOL" in temperature) == (True, False)
    (decay,) = [part for part in re.split("[:;]", layout.tuning) if "τ" in part]
    assert ("SimCLR" in decay, "BYOL" in decay) == (False, True)


def test_a_comparison_without_a_grid_is_checked_too(write_record: Write) -> None:
    declare(["sweep", "byol", "simclr", "--name", "mine"])
    finish_sweep(write_record, byol=40, simclr=60, untrained=50)
    (warning,) = Study("mine").report().warnings
    assert ("BYOL" in warning, "SimCLR" in warning) == (True, False)


def test_an_imported_encoder_with_one_result_leaves_the_bold_of_several_seeds(write_record: Write) -> None:
    write_timm_folder(Path("encoder"), "resnet")
    declare(["sweep", "byol", "--encoder", "./encoder", "--evaluate", "knn", "--seeds", "2", "--name", "mine"])
    cells = expand_named("mine").cells
    assert [len(cell.seeds) for cell in cells if cell.declared.imported] == [1]
    finish(write_record, "mine", {cell.id: 60.0 if cell.pretraining else 30.0 for cell in cells})
    report = Study("mine").report()
    assert "**61.5" in str(report)
    assert report.warnings == []


def test_a_label_for_the_final_table_also_renames_the_method_in_the_files_of_the_trials(write_record: Write) -> None:
    declare(SWEEP)
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    assert main(["report", "mine"]) == 0
    assert main(["report", "mine.best", "--label", "simclr=Ours", "--replace"]) == 0
    for name in ("mine.tex", "mine.md", "mine.best.tex"):
        text = (FOLDER / name).read_text()
        assert ("Ours" in text, "SimCLR" in text) == (True, False), name

    assert main(["report", "mine", "--label", "simclr=Theirs", "--replace"]) == 0
    assert "Ours" not in (FOLDER / "mine.best.tex").read_text()


def test_a_typed_label_replaces_the_one_that_the_file_gives_to_the_final_table(write_record: Write) -> None:
    declare(SWEEP)
    with edit_yaml(FOLDER / "experiment.yaml") as saved:
        saved["best"] = {"labels": {"simclr": "Old"}}
    finish_sweep(write_record, byol=55, simclr=60, untrained=50)
    assert main(["report", "mine.best", "--label", "simclr=Ours", "--replace"]) == 0
    text = (FOLDER / "mine.best.tex").read_text()
    assert ("Ours" in text, "Old" in text) == (True, False)


def plan_copy(capsys: pytest.CaptureFixture[str], *options: str) -> str:
    """Return the line about kept values that the plan for a copy of `mine` prints; empty if there is none."""
    capsys.readouterr()
    main(["plan", "mine", "--name", "big", *options])
    return "".join(find_lines("To scale up", capsys.readouterr().err))


def test_a_copy_for_another_profile_names_the_pilots_values(capsys: pytest.CaptureFixture[str]) -> None:
    declare([*SWEEP, "--set", "epochs=8", "--set", "temperature=0.3", "--data", "digits"])
    kept = plan_copy(capsys, "--profile", "cifar10")
    assert mentions(kept, "digits", "cifar10", "epochs=8", 150, "lr=0.2,0.8", 2)
    assert "temperature" not in kept, "no profile chooses it"
    assert "epochs" not in plan_copy(capsys, "--profile", "cifar10", "--set", "epochs=20"), "the user has just chosen"
    assert plan_copy(capsys, "--seeds", "2") == ""


def test_a_sweep_of_rows_that_one_entry_declares_has_a_final_table(write_record: Write) -> None:
    declare(["sweep", "20", "--grid", "lr=0.1,0.2", "--name", "mine"])
    cell_ids = expand_named("mine").cell_ids
    finish(write_record, "mine", {cell_id: 50.0 + ("lr0.2" in cell_id) for cell_id in cell_ids})
    winners = {cell.id: cell.settings["optimizer.base_lr"] for cell in expand_named("mine.best").compared_cells}
    assert winners == dict.fromkeys(["l2", "layer", "none", "batch"], 0.2)
    assert "No normalization" in expand_named("mine.best").experiment.origin.tuning


@pytest.mark.parametrize(("setting", "can_exceed_one"), [("tau", False), ("blur_prob", False), ("lr", True)])
def test_a_winning_value_of_one_is_an_edge_only_if_a_larger_value_is_valid(setting: str, can_exceed_one: bool) -> None:
    (table_spec,) = Study("byol", grid={setting: [0.5, 0.9, 1]}).resolved.table_specs
    scores = {cell.id: float(cell.declared.trial) for cell in table_spec.cells}
    assert bool(describe_edges(table_spec, scores)) == can_exceed_one


def test_a_winner_at_the_edge_is_named_as_in_its_table(write_record: Write) -> None:
    declare(["sweep", "20", "--grid", "lr=0.1,0.2,0.4", "--name", "mine"])
    finish(
        write_record, "mine", {cell.id: 50.0 + cell.declared.trial for cell in expand_named("mine").swept_rows["none"]}
    )
    (edge,) = Study("mine").report().tables["mine"].edges
    assert "No normalization" in edge
