"""Check the copying of arrays to a device, the self-test of a GPU, and the remedy for an unusable GPU."""

import platform
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as arrays_of

from harness.core.devices import copy_arrays_to_device, require_any_gpu, require_gpu, suggest_gpu_remedy
from harness.core.errors import ConfigError
from harness.planning.machines import list_local_gpus
from tests.support.messages import mentions, raises_naming

CUDA_12, ANY_CUDA = "HARNESS_TORCH=cuda12", "HARNESS_TORCH=cuda"
ALL_ADVICE = (CUDA_12, ANY_CUDA, "525", "580", "14.0", "nvidia-smi", "CUDA_VISIBLE_DEVICES")
TYPES = (np.bool_, np.uint8, np.int64, np.float32, np.float64)
SHAPES = arrays_of.array_shapes(min_dims=1, max_dims=2, min_side=0, max_side=5)


@settings(deadline=None)
@given(st.lists(st.sampled_from(TYPES).flatmap(lambda kind: arrays_of.arrays(kind, SHAPES)), max_size=6))
def test_arrays_keep_their_type_and_shape(arrays: list[np.ndarray]) -> None:
    """Check that arrays keep their types and shapes when they are copied to a device together.

    The `meta` device stores no values, so only types and shapes are compared.
    """
    named = {str(number): array for number, array in enumerate(arrays)}
    there = copy_arrays_to_device(named, torch.device("meta"))
    expected = [(torch.Size(array.shape), torch.from_numpy(array).dtype) for array in arrays]
    assert [(x.shape, x.dtype) for x in there.values()] == expected


@pytest.mark.parametrize(
    ("processor", "driver", "build", "advice"),
    [
        ("x86_64", "570.86.15", "13.0", {CUDA_12, "580"}),
        ("x86_64", "525.60.13", "13.0", {CUDA_12, "580"}),
        ("x86_64", "470.57", "13.0", {"580"}),
        ("x86_64", "470.57", "12.8", {"525"}),
        ("x86_64", None, "13.0", {"580"}),
        ("x86_64", "unknown", "13.0", {"580"}),
        ("x86_64", "580.65.06", "14.0", {"14.0"}),
        ("x86_64", "580.65.06", "13.0", {"nvidia-smi", CUDA_12}),
        ("x86_64", "580.65.06", None, {ANY_CUDA, "CUDA_VISIBLE_DEVICES"}),
        # There is no torch for CUDA 12 on ARM, so this advice would lead back to a torch without CUDA.
        ("aarch64", "570.86.15", None, {ANY_CUDA, "CUDA_VISIBLE_DEVICES"}),
        ("aarch64", "570.86.15", "13.0", {"580"}),
        ("aarch64", "580.65.06", "13.0", {"nvidia-smi"}),
    ],
)
def test_the_remedy_fits_the_driver_and_the_processor(
    processor: str, driver: str | None, build: str | None, advice: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.machine", lambda: processor)
    remedy = suggest_gpu_remedy(driver, build)
    assert {name for name in ALL_ADVICE if mentions(remedy, name)} == advice


def test_a_torch_without_cuda_is_refused_on_a_machine_with_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "nvidia-smi").write_text("#!/bin/sh\necho NVIDIA H200\n")
    (tmp_path / "nvidia-smi").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("harness.planning.machines.NVIDIA_SMI_TIMEOUT_S", None)
    monkeypatch.setattr(torch.version, "cuda", None)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 0)
    monkeypatch.setattr(torch, "ones", Mock(side_effect=AssertionError("Torch not compiled with CUDA enabled")))

    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    with raises_naming(ConfigError, torch.__version__, "HARNESS_TORCH", "CUDA_VISIBLE_DEVICES"):
        list_local_gpus()
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert list_local_gpus() == []


@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda:0", marks=pytest.mark.gpu)])
def test_the_self_test_leaves_the_random_state_alone(device: str) -> None:
    get_states = [torch.get_rng_state] if device == "cpu" else [torch.get_rng_state, torch.cuda.get_rng_state]
    before = [get_state() for get_state in get_states]
    require_gpu(device)
    assert all(torch.equal(get_state(), state) for get_state, state in zip(get_states, before, strict=True))


@pytest.mark.parametrize(("operation", "wrong"), [("conv2d", torch.nan), ("matmul", 100.0)])
def test_one_wrong_number_fails_the_self_test(operation: str, wrong: float, monkeypatch: pytest.MonkeyPatch) -> None:
    compute = getattr(torch, operation)

    def compute_wrongly(*inputs: torch.Tensor) -> torch.Tensor:
        result = compute(*(tensor.float() for tensor in inputs))
        if inputs[0].dtype == torch.bfloat16:
            result.view(-1)[1000] = wrong
        return result

    monkeypatch.setattr(torch, operation, compute_wrongly)
    with raises_naming(ConfigError, platform.node(), "bfloat16"):
        require_gpu("cpu")


def test_a_wrong_gradient_fails_the_self_test(monkeypatch: pytest.MonkeyPatch) -> None:
    differentiate = torch.autograd.grad

    def lose_gradient(loss: torch.Tensor, weights: torch.Tensor) -> tuple[torch.Tensor, ...]:
        return differentiate(loss, weights) if loss.dtype == torch.float32 else (torch.zeros_like(weights),)

    monkeypatch.setattr(torch.autograd, "grad", lose_gradient)
    with torch.no_grad(), raises_naming(ConfigError, platform.node(), "bfloat16"):
        require_gpu("cpu")


@pytest.mark.parametrize(
    ("errors", "is_usable"),
    [
        pytest.param(["uncorrectable ECC error", None], True, id="one broken"),
        pytest.param(["uncorrectable ECC error"] * 2, False, id="all broken"),
        pytest.param(["CUDA error: out of memory"] * 2, True, id="all full"),
        pytest.param(["CUDA-capable device(s) is/are busy or unavailable"] * 2, True, id="exclusive mode"),
    ],
)
def test_a_node_is_faulty_only_if_all_its_gpus_are_broken(
    errors: list[str | None], is_usable: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    monkeypatch.setattr(
        "harness.core.devices.require_gpu", Mock(side_effect=[one and ConfigError(one) for one in errors])
    )
    with nullcontext() if is_usable else raises_naming(ConfigError, "ECC"):
        require_any_gpu()
