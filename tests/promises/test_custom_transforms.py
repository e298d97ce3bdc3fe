"""Test a Python file as the augmentation pipeline: run keys, errors, training runs and reports."""

import json
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors import safe_open

import harness
from harness.cli import main
from harness.planning.cost import read_network_costs
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.study.slurm_job import open_job, write_job
from tests.support import CHECKOUT
from tests.support.messages import mentions, raises_naming
from tests.support.public_commands import SHORT, SHORT_UPDATES, read_scores, run_here, watch_updates
from tests.support.tiers import soak_except

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("project")]
EXAMPLE = CHECKOUT / "examples" / "my_transform.py"
FUNCTION = "\ndef build_transform(*sizes): ...\n"
IMAGENET = f"MEAN = {IMAGENET_MEAN}\nSTD = {IMAGENET_STD}\n"
BUILDER = FUNCTION + IMAGENET
CROPS = "CROP_SIZES = (224, 96)\nCROP_COUNTS = (2, 6)"
MINE = {"augmentations": "mine.py"}


def plan_runs(target: str = "byol", **options: Any) -> list[Any]:
    return list(harness.Study(target, seeds=1, evaluate="none", **options).plan().todo)


def plan_file(constants: str = "", target: str = "byol", **options: Any) -> Any:
    Path("mine.py").write_text(constants + BUILDER)
    (run,) = plan_runs(target, set=MINE, **options)
    return run


def write_documented(name: str) -> str:
    page = (CHECKOUT / "docs" / "augmentations.md").read_text()
    Path(name).write_text(page.partition(f"# {name}\n")[2].partition("```")[0])
    return name


def test_the_key_follows_the_code_and_its_modules_but_not_comments() -> None:
    Path("helper.py").write_text("STRENGTH = 1")
    key = plan_file("import helper").key
    assert plan_file("import helper  # a comment").key == key
    assert plan_file("import helper\nx = 1").key != key
    Path("helper.py").write_text("STRENGTH = 2")
    assert plan_file("import helper").key != key


def test_read_only_commands_do_not_run_the_file() -> None:
    Path("mine.py").write_text('open("executed", "w").close()' + BUILDER)
    study = harness.Study("byol", seeds=1, set=MINE)
    assert len(study.plan().todo) == len(study.status()) > 0
    study.report()
    assert not Path("executed").exists()


def test_a_grid_mixes_presets_and_files_each_with_its_normalisation() -> None:
    Path("recipe.yaml").write_text("extends: byol_r50_300ep\ndata: {mean: [0.1, 0.1, 0.1], std: [0.2, 0.2, 0.2]}")
    Path("declared.py").write_text("MEAN: float = 0.5\nSTD = [0.1, 0.2, 0.3]" + FUNCTION)
    Path("usual.py").write_text(BUILDER)
    runs = plan_runs("recipe.yaml", grid={"augmentations": ["byol", "declared.py", "usual.py"]})
    assert {run.spec.normalisation for run in runs} == {
        ((0.1, 0.1, 0.1), (0.2, 0.2, 0.2)),
        ((0.5, 0.5, 0.5), (0.1, 0.2, 0.3)),
        (None, None),
    }
    assert plan_runs("recipe.yaml")[0].key in {run.key for run in runs}


def test_a_recipe_names_a_file_beside_it_and_a_preset_replaces_it() -> None:
    Path("lab").mkdir()
    Path("lab/mine.py").write_text("MEAN, STD = 0.5, 0.25" + FUNCTION)
    Path("lab/recipe.yaml").write_text("extends: byol_r50_300ep\ndata: {views: mine.py}")
    (run,) = plan_runs("lab/recipe.yaml")
    assert run.spec.normalisation == ((0.5, 0.5, 0.5), (0.25, 0.25, 0.25))
    (replaced,) = plan_runs("lab/recipe.yaml", set={"augmentations": "byol"})
    assert replaced.spec.data == plan_runs("byol_r50_300ep")[0].spec.data


def test_declared_crops_cost_as_much_as_built_in_ones() -> None:
    run = plan_file(CROPS, "dino", profile="imagenet")
    (built_in,) = plan_runs("dino", profile="imagenet", set={"data.views.further.local.count": 6})
    costs = read_network_costs()
    assert run.spec.image_shapes == 2 * [(224, 224)] + 6 * [(96, 96)]
    assert run.spec.workload(costs, {}).flops == built_in.spec.workload(costs, {}).flops
    assert run.spec.gpu_bytes(costs, {}, 8) == built_in.spec.gpu_bytes(costs, {}, 8)
    assert run.cost.shape != built_in.cost.shape, "the measured speed of one must not count for the other"


def test_the_notes_name_no_built_in_augmentation_of_a_transform() -> None:
    Path("mine.py").write_text(BUILDER)
    (table_spec,) = harness.Study("table5b", seeds=1, set=MINE).resolved.table_specs
    deviations = [cell.deviations for cell in table_spec.cells]
    changed = {change.setting for found in deviations for change in (*found.from_paper, *found.from_files)}
    assert {name for name in changed if name.startswith("data.views")} == {"data.views.transform.sha256"}


def test_a_job_keeps_the_transform_that_was_submitted(project: Path) -> None:
    key = plan_file().key
    study = harness.Study("byol", seeds=1, evaluate="none", set=MINE)
    folder = write_job(study.resolved, project / "home")
    Path("mine.py").unlink()
    with open_job(folder) as job:
        (table_spec,) = job.table_specs
    assert list(table_spec.runs()) == [key]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("transform = None", ["mine.py:1", "build_transform(image_size)"]),
        ("\ndef build_transform(): ...", ["mine.py:2", "image_size"]),
        (f"{CROPS}\ndef build_transform(size): ...", ["mine.py:3", "CROP_SIZES"]),
        (FUNCTION, ["mine.py:1", *IMAGENET.splitlines()]),
        ("MEAN = 0.5" + FUNCTION, ["mine.py:1", "STD"]),
        ("STD = 0.5" + FUNCTION, ["mine.py:1", "MEAN"]),
        ("MEAN = stats['mean']\nSTD = 1" + FUNCTION, ["mine.py:1", "stats['mean']"]),
        ("from stats import MEAN" + FUNCTION, ["mine.py:1", "MEAN"]),
        ("STD = 0.5\nSTD *= 2" + FUNCTION, ["mine.py:2", "STD"]),
        ("MEAN, STD = 0, 0" + FUNCTION, ["mine.py:1", "STD"]),
        ("MEAN = (0.5, 0.5)\nSTD = 1" + FUNCTION, ["mine.py:1", "MEAN"]),
        ("CROP_SIZES = (224, 96)" + BUILDER, ["mine.py:1", "CROP_COUNTS"]),
        ("CROP_SIZES, CROP_COUNTS = (224, 96), (1, 6)" + BUILDER, ["mine.py:1", "CROP_COUNTS"]),
        (CROPS + BUILDER, ["CROP_COUNTS", 8]),
        ("def (", ["mine.py:1"]),
    ],
)
def test_a_mistake_in_the_file_is_refused(text: str, names: list[object]) -> None:
    Path("mine.py").write_text(text)
    with raises_naming(harness.ConfigError, *names):
        plan_runs(set=MINE)


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"set": {"blur_prob": 0, **MINE}}, "blur_prob"),
        ({"set": {**MINE, "second.hue": 0.1}}, "data.views.second.hue"),
        ({"set": {"blur_prob": 0.5}, "grid": {"augmentations": ["mine.py"]}}, "blur_prob"),
        ({"set": {**MINE, "data.mean": [0, 0, 0], "data.std": list(IMAGENET_STD)}}, "data.mean"),
    ],
)
def test_a_built_in_setting_beside_a_file_is_refused(options: dict[str, Any], name: str) -> None:
    Path("mine.py").write_text(BUILDER)
    with raises_naming(harness.ConfigError, name):
        plan_runs(**options)


def test_a_built_in_setting_applies_only_to_the_presets_of_a_grid_and_the_plan_says_so() -> None:
    Path("mine.py").write_text(BUILDER)
    options: dict[str, Any] = {"set": {"blur_prob": 0}, "grid": {"augmentations": ["byol", "mine.py"]}}
    alone = plan_runs(set={"blur_prob": 0}) + plan_runs(set=MINE)
    assert {run.key for run in plan_runs(**options)} == {run.key for run in alone}
    assert any(mentions(note, "blur_prob", "mine") for note in harness.Study("byol", **options).plan().notes)


def test_only_pretraining_accepts_a_transform() -> None:
    Path("mine.py").write_text(BUILDER)
    with raises_naming(harness.ConfigError, "evaluate.data.view"):
        harness.Study("byol", set={"evaluate.data.view": "mine.py"}).plan()
    decorator = '@method(predictor=False, target="online", recipe={"data.views": "mine.py"})'
    Path("loss.py").write_text(f"{decorator}\ndef loss(batch): ...")
    with raises_naming(harness.ConfigError, "loss.py:1", "data.views=mine.py"):
        plan_runs("loss.py")


def test_a_fixed_size_is_refused_before_any_run(capsys: pytest.CaptureFixture[str]) -> None:
    Path("mine.py").write_text(
        f"from lightly.transforms import BYOLTransform\n{IMAGENET}def build_transform(_): return BYOLTransform()"
    )
    assert main(["run", "byol", "--set", "augmentations=mine.py"]) == 2
    assert mentions(capsys.readouterr().err, "mine.py", 16, "--set image_size=224")
    assert not list(Path("home").rglob("spec.json"))
    harness.Study("byol", set={**MINE, "image_size": 224}).check()


@pytest.mark.usefixtures("without_mlflow")
def test_a_run_resumes_from_its_copy_and_shares_its_results_without_code(capsys: pytest.CaptureFixture[str]) -> None:
    def press_ctrl_c(update: int) -> None:
        if update == 4:
            signal.raise_signal(signal.SIGINT)

    shutil.copy(EXAMPLE, "mine.py")
    options = ["byol", *SHORT, "--set", "augmentations=mine.py", "--seeds", "1"]
    with watch_updates(press_ctrl_c):
        assert main(["run", *options, "--name", "first", "--debug"]) == 130
    Path("mine.py").write_text("raise SystemExit" + BUILDER)
    with watch_updates() as updates:
        run_here("first")
    assert len(updates) == SHORT_UPDATES - 4
    assert mentions(capsys.readouterr().err, "mine.py")
    assert list(Path("home/runs").rglob("neighbours.jpg"))
    (key,) = {row.encoder_key for row in harness.results("first").itertuples() if "untrained" not in row.cell}
    resumed = harness.load_encoder(key).state_dict()

    assert main(["export", key, "--out", "mine.safetensors"]) == 0
    with safe_open("mine.safetensors", "pt") as file:
        assert [json.loads(file.metadata()[name]) for name in ("mean", "std")] == [[0.5] * 3, [0.25] * 3]

    assert main(["export", "results", "--out", "results.json"]) == 0
    assert "RandomRotation" not in Path("results.json").read_text()
    scores = read_scores("first")
    shutil.rmtree("home/runs")
    shutil.rmtree("home/experiments")
    shared = harness.Study("first", source="results.json").results().dropna(subset="value")
    assert shared.set_index(["cell", "seed", "metric"])["value"].to_dict() == scores

    shutil.copy(EXAMPLE, "mine.py")
    run_here(*options)
    torch.testing.assert_close(harness.load_encoder(key).state_dict(), resumed, rtol=0, atol=0)


@pytest.mark.usefixtures("without_mlflow")
def test_the_first_convolution_gets_what_the_transform_returns() -> None:
    def watch(module: torch.nn.Module, inputs: tuple[torch.Tensor], _output: object) -> None:
        if isinstance(module, torch.nn.Conv2d) and module.in_channels == 3 and module.training:
            seen.update(inputs[0].round(decimals=4).unique().tolist())

    seen: set[float] = set()
    builder = "def build_transform(size): return lambda image: torch.full((3, size, size), 1.5)"
    Path("mine.py").write_text(f"import torch\nMEAN, STD = 0.5, 0.25\n{builder}")
    with torch.nn.modules.module.register_module_forward_hook(watch):
        run_here("byol", *SHORT[:4], "--evaluate", "none", "--set", "augmentations=mine.py", "--seeds", "1")
    assert seen == {1.5}


@pytest.mark.usefixtures("without_mlflow")
@pytest.mark.parametrize(
    ("method", "file"),
    soak_except(
        [("simclr", "lightly_byol.py"), ("supervised_r50", "lightly_byol.py"), ("dino", "lightly_dino.py")],
        ("simclr", "lightly_byol.py"),
    ),
)
def test_the_documented_transforms_train(method: str, file: str) -> None:
    views = f"augmentations={write_documented(file)}"
    run_here(method, *SHORT[:4], "--evaluate", "none", "--set", views, "--seeds", "1")
    (record,) = (json.loads(path.read_text()) for path in Path("home/runs").rglob("record.json"))
    assert record["state"] == "done"
    assert mentions(record["environment"]["packages"], "lightly")
