"""Check that a network stays uncompiled, with a note, if compilation fails or changes its results."""

from __future__ import annotations

import copy
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.methods.supervised import Supervised
from harness.models.heads import Classifier
from harness.models.pixel_networks import FCN, DepthNetwork
from harness.models.resnet import ResNet, Stem
from harness.training import compilation, compile_trial
from harness.training.compilation import CompileOptions, compile_networks
from harness.training.compile_trial import compile_encoder, compile_for_training
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import BYOL, SUPERVISED, pretrain_spec

CPU = torch.device("cpu")


@pytest.fixture
def encoder() -> ResNet:
    """Return a frozen encoder, as evaluations use it."""
    torch.manual_seed(0)
    return ResNet("resnet_tiny").eval().requires_grad_(False)


def options(backend: Any, note: Callable[[str], None] = pytest.fail) -> CompileOptions:
    """Return the options of a run with a single process, which never writes its failure to a file."""
    return CompileOptions(note, Path("unused"), backend=backend)


def test_a_compiled_encoder_computes_the_same_features(encoder: ResNet) -> None:
    """Check that a compiled encoder computes the same features as an uncompiled one."""
    view = torch.randn(4, 3, 16, 16)
    fast = compile_encoder(encoder, view, "float32", options("eager"))
    assert fast is not encoder
    torch.testing.assert_close(fast(view), encoder(view), rtol=1e-5, atol=1e-5)


def wrong(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
    """Return a function that computes wrong values, like a faulty compiler."""
    return lambda *args: tuple(2 * out for out in graph(*args))


def none(_graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
    """Raise an error, like a compiler that does not support a network."""
    raise NotImplementedError("no such kernel")


@pytest.mark.parametrize(("backend", "reason"), [(wrong, "is off by"), (none, "cannot be compiled")])
def test_an_encoder_that_is_compiled_wrongly_is_used_uncompiled(encoder: ResNet, backend: Any, reason: str) -> None:
    """Check that an encoder that cannot be compiled correctly is used uncompiled, with one note."""
    notes: list[str] = []
    assert compile_encoder(encoder, torch.randn(4, 3, 16, 16), "float32", options(backend, notes.append)) is encoder
    assert [note.startswith(f"the encoder {reason}") for note in notes] == [True]


def compiled(network: nn.Module) -> bool:
    """Return whether any part of the network is compiled."""
    return any(part._compiled_call_impl is not None for part in network.modules())


@pytest.mark.variants
@pytest.mark.parametrize("make", [Classifier, FCN, lambda encoder, _: DepthNetwork(encoder, (16, 8))])
def test_a_compiled_network_gets_the_same_gradients(make: Callable[[ResNet, int], nn.Module]) -> None:
    """Check that compiling a network changes neither its gradients nor its buffers."""
    torch.manual_seed(0)
    network = make(ResNet("resnet_tiny"), 3).train()
    before, view = copy.deepcopy(network), torch.randn(4, 3, 32, 32)
    compile_for_training(network, view, "float32", options("eager"))
    assert compiled(network)
    assert all(torch.equal(one, other) for one, other in zip(network.buffers(), before.buffers(), strict=True))
    for one in (network, before):
        one(view).square().mean().backward()
    for learned, plain in zip(network.parameters(), before.parameters(), strict=True):
        torch.testing.assert_close(learned.grad, plain.grad, rtol=1e-3, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize(("backend", "reason"), [(wrong, "is off by"), (none, "a trial failed")])
def test_a_network_that_is_compiled_wrongly_is_trained_uncompiled(
    backend: Any, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a network is trained uncompiled, with a note, if one of its blocks cannot be compiled correctly."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem,))
    network = Classifier(ResNet("resnet_tiny"), 3).train()
    notes: list[str] = []
    compile_for_training(network, torch.randn(4, 3, 16, 16), "float32", options(backend, notes.append))
    assert [reason in note for note in notes] == [True]
    assert not compiled(network)


@pytest.mark.slow
@pytest.mark.parametrize("objective", [BYOL, SUPERVISED], ids=["byol", "supervised"])
def test_nothing_is_compiled_after_the_first_update(objective: dict[str, Any], digits: Dataset) -> None:
    """Check that only the first update compiles the network, and that a smaller last batch needs no new compilation."""
    graphs: list[torch.fx.GraphModule] = []

    def backend(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        graphs.append(graph)
        return graph.forward

    task = Pretraining(pretrain_spec(objective, update=8, statistics=4), digits, Ranks.join(8, 4))
    compile_networks(task.state, backend)
    batches = task.feed(0)
    task.update(0, next(batches))
    first = len(graphs)
    assert first > 0
    for step in range(1, 4):
        task.update(step, next(batches))
    assert len(graphs) == first
    if isinstance(method := task.state.method, Supervised):
        views = torch.randn(8, 3, 16, 16)
        with torch.no_grad():
            logits = method.network.eval()(views)
            scored = len(graphs)
            torch.testing.assert_close(method.network(views[:3]), logits[:3])  # the last batch can be smaller
        method.train()
        task.update(4, next(batches))
        assert len(graphs) == scored > first
    task.close()


@pytest.mark.parametrize("sign", [1, -1])
def test_one_wrong_bias_is_detected_in_fine_tuning(sign: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that fine-tuning in bfloat16 finds a negated gradient of a single bias, and accepts a correct one."""

    def compile_wrongly(network: Classifier, _backend: object) -> None:
        network.get_parameter("encoder.bn1.bias").register_hook(lambda gradient: sign * gradient)

    monkeypatch.setattr(compile_trial, "compile_blocks", compile_wrongly)
    torch.manual_seed(0)
    network, notes = Classifier(ResNet("resnet_tiny"), 3).train(), list[str]()
    compile_for_training(network, torch.randn(8, 3, 16, 16), "bfloat16", options("eager", notes.append))
    assert ["is off by 2 " in note for note in notes] == [True] * (sign == -1)


@pytest.mark.parametrize("size", [1e-3, 30.0], ids=["underflow", "overflow"])
@pytest.mark.parametrize("sign", [1, -1])
def test_fine_tuning_in_float16_compares_scaled_gradients(
    size: float, sign: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that gradients outside the range of float16 neither reject correct code nor hide a negated gradient."""

    def negate_in_half(_module: nn.Module, _given: object, output: Tensor) -> None:
        output.register_hook(lambda gradient: sign * gradient if gradient.dtype == torch.float16 else gradient)

    monkeypatch.setattr(
        compile_trial, "compile_blocks", lambda network, _: network.register_forward_hook(negate_in_half)
    )
    torch.manual_seed(0)
    network, notes = ResNet("resnet_tiny").train(), list[str]()
    network.register_forward_hook(lambda _module, _given, output: size * output)
    compile_for_training(network, torch.randn(8, 3, 16, 16), "float16", options("eager", notes.append))
    assert ["is off by 2 " in note for note in notes] == [True] * (sign == -1)


def test_a_process_compiles_any_number_of_forms(encoder: ResNet, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that earlier runs of a process do not use up torch's variants, and that equal runs share their code."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem,))
    monkeypatch.setattr(compilation, "RECOMPILE_LIMIT", 1)
    graphs: list[torch.fx.GraphModule] = []

    def backend(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        graphs.append(graph)
        return graph.forward

    torch.compiler.reset()
    with torch._dynamo.config.patch(recompile_limit=1, accumulated_recompile_limit=8):  # restores both limits
        for images in (2, 3, 3):
            assert compile_encoder(encoder, torch.randn(images, 3, 16, 16), "float32", options(backend)) is not encoder
    assert len(graphs) == 2
