"""Test that ranks join their process group on the GPUs that they were given."""

import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor

import pytest
import torch
import torch.distributed as dist

from harness.launch.ray_train.process_group import join_process_group, open_store_socket


def _reduce_on_the_last_gpu() -> tuple[torch.device, torch.device | None, float]:
    os.environ["LOCAL_RANK"] = "0"
    device = torch.device("cuda", torch.cuda.device_count() - 1)
    join_process_group(open_store_socket(nodes=1), device, rank=0, world=1, timeout_s=120)
    bound = dist.group.WORLD.bound_device_id
    value = torch.ones(1, device=device)
    dist.all_reduce(value)
    dist.destroy_process_group()
    return device, bound, float(value)


@pytest.mark.gpu
def test_nccl_uses_the_given_gpu_whatever_the_rank() -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        device, bound, value = pool.submit(_reduce_on_the_last_gpu).result()
    assert (bound, value) == (device, 1.0)
