"""Apply torch.compile to networks block by block, and pass both views through a network in one batch.

The compiler combines the operations between two matrix products into one kernel, which reads and writes the memory only
once. Fewer memory accesses help, because the speed of memory limits convolutional networks with normalisation. Blocks
of equal shape are compiled only once, which shortens the compilation of a whole network to minutes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.core.errors import ConfigError, first_line
from harness.models.heads import MLP
from harness.models.norm import BatchNorm
from harness.models.resnet import BasicBlock, Bottleneck, Stem, find_foreign_encoders
from harness.training.state import TrainingState

Backend = str | Callable[..., Any]  # the type of the argument `backend` of torch.compile
COMPILED_BLOCKS = (Stem, BasicBlock, Bottleneck, MLP)
# By default, torch compiles a function for at most 8 different inputs.
# A network needs one version for each shape of its blocks, both with and without gradients.
RECOMPILE_LIMIT = 128
SWITCH_REMEDY = "set HARNESS_COMPILE=0 to compile nothing"

_compiled_code: list[object] = []  # the description of the code that this process has last compiled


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
    torch._dynamo.config.recompile_limit = RECOMPILE_LIMIT
    torch._dynamo.config.accumulated_recompile_limit = 8 * RECOMPILE_LIMIT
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
    inner = [block for child in module.children() for block in _find_repeated_blocks(child, is_list)]
    is_block = is_listed and not isinstance(module, nn.ModuleList | BatchNorm) and len(list(module.children())) > 1
    return inner or ([module] if is_block else [])


class _EqualBatches:
    """Adds images to small batches of a network in evaluation mode, so that all batches have the same size.

    Without the added images, the last and smaller batch of each split would make torch compile the network again, which
    takes minutes. The added images do not affect the results of the other images, because batch norm uses its running
    statistics in evaluation mode.
    """

    def __init__(self) -> None:
        self._largest = self._images = 0

    def fill_up(self, network: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...] | None:
        """Add images of zeros to a batch; torch calls this method before the network."""
        if network.training:
            return None
        self._images, self._largest = len(inputs[0]), max(self._largest, len(inputs[0]))
        missing = self._largest - self._images
        return (F.pad(inputs[0], (0, 0, 0, 0, 0, 0, 0, missing)),) if missing else None  # `pad` always copies the batch

    def cut(self, network: nn.Module, _inputs: tuple[Tensor, ...], output: Tensor) -> Tensor:
        """Remove the outputs for the added images; torch calls this method after the network."""
        return output if network.training else output[: self._images]
