"""Test that a finished pretraining keeps its method, which `harness.load_method` returns and `harness clean` frees."""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn

import harness
from harness.cli import main
from harness.core.errors import DataError
from harness.data.storage.prepared_dataset import open_dataset
from harness.execution import pretrain, run_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.methods.base import Method
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempts import Attempt
from harness.tracking.records import STATE_FILE, RunsFolder, write_spec
from harness.training.pretraining import Pretraining
from tests.support.runs.custom_methods import custom_method_spec, write_module_method
from tests.support.runs.small_pretrainings import BYOL, SIMCLR, SUPERVISED, pretrain_spec
from tests.support.tiers import soak_except

Train = Callable[[PretrainSpec], str]
# tied weights, a batch norm of torch, and a constant that is drawn but not saved
UNUSUAL_PARTS = """self.again = self.head = torch.nn.Sequential(self.head, torch.nn.BatchNorm1d(4, momentum=0.3))
        self.register_buffer("mixture", torch.randn(4, 4), persistent=False)"""


class Killed(BaseException):
    """Ends a run as a kill does, without a record."""


@pytest.fixture
def trained(monkeypatch: pytest.MonkeyPatch) -> list[Method]:
    """Return the methods of the training runs that have ended in this process."""
    methods: list[Method] = []
    close = Pretraining.close

    def keep_method(task: Pretraining) -> None:
        methods.append(task.state.method)
        close(task)

    monkeypatch.setattr(Pretraining, "close", keep_method)
    return methods


@pytest.fixture
def train(runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch) -> Train:
    """Return a function that executes a pretraining on a few images in the home, and returns its key."""
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    monkeypatch.setattr(run_dataset, "open_dataset", lambda *where: replace(open_dataset(*where), max_images=16))
    monkeypatch.setattr(pretrain, "check_at_first_use", lambda *_: [])
    return lambda spec: execute_run(write_spec(runs, spec), run_context).key


def with_model(spec: PretrainSpec, **changes: Any) -> PretrainSpec:
    return replace(spec, model=replace(spec.model, **changes))


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(["byol", "simclr", "supervised", "custom", "timm"], "byol", "custom"))
def test_a_loaded_method_has_the_loss_of_the_trained_one(
    name: str, train: Train, trained: list[Method], tmp_path: Path
) -> None:
    file = write_module_method(tmp_path, UNUSUAL_PARTS, "z = z @ self.mixture * self.step", "self.centre += 1")
    specs = {
        "byol": pretrain_spec(BYOL),
        "simclr": with_model(pretrain_spec(SIMCLR), output_norm=True),
        "supervised": pretrain_spec(SUPERVISED),
        "custom": custom_method_spec(file),
        "timm": with_model(pretrain_spec(BYOL), encoder="timm/test_efficientnet"),
    }
    key = train(specs[name])
    random_state = torch.manual_seed(123).get_state()
    loaded = harness.load_method(key)
    assert torch.equal(torch.get_rng_state(), random_state)
    inputs = [torch.randn(4, 3, 16, 16), torch.arange(4) if name == "supervised" else torch.randn(4, 3, 16, 16)]
    with torch.no_grad():
        torch.testing.assert_close(loaded.loss(*inputs), trained[-1].eval().loss(*inputs))
        assert torch.equal(loaded.encoder(inputs[0]), harness.load_encoder(key)(inputs[0]))
    norms = [layer for layer in loaded.modules() if hasattr(layer, "running_mean")]
    assert norms
    assert all(isinstance(layer, nn.BatchNorm1d | nn.BatchNorm2d) for layer in norms)


@pytest.mark.slow
@pytest.mark.parametrize(("owner", "step"), [(pretrain, "save_last_state"), (Attempt, "end")])
def test_a_run_that_is_killed_at_its_end_keeps_the_same_state(
    owner: object, step: str, train: Train, trained: list[Method]
) -> None:
    def kill(*_: object) -> None:
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, step, kill)
        with pytest.raises(Killed):
            train(pretrain_spec(BYOL))
    loaded = harness.load_method(train(pretrain_spec(BYOL))).state_dict()
    for name, tensor in trained[0].state_dict().items():
        assert torch.equal(loaded[name], tensor), name


@pytest.mark.slow
def test_a_changed_state_is_refused_and_executes_nothing(train: Train, runs: RunsFolder, tmp_path: Path) -> None:
    class Attack:
        def __reduce__(self) -> tuple[Any, ...]:
            return os.mkdir, (str(tmp_path / "attacked"),)

    key = train(pretrain_spec(BYOL))
    path = runs.attempt_folder(key) / STATE_FILE
    content = bytearray(path.read_bytes())
    content[content.index(torch.load(path)["method"]["predictor.layers.0.weight"].numpy().tobytes())] ^= 1
    path.write_bytes(content)
    with pytest.raises(DataError, match=STATE_FILE):
        harness.load_method(key)
    torch.save({"method": Attack(), "updates": 1, "classes": 0}, path)
    with pytest.raises(DataError, match=STATE_FILE):
        harness.load_method(key)
    assert not (tmp_path / "attacked").exists()


@pytest.mark.slow
def test_clean_deletes_states_only_on_request_and_nothing_with_them(
    train: Train, runs: RunsFolder, capsys: pytest.CaptureFixture[str]
) -> None:
    named = train(pretrain_spec(BYOL))
    other = train(pretrain_spec(SIMCLR))
    state = runs.attempt_folder(named) / STATE_FILE
    other_state = runs.attempt_folder(other) / STATE_FILE
    size = state.stat().st_size
    files = set(runs.path.rglob("*"))
    assert main(["clean", "--yes"]) == 0
    assert main(["clean", "--states"]) == 0
    assert set(runs.path.rglob("*")) == files
    capsys.readouterr()
    assert main(["clean", "--states", named, "--yes"]) == 0
    assert f"{size / 1e6:.1f} MB" in capsys.readouterr().out.splitlines()[-1]
    assert set(runs.path.rglob("*")) == files - {state}
    assert main(["clean", "--states", "--yes"]) == 0
    assert set(runs.path.rglob("*")) == files - {state, other_state}
    with pytest.raises(harness.ConfigError, match=named):
        harness.load_method(named)
