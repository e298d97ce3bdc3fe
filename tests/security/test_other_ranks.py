"""Check that a process that joins a run as a rank cannot run code in the other ranks; torch lets anyone join."""

import math
import os
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

from torch.distributed import distributed_c10d

from harness.training.distributed import broadcast_from_rank0, gather_objects
from tests.support import CHECKOUT
from tests.support.ranks import run_on_two_ranks

PLAIN_DATA = {"text": "β\n\udcff", "numbers": [2**70, 0.1 + 0.2, -math.inf], "flags": [True, None]}


class _CreatesFolder:
    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[Any, ...]:
        return os.mkdir, (str(self.path),)


def _receive_pickles(rank: int, markers: Path) -> list[str]:
    """Let rank 0 send pickles with torch's collectives for objects; return the errors of rank 1."""
    if rank == 0:
        distributed_c10d.broadcast_object_list([_CreatesFolder(markers / "broadcast")])
        with mock.patch.object(distributed_c10d, "_tensor_to_object"):  # ignore the answers
            distributed_c10d.all_gather_object([None, None], _CreatesFolder(markers / "gather"))
        return []
    errors = []
    for receive in (lambda: broadcast_from_rank0(list), lambda: gather_objects(1)):
        try:
            receive()
        except ValueError as error:
            errors.append(str(error))
    return errors


def test_a_pickle_from_another_rank_is_not_executed(tmp_path: Path) -> None:
    _, errors = run_on_two_ranks(_receive_pickles, tmp_path)
    assert os.listdir(tmp_path) == []
    assert len(errors) == 2


def _exchange_plain_data(rank: int) -> list[Any]:
    return [broadcast_from_rank0(lambda: PLAIN_DATA | {"rank": rank}), gather_objects([PLAIN_DATA] * rank)]


def test_plain_data_of_any_length_arrives_unchanged() -> None:
    expected = [PLAIN_DATA | {"rank": 0}, [[], [PLAIN_DATA]]]
    assert run_on_two_ranks(_exchange_plain_data) == [expected, expected]


def test_the_linter_forbids_every_collective_of_torch_that_unpickles() -> None:
    names = [name for name in distributed_c10d.__all__ if "object" in name]
    assert "all_gather_object" in names
    code = "import torch.distributed as dist\n" + "".join(f"dist.{name}()\n" for name in names)
    ruff = [sys.executable, "-m", "ruff", "check", "--no-cache", "--stdin-filename", "harness/training/new.py"]
    complaints = subprocess.run(ruff, input=code, cwd=CHECKOUT, capture_output=True, text=True, check=False).stdout
    assert [name for name in names if f"`torch.distributed.{name}` is banned" not in complaints] == []
