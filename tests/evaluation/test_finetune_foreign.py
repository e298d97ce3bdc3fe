"""Check that networks of other libraries are fine-tuned like our own: batch norm, dropout, unused layers, compiling."""

import copy
import importlib
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import torch
import torch.nn.functional as F
from torch import Tensor, nn

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.finetune.compute import Finetuning
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.models.encoder import Encoder
from harness.models.heads import Classifier
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks, world_and_rank
from tests.support.compilers import compile_correctly
from tests.support.gpu import GPU
from tests.support.messages import raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates

pytestmark = pytest.mark.slow
CPU = torch.device("cpu")


class Foreign(Encoder):
    """A network with batch norms of different settings, dropout, and a layer that is used only if `uses_extra`."""

    features = 8

    def __init__(self, dropout: float = 0.0, first_norm: nn.Module | None = None) -> None:
        super().__init__()
        torch.manual_seed(3)
        first_norm = first_norm or nn.BatchNorm2d(8, eps=1e-3, momentum=0.01)
        self.blocks = nn.Sequential(Block(3, first_norm, dropout), Block(8, nn.BatchNorm2d(8, affine=False), dropout))
        self.last_norm = nn.BatchNorm1d(8, momentum=None)
        self.extra = nn.Linear(8, 8)
        self.uses_extra = False

    def forward(self, x: Tensor) -> Tensor:
        y = self.last_norm(self.blocks(x).mean((2, 3)))
        return self.extra(y) if self.uses_extra else y


class Block(nn.Module):
    def __init__(self, inputs: int, norm: nn.Module, dropout: float) -> None:
        super().__init__()
        self.conv = nn.Conv2d(inputs, 8, 3, 2, bias=False)
        self.norm = norm
        self.drop = nn.Dropout(dropout)

    def forward(self, x: Tensor) -> Tensor:
        return self.drop(self.norm(self.conv(x))).tanh()


@pytest.fixture
def spec() -> FinetuneSpec:
    """Return a fine-tuning of Table 2a with 10 % of the labels, at the small scale `laptop`: 110 images, 6 updates."""
    candidate = expand_table("2a", "laptop", seeds=1, cell_id="byol_10pct").cell_seeds[0].candidates[0]
    return replace(candidate, epochs=2, precision=str(torch.get_default_dtype()).removeprefix("torch."))


def begun(spec: FinetuneSpec, digits: Dataset, encoder: Encoder, device: torch.device = CPU) -> Finetuning:
    return Finetuning(spec, encoder, digits, Ranks.join(spec.batch_size, spec.batch_size, device))


@pytest.mark.parametrize("library", ["torch", "timm"])
@pytest.mark.usefixtures("float64")
def test_an_update_equals_that_of_the_library(library: str, spec: FinetuneSpec, digits: Dataset) -> None:
    """Check loss and gradients against the unchanged network, and the running statistics against their formula."""
    norm = importlib.import_module("timm.layers").BatchNormAct2d(8, eps=1e-3) if library == "timm" else None
    encoder = Foreign(first_norm=norm)
    theirs = Classifier(copy.deepcopy(encoder), digits.classes)
    task = begun(replace(spec, statistics_steps=0.1), digits, encoder)
    theirs.load_state_dict(task.network.state_dict())  # as the test of the chosen network does
    batch = next(task.feed(0))
    ((view,),) = batch.microbatches
    loss = F.cross_entropy(theirs(view), batch.labels)
    loss.backward()
    gradients = {}
    task.state.optimizer.register_step_pre_hook(
        lambda *_: gradients.update({name: one.grad.clone() for name, one in encoder.blocks.named_parameters()})
    )
    task.update(0, batch)
    assert task.last_metrics()["loss"] == pytest.approx(loss.item(), rel=1e-12)
    torch.testing.assert_close(gradients, {name: one.grad for name, one in theirs.encoder.blocks.named_parameters()})
    variance, mean = torch.var_mean(theirs.encoder.blocks[0].conv(view).detach(), (0, 2, 3), correction=0)
    momentum = 0.1 * spec.batch_size / 110
    torch.testing.assert_close(encoder.blocks[0].norm.running_mean, momentum * mean)
    torch.testing.assert_close(encoder.blocks[0].norm.running_var, 1 - momentum + momentum * variance)
    theirs.load_state_dict(task.network.state_dict())
    torch.testing.assert_close(task.network.eval()(view), theirs.eval()(view))
    task.close()


def test_an_encoder_that_its_file_has_frozen_is_trained_whole(spec: FinetuneSpec, digits: Dataset) -> None:
    encoder = Foreign().eval().requires_grad_(False)
    before = copy.deepcopy(encoder.blocks.state_dict())
    results_after_two_updates(begun(spec, digits, encoder), lambda _task: {})
    unchanged = [name for name, tensor in encoder.blocks.state_dict().items() if torch.equal(tensor, before[name])]
    assert unchanged == ["0.norm.num_batches_tracked", "1.norm.num_batches_tracked"]


def test_a_batch_norm_that_computes_something_else_is_refused(spec: FinetuneSpec, digits: Dataset) -> None:
    """Check that a subclass of batch norm does not silently lose what it adds."""

    class Doubling(nn.BatchNorm2d):
        def forward(self, x: Tensor) -> Tensor:
            return 2 * super().forward(x)

    with raises_naming(ConfigError, "blocks.0.norm"):
        begun(spec, digits, Foreign(first_norm=Doubling(8)))


def test_dropout_follows_from_seed_and_update(spec: FinetuneSpec, digits: Dataset, tmp_path: Path) -> None:
    """Check that a resume is exact even if the generator's state is lost, as that of a GPU is in a checkpoint."""

    def begin() -> Finetuning:
        task = begun(spec, digits, Foreign(dropout=0.5))
        task.load_state_dict = lambda state: (task.state.load_state_dict(state), torch.manual_seed(99))
        return task

    assert_resumes_exactly(begin, lambda task, _: task.results(), tmp_path, (3,))


def shared(spec: FinetuneSpec, digits: Dataset, _folder: Path) -> dict[str, Any]:
    return results_after_two_updates(begun(spec, digits, Foreign()), Finetuning.results)


@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(digits: Dataset, spec: FinetuneSpec, tmp_path: Path) -> None:
    """Check that torch's batch norms use the statistics of all ranks, in a network with an unused layer."""
    assert_same_on_two_ranks(shared, tmp_path, spec, digits)


def trained_with_own_layers(_rank: int, spec: FinetuneSpec, digits: Dataset) -> tuple[dict[str, Tensor], list[Tensor]]:
    """Return the weights and the masks of two updates, in which only rank 0 uses the extra layer."""
    encoder = Foreign(dropout=0.5)
    masks = []
    encoder.uses_extra = world_and_rank()[1] == 0
    encoder.blocks[0].drop.register_forward_hook(lambda _layer, _inputs, output: masks.append(output == 0))
    weights = results_after_two_updates(begun(spec, digits, encoder), lambda _task: {})
    del weights["numbers"]
    return weights, masks


def test_ranks_may_drop_different_layers_and_values(digits: Dataset, spec: FinetuneSpec) -> None:
    (first, masks), (second, other_masks) = run_on_two_ranks(trained_with_own_layers, spec, digits, silent_rank_s=60)
    torch.testing.assert_close(first, second, rtol=0, atol=0)
    assert len({mask.numpy().tobytes() for mask in (*masks, *other_masks)}) == 4


@pytest.mark.gpu
def test_updates_on_a_gpu(spec: FinetuneSpec, digits: Dataset) -> None:
    """Check that the replaced batch norms move to the device, and give the same weights there as on the CPU."""
    there, here = (
        results_after_two_updates(begun(spec, digits, Foreign(), device), Finetuning.results) for device in (GPU, CPU)
    )
    assert there.pop("numbers") == pytest.approx(here.pop("numbers"), rel=1e-4)
    torch.testing.assert_close({name: value.cpu() for name, value in there.items()}, here, rtol=1e-4, atol=1e-5)


@pytest.mark.soak
def test_the_blocks_of_a_foreign_network_are_compiled(spec: FinetuneSpec, digits: Dataset) -> None:
    backend = Mock(side_effect=compile_correctly)
    torch.compiler.reset()
    task = begun(spec, digits, Foreign(dropout=0.5))
    compile_networks(task.state, backend.__call__)
    assert results_after_two_updates(task, lambda _task: {})["numbers"]["updates"] == 2
    assert backend.called
