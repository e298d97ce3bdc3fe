"""Check what a node reports about its GPUs."""

from __future__ import annotations

import pytest

from harness.launch.gpus import GPU_MEMORY_KEY, NO_BFLOAT16_KEY, extra_gpu_resources, smallest_memory_gb


def test_a_gpu_with_less_memory_than_in_its_data_sheet() -> None:
    """Check that the reported memory is used if it is below the data sheet's, as for an A100 with 40 GB."""
    full, half = ("NVIDIA A100-SXM4-80GB", 85_094_825_984), ("NVIDIA A100-SXM4-40GB", 42_297_786_368)
    assert smallest_memory_gb([full, full]) == 80
    assert smallest_memory_gb([full, half]) == pytest.approx(42.3, abs=0.01)
    assert smallest_memory_gb([("NVIDIA Unlisted", 191_000_000_000)]) == 191
    assert smallest_memory_gb([]) is None


def test_a_node_reports_that_its_gpu_is_old() -> None:
    """Check that a node with an old GPU reports that its runs cannot use bfloat16."""
    a100, v100 = ("NVIDIA A100-SXM4-80GB", 85_094_825_984, True), ("Tesla V100-SXM2-32GB", 34_079_637_504, False)
    assert extra_gpu_resources([a100, a100]) == {GPU_MEMORY_KEY: 80}
    assert extra_gpu_resources([a100, v100]) == {GPU_MEMORY_KEY: 32, NO_BFLOAT16_KEY: 1}
    assert extra_gpu_resources([]) == {}
