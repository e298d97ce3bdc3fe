"""Test the functions for notebooks on finished runs that an earlier version wrote, and run the documented examples."""

import io
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from safetensors.torch import load_file
from torch import nn

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.execution import encoders
from harness.methods.catalogue import build_method
from harness.models.resnet import ResNet
from harness.models.tensor_files import save_tensors
from harness.planning.plan import Plan
from harness.planning.site import read_site
from harness.specs.run_key import to_json_value
from harness.tracking.records import STATE_FILE, RunsFolder, read_spec, write_spec
from harness.training.checkpoint import LastState, save_last_state
from harness.training.distributed import Ranks
from tests.support import CHECKOUT
from tests.support.checkout import checkout_with_golden_home
from tests.support.messages import mentions, raises_naming
from tests.support.written_runs import write_run

TOP1, VALIDATION = "linear.top1", "linear.valid.top1"
ENCODER, EVALUATION, INTERRUPTED = "7dca3ae631a2603c", "26f3701c493e0b5c", "a50d25a451259054"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a HARNESS_HOME in which only seed 0 of the cell `byol` in Table 5b has finished."""
    made = checkout_with_golden_home(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(made.root))
    monkeypatch.setenv("HARNESS_HOME", str(made.home))
    return made.home


LAZY = """
import sys, harness
print(sorted(sys.modules.keys() & {"torch", "pandas", "numpy", "yaml", "ray", "mlflow"}))
assert callable(harness.results) and "results" in dir(harness)
print(sorted(sys.modules.keys() & {"torch", "ray", "mlflow"}))
"""


def test_imports_are_lazy() -> None:
    """Check that `import harness` loads no library, and that torch is loaded only for encoders."""
    done = subprocess.run([sys.executable, "-c", LAZY], capture_output=True, text=True, check=True, cwd=CHECKOUT)
    assert done.stdout.split() == ["[]", "[]"]


def test_results_match_the_table(home: Path) -> None:
    """Check that `results` has the number that the earlier version wrote into Table 5b, and a row for missing runs."""
    before = {path: path.stat().st_mtime_ns for path in home.rglob("*")}
    frame = harness.results("table5b").set_index(["metric", "experiment", "cell", "seed"])
    found = frame.loc[TOP1]
    assert list(found.index) == [
        ("table5b", cell, seed) for cell in ("byol", "simclr", "untrained") for seed in range(3)
    ]
    done = found.loc["table5b", "byol", 0]
    printed = pd.read_csv(home / "table5b.csv").set_index("cell")["ours"]
    assert done["value"] == printed["byol"]
    assert (done["state"], done["encoder_key"], done["evaluation_key"]) == ("done", ENCODER, EVALUATION)
    assert frame["value"]["pretrain.align", "table5b", "byol", 0] > 0
    assert (done["schedule.epochs"], done["evaluate.epochs"]) == (2, 2)
    assert found["state"].value_counts().to_dict() == {"pending": 7, "done": 1, "failed": 1}
    assert found["value"].count() == 1
    assert {"objective.beta", "objective.target"} < set(found.columns[found.nunique() > 1])
    assert {path: path.stat().st_mtime_ns for path in home.rglob("*")} == before, "no file may be written"


def test_curves_have_all_logged_values_of_finished_and_unfinished_runs(home: Path) -> None:
    losses = harness.curves("table5b").query("metric == 'pretrain.loss'")
    assert losses.groupby(["cell", "seed"]).size().to_dict() == {("byol", 0): 20, ("simclr", 0): 12}
    byol = losses.query("cell == 'byol'")
    reports = RunsFolder(home / "runs").metric_log(ENCODER).read()
    assert list(byol["value"]) == [report.metrics["pretrain.loss"] for report in reports]
    assert list(byol["update"]) == list(range(1, 21))
    assert byol["epoch"].max() == pytest.approx(20 * 128 / 1297)


def read_examples() -> list[str]:
    return re.findall(r"```python\n(.+?)```", (CHECKOUT / "docs" / "python.md").read_text(), re.DOTALL)


def test_the_documented_preprocessing_gives_the_features_of_evaluations(home: Path, tmp_path: Path) -> None:
    prepare_dataset("flowers-synthetic", tmp_path, lambda _: None)
    flowers = open_dataset("flowers-synthetic", tmp_path)
    network = encoders.load_encoder(RunsFolder(home / "runs"), ENCODER)
    store = FeatureCache(tmp_path / "features", network, flowers, 32, Ranks.split(1), pytest.fail)
    store.prepare("valid")
    beton = Beton(flowers.beton_path("valid"))
    photos = [
        Image.open(io.BytesIO(beton.image_bytes(int(position)).tobytes())) for position in flowers.positions("valid")
    ]
    assert len({photo.size for photo in photos}) > 1
    (example,) = (example for example in read_examples() if "load_encoder" in example)
    names: dict[str, Any] = {}
    exec(example, names)
    found = names["encoder"](torch.stack([names["preprocess"](photo, 32) for photo in photos]))
    expected = store.read("valid").values
    # torch's bicubic kernel has a = -3/4, and that of the released code -1/2; a crop that is off by a pixel gives 0.06
    assert (found - expected).norm() / expected.norm() < 0.02


def test_an_evaluation_stands_for_its_encoder_which_is_an_ordinary_module(home: Path) -> None:
    encoder = harness.load_encoder(EVALUATION)
    assert not any(module.training for module in encoder.modules())
    assert all(parameter.requires_grad for parameter in encoder.parameters())
    saved = load_file(RunsFolder(home / "runs").attempt_folder(ENCODER) / "encoder.safetensors")
    tensors = {name: tensor for name, tensor in encoder.state_dict().items() if "num_batches_tracked" not in name}
    torch.testing.assert_close(tensors, saved, rtol=0, atol=0)


def test_an_encoder_has_batch_norms_that_torch_can_freeze_and_convert(home: Path) -> None:
    encoder = harness.load_encoder(ENCODER)
    images = torch.randn(4, 3, 16, 16)
    expected = encoders.load_encoder(RunsFolder(home / "runs"), ENCODER).eval()(images)
    assert torch.equal(encoder(images), expected)
    encoder.train()
    for layer in encoder.modules():
        if isinstance(layer, nn.BatchNorm2d):
            layer.eval()
    assert torch.equal(encoder(images), expected)
    converted = nn.SyncBatchNorm.convert_sync_batchnorm(encoder).eval()
    assert {type(layer) for layer in converted.modules() if hasattr(layer, "running_mean")} == {nn.SyncBatchNorm}
    assert torch.equal(converted(images), expected)


@pytest.mark.parametrize(
    ("call", "names"),
    [
        (lambda: harness.results("tabel5b"), ["tabel5b", "table5b"]),
        (lambda: harness.load_encoder("5b:simclear"), ["simclear", "simclr"]),
        (lambda: harness.load_encoder("5b:byol", seed=1), ["harness run 5b --cell byol --seeds 2 --profile laptop"]),
        (lambda: harness.load_encoder("5b:simclr"), ["harness run 5b --cell simclr --profile laptop"]),
        (lambda: harness.load_encoder(INTERRUPTED), [INTERRUPTED, "harness status"]),
        (lambda: harness.load_encoder(ENCODER, seed=0), [ENCODER, 0]),
        (lambda: harness.load_method("5b:simclr"), ["harness run 5b --cell simclr --profile laptop"]),
        (lambda: harness.load_method(EVALUATION), [f"harness clean --retire {ENCODER}"]),
        (lambda: harness.load_method("timm/resnet50.tv_in1k"), ["timm/resnet50.tv_in1k", "harness.load_encoder"]),
    ],
)
def test_errors_say_what_to_do(home: Path, call: Callable[[], object], names: list[object]) -> None:
    """Check the error for each mistake: it suggests a similar name, or the command that executes the missing run."""
    with raises_naming(ConfigError, *names):
        call()


def test_a_diverged_pretraining_has_no_encoder(home: Path) -> None:
    """Check that no command is suggested for a diverged pretraining, because a sweep would not repeat it."""
    runs = RunsFolder(home / "runs")
    record = runs.read(INTERRUPTED)
    assert record is not None
    runs.write(replace(record, state="diverged"))
    for load in (harness.load_encoder, harness.load_method):
        with raises_naming(ConfigError, "table5b:simclr:0") as raised:
            load("table5b:simclr", seed=0)
        assert not mentions(raised.value, "harness run")
    assert harness.results("table5b").query("metric == @TOP1")["state"].value_counts()["diverged"] == 1


@pytest.fixture
def finishing(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Record results for missing runs instead of executing them; the validation score of a run is its tau."""
    runs = RunsFolder(home / "runs")
    known = runs.read(EVALUATION)
    assert known is not None

    def finish_runs(plan: Plan, *_: object, **__: object) -> list[str]:
        cell_seeds = [one for table_spec in plan.table_specs for one in table_spec.cell_seeds]
        for cell_seed in cell_seeds:
            tau = cell_seed.pretraining.objective.tau_base if cell_seed.pretraining else 0.0
            selection = {**known.selection, "scores": [tau] * len(known.selection["scores"])}
            for run in plan.missing:
                if run.key not in cell_seed.keys:
                    continue
                runs.write(
                    replace(known, key=run.key, kind=run.kind, spec=to_json_value(run.spec), selection=selection)
                )
        return []

    monkeypatch.setattr("harness.study.stages.execute_missing", finish_runs)


@pytest.mark.usefixtures("finishing")
def test_a_sweep_from_python() -> None:
    """Check that `sweep` accepts NumPy's numbers, runs all combinations, and returns their validation scores."""
    found = harness.sweep("byol_r50_300ep", {"objective.tau_base": np.linspace(0.5, 0.75, 2)}, seeds=2, name="mine")
    trained = found.query("cell != 'untrained' and metric == @VALIDATION")
    assert set(found["experiment"]) == {"mine"}
    assert sorted(trained["objective.tau_base"]) == [0.5, 0.5, 0.75, 0.75]
    assert list(trained["value"]) == list(trained["objective.tau_base"])


@pytest.mark.usefixtures("finishing")
@pytest.mark.parametrize(("test", "tested"), [("chosen", {"tau_base0.75"}), ("all", {"tau_base0.5", "tau_base0.75"})])
def test_a_sweep_hides_test_results(test: str, tested: set[str]) -> None:
    """Check that only the best of the trained cells has test results, unless the user wants all."""
    frame = harness.sweep("byol_r50_300ep", {"objective.tau_base": [0.5, 0.75]}, test=test)
    found = frame.pivot_table("value", "cell", "metric")
    for metric in (TOP1, "linear.top5"):
        assert set(found[metric].dropna().index) == {*tested, "untrained"}
    assert found[VALIDATION].count() == 3


def test_a_failed_sweep_raises(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a script cannot mistake a sweep with failed runs for a complete one, and still gets its table."""
    monkeypatch.setattr("harness.study.stages.execute_missing", lambda *_, **__: ["one failed", "another failed"])
    with raises_naming(harness.RunsFailedError, "one failed", 1) as raised:
        harness.sweep("byol_r50_300ep", name="mine")
    assert raised.value.problems == ["one failed", "another failed"]
    assert list(raised.value.report.tables) == ["mine"]


@pytest.mark.usefixtures("finishing")
def test_the_examples_work(home: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the examples in docs/python.md run as they are written."""
    monkeypatch.setenv("MPLBACKEND", "agg")
    runs = RunsFolder(home / "runs")
    state = LastState(build_method(read_spec(runs, ENCODER), 10).state_dict(), 20, 10)
    save_last_state(runs.attempt_folder(ENCODER) / STATE_FILE, state)  # the earlier version kept none
    # promises/test_whole_table.py runs the example for Ray, and the next test the one for an exported file
    examples = [one for one in read_examples() if "ray" not in one.split() and "byol.pth" not in one]
    assert len(examples) >= 4
    for example in examples:
        exec(example, {})
    assert "torch.Size([2, 64])" in capsys.readouterr().out


@pytest.mark.usefixtures("outside_checkout")
def test_the_documented_lines_load_an_exported_encoder_in_torchvision() -> None:
    (cell_seed,) = expand_table("5b", "imagenet", seeds=1, cell_id="byol").cell_seeds
    runs = read_site().store
    ours = ResNet("resnet50").eval()
    write_spec(runs, cell_seed.encoder)
    write_run(runs, cell_seed.encoder)
    save_tensors(runs.encoder_file(cell_seed.encoder_key), ours.state_dict())

    (command,) = re.findall(r"^harness (export .+)", (CHECKOUT / "docs" / "python.md").read_text(), re.MULTILINE)
    assert main(command.split()) == 0
    (example,) = (example for example in read_examples() if "byol.pth" in example)
    names: dict[str, Any] = {}
    exec(example, names)
    images = torch.randn(2, 3, 64, 64)
    torch.testing.assert_close(names["model"](images), ours(images))


@pytest.mark.usefixtures("home")
def test_a_list_of_targets_means_the_same_as_on_the_command_line() -> None:
    listed = harness.Study(harness.experiment(["byol", "simclr"])).plan().plan
    assert {run.key for run in listed.runs} == {run.key for run in harness.Study(["byol", "simclr"]).plan().plan.runs}


@pytest.mark.usefixtures("home")
def test_a_function_in_place_of_a_file_gets_advice_about_methods() -> None:
    def my_loss() -> None: ...

    with raises_naming(ConfigError, "my_loss", "@method()", "mine.py"):
        harness.experiment(my_loss)  # type: ignore[arg-type]


@pytest.mark.usefixtures("home")
def test_printed_results_show_the_value_and_a_printed_table_is_short() -> None:
    runs = harness.results("table5b")
    assert set(runs["profile"]) == {"laptop"}
    with pd.option_context("display.max_columns", 10):
        assert mentions(repr(runs), "cell", "metric", "value")
    assert len(repr(harness.Study("table5b").report().tables)) < 100


@pytest.mark.usefixtures("home")
def test_no_thread_syncs_with_mlflow_while_ray_starts_in_another_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.study.running.ensure_datasets", lambda plan, _: plan)
    monkeypatch.setattr("harness.study.running.BackgroundSync.__enter__", lambda _: pytest.fail("too early"))
    monkeypatch.setattr("harness.launch.ray_tune.sweep.connect_to_ray", Mock(side_effect=InterruptedError))
    with pytest.raises(InterruptedError):
        harness.Study("table5b", cell="simclr").run()
