"""Test a recipe with a grid: what is saved, which runs it needs, and which results its table shows."""

import csv
import itertools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from matplotlib.figure import Figure

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import title_settings
from harness.config.experiment.naming import complete_name
from harness.config.experiment.reading import find_experiment
from harness.config.site_settings import experiments_folder
from harness.reporting.figures.drawing import fit_label
from harness.reporting.winners import find_winners
from harness.specs.pretraining import PretrainSpec
from harness.study.encoders.addresses import resolve_cell
from harness.study.encoders.references import parse_address
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.messages import mentions
from tests.support.sweeps import declare, finish, without_hashes
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
GRID = ["--grid", "objective.tau_base=0.9,0.99", "--grid", "optimizer.base_lr=0.2,0.4"]


def table(tmp_path: Path, sweep: str) -> list[tuple[str, str, float]]:
    """Return the cell, metric and value of each number in the table of a sweep, in order."""
    with (tmp_path / "experiments" / sweep / "supporting" / f"{sweep}.details.csv").open() as file:
        rows = [row for row in csv.DictReader(file) if row["ours"]]
    return [(row["cell"], row["metric"].removeprefix("linear."), float(row["ours"])) for row in rows]


def test_profiles_scale_cell_values_but_not_overrides(tmp_path: Path) -> None:
    cells = "cells: [{id: 'tau{tau_base}', grid: {objective.tau_base: [0.9, 0.99]}}]"
    (tmp_path / "cells.yaml").write_text(f"recipe: byol_r50_300ep\n{cells}")

    def planned_taus(study: Study) -> list[float]:
        return [run.spec.objective.tau_base for run in study.plan().todo if run.spec.is_pretraining]

    overridden = Study("byol_r50_300ep", grid={"objective.tau_base": [0.9, 0.99]})
    papers = Study(tmp_path / "cells.yaml")
    assert planned_taus(overridden) == [0.9, 0.99]
    # with the laptop profile, the target network averages over about a fifth as many steps
    assert planned_taus(papers) == [0.594, 0.9515]


def test_a_sweep_shares_runs_with_tables() -> None:
    used = next(m.pretraining for m in expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds)
    assert used is not None
    declare(["sweep", "byol_r50_300ep", "--grid", f"objective.tau_base={used.objective.tau_base},0.5"])
    keys = [set(expand_table(name, "laptop", seeds=1).runs()) for name in ("5b", complete_name("byol_r50_300ep-tau"))]
    # the pretraining and the linear evaluation of BYOL, and the evaluation of the untrained encoder
    assert len(keys[0] & keys[1]) == 3


def test_all_test_results_on_request(
    write_record: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that `--test all` shows the test result of every cell, and that only the sweep's own folder is used."""
    used: list[Path] = []
    monkeypatch.setattr("harness.study.output.files.check_tables_writable", used.append)
    (tmp_path / "experiments" / "open").mkdir(parents=True)
    declare(["sweep", "byol_r50_300ep", *GRID[:2], "--test", "all", "--name", "open"])
    finish(write_record, "open", {"tau_base0.9": 50.0})
    assert main(["report", "open"]) == 0
    assert table(tmp_path, "open") == [("tau_base0.9", "top1", 51.0)]
    assert used == [tmp_path / "experiments" / "open"]


def test_three_settings_get_a_panel_each(write_record: Callable[..., Record], drawn_figures: list[Figure]) -> None:
    """Check that each panel varies its setting, and keeps the other two at the values of the winner."""
    declare(["sweep", "byol_r50_300ep", *GRID, "--grid", "schedule.epochs=4,8", "--name", "mine"])
    cells = itertools.product((0.9, 0.99), (0.2, 0.4), (4, 8))
    finish(
        write_record, "mine", {"tau_base{}-base_lr{}-epochs{}".format(*cell): 50.0 + n for n, cell in enumerate(cells)}
    )
    assert main(["report", "mine"]) == 0
    (figure,) = drawn_figures
    experiment = find_experiment("mine")
    titles = {name: fit_label(title) for name, title in title_settings(experiment, experiment.varied).items()}
    assert {panel.get_xlabel(): panel.lines[0].get_xydata().tolist() for panel in figure.axes} == {
        titles["objective.tau_base"]: [[0.9, 53], [0.99, 57]],
        titles["optimizer.base_lr"]: [[0.2, 55], [0.4, 57]],
        titles["schedule.epochs"]: [[4, 56], [8, 57]],
    }


def test_a_sweep_does_not_hide_its_recipe(tmp_path: Path) -> None:
    """Check that a recipe can be used again after a sweep without a name and without varied settings."""
    for options in ([], ["--data", "digits"], GRID[:2]):
        declare(["sweep", "byol_r50_300ep", *options])
    names = {without_hashes(path.name) for path in (tmp_path / "experiments").glob("[!.]*")}
    assert names == {f"byol_r50_300ep-{end}" for end in ("run", "digits", "tau")}


def test_the_yaml_of_a_plan_gives_the_same_sweep(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "byol_r50_300ep", *GRID, "--name", "mine", "--yaml"]) == 0
    Path("mine.yaml").write_text(capsys.readouterr().out)
    assert not experiments_folder().exists()
    for target in (["mine.yaml"], ["mine"], ["byol_r50_300ep", *GRID, "--name", "mine"]):
        declare(["sweep", *target])
    capsys.readouterr()
    assert main(["list", "experiments"]) == 0
    (line,) = capsys.readouterr().out.splitlines()
    assert mentions(line, "mine", "byol_r50_300ep", "objective.tau_base", "optimizer.base_lr", 1)


def test_the_yaml_of_a_plan_keeps_the_snapshots(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "byol", "--snapshot-every", "5", "--yaml"]) == 0
    Path("mine.yaml").write_text(capsys.readouterr().out)
    (experiment,) = Study("mine.yaml").resolved.request.experiments
    assert experiment.snapshot_every == 5


def test_an_unwritable_folder_gives_one_sentence(capsys: pytest.CaptureFixture[str]) -> None:
    Path("experiments").touch()  # even root cannot write below a file
    assert main(["sweep", "byol_r50_300ep"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, experiments_folder(), "HARNESS_EXPERIMENTS")


def plan_pretrainings(*targets: str, **options: Any) -> list[PretrainSpec]:
    return [run.spec for run in Study(targets, **options).plan().todo if isinstance(run.spec, PretrainSpec)]


@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet100", "imagenet"], "laptop"))
def test_the_ends_of_a_sweep_over_tau_are_the_runs_of_table_5a(profile: str) -> None:
    swept = plan_pretrainings(method="byol", grid={"objective.tau_base": [0, 0.9, 1]}, profile=profile)
    papers = {one.cell_id: one.encoder for one in expand_table("5a", profile, seeds=1).cell_seeds}
    assert [swept[0], swept[-1]] == [papers["stop_gradient"], papers["constant"]]


def test_tau_0_in_a_file_means_stop_gradient_even_if_the_profile_scales_tau() -> None:
    Path("mine.yaml").write_text("recipe: raft_r18_300ep\ncells: [{id: hard, set: {objective.tau_base: 0}}]")
    (spec,) = plan_pretrainings("mine.yaml")
    assert spec.objective.target == "stop_gradient"


@pytest.mark.parametrize(
    ("options", "batches"),
    [
        ({}, [(64, 64), (512, 512)]),
        ({"set": {"schedule.bn_batch_size": 32}}, [(64, 32), (512, 32)]),
    ],
)
def test_bn_batch_size_follows_a_batch_size_override_unless_overridden(
    options: dict[str, Any], batches: list[tuple[int, int]]
) -> None:
    specs = plan_pretrainings(method="simclr", grid={"schedule.batch_size": [64, 512]}, **options)
    assert [(spec.global_batch_size, spec.bn_batch_size) for spec in specs] == batches


def test_a_batch_size_override_keeps_the_bn_batch_size_of_a_cell(tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text("cells: [{id: a, set: {bn_batch_size: 256}}]")
    specs = plan_pretrainings(str(file), set={"schedule.batch_size": 2048}, profile="imagenet", seeds=1)
    assert [(spec.global_batch_size, spec.bn_batch_size) for spec in specs] == [(2048, 256)]


@pytest.mark.parametrize(
    ("methods", "grid", "cells"),
    [
        (["byol"], {"objective.beta": [0, 1], "objective.temperature": [0.1, 0.3]}, 3),
        (["byol"], {"objective.temperature": [0.1, 0.3], "objective.beta": [1, 0]}, 3),
        (["byol", "simclr"], {"objective.temperature": [0.1, 0.3]}, 3),
        (["byol", "simclr"], {"optimizer.predictor_lr_multiplier": [1, 10]}, 3),
        (["byol", "supervised_r50"], {"objective.tau_base": [0.5, 0.9]}, 3),
        (["byol"], {"objective.target": ["ema", "online"], "objective.tau_base": [0.5, 0.9]}, 3),
        (["simclr"], {"objective.beta": [0, 1]}, 2),
    ],
)
def test_cells_that_differ_only_in_a_setting_without_effect_are_one(
    methods: list[str], grid: dict[str, list[Any]], cells: int
) -> None:
    (table_spec,) = Study(method=methods, grid=grid).resolved.table_specs
    keys = [one.encoder_key for one in table_spec.cell_seeds if one.pretraining]
    assert len(keys) == len(set(keys)) == cells


@pytest.mark.parametrize("option", ["--set=objective.temperature=0.3", "--grid=objective.temperature=0.1,0.3"])
def test_a_setting_that_has_no_effect_anywhere_is_refused(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "--method", "byol", "--method", "simclr", option]) == 0
    capsys.readouterr()
    assert main(["sweep", "--method", "byol", option]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "objective.temperature" in line
    assert not experiments_folder().exists()


@pytest.mark.parametrize(
    ("options", "pretrainings"),
    [
        ({"evaluate": "knn_imagenet"}, 8),
        pytest.param({"grid": {"optimizer.base_lr": [0.5, 2]}}, 16, marks=pytest.mark.soak),
    ],
)
def test_a_changed_table_keeps_the_seeds_of_the_profile(options: dict[str, Any], pretrainings: int) -> None:
    assert len(plan_pretrainings("5b", **options)) == pretrainings
    assert len(plan_pretrainings("5b", **options, seeds=2)) == 2 * pretrainings


def test_a_swept_table_has_a_best_cell_with_the_seeds_of_the_profile(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "15a", "--grid", "schedule.epochs=2,4", "--name", "mine"])
    (table_spec,) = Study("mine").resolved.table_specs
    for place, cell_seed in enumerate(table_spec.cell_seeds):
        if cell_seed.pretraining:
            write_record(cell_seed.encoder, "done")
            selection = {"metric": cell_seed.validation_metric, "candidates": ["a"], "chosen": "a", "scores": [place]}
            write_record(cell_seed.evaluation, "done", results={cell_seed.test_metric: 50.0}, selection=selection)
            best = cell_seed.cell_id
    assert resolve_cell(parse_address("mine:best"), "laptop").cell_ids == (best,)


@pytest.mark.parametrize(
    ("recipe", "fixed", "grid"),
    [
        ("raft_r18_300ep", {"objective.name": "align"}, {"objective.cross_model": [-1, 1]}),
        ("byol_r50_300ep", {"objective.beta": 1}, {"objective.temperature": [0.1, 0.3]}),
    ],
)
def test_a_setting_may_need_the_values_of_the_grid(recipe: str, fixed: dict[str, Any], grid: dict[str, Any]) -> None:
    (table_spec,) = Study(recipe, set=fixed, grid=grid).resolved.table_specs
    assert [one.pretraining is None for one in table_spec.cell_seeds] == [False, False, True]


def test_predictor_output_width_follows_a_projector_override() -> None:
    grid = {"model.projector": [[4096, 64], [512]]}
    specs = plan_pretrainings(method=["byol", "simclr"], grid=grid, profile="imagenet")
    assert [spec.model.predictor for spec in specs] == [(4096, 64), None, (4096, 512), None]


def test_a_sweep_has_no_winner_until_every_cell_has_a_score() -> None:
    """Check that an early leader is not declared the winner, which would show its test result."""
    declare(["sweep", "byol_r50_300ep", "--grid", "optimizer.base_lr=0.1,0.2", "--name", "unfinished"])
    table_spec = expand_table("unfinished", "laptop")
    first, second = next(iter(table_spec.swept_rows.values()))
    assert find_winners(table_spec, {first.id: 90.0}) == {}
    assert {cell.id for cell in find_winners(table_spec, {first.id: 90.0, second.id: 91.0}).values()} == {second.id}
