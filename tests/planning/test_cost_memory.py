"""Check the memory predicted before a run starts against torch's own count for a training step."""

from dataclasses import replace
from typing import Any
from unittest.mock import MagicMock, patch

import pytest
import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import FakeTensorMode

from harness.config.expansion.expand import expand_table
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic import solver as logistic_solver
from harness.evaluation.logistic.solver import fit_regularisation_path
from harness.models.resnet import Convolution, ResNet, enable_activation_checkpointing
from harness.planning.cost import CUDA_OVERHEAD_BYTES, peak_gpu_bytes, read_network_costs
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks
from harness.training.optimizers import build_optimizer
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import initial_state
from tests.support.tiers import soak_except

BYOL = expand_table("5b", "imagenet", seeds=1, cell_id="byol").cell_seeds[0].encoder
LARGE = pytest.mark.calibrate


def declared(encoder: str, width: int, size: int, images: int, **changes: Any) -> PretrainSpec:
    """Return BYOL's recipe with another encoder, image size and batch size."""
    assert isinstance(BYOL, PretrainSpec)
    return replace(
        BYOL,
        model=replace(BYOL.model, encoder=encoder, width=width),
        data=replace(BYOL.data, image_size=size),
        schedule=replace(BYOL.schedule, batch_size=images, bn_batch_size=images),
        **changes,
    )


def new_tracker() -> Any:
    """Return a new object that counts the memory of tensors."""
    from torch.distributed._tools.mem_tracker import MemTracker  # noqa: PLC0415  # takes seconds to import

    return MemTracker()


def fake_state(spec: PretrainSpec, mode: FakeTensorMode) -> TrainingState:
    """Return the state of a pretraining run whose tensors have shapes but no data."""
    ranks = Ranks.join(spec.schedule.batch_size, spec.schedule.bn_batch_size)
    state = build_pretraining_state(spec, images=1 << 20, classes=1000, ranks=ranks)
    for network in state.networks:
        leave_shapes(network, mode)
    state.optimizer = build_optimizer(spec.optimizer, state.method)
    return state


def leave_shapes(network: nn.Module, mode: FakeTensorMode) -> None:
    """Replace a network's parameters and buffers by tensors that have shapes but no data."""
    for module in network.modules():
        for name, own in module._parameters.items():
            if own is not None:
                module._parameters[name] = nn.Parameter(mode.from_tensor(own.detach()), own.requires_grad)
        for name, buffer in module._buffers.items():
            module._buffers[name] = None if buffer is None else mode.from_tensor(buffer)


def counted(spec: PretrainSpec, recomputes: bool = False) -> float:
    """Return the peak memory of a step in bytes, counted by torch on tensors without data."""
    images = spec.schedule.batch_size
    size = spec.data.image_size
    tracker = new_tracker()
    tracker._mod_tracker = MagicMock(
        is_bw=False, parents={"Global"}
    )  # torch's own module tracker fails if a network is called twice
    shapes_alone = FakeTensorMode(allow_non_fake_inputs=True)
    state = fake_state(spec, shapes_alone)
    state.join_views()  # as in every step on GPUs that is compiled or shares its batch statistics
    if recomputes:
        enable_activation_checkpointing(state.networks)
    # the tensors are on the CPU, but the count is for a GPU, which never trains a convolution as a matrix product
    with shapes_alone, patch.object(Convolution, "_is_faster_as_product", lambda *_: False):
        views = torch.empty(images, 3, size, size), torch.empty(images, 3, size, size)
        train_step(state, [views])  # the first step allocates the momentum
        tracker.track_external(*state.networks, state.optimizer, *views)
        with tracker:
            train_step(state, [views])
    return float(tracker.get_tracker_snapshot("peak")[torch.device("cpu")]["Total"])


@pytest.mark.parametrize(
    ("encoder", "width", "size", "images", "precision"),
    [
        pytest.param("resnet18", 1, 96, 64, "float32", marks=pytest.mark.soak),
        ("resnet18", 1, 96, 64, "bfloat16"),
        pytest.param("resnet50", 1, 224, 512, "bfloat16", marks=LARGE),
        *(
            pytest.param(encoder, width, 224, images, "float32", marks=LARGE)
            for encoder, width in (("resnet18", 1), ("resnet50", 1), ("resnet50", 2), ("resnet200", 1))
            for images in (32, 64)
        ),
    ],
)
def test_the_memory_of_a_step_is_what_torch_counts(
    encoder: str, width: int, size: int, images: int, precision: Any
) -> None:
    spec = declared(encoder, width, size, images, precision=precision)
    assert peak_gpu_bytes(spec, {}, 1) - CUDA_OVERHEAD_BYTES == pytest.approx(counted(spec), rel=0.1)


@pytest.mark.parametrize(
    ("encoder", "size"), [("resnet18", 96), *(pytest.param(one, 224, marks=LARGE) for one in ("resnet50", "resnet200"))]
)
def test_the_memory_with_activation_checkpointing_is_what_torch_counts(encoder: str, size: int) -> None:
    spec = declared(encoder, 1, size, 64, precision="float32")
    needed = peak_gpu_bytes(spec, {}, 1, recomputes=True) - CUDA_OVERHEAD_BYTES
    assert needed == pytest.approx(counted(spec, recomputes=True), rel=0.1)


@pytest.mark.parametrize(("encoder", "width"), [("resnet18", 1), pytest.param("resnet50", 2, marks=LARGE)])
def test_the_memory_of_a_frozen_encoder_is_what_torch_counts(encoder: str, width: int) -> None:
    (cell_seed,) = expand_table("5b", "imagenet", seeds=1, cell_id="byol").cell_seeds
    assert isinstance(cell_seed.evaluation, LinearSpec)
    images = 32
    tracker = new_tracker()
    network = ResNet(encoder, width, "batch").eval()
    shapes_alone = FakeTensorMode()
    leave_shapes(network, shapes_alone)
    with torch.no_grad(), shapes_alone:
        tracker.track_external(network)
        with tracker:
            network(torch.empty(images, 3, 224, 224))
    subject = {cell_seed.encoder_key: declared(encoder, width, 224, images)}
    needed = peak_gpu_bytes(replace(cell_seed.evaluation, batch_size=images), subject, 1) - CUDA_OVERHEAD_BYTES
    found = float(tracker.get_tracker_snapshot("peak")[torch.device("cpu")]["Total"])
    assert found <= needed * 1.05, (found, needed)
    assert needed <= found * 2, (found, needed)


@pytest.mark.parametrize("dataset", soak_except(["food101", "birdsnap"], "food101"))
def test_memory_of_a_transfer_evaluation(dataset: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the predicted memory of a transfer evaluation against torch's count for smaller logistic regressions.

    Of the transfer datasets, Food-101 has the most images, and Birdsnap the most classes. The test uses a twentieth of
    the images, features and classes, so that each side of every matrix is 20 times shorter.
    """
    facts = dataset_facts(dataset)
    encoder = read_network_costs().encoders["resnet50_x1"]
    cell_seed = next(
        one for one in expand_table("3", "imagenet", 1).cell_seeds if one.evaluation.data.dataset == dataset
    )
    needed = peak_gpu_bytes(cell_seed.evaluation, {cell_seed.encoder_key: BYOL}, 1) - CUDA_OVERHEAD_BYTES
    images = facts.images("train+valid") // 20  # as in the final fit
    width = encoder.features // 20
    classes = facts.classes // 20
    monkeypatch.setattr(logistic_solver, "MAX_ITERATIONS", 12)
    monkeypatch.setattr(logistic_solver, "MAX_NEWTON_WEIGHTS", 0)  # L-BFGS, as on a GPU
    torch.manual_seed(0)
    features = torch.randn(images, width)
    tracker = new_tracker()
    tracker._mod_tracker = MagicMock(is_bw=False, parents={"Global"})
    tracker.track_external(features)
    with tracker:
        list(fit_regularisation_path(features, torch.arange(images) % classes, classes, (1e5, 1.0, 1e-2)))
    found = 20**2 * float(tracker.get_tracker_snapshot("peak")[torch.device("cpu")]["Total"])
    found += 4 * encoder.parameters
    assert found <= needed, (found, needed)
    assert needed <= found * 1.5, (found, needed)


def test_gpus_share_the_images_but_not_the_networks() -> None:
    assert isinstance(BYOL, PretrainSpec)
    one, eight, sixteen = (peak_gpu_bytes(BYOL, {}, workers) for workers in (1, 8, 16))
    assert one - eight == pytest.approx(7 * (eight - sixteen) * 2)
    assert eight < 60e9 < one


@pytest.mark.calibrate
@pytest.mark.parametrize(("encoder", "width"), [("resnet18", 1), ("resnet50", 1), ("resnet50", 2), ("resnet200", 1)])
def test_a_compiled_step_keeps_the_bytes_that_the_costs_file_lists(encoder: str, width: int) -> None:
    images = 4
    size = min(read_network_costs().encoders[f"{encoder}_x{width}"].kept_bytes, key=lambda size: abs(size - 96))
    spec = declared(encoder, width, size, images, precision="float32")
    state = initial_state(spec, images=1_281_167)
    compile_networks(state, "aot_eager_decomp_partition")  # this compiler back end generates no kernels
    views = [(torch.randn(images, 3, size, size), torch.randn(images, 3, size, size))]
    train_step(state, views)  # the first step compiles the networks
    ours = {one.untyped_storage().data_ptr() for each in state.networks for one in each.state_dict().values()}
    kept: dict[int, Tensor] = {}

    def keep(tensor: Tensor) -> Tensor:
        kept[tensor.untyped_storage().data_ptr()] = tensor
        return tensor

    with torch.autograd.graph.saved_tensors_hooks(keep, lambda tensor: tensor):
        train_step(state, views)
    found = sum(tensor.untyped_storage().nbytes() for place, tensor in kept.items() if place not in ours)
    listed = read_network_costs().encoders[f"{encoder}_x{width}"].kept_bytes[size]
    stem_output = 4 * 64 * width * (size // 2) ** 2  # an eager pass keeps it, but the compiler computes it again
    assert found / (2 * images) == pytest.approx(listed - stem_output, rel=0.1)


def test_float16_needs_as_much_memory_as_bfloat16() -> None:
    costs = read_network_costs()
    half, usual = (
        declared("resnet50", 1, 224, 2, precision=precision).gpu_bytes(costs, {}, 1)
        for precision in ("float16", "bfloat16")
    )
    assert half == usual
