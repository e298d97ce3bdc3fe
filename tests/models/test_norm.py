"""Check batch norm against torch: running statistics, several views in a batch, compiled code, and two processes."""

import copy
from typing import Any

import pytest
import torch
import torch.distributed as dist
from torch import Tensor, nn

from harness.methods.base import Method
from harness.models import norm as norm_module
from harness.models.encoder import Encoder
from harness.models.heads import MLP
from harness.models.norm import (
    BatchNorm,
    StandardisedConv2d,
    build_norm,
    find_batch_norms,
    set_momentum,
    set_process_group,
    set_views_per_batch,
    update_running_stats,
)
from harness.models.resnet import BasicBlock
from tests.support.ranks import run_on_two_ranks


def draw(*shape: int, seed: int = 0, dtype: torch.dtype = torch.float64) -> Tensor:
    """Return a batch whose channels have different means and scales."""
    generator = torch.Generator().manual_seed(seed)
    x = torch.randn(*shape, generator=generator, dtype=dtype)
    channel = torch.arange(1, shape[1] + 1, dtype=dtype).view(-1, *[1] * (len(shape) - 2))
    return x * channel + 3 * channel


@pytest.mark.parametrize("shape", [(6, 4), (3, 4, 5, 2)])
@pytest.mark.parametrize("train", [True, False])
def test_batch_norm_equals_torchs(shape: tuple[int, ...], train: bool) -> None:
    """Check outputs and all gradients against torch's batch norm, in training and evaluation."""
    ours = BatchNorm(4).double().train(train)
    theirs = (nn.BatchNorm1d(4) if len(shape) == 2 else nn.BatchNorm2d(4)).double().train(train)
    with torch.no_grad():
        for name in ("weight", "bias", "running_mean", "running_var"):
            value = torch.rand(4, dtype=torch.float64) + 0.5
            getattr(ours, name).copy_(value)
            getattr(theirs, name).copy_(value)
    x = draw(*shape)
    results = []
    for norm in (ours, theirs):
        leaf = x.clone().requires_grad_()
        y = norm(leaf)
        gradients = torch.autograd.grad((y.sin() * draw(*shape, seed=1)).sum(), [leaf, *norm.parameters()])
        results.append([y, *gradients])
    for got, want in zip(*results, strict=True):
        torch.testing.assert_close(got, want)


def test_a_forward_pass_does_not_change_the_running_statistics() -> None:
    norm = BatchNorm(4).double()
    norm(draw(6, 4))
    assert list(norm.state_dict()) == ["weight", "bias", "running_mean", "running_var"]
    assert torch.equal(norm.running_mean, torch.zeros(4))
    assert torch.equal(norm.running_var, torch.ones(4))


def test_running_statistics_move_by_the_mean_over_all_forward_passes() -> None:
    """Check that running statistics are updated with the mean over all forward passes since their last update."""
    norm = BatchNorm(4, momentum=0.1).double()
    batches = [draw(6, 4, seed=s) for s in range(3)]
    for x in batches:
        norm(x)
    update_running_stats([norm])
    mean = torch.stack([x.mean(0) for x in batches]).mean(0)
    variance = torch.stack([x.var(0, correction=0) for x in batches]).mean(0)
    torch.testing.assert_close(norm.running_mean, 0.1 * mean)
    torch.testing.assert_close(norm.running_var, 0.9 + 0.1 * variance)
    once = norm.running_mean.clone()
    update_running_stats([norm])
    assert torch.equal(norm.running_mean, once), "a second call must change nothing"
    norm(batches[0])
    update_running_stats([norm])
    torch.testing.assert_close(norm.running_mean, 0.9 * once + 0.1 * batches[0].mean(0))


def test_momentum_means_the_same_as_in_torch() -> None:
    """Check that momentum is the weight of the new value, as in torch; in Haiku, it is the weight of the old value."""
    ours = nn.Sequential(BatchNorm(4), nn.ReLU(), BatchNorm(4)).double()
    theirs = nn.BatchNorm1d(4, momentum=0.03)
    set_momentum(ours, 0.03)
    assert [norm.momentum for norm in find_batch_norms(ours)] == [0.03, 0.03]
    x = draw(6, 4)
    ours(x)
    update_running_stats([ours])
    theirs.double()(x)
    assert theirs.running_mean is not None
    torch.testing.assert_close(ours[0].running_mean, theirs.running_mean)


def test_an_evaluation_does_not_affect_the_running_statistics() -> None:
    norm = BatchNorm(4).double().eval()
    norm(draw(6, 4))
    update_running_stats([norm])
    assert torch.equal(norm.running_mean, torch.zeros(4))


def test_a_second_forward_pass_does_not_change_the_first_gradient() -> None:
    norm = BatchNorm(4).double()
    first = draw(6, 4).requires_grad_()
    second = draw(6, 4, seed=1).requires_grad_()
    loss = norm(first).sin().sum() + norm(second).sin().sum()
    update_running_stats([norm])
    loss.backward()
    alone = first.detach().clone().requires_grad_()
    BatchNorm(4).double()(alone).sin().sum().backward()
    torch.testing.assert_close(first.grad, alone.grad)


def test_pending_statistics_keep_no_activations() -> None:
    norm = BatchNorm(4).double()
    norm(draw(6, 4).requires_grad_())
    assert norm.seen_count.any()
    assert not norm.seen_means.requires_grad


def test_half_precision_input_keeps_its_type() -> None:
    """Check that bfloat16 inputs give bfloat16 outputs and float32 statistics."""
    norm = BatchNorm(4)
    y = norm(draw(6, 4, 3, 3, dtype=torch.float32).bfloat16())
    update_running_stats([norm])
    assert y.dtype == torch.bfloat16
    assert norm.running_mean.dtype == torch.float32


def test_the_output_norm_has_no_offset() -> None:
    norm = build_norm(4, "batch", offset=False).double()
    nn.init.uniform_(norm.weight, 0.5, 1.5)
    x = draw(6, 4)
    want = (x - x.mean(0)) / (x.var(0, correction=0) + 1e-5).sqrt() * norm.weight
    torch.testing.assert_close(norm(x), want)
    assert [name for name, _ in norm.named_parameters()] == ["weight"]


@pytest.mark.parametrize(("features", "groups"), [(64, 16), (4096, 16), (80, 4), (16, 4), (12, 1), (18, 2), (2, 1)])
def test_the_number_of_groups(features: int, groups: int) -> None:
    """Check the number of groups: 16 in the paper's networks, fewer in narrow layers; no group has a single feature."""
    norm = build_norm(features, "group").double()
    x = draw(3, features)
    parts = x.view(3, groups, -1)
    centred = parts - parts.mean(2, keepdim=True)
    want = centred / (centred.square().mean(2, keepdim=True) + 1e-5).sqrt()
    torch.testing.assert_close(norm(x), want.view(3, features))


def test_the_gradient_of_standardised_weights() -> None:
    layer = StandardisedConv2d(2, 3, 3, bias=False).double()
    x = draw(2, 2, 4, 4)
    factor = draw(2, 3, 2, 2, seed=1)

    def value(weight: Tensor) -> Tensor:
        return (torch.func.functional_call(layer, {"weight": weight}, (x,)) * factor).sum()

    assert torch.autograd.gradcheck(value, (layer.weight,))
    torch.testing.assert_close(value(layer.weight + 3.0), value(layer.weight))


class Net(nn.Module):
    """A network with several batch norms, the last of which has no offset."""

    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(
            nn.Conv2d(3, 4, 3),
            BatchNorm(4),
            nn.ReLU(),
            nn.Flatten(),
            nn.Linear(64, 5),
            build_norm(5, "batch", offset=False),
        )

    def forward(self, x: Tensor) -> Tensor:
        """Map images of shape (B, 3, 6, 6) to outputs of shape (B, 5)."""
        return self.layers(x)


SHARES = ((0, 4), (4, 8))  # both ranks get equally many images, as in a run


def _work(rank: int, net: Net, x: Tensor) -> dict[str, list]:
    everyone = dist.group.WORLD
    alone = [dist.new_group([r]) for r in range(2)][rank]
    result = {}
    # "shared" computes batch statistics over both ranks, and "apart" separately for each rank
    for name, group, across in (("shared", everyone, None), ("apart", alone, everyone)):
        copied = copy.deepcopy(net)
        set_process_group(copied, group)
        mine = x[slice(*SHARES[rank])].clone().requires_grad_()
        y = copied(mine)
        y.sin().sum().backward()
        update_running_stats([copied], across)
        gradients = [p.grad for p in copied.parameters() if p.grad is not None]
        for g in gradients:
            dist.all_reduce(g)
        result[name] = [y.detach(), mine.grad, gradients, list(copied.buffers())]
    return result


@pytest.fixture(scope="module")
def grouped() -> tuple[Net, Tensor, list[dict[str, list]]]:
    """Return the network, a batch, and the results of two gloo processes that get half of the batch each."""
    torch.manual_seed(0)
    net = Net().double()
    x = draw(8, 3, 6, 6)
    return net, x, run_on_two_ranks(_work, net, x)


@pytest.mark.slow
def test_shared_statistics_equal_those_of_one_process(grouped: tuple[Net, Tensor, list[dict[str, list]]]) -> None:
    net, x, results = grouped
    whole = x.clone().requires_grad_()
    y = net(whole)
    y.sin().sum().backward()
    update_running_stats([net])
    for (start, end), result in zip(SHARES, results, strict=True):
        output, gradient, gradients, buffers = result["shared"]
        torch.testing.assert_close(output, y[start:end].detach(), rtol=0, atol=1e-10)
        assert whole.grad is not None
        torch.testing.assert_close(gradient, whole.grad[start:end], rtol=0, atol=1e-10)
        for got, p in zip(gradients, net.parameters(), strict=True):
            torch.testing.assert_close(got, p.grad, rtol=0, atol=1e-10)
        for got, want in zip(buffers, net.buffers(), strict=True):
            torch.testing.assert_close(got, want, rtol=0, atol=1e-10)


@pytest.mark.slow
def test_running_statistics_are_averaged_over_separate_groups(
    grouped: tuple[Net, Tensor, list[dict[str, list]]],
) -> None:
    net, x, results = grouped
    single = Net().double()
    single.load_state_dict(net.state_dict())
    for name, buffer in single.named_buffers():
        buffer.fill_(1.0 if name.endswith("var") else 0.0)
    for start, end in SHARES:
        single(x[start:end])
    update_running_stats([single])
    for result in results:
        for got, want in zip(result["apart"][3], single.buffers(), strict=True):
            torch.testing.assert_close(got, want, rtol=0, atol=1e-10)


VIEWS = 2
WAYS = ("eager", "compiled")
Found = dict[str, list[Tensor]]


class ResidualNet(Encoder):
    """A residual block with an in-place ReLU, and a head whose last norm has no offset."""

    def __init__(self) -> None:
        super().__init__()
        self.block = BasicBlock(3, 8, 2, "batch")
        self.head = MLP(8, (6, 5), output_norm=True)

    def forward(self, x: Tensor) -> Tensor:
        """Map images of shape (B, 3, H, W) to outputs of shape (B, 5)."""
        y: Tensor = self.head(self.block(x).mean((2, 3)))
        return y


@pytest.fixture(scope="module")
def net() -> ResidualNet:
    """Return the network, with random scales and offsets in its batch norms."""
    torch.manual_seed(0)
    made = ResidualNet().double()
    for layer in find_batch_norms(made):
        nn.init.uniform_(layer.weight, 0.5, 1.5)
        if layer.bias is not None:
            nn.init.uniform_(layer.bias, -1, 1)
    return made


@pytest.fixture(scope="module")
def views() -> list[Tensor]:
    """Return two views with different means and scales, so that a test fails if statistics are computed over both."""
    generator = torch.Generator().manual_seed(1)
    return [(i + 1) * torch.randn(8, 3, 6, 6, generator=generator, dtype=torch.float64) + i for i in range(VIEWS)]


def passed(
    net: ResidualNet, views: list[Tensor], group: dist.ProcessGroup | None = None, *, way: str, together: bool
) -> Found:
    """Return outputs, gradients and running statistics after the forward and backward pass of an update."""
    made = copy.deepcopy(net)
    method = Method()
    set_views_per_batch(made, method.views_in_batch, VIEWS if together else 1)
    set_process_group(made, group)
    if way == "compiled":  # traced by torch.compile, but executed without generated kernels
        for part in (made.block, made.head):
            part.compile(fullgraph=True, dynamic=False, backend="eager")
    leaves = [view.clone().requires_grad_() for view in views]
    method.joins_views = together
    outputs = method.run_network(made, *leaves)
    sum(output.sin().sum() for output in outputs).backward()  # type: ignore[union-attr]  # sum() gives a tensor
    update_running_stats([made])
    buffers = [buffer for name, buffer in made.named_buffers() if "running" in name]
    gradients = [parameter.grad for parameter in made.parameters() if parameter.grad is not None]
    inputs = [leaf.grad for leaf in leaves if leaf.grad is not None]
    assert len(inputs) == VIEWS
    return {
        "outputs": [output.detach() for output in outputs],
        "inputs": inputs,
        "gradients": gradients,
        "running": buffers,
    }


def assert_same(found: list[Tensor], expected: list[Tensor]) -> None:
    for one, other in zip(found, expected, strict=True):
        torch.testing.assert_close(one, other, rtol=1e-10, atol=1e-10)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_both_views_in_one_batch_equal_separate_batches(net: ResidualNet, views: list[Tensor], way: str) -> None:
    found, expected = (passed(net, views, way=one, together=both) for one, both in ((way, True), ("eager", False)))
    for name, tensors in expected.items():
        assert_same(found[name], tensors)


def _pass_on_a_rank(rank: int, net: ResidualNet, views: list[Tensor]) -> dict[str, Any]:
    calls = dict.fromkeys(("_all_gather", "_all_reduce"), 0)
    for name in calls:
        _count(name, calls)
    result: dict[str, Any] = {}
    for way in WAYS:
        mine = [view.chunk(2)[rank] for view in views]
        result[way] = passed(net, mine, dist.group.WORLD, way=way, together=True)
        for gradient in result[way]["gradients"]:
            dist.all_reduce(gradient)
        if way == "eager":
            result["calls"] = dict(calls)
    return result


def _count(name: str, calls: dict[str, int]) -> None:
    """Count the calls of a collective operation."""
    collective = getattr(norm_module, name)

    def counted(*args: object) -> Tensor:
        if not torch.compiler.is_compiling():
            calls[name] += 1
        return collective(*args)

    setattr(norm_module, name, counted)


@pytest.fixture(scope="module")
def shared(net: ResidualNet, views: list[Tensor]) -> list[dict[str, Found]]:
    """Return the results of two gloo processes, each with half of the images of both views."""
    return run_on_two_ranks(_pass_on_a_rank, net, views)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_two_processes_equal_one(
    net: ResidualNet, views: list[Tensor], shared: list[dict[str, Found]], way: str
) -> None:
    """Check that two processes that share batch statistics get the results of one process with all images."""
    whole = passed(net, views, way="eager", together=False)
    for rank, result in enumerate(shared):
        for name in ("outputs", "inputs"):
            assert_same(result[way][name], [tensor.chunk(2)[rank] for tensor in whole[name]])
        for name in ("gradients", "running"):
            assert_same(result[way][name], whole[name])


@pytest.mark.slow
def test_each_layer_needs_one_collective_per_direction(net: ResidualNet, shared: list[dict[str, Found]]) -> None:
    """Check that each layer communicates only once in the forward pass and once in the backward pass, to save time."""
    layers = len(find_batch_norms(net))
    assert [result["calls"] for result in shared] == [{"_all_gather": layers, "_all_reduce": layers}] * 2
