"""Check that the models of timm are pretrained like our ResNets: in several processes, and compiled."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness.data.storage.prepared_dataset import open_dataset
from harness.execution import compile_check
from harness.execution.context import RunContext
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.compilers import compile_correctly, negate_outputs, use_compiler
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.runs.task_checks import assert_same_on_two_ranks
from tests.support.tiers import soak_except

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
@pytest.mark.parametrize("name", soak_except(["convnext_atto", "vit_tiny_patch16_224"], "vit_tiny_patch16_224"))
@pytest.mark.parametrize("compiler", [compile_correctly, negate_outputs])
def test_the_check_of_compiled_code_is_not_misled_by_stochastic_depth(
    name: str, compiler: Any, runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compile_check, "can_compile_kernels", lambda _device: True)
    backend = Mock(side_effect=compiler)
    with use_compiler(backend.__call__):
        note = compile_check.check_compilation(write_spec(runs, backbone_spec(name)), run_context)
    assert (note is None) == (compiler is compile_correctly), note
    assert any("gelu" in call.args[0].code for call in backend.call_args_list)
