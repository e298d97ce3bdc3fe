"""Simulate an accelerator: `torch.device("remote")` computes on the CPU but counts as a device with its own memory.

The simulated device refuses what CUDA refuses: operators on tensors of two devices, conversion to numpy, random numbers
from the CPU's generator, and collectives on CPU tensors (as NCCL does). Reads and copies that would make the host wait
for a GPU are counted for each line of the harness that causes them.

Importing this module registers the simulated device until the process ends, through torch's hooks for backends written
in Python. A tensor on the simulated device wraps a CPU tensor. Torch's own autograd, modules and optimizers work with
such tensors, and every operator that they call is passed to `_run`.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Self
from unittest import mock

import torch
import torch.distributed as dist
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils import _pytree as pytree
from torch.utils import backend_registration

NAME = "remote"
# the backend that is passed to init_process_group
BACKEND = f"{NAME}:gloo"
# each wait of the host is attributed to the innermost stack frame whose file path contains this text
HARNESS = "/harness/"
CPU = torch.device("cpu")


class _Module(backend_registration._DummyBackendModule):
    """The functions that torch expects in `torch.remote`, the module of the simulated device."""

    def get_amp_supported_dtype(self) -> list[torch.dtype]:
        return [torch.bfloat16, torch.float16]

    def synchronize(self, _device: object = None) -> None:
        """Do nothing: no operator runs asynchronously."""

    def set_device(self, _device: object) -> None:
        """Do nothing: there is only one device."""


backend_registration._setup_privateuseone_for_python_backend(NAME, backend_module=_Module())
DEVICE = torch.device(NAME, 0)


class RemoteTensor(Tensor):
    """A tensor on the simulated device, whose data is in the CPU tensor `local`."""

    local: Tensor
    __torch_function__ = torch._C._disabled_torch_function_impl

    @staticmethod
    def __new__(cls, local: Tensor) -> Self:
        shape = {"strides": local.stride(), "storage_offset": local.storage_offset(), "dtype": local.dtype}
        made: Self = Tensor._make_wrapper_subclass(cls, local.shape, device=DEVICE, **shape)
        made.local = local
        return made

    @classmethod
    def __torch_dispatch__(cls, operator: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return _run(operator, args, kwargs or {})

    def __repr__(self) -> str:
        return f"RemoteTensor({self.local!r})"

    def __deepcopy__(self, memo: dict[int, Any]) -> Tensor:
        if id(self) not in memo:
            memo[id(self)] = self.detach().clone().requires_grad_(self.requires_grad)
            memo[id(self)].__dict__.update({name: value for name, value in vars(self).items() if name != "local"})
        return memo[id(self)]

    def __reduce_ex__(self, protocol: Any) -> Any:
        """Pickle a CPU copy, so that torch.save writes CPU tensors."""
        return self.cpu().__reduce_ex__(protocol)

    def numpy(self, **_: Any) -> Any:
        raise TypeError(f"can't convert {self.device} device type tensor to numpy. Use Tensor.cpu() first.")

    def tolist(self) -> Any:
        return self.cpu().tolist()

    def untyped_storage(self) -> Any:
        return self.local.untyped_storage()

    def data_ptr(self) -> int:
        return self.local.data_ptr()


# ---- operators

Waits = Counter[str]  # number of reads and copies that make the host wait, by file:line in the harness
_counting: list[Waits] = []
_page_locked: dict[int, torch.UntypedStorage] = {}  # page-locked memory by its address
_generators: dict[int, torch.Generator] = {}  # the generators of the simulated device, by their address
_READING = ("aten::_local_scalar_dense", "aten::equal", "aten::nonzero", "aten::masked_select", "aten::_unique2")
_MIXING = ("aten::copy_", "aten::_copy_from")


class _Pinning(TorchFunctionMode):
    """Records each request for page-locked memory, and allocates ordinary memory instead."""

    def __torch_function__(self, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = dict(kwargs or {})
        pinned = kwargs.pop("pin_memory", False)
        made = function(*args, **kwargs)
        if pinned:
            _page_locked[made.untyped_storage().data_ptr()] = made.untyped_storage()
        return made


@contextmanager
def count_host_waits() -> Iterator[Waits]:
    """Count what the host has to wait for: reads in every thread, and copies from memory that is not page-locked.

    Memory counts as page-locked only if the current thread has allocated it.
    """
    _counting.append(Counter())
    try:
        with _Pinning(), mock.patch("harness.core.devices.can_pin_memory", return_value=True):
            yield _counting[-1]
    finally:
        _counting.pop()
        _page_locked.clear()


@contextmanager
def allow_generators() -> Iterator[None]:
    """Let `torch.Generator(DEVICE)` succeed, which torch offers only to devices that are written in C++."""
    on_cpu = torch.Generator

    def create(device: torch.device | str = CPU) -> torch.Generator:
        generator = on_cpu()
        if torch.device(device).type == NAME:
            _generators[generator._cdata] = generator
        return generator

    with mock.patch("torch.Generator", create):
        yield


def _blocks(target: Any, source: Any, non_blocking: bool = False) -> bool:
    """Return whether a copy makes the host wait, as do copies to the host and copies from ordinary memory."""
    if not isinstance(target, RemoteTensor):
        return True
    return not isinstance(source, RemoteTensor) and not (
        non_blocking and source.untyped_storage().data_ptr() in _page_locked
    )


def _count_wait() -> None:
    frame: Any = sys._getframe(1) if _counting else None
    while frame is not None and HARNESS not in frame.f_code.co_filename:
        frame = frame.f_back
    if frame is not None:
        for waits in _counting:
            waits[f"{frame.f_code.co_filename.rpartition(HARNESS)[2]}:{frame.f_lineno}"] += 1


def _local(value: Any) -> Any:
    if isinstance(value, RemoteTensor):
        return value.local
    return CPU if isinstance(value, torch.device) and value.type == NAME else value


def _run(operator: Any, args: Any, kwargs: dict[str, Any]) -> Any:
    """Check an operator as CUDA would, then compute it on the CPU."""
    name = operator._schema.name
    tensors = [each for each in pytree.tree_leaves((args, kwargs)) if isinstance(each, Tensor)]
    if operator.namespace == "_c10d_functional":
        return _communicate_anew(name.partition("::")[2], *args)
    if operator.namespace == "c10d":
        return _communicate(name.partition("::")[2], args, tensors)
    _check(name, tensors, kwargs)
    fetched = name == "aten::copy_" and not isinstance(args[0], RemoteTensor)
    blocks = name == "aten::copy_" and bool(_counting) and _blocks(*args, **kwargs)
    to_host = kwargs.get("device") is not None and torch.device(kwargs["device"]).type == "cpu"
    if name in _READING or to_host or blocks:
        _count_wait()
    found = operator(*pytree.tree_map(_local, args), **pytree.tree_map(_local, kwargs))
    if to_host or fetched:
        return found
    shells = {id(each.local): each for each in tensors if isinstance(each, RemoteTensor)}
    for shell in shells.values():
        # in-place operators such as squeeze_ change the shape of `local`
        if (shell.shape, shell.stride()) != (shell.local.shape, shell.local.stride()):
            Tensor.data.__set__(shell, RemoteTensor(shell.local))  # type: ignore[attr-defined]

    def wrap(value: Any) -> Any:  # an in-place operator returns its argument, which is wrapped already
        if not isinstance(value, Tensor):
            return value
        return shells[id(value)] if id(value) in shells else RemoteTensor(value)

    return pytree.tree_map(wrap, found)


def _check(name: str, tensors: list[Tensor], kwargs: dict[str, Any]) -> None:
    """Raise CUDA's error for a CPU generator or CPU tensor; copies and tensors with a single number are allowed."""
    if (generator := kwargs.get("generator")) is not None and generator._cdata not in _generators:
        raise RuntimeError(f"Expected a '{NAME}' device type for generator but found 'cpu'")
    if name in _MIXING:
        return
    for each in tensors:
        if not isinstance(each, RemoteTensor) and each.ndim:
            found = f"found at least two devices, {DEVICE} and {each.device}! ({name})"
            raise RuntimeError(f"Expected all tensors to be on the same device, but {found}")


_library = torch.library.Library("aten", "IMPL")


def _making(name: str) -> Callable[..., Tensor]:
    """Return a variant of a torch operator whose result is on the simulated device."""
    packet, _, overload = name.partition(".")
    operator = getattr(getattr(torch.ops.aten, packet), overload or "default")

    def make(*args: Any, **kwargs: Any) -> Tensor:
        return RemoteTensor(operator(*args, **kwargs | {"device": CPU, "pin_memory": False}))

    return make


# Torch's other operators that create tensors call one of the operators listed here, and then fill the result.
for _name in ("empty.memory_format", "empty_strided", "arange", "arange.start", "arange.start_step", "linspace", "eye"):
    _library.impl(_name, _making(_name), "PrivateUse1")


def _copy_from(source: Tensor, target: Tensor, non_blocking: bool = False) -> Tensor:
    """Copy a tensor; torch's C++ code calls this to copy indices, such as the list in x[[0, 1]], to the device."""
    copied: Tensor = _run(torch.ops.aten.copy_.default, (target, source, non_blocking), {})
    return copied


_library.impl("_copy_from", _copy_from, "PrivateUse1")

# ---- autocast


def _in_half(name: str) -> Callable[..., Tensor]:
    """Return a variant of an operator that computes in half precision under autocast, as on CUDA."""
    operator = getattr(torch.ops.aten, name).default
    autocast = torch._C.DispatchKeySet(torch._C.DispatchKey.AutocastPrivateUse1)

    def call(*args: Any, **kwargs: Any) -> Tensor:
        half = torch.get_autocast_dtype(NAME)
        with torch._C._ExcludeDispatchKeyGuard(autocast):
            shorter = [x.to(half) if isinstance(x, Tensor) and x.dtype == torch.float32 else x for x in args]
            return operator(*shorter, **kwargs)

    return call


_fallback = torch.library.Library("_", "IMPL")
_fallback.fallback(torch.library.fallthrough_kernel, "AutocastPrivateUse1")
for _name in ("conv2d", "linear", "matmul"):
    _library.impl(_name, _in_half(_name), "AutocastPrivateUse1")


# ---- collectives


def _communicate(name: str, args: Any, tensors: list[Tensor]) -> Any:
    """Run a collective with the group's gloo backend on the wrapped CPU tensors."""
    if not all(isinstance(each, RemoteTensor) for each in tensors):
        raise RuntimeError("Tensors must be CUDA and dense")  # NCCL prints the same message
    group = dist.ProcessGroup.unbox(next(each for each in args if isinstance(each, torch.ScriptObject)))
    gloo = group._get_backend(DEVICE)
    local = [each.local for each in tensors]
    if name == "allreduce_":
        options = dist.AllreduceOptions()
        options.reduceOp = dist.ReduceOp.unbox(args[2]) if hasattr(dist.ReduceOp, "unbox") else dist.ReduceOp.SUM
        work = gloo.allreduce(local, options)
    elif name == "broadcast_":
        options = dist.BroadcastOptions()
        options.rootRank, options.rootTensor = args[2], args[3]
        work = gloo.broadcast(local, options)
    elif name == "_allgather_base_":
        work = gloo._allgather_base(*local)
    elif name == "allgather_":
        outputs = []
        for parts in args[0]:
            local_parts = [each.local for each in parts]
            outputs.append(local_parts)
        inputs = [each.local for each in args[1]]
        work = gloo.allgather(outputs, inputs)
    elif name == "barrier":
        return gloo.barrier().boxed()
    else:
        raise NotImplementedError(f"{name} is not among the collectives that the harness uses")
    work.wait()
    return args[0], work.boxed()


def _communicate_anew(name: str, given: Tensor, *how: Any) -> Tensor:
    """Run a functional collective, which compiled code uses: the result is a new tensor."""
    if name in ("wait_tensor", "_wrap_tensor_autograd"):
        return given
    if not isinstance(given, RemoteTensor):
        raise RuntimeError("Tensors must be CUDA and dense")
    gloo = dist.distributed_c10d._resolve_process_group(how[-1])._get_backend(DEVICE)
    if name == "all_reduce":
        assert how[0] == "sum"
        made = given.local.clone()
        gloo.allreduce([made]).wait()
    elif name == "all_gather_into_tensor":
        made = given.local.new_empty(how[0] * len(given), *given.shape[1:])
        gloo._allgather_base(made, given.local.contiguous()).wait()
    else:
        raise NotImplementedError(f"{name} is not among the collectives that the harness uses")
    return RemoteTensor(made)
