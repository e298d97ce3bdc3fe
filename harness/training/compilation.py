"""Apply torch.compile to networks block by block, and pass both views through a network in one batch.

The compiler combines the operations between two matrix products into one kernel, which reads and writes the memory only
once. Fewer memory accesses help, because the speed of memory limits convolutional networks with normalisation. Blocks
of equal shape are compiled only once, which shortens the compilation of a whole network to minutes.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.core.devices import can_compile_kernels, compiler_warning
from harness.core.storage_failures import shared_path_exists
from harness.models.heads import MLP
from harness.models.norm import BatchNorm
from harness.models.resnet import BasicBlock, Bottleneck, Stem, find_foreign_encoders
from harness.training.distributed import gather_objects
from harness.training.state import TrainingState

Backend = str | Callable[..., Any]  # the type of the argument `backend` of torch.compile
COMPILED_BLOCKS = (Stem, BasicBlock, Bottleneck, MLP)
# By default, torch compiles a function for at most 8 different inputs.
# A network needs one version for each shape of its blocks, both with and without gradients.
RECOMPILE_LIMIT = 128

_compiled_form: list[object] = []  # what this process has last compiled networks for


@dataclass(frozen=True)
class CompileOptions:
    """Says whether and how a run compiles its networks.

    Attributes:
        note: tells the user why a network is not compiled.
        failure_file: the file that holds the error, if a trial has ended an earlier attempt of the run.
        requested: True to compile without a trial, False never to compile, and None to let a trial decide.

    """

    note: Callable[[str], None]
    failure_file: Path
    requested: bool | None = None
    backend: Backend = "inductor"


def all_ranks_can_compile(device: torch.device, options: CompileOptions) -> bool:
    """Return whether every rank can and may compile kernels for its device; note the reason if a GPU cannot.

    All ranks must call this function together. If only some ranks compiled their networks, these ranks would wait in
    vain for the others.
    """
    if options.requested is not None:
        return options.requested
    own = compiler_warning(device)
    if own is None and shared_path_exists(options.failure_file):
        own = f"updates are not compiled, because a trial ended an earlier attempt: see {options.failure_file}"
    reasons = [reason for reason in gather_objects(own) if reason is not None]
    if reasons:
        options.note(reasons[0])
    return not reasons and can_compile_kernels(device)


def forget_other_forms(form: object) -> None:
    """Discard all compiled code if this process has compiled it for another form, such as another network or batch.

    A process executes many runs, and their variants of a block would add up until torch refuses to compile more.
    """
    if _compiled_form and _compiled_form != [form]:
        torch.compiler.reset()
    _compiled_form[:] = [form]


def compile_networks(state: TrainingState, backend: Backend = "inductor") -> None:
    """Compile the blocks of all networks in `state`; each block is compiled when it is first used.

    The compiled networks process all views of an image in one batch.
    """
    state.join_views()
    for network in state.networks:
        # a teacher in evaluation mode gets whole batches, of one or several views, which must not be filled up
        compile_blocks(network, backend, fills_batches=network.training)


def compile_blocks(network: nn.Module, backend: Backend, fills_batches: bool = True) -> None:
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
