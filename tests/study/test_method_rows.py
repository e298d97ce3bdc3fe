"""Test `--method`, which repeats BYOL's row or column in a copy of a table of the paper."""

import json
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pandas as pd
import pytest

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.reading import saved_names
from harness.config.saving import save_experiment
from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError
from harness.planning.site import read_site
from harness.reporting.build_table import build_table
from harness.reporting.formats.markdown import render_markdown
from harness.reporting.layouts.table_layout import cells_by_group
from harness.specs.pretraining import PretrainSpec
from harness.study.report import report_folder
from harness.study.resolved import ResolvedStudy
from harness.study.sharing.unpacking import unpack_definition
from harness.study.study import Study
from harness.tracking.records import Record
from harness.tracking.results import Results
from tests.support import CHECKOUT
from tests.support.messages import mentions, raises_naming
from tests.support.sweeps import find_file, saved_file, without_hashes
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("own_checkout", "without_ray", "without_mlflow")
EXAMPLES = CHECKOUT / "examples" / "methods"
TOP1 = "linear_imagenet.top1"


def _write_method(path: Path, recipe: dict[str, object] | None = None) -> str:
    arguments = f", recipe={recipe!r}" if recipe else ""
    path.write_text(
        f'from harness.methods import method\n\n@method(predictor=False, target="online"{arguments})\n'
        "def loss(batch):\n    first, second = batch.projections\n    return (first - second).square().mean()\n"
    )
    return str(path)


@pytest.fixture
def mine(tmp_path: Path) -> str:
    return _write_method(tmp_path / "mine.py")


def _add_method(table: str, path: str) -> str:
    """Save a table with a row for a method, and return its id."""
    (experiment,) = Study(table, method=path).experiments
    save_experiment(experiment, expand_experiment(experiment, experiment.profile))
    return experiment.id


def _select(table: str, *paths: str, profile: str = "imagenet") -> ResolvedStudy:
    return Study(table, method=paths, profile=profile, seeds=1).resolved


def _pretrainings(resolved: ResolvedStudy) -> dict[str, PretrainSpec]:
    return {one.cell_id: one.pretraining for one in resolved.table_specs[0].cell_seeds if one.pretraining}


@pytest.mark.parametrize(
    ("table", "cells"),
    soak_except([("1b", 1), ("3", 24), ("4a", 2), ("7", 4), ("16", 7), ("17", 14)], ("1b", 1), ("7", 4)),
)
def test_a_method_differs_from_byol_only_in_its_objective(table: str, cells: int, mine: str) -> None:
    """Check training, evaluation and seeds against BYOL's cell, and that each cell has one place in the table."""
    resolved = Study(table, method=mine, profile="imagenet").resolved
    (whole,), (chosen,) = resolved.table_specs, resolved.requested
    assert len(chosen.cells) == cells
    of_byol = {(cell_seed.cell_id, cell_seed.seed): cell_seed for cell_seed in whole.cell_seeds}
    for cell_seed in chosen.cell_seeds:
        byol = of_byol[whole.find_cell(cell_seed.cell_id).declared.custom.byol_cell_id, cell_seed.seed]
        assert cell_seed.pretraining.objective.name == "own"
        model = replace(cell_seed.pretraining.model, predictor=byol.pretraining.model.predictor)
        assert replace(cell_seed.pretraining, objective=byol.pretraining.objective, model=model) == byol.pretraining
        assert cell_seed.evaluation_config == byol.evaluation_config
    (layout,) = resolved.layouts.values()
    shown = [cell for row in layout.rows for cell in cells_by_group(row).values()]
    assert [shown.count(cell) for cell in chosen.cell_ids] == [1] * cells


def test_a_row_names_the_encoder_that_was_trained(mine: str, tmp_path: Path) -> None:
    small = _write_method(tmp_path / "small.py", {"model.encoder": "resnet18"})
    resolved = _select("1b", mine, small)
    (layout,) = resolved.layouts.values()
    rows = {row["cell"]: (row["method"], row.get("architecture"), row.get("width")) for row in layout.rows}
    assert rows["custom.mine"] == ("mine", "ResNet-50", "2\N{MULTIPLICATION SIGN}")
    assert rows["custom.small"] == ("small (resnet18)", None, None)
    models = {cell: (spec.model.encoder, spec.model.width) for cell, spec in _pretrainings(resolved).items()}
    assert (models["custom.mine"], models["custom.small"]) == (("resnet50", 2), ("resnet18", 1))


def test_the_table_decides_what_it_fixes_and_the_recipe_the_rest(tmp_path: Path) -> None:
    batch = {"schedule.batch_size": 256, "schedule.bn_batch_size": 256}
    path = _write_method(tmp_path / "mine.py", {"schedule.epochs": 200, "optimizer.base_lr": 0.03, **batch})
    row = _pretrainings(_select("1a", path))["custom.mine"]
    assert (row.schedule.epochs, row.schedule.batch_size, row.optimizer.base_lr) == (1000, 256, 0.03)
    resolved = _select("16", path)
    column = _pretrainings(resolved)["custom.mine_512"].schedule
    assert (column.epochs, column.batch_size, column.bn_batch_size) == (300, 4096, 512)
    (layout,) = resolved.layouts.values()
    _, of_table, on_tuning, *_ = layout.notes
    values = {setting: own for setting, _, own in layout.differing_settings}
    assert values["optimizer.base_lr"] == "0.03"
    assert not any(setting.startswith("schedule.") for setting in values)
    assert mentions(of_table, "schedule.epochs", "schedule.batch_size", "schedule.bn_batch_size")
    assert on_tuning == layout.custom_row.method_note


def test_caption_and_notes_name_the_code_and_the_values_that_ran(mine: str) -> None:
    moco = EXAMPLES / "moco.py"
    resolved = _select("1a", str(moco), mine, profile="laptop")
    (layout,) = resolved.layouts.values()
    assert mentions(layout.caption, "MoCo", "mine")
    digest = hash_code(moco.read_bytes())[:16]
    assert mentions(layout.notes[0], "MoCo", "moco.py", digest)
    (table_spec,) = resolved.table_specs
    trained = table_spec.find_cell("custom.moco").pretraining
    values = {setting: of_moco for setting, _, of_moco, _ in layout.differing_settings}
    assert float(values["optimizer.base_lr"]) == pytest.approx(trained.optimizer.base_lr, rel=1e-3)
    for name in ("temperature", "queue"):
        assert values[f"objective.settings.{name}"] == str(trained.objective.settings[name])


def test_the_caption_tells_a_method_with_a_recipe_from_one_without(tmp_path: Path) -> None:
    captions = set()
    for recipe in (None, {"optimizer.base_lr": 0.03}):
        (layout,) = _select("1a", _write_method(tmp_path / "mine.py", recipe)).layouts.values()
        captions.add(layout.caption)
    assert len(captions) == 2


@pytest.mark.parametrize("table", soak_except(["1a", "16"], "1a"))
def test_a_recipe_puts_no_marks_on_the_papers_rows(table: str) -> None:
    """Check a recipe whose crops and batches differ from BYOL's at the paper's scale, but not at the profile's."""
    resolved = Study([table, harness.experiment(table, method=EXAMPLES / "moco.py")], seeds=1).resolved
    (papers, own), layouts = resolved.table_specs, resolved.layouts
    before, after = (build_table(layouts[one.table_id], one, Results()) for one in (papers, own))
    assert all(after.cells[cell.id].replaced == cell.replaced for cell in before.cells.values())


@pytest.mark.parametrize(
    ("target", "profile", "has_probe"),
    [
        ("1a", "imagenet", True),
        ("byol_r50_300ep", "imagenet", True),
        ("2a", "imagenet", False),
        ("1a", "laptop", False),
    ],
)
def test_note_and_probe_stand_under_the_table(target: str, profile: str, has_probe: bool) -> None:
    """Check that the note is always shown, and the probe only where it differs from BYOL's."""
    resolved = _select(target, str(EXAMPLES / "moco.py"), profile=profile)
    (table_spec,) = resolved.table_specs
    (layout,) = resolved.layouts.values()
    text = render_markdown(build_table(layout, table_spec, Results()))
    (own_note,) = {cell.declared.method.note for cell in table_spec.cells if cell.declared.method}
    (line,) = (line for line in text.splitlines() if own_note in line)
    assert mentions(line, 10, 100) == has_probe, "the range of the probe's learning rates"
    assert any(row[0] == "evaluate.learning_rates" for row in layout.differing_settings) == (
        has_probe and layout.has_paper
    )


def test_the_advice_to_train_byol_ends_when_byol_has_a_number(mine: str, write_record: Callable[..., Record]) -> None:
    def advised(profile: str) -> list[str]:
        report = Study(["1a", "16"], method=mine, seeds=1, profile=profile).report()
        advice = " ".join(line for line in report.lines if "--method byol" in line)
        return re.findall(r"table(\w+)-with-mine", advice)

    assert advised("laptop") == ["1a", "16"]
    (cell_seed,) = expand_table("1a", "laptop", seeds=1, cell_id="byol").cell_seeds
    assert cell_seed.evaluation_key in {run.key for run in Study("1a", method=[mine, "byol"]).plan().todo}
    read_site().store.write(write_record(cell_seed.evaluation, "done", results={TOP1: 90.0}))
    assert advised("laptop") == ["16"]
    assert advised("imagenet") == []


def test_an_augmentation_is_removed_from_the_methods_own_views(tmp_path: Path) -> None:
    """Check that a row differs from the method's baseline only in what its label says, also in the small crops."""
    path = tmp_path / "dino.py"
    path.write_text(
        '@method(recipe={"data.views": "dino"})\nclass Crops:\n    def __init__(self, spec, encoder): ...\n'
    )
    specs = _pretrainings(_select("17", str(path)))
    views = {cell.removeprefix("custom.dino_"): spec.data.views for cell, spec in specs.items()}
    baseline = views["baseline"]
    assert baseline.first.crop_scale != views["byol_baseline"].first.crop_scale
    assert views["remove_flip"] == replace(
        baseline,
        first=replace(baseline.first, flip_prob=0.0),
        second=replace(baseline.second, flip_prob=0.0),
        further={"local": replace(baseline.further["local"], flip_prob=0.0)},
    )
    assert views["remove_solarize_in_t_prime"] == replace(baseline, second=replace(baseline.second, solarize_prob=0.0))


@pytest.mark.parametrize("example", soak_except(sorted(path.name for path in EXAMPLES.glob("*.py")), "moco.py"))
def test_every_example_fits_the_smallest_and_the_largest_batch(example: str) -> None:
    specs = _pretrainings(_select("16", str(EXAMPLES / example), profile="laptop"))
    batches = {spec.schedule.bn_batch_size for spec in specs.values() if spec.objective.method}
    assert batches == {4, 8, 16, 32, 64, 128}


def test_the_column_and_its_figure_show_the_methods_results(
    mine: str, write_record: Callable[..., Record], capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PROFILE", "imagenet")
    table = _add_method("16", mine)
    for cell, top1 in (("custom.mine_4096", 60.0), ("custom.mine_256", 57.5)):
        (cell_seed,) = expand_table(table, "imagenet", seeds=1, cell_id=cell).cell_seeds
        read_site().store.write(write_record(cell_seed.evaluation, "done", results={TOP1: top1}))
    assert main(["report", "16", "--method", mine, "--label", "Mine", "--profile", "imagenet", "--replace"]) == 0
    lines = capfd.readouterr().out.splitlines()
    heading = next(line for line in lines if line.startswith("|"))
    assert heading.index("BYOL") < heading.index("SimCLR") < heading.index("Mine")
    assert heading.count("Mine") == 2, "top-1 and top-5, but no columns for published numbers"
    row = next(line for line in lines if line.startswith("| 256"))
    assert row.index("71.8") < row.index("64.3") < row.index("57.5")
    folder = saved_file(f"table{table}").parent
    figure = find_file(folder, "figure3a-with-mine", "csv")
    points = pd.read_csv(figure).dropna(subset="y").set_index(["series", "of", "x"])["y"]
    assert points["Mine"].to_dict() == {("ours", 4096): 0.0, ("ours", 256): -2.5}
    assert points["BYOL", "paper", 256] == pytest.approx(71.8 - 72.5)
    assert f"{figure.stem}.svg" in (folder / "index.html").read_text()
    assert not report_folder("imagenet").exists()
    frame = harness.results("figure3a", profile="imagenet", seeds=1, method=mine).set_index(["metric", "cell"])
    assert frame["value"]["linear.top1"].dropna().to_dict() == {"custom.mine_4096": 60.0, "custom.mine_256": 57.5}


def test_tables_share_the_methods_pretraining_and_price_it(mine: str, capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "1a", "2a", "figure3b", "--method", mine, "--profile", "imagenet", "--json"]) == 0
    runs = [run for run in json.loads(capfd.readouterr().out)["runs"] if run["kind"] == "pretrain"]
    assert len(runs) == 1 + 5 * 3
    assert all(run["gpu_hours"] > 0 for run in runs)


def test_what_does_not_apply_gets_one_sentence(mine: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "other").mkdir()
    (tmp_path / "empty.py").write_text("")
    randaugment = _write_method(tmp_path / "rand.py", {"data.views": "randaugment"})
    refusals = {
        "table5b table14a table14b --method": ["5b", "14", "figure7", "--method", mine],
        "rand.py RandAugment": ["17", "--method", randaugment],
        "table16 --encoder": ["16", "--encoder", "unknown"],
        "--method mocco": ["1a", "--method", "mocco"],
        "absent.py": ["1a", "--method", "absent.py"],
        "empty.py:1 0": ["1a", "16", "--method", str(tmp_path / "empty.py")],
        "--method mine": ["1a", "--method", mine, "--method", _write_method(tmp_path / "other" / "mine.py")],
    }
    for names, words in refusals.items():
        assert main(["run", *words]) == 2
        (line,) = capfd.readouterr().err.splitlines()
        assert mentions(line, *names.split())
    assert saved_names() == []
    (table,) = Study(["5b", "17", "1a"], method=randaugment).resolved.tables
    assert without_hashes(table) == "1a-with-rand"
    assert len(capfd.readouterr().err.splitlines()) == 2


def test_a_table_from_elsewhere_reads_no_file_outside_its_folder(mine: str, tmp_path: Path) -> None:
    files = {"experiment.yaml": f"extends: table1a\nmethods: [{mine}]\n"}
    with raises_naming(ConfigError, "theirs", "mine.py"):
        unpack_definition("theirs", json.dumps({"files": files, "datasets": {}}), tmp_path / "theirs")


@pytest.mark.parametrize(("name", "outputs"), [("moco", 128), ("dino", 256)])
def test_only_a_small_profile_gives_moco_and_dino_batch_norm_in_their_heads(name: str, outputs: int) -> None:
    for profile, head_norm in (("laptop", True), ("imagenet", False)):
        study = Study(harness.experiment(method=EXAMPLES / f"{name}.py"), profile=profile, seeds=1)
        spec = study.resolved.table_specs[0].cell_seeds[0].pretraining
        assert (spec.objective.settings["head_norm"], spec.model.projector[-1]) == (head_norm, outputs)


def test_a_method_of_the_same_name_may_lack_settings_that_a_profile_scales(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text("@method()\nclass MoCo:\n    def __init__(self, spec, encoder): ...\n")
    study = Study(harness.experiment(method=path), seeds=1)
    assert study.resolved.table_specs[0].cell_seeds[0].pretraining.objective.settings == {}


@pytest.mark.parametrize("neighbour", ["byol_r50_300ep_optimal_predictor", "byol_r50_1000ep", "simclr_r50_1000ep"])
def test_a_method_means_the_same_runs_beside_any_recipe(neighbour: str) -> None:
    study = Study([neighbour, "byol", "simclr"], profile="imagenet")
    (table,) = study.resolved.table_specs
    assert table.cell_ids == (neighbour, "byol", "simclr")
    for method in ("byol", "simclr"):
        (alone,) = Study(method, profile="imagenet").resolved.table_specs
        assert table.find_cell(method).seeds[0].keys == alone.cell_seeds[0].keys
    assert any(mentions(note, 1000, 300) for note in study.plan().notes) == ("1000ep" in neighbour)
