"""Check that the models of timm are pretrained like our ResNets: in several processes, and compiled."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.data.augmentation import augment
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution.compile_check import compare_compiled_updates
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.runs.task_checks import assert_same_on_two_ranks

ARGUMENTS: dict[str, dict[str, Any]] = {
    # its batch norms contain their activation
    "test_efficientnet": {},
    "convnext_atto": {"depths": (1, 1, 1, 1), "dims": (16, 16, 16, 16), "patch_size": 1, "drop_path_rate": 0.5},
    "vit_tiny_patch16_224": {"patch_size": 4, "embed_dim": 12, "depth": 2, "num_heads": 2, "drop_path_rate": 0.5},
}


def backbone_spec(name: str) -> PretrainSpec:
    spec = pretrain_spec(BYOL)
    return replace(spec, model=replace(spec.model, encoder=f"timm/{name}", arguments=ARGUMENTS[name]))


def _train_batch_norms(data: Path, _folder: Path) -> dict[str, Any]:
    with closing(
        Pretraining(backbone_spec("test_efficientnet"), open_dataset("digits", data), Ranks.join(8, 8))
    ) as task:
        for step, batch in zip(range(2), task.feed(0), strict=False):
            task.update(step, batch)
        return {"numbers": {"loss": task.last_metrics()["loss"]}, **task.state.method.encoder.state_dict()}


@pytest.mark.slow
@pytest.mark.usefixtures("float64")
def test_two_processes_share_the_statistics_of_foreign_batch_norms(data: Path, tmp_path: Path) -> None:
    """Check weights and running statistics against those of one process."""
    assert_same_on_two_ranks(_train_batch_norms, tmp_path, data)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["convnext_atto", "vit_tiny_patch16_224"])
def test_the_trial_of_compilation_is_not_misled_by_stochastic_depth(name: str, digits: Dataset) -> None:
    """Check that blocks are compiled, that both variants drop the same paths, and that wrong code is still found."""
    graphs = []

    def correct(graph: torch.fx.GraphModule, _inputs: list[torch.Tensor]) -> Any:
        graphs.append(graph)
        return graph.forward

    def wrong(graph: torch.fx.GraphModule, _inputs: list[torch.Tensor]) -> Any:
        return lambda *inputs: tuple(-output for output in graph.forward(*inputs))

    with closing(Pretraining(backbone_spec(name), digits, Ranks.join(8, 8))) as task:
        for backend in (correct, wrong):
            torch.compiler.reset()
            check = compare_compiled_updates(task.state, task.trial_update, backend, 1)
            assert check.agrees("float32") == (backend is correct), check
    assert any("gelu" in graph.code for graph in graphs)


def test_the_trial_has_the_memory_layout_of_the_training(digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the strides at every convolution, for each of which torch would compile code that no trial has seen."""
    monkeypatch.setattr(augment, "_numba_make_views", lambda: None)  # augment as on a GPU
    strides = []
    with closing(Pretraining(backbone_spec("test_efficientnet"), digits, Ranks.join(8, 8))) as task:
        for layer in task.state.method.modules():
            if isinstance(layer, torch.nn.Conv2d):
                layer.register_forward_pre_hook(lambda _layer, given: strides.append(given[0].stride()))
        task.update(0, next(task.feed(0)))
        trained = len(strides)
        task.trial_update(task.state, 0)
    assert strides[trained:] == strides[:trained] != []
