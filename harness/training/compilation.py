"""Apply torch.compile to networks block by block, and check that compiled networks compute what plain ones do.

The compiler combines the operations between two matrix products into one kernel, which reads and writes the memory only
once. Fewer memory accesses help, because the speed of memory limits convolutional networks with normalisation. Blocks
of equal shape are compiled only once, which shortens the compilation of a whole network to minutes.

Compilers have bugs, and a network can be trained with wrong gradients without any error message. A few steps are
therefore computed both with and without compilation. All start from the same state, so that differences do not add up,
and no learning rate can spoil them. The gradient is compared as a whole in the run's precision, and tensor by tensor in
float32.
"""

import gc
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.core.compile_cache import use_private_compile_cache
from harness.core.devices import is_accelerator
from harness.core.errors import ConfigError, first_line
from harness.models.heads import MLP
from harness.models.norm import BatchNorm, find_batch_norms
from harness.models.resnet import BasicBlock, Bottleneck, Stem, find_foreign_encoders, set_residual_scales
from harness.specs.base import Precision
from harness.training.precision import MIN_SCALE, forward_in_precision, prepare_device
from harness.training.state import TrainingState

Backend = str | Callable[..., Any]  # the type of the argument `backend` of torch.compile
COMPILED_BLOCKS = (Stem, BasicBlock, Bottleneck, MLP)
# By default, torch compiles a function for at most 8 different inputs.
# A network needs one version for each shape of its blocks, both with and without gradients.
RECOMPILE_LIMIT = 128
SWITCH_REMEDY = "set HARNESS_COMPILE=0 to compile nothing"

_compiled_code: list[object] = []  # the description of the code that this process has last compiled

COMPARED_UPDATES = 4
# The largest differences that rounding may cause between two computations of the same gradient or features.
# Each difference is relative to the length of the gradient; a wrong gradient differs by about its whole length.
ROUNDING_TOLERANCES: dict[Precision, float] = {
    "float64": 1e-9,
    "float32": 1e-2,
    "tf32": 0.2,
    "bfloat16": 0.5,
    "float16": 0.2,
}
# Rounding errors have random directions, so they mostly cancel in sums. These quantities get a part of the tolerance.
SUMMED_QUANTITIES = ("loss", "length of the gradient", "running statistics")
SUM_TOLERANCE_FACTOR = 0.2
TENSOR_TOLERANCE = 0.1  # relative to the tensor's length; a wrong sign gives 2, and a missing gradient 1
COLOUR_TOLERANCE = 2e-3  # for any pixel, in any precision; this is half of one of the 255 levels of a channel
# The gradient of a bias in front of a batch norm is 0, apart from rounding. The entries of a tensor therefore count as
# at least this fraction of a typical entry of the whole gradient.
LEAST_RELATIVE_SIZE = 1e-3
# Running statistics and target networks are compared relative to the change that a step makes. If it changes almost
# nothing, they are compared relative to this many rounding errors.
LEAST_ROUNDINGS = 100
DAMPED_RESIDUAL_SCALE = 0.1

Differences = dict[str, float]  # relative differences, by the name of the quantity
Update = Callable[[TrainingState, int], Tensor]  # runs the step with this index, and returns its loss


def compile_networks(state: TrainingState, backend: Backend = "inductor") -> None:
    """Compile the blocks of all networks in `state`; each block is compiled when it is first used.

    The compiled networks process all views of an image in one batch.
    """
    state.join_views()
    for network in state.networks:
        # a teacher in evaluation mode gets whole batches, of one or several views, which must not be filled up
        compile_blocks(network, backend, fills_batches=network.training)


def compile_blocks(network: nn.Module, backend: Backend = "inductor", fills_batches: bool = True) -> None:
    """Compile each block of a network; with `fills_batches`, a small batch in eval mode needs no new kernels."""
    use_private_compile_cache()
    torch._dynamo.config.recompile_limit = RECOMPILE_LIMIT
    torch._dynamo.config.accumulated_recompile_limit = 8 * RECOMPILE_LIMIT
    # Fusing a sum over rows with a sum over columns can corrupt gradients (pytorch issues 190796, 193061 and 195845).
    # Inductor does it only for large tensors, so a comparison on a small batch may not notice.
    torch._inductor.config.triton.mix_order_reduction = False
    for block in network.modules():
        if isinstance(block, COMPILED_BLOCKS):
            block.compile(fullgraph=True, dynamic=False, backend=backend)
    for encoder in find_foreign_encoders(network):
        torch._inductor.config.fallback_random = True  # dropout then draws the same masks as without compilation
        for block in _find_repeated_blocks(encoder):
            block.compile(dynamic=False, backend=backend)  # code that torch cannot trace runs as it is
    if fills_batches:
        batches = _EqualBatches()
        network.register_forward_pre_hook(batches.fill_up)
        network.register_forward_hook(batches.cut)


def _find_repeated_blocks(module: nn.Module, is_listed: bool = False) -> list[nn.Module]:
    """Return the blocks of a foreign network: the innermost members of lists that consist of several layers."""
    is_list = isinstance(module, nn.Sequential | nn.ModuleList)
    inner = []
    for child in module.children():
        inner += _find_repeated_blocks(child, is_list)
    if inner:
        return inner
    is_block = is_listed and not isinstance(module, nn.ModuleList | BatchNorm) and len(list(module.children())) > 1
    return [module] if is_block else []


class _EqualBatches:
    """Adds images to small batches of a network in evaluation mode, so that all batches have the same size.

    Without the added images, the last and smaller batch of each split would make torch compile the network again, which
    takes minutes. The added images do not affect the results of the other images, because batch norm uses its running
    statistics in evaluation mode.
    """

    def __init__(self) -> None:
        self._images = 0  # in the present batch
        self._largest = 0

    def fill_up(self, network: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...] | None:
        """Add images of zeros to a batch; torch calls this method before the network."""
        if network.training:
            return None
        self._images = len(inputs[0])
        self._largest = max(self._largest, len(inputs[0]))
        missing = self._largest - self._images
        if not missing:  # `pad` always copies the batch
            return None
        return (F.pad(inputs[0], (0, 0, 0, 0, 0, 0, 0, missing)),)

    def cut(self, network: nn.Module, _inputs: tuple[Tensor, ...], output: Tensor) -> Tensor:
        """Remove the outputs for the added images; torch calls this method after the network."""
        return output if network.training else output[: self._images]


@contextmanager
def explain_compiler_failure() -> Iterator[None]:
    """Turn an error of torch.compile, which compiles a function when it is first called, into a ConfigError."""
    try:
        yield
    except Exception as error:
        cause: BaseException | None = error
        while cause is not None:  # an error that passes through a custom method is wrapped in another
            if isinstance(cause, torch._dynamo.exc.TorchDynamoException | torch._dynamo.exc.FailOnRecompileLimitHit):
                raise ConfigError(f"torch.compile has failed ({first_line(cause)})", SWITCH_REMEDY) from error
            cause = cause.__cause__
        raise


def forget_other_code(description: object) -> None:
    """Discard all compiled code if this process has last compiled something else, such as another network or batch.

    A process executes many runs, and their variants of a block would add up until torch refuses to compile more.
    """
    if _compiled_code and _compiled_code != [description]:
        torch.compiler.reset()
    _compiled_code[:] = [description]


def compare_training(state: TrainingState, update: Update, precision: Precision) -> Differences:
    """Compare compiled steps with eager steps, and return the largest differences; `state` is used up."""
    for group in state.optimizer.param_groups:
        # Adam's first steps are the signs of the gradient, which rounding flips for small entries. With a large
        # epsilon, the steps are proportional to the gradient, and the target networks differ no more than it does.
        if "eps" in group:
            group["eps"] = 1.0
    damp_residuals(state.method)
    found = [_compare_update(state, update, number) for number in range(COMPARED_UPDATES)]
    differences = {}
    for name in found[0]:
        differences[name] = float(np.max([candidate[name] for candidate in found]))  # the built-in `max` may miss a NaN
    if precision not in ("float32", "float64"):
        # Scales and biases are so small a part of the whole gradient that they must be compared one by one, but fewer
        # than 32 bits round a single tensor too much for that.
        prepare_device("float32", state.ranks.device)
        state.method.autocast = nullcontext
        differences["worst tensor"] = _compare_update(state, update, COMPARED_UPDATES)["worst tensor"]
    return differences


@torch.no_grad()
def compare_frozen_encoder(encoder: nn.Module, images: Tensor, precision: Precision) -> Differences:
    """Compare the features that an encoder computes before and after this function has compiled it."""
    encoder.eval()
    expected = forward_in_precision(encoder, images, precision)
    _require_finite(expected)
    compile_blocks(encoder)
    actual = forward_in_precision(encoder, images, precision)
    return {"features": _distance(actual, expected)}


def find_faults(differences: Differences, precision: Precision) -> Differences:
    """Return the differences that are too large for rounding; NaN is too large."""
    faults = {}
    for name, difference in differences.items():
        tolerance = ROUNDING_TOLERANCES[precision]
        if name in SUMMED_QUANTITIES:
            tolerance *= SUM_TOLERANCE_FACTOR
        if name == "worst tensor":
            tolerance = TENSOR_TOLERANCE
        if name == "colour augmentation":
            tolerance = COLOUR_TOLERANCE
        if not difference <= tolerance:
            faults[name] = difference
    return faults


def _compare_update(start: TrainingState, update: Update, number: int) -> Differences:
    """Run a step on a plain and on a compiled copy of `start`, and compare the results."""
    while True:
        plain = start.copy()
        compiled = start.copy()
        if is_accelerator(start.ranks.device):
            gc.collect()  # earlier compiled copies refer to themselves, and would fill its memory
        compile_networks(compiled)
        expected_loss = float(update(plain, number))
        actual_loss = float(update(compiled, number))
        # In float16, a step that overflows in either variant says nothing, and is repeated with the lowered scale.
        # A compiled gradient that is not finite at any scale is compared, and gives NaN.
        scale = min(compiled.loss_scaler.get_scale(), plain.loss_scaler.get_scale())
        if not MIN_SCALE <= scale < start.loss_scaler.get_scale():
            break
        start.loss_scaler.load_state_dict(start.loss_scaler.state_dict() | {"scale": scale})

    actual = _list_gradients(compiled)
    expected = _list_gradients(plain)
    _require_finite(torch.cat(expected))
    statistics = [_copy_statistics(state) for state in (compiled, plain, start)]
    targets = [_copy_target(state) for state in (compiled, plain, start)]
    return {
        "loss": abs(actual_loss - expected_loss) / max(abs(expected_loss), 1.0),  # RAFT's loss can be 0
        "gradient": _distance(torch.cat(actual), torch.cat(expected)),
        "worst tensor": _worst_tensor_distance(actual, expected),
        "length of the gradient": _distance(torch.cat(actual).norm(), torch.cat(expected).norm()),
        "running statistics": _change_distance(*statistics),
        "target network": _change_distance(*targets),
    }


def _require_finite(expected: Tensor) -> None:
    if not expected.isfinite().all():
        raise FloatingPointError("even without compilation, the results are not finite")


def damp_residuals(network: nn.Module) -> None:
    """Set the scale of each residual block's last norm, in a network whose results are to be compared.

    A deep ResNet with its initial weights amplifies rounding errors so much that two correct gradients in bfloat16 have
    almost nothing in common. With small residuals, the same kernels give gradients that can be compared. A scale of 0
    would hide faults, because the rest of its block would get no gradient.
    """
    set_residual_scales(network, DAMPED_RESIDUAL_SCALE)


def _list_gradients(state: TrainingState) -> list[Tensor]:
    return [parameter.grad.flatten() for parameter in state.trained_parameters() if parameter.grad is not None]


def _copy_statistics(state: TrainingState) -> Tensor:
    layers = find_batch_norms(state.method)
    means = [layer.running_mean for layer in layers]
    variances = [layer.running_var for layer in layers]
    return _concatenate(means + variances)


def _copy_target(state: TrainingState) -> Tensor:
    """Return a copy of what changes without gradients, such as a target network and a queue."""
    frozen = [parameter for parameter in state.method.parameters() if not parameter.requires_grad]
    buffers = [buffer for buffer in state.own_buffers().values() if buffer.is_floating_point()]
    return _concatenate([*frozen, *buffers])


def _concatenate(tensors: Sequence[Tensor]) -> Tensor:
    if not tensors:
        return torch.zeros(1)
    return torch.cat([tensor.detach().flatten() for tensor in tensors])


def _distance(actual: Tensor, expected: Tensor) -> float:
    return _divide((actual - expected).norm(), expected.norm())


def _change_distance(actual: Tensor, expected: Tensor, before: Tensor) -> float:
    """Return the distance between two results of a step, relative to the change that the step makes."""
    least = LEAST_ROUNDINGS * torch.finfo(expected.dtype).eps * expected.norm()
    change = torch.maximum((expected - before).norm(), least)
    return _divide((actual - expected).norm(), change)


def _worst_tensor_distance(actual: list[Tensor], expected: list[Tensor]) -> float:
    """Return the largest distance between two gradients of the same parameter, relative to the expected length."""
    least_entry = LEAST_RELATIVE_SIZE * torch.cat(expected).square().mean().sqrt()
    distances = []
    for tensor, other in zip(actual, expected, strict=True):
        length = torch.maximum(other.norm(), least_entry * other.numel() ** 0.5)
        distances.append(_divide((tensor - other).norm(), length))
    return float(np.max(distances))


def _divide(distance: Tensor, length: Tensor) -> float:
    return float(distance / length.clamp_min(torch.finfo(length.dtype).tiny))
