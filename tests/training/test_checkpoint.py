"""Check that checkpoints are written atomically and that an older one is always kept."""

import itertools
import resource
from collections.abc import Callable
from pathlib import Path

import pytest
import torch

from harness.core.errors import DataError
from harness.training.checkpoint import Checkpoints
from tests.support.messages import raises_naming


def names(folder: Path) -> list[str]:
    """Return the names of all files in a folder, including hidden ones."""
    return sorted(path.name for path in folder.iterdir())


def test_the_last_two_checkpoints_are_kept(tmp_path: Path) -> None:
    checkpoints = Checkpoints(tmp_path)
    for step in (5, 10, 100):
        checkpoints.save(step, {"weight": torch.full((2,), float(step))})
    assert names(tmp_path) == ["checkpoint-000000010.pt", "checkpoint-000000100.pt"]
    step, state = checkpoints.latest() or (None, {})
    assert step == 100
    assert state["weight"].tolist() == [100.0, 100.0]


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[: len(data) // 2],
        lambda data: data[:-1],
        lambda _: b"",
        lambda data: bytes(len(data)),
        lambda data: b"\xff" * len(data),
    ],
    ids=["half", "last byte", "empty", "zeros", "ones"],
)
def test_an_unreadable_checkpoint_is_replaced_by_the_previous_one(
    tmp_path: Path, damage: Callable[[bytes], bytes]
) -> None:
    said: list[str] = []
    checkpoints = Checkpoints(tmp_path, said.append)
    checkpoints.save(1, {"value": 1})
    newest = checkpoints.save(2, {"value": 2})
    newest.write_bytes(damage(newest.read_bytes()))
    assert checkpoints.latest() == (1, {"value": 1})
    assert len(said) == 1
    assert str(newest) in said[0]


def test_unreadable_checkpoints_do_not_displace_new_ones(tmp_path: Path) -> None:
    """Check that a run that has to begin again keeps its progress, although the damaged files have higher numbers."""
    checkpoints = Checkpoints(tmp_path, lambda _: None)
    for step in (100, 200):
        checkpoints.save(step, {}).write_bytes(b"")
    assert checkpoints.latest() is None
    for step in (1, 2):
        checkpoints.save(step, {"value": step})
        assert checkpoints.latest() == (step, {"value": step})
    assert names(tmp_path) == ["checkpoint-000000001.pt", "checkpoint-000000002.pt"]


@pytest.mark.slow
def test_a_checkpoint_with_a_changed_bit_is_skipped(tmp_path: Path) -> None:
    """Check that a checkpoint in which one bit was changed is either read correctly or skipped."""
    checkpoints = Checkpoints(tmp_path, lambda _: None)
    state = {"weight": torch.arange(64.0), "count": 3, "order": [2, 0, 1]}
    checkpoints.save(1, {"value": 1})
    newest = checkpoints.save(2, state)
    whole = newest.read_bytes()
    skipped = 0
    for place in range(0, len(whole), 5):
        newest.write_bytes(whole[:place] + bytes([whole[place] ^ 1 << place % 8]) + whole[place + 1 :])
        step, found = checkpoints.latest() or (0, {})
        skipped += step == 1
        assert step == 1 or str(found) == str(state), f"bit {place % 8} of byte {place}"
    assert skipped > len(whole) / 5 / 4, "only changes to the padding of the file may stay unnoticed"


def test_the_partial_file_of_a_killed_process_is_deleted(tmp_path: Path) -> None:
    (tmp_path / ".checkpoint-000000007.pt.4242").write_bytes(b"half")
    Checkpoints(tmp_path).save(8, {})
    assert names(tmp_path) == ["checkpoint-000000008.pt"]


def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    checkpoints = Checkpoints(tmp_path)
    checkpoints.save(1, {"weight": torch.ones(3)})
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10**5, before[1]))  # writing more than 100 kB fails, as on a full disk
    try:
        with pytest.raises(OSError, match="File too large"):
            checkpoints.save(2, {"weight": torch.ones(10**5)})
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert [path.name for path in tmp_path.iterdir()] == ["checkpoint-000000001.pt"]


@pytest.mark.soak
def test_no_bit_of_the_list_of_contents_changes_a_checkpoint(tmp_path: Path) -> None:
    """Check every bit of the zip file's central directory, which has no checksum."""
    checkpoints = Checkpoints(tmp_path, lambda _: None)
    newest = checkpoints.save(2, {"weight": torch.arange(64.0)})
    whole = newest.read_bytes()
    for place, bit in itertools.product(range(whole.index(b"PK\x01\x02"), len(whole)), range(8)):
        newest.write_bytes(whole[:place] + bytes([whole[place] ^ 1 << bit]) + whole[place + 1 :])
        if (found := checkpoints.latest()) is not None:
            assert (found[0], found[1]["weight"].tolist()) == (2, list(range(64))), f"bit {bit} of byte {place}"
            found[1]["weight"].zero_()  # a tensor that torch does not fill could get this memory


@pytest.mark.parametrize(("field", "bit"), [(10, 0x08), (38, 0x10)], ids=["compressed", "folder"])
def test_a_tensor_that_is_listed_wrongly_is_not_read(tmp_path: Path, field: int, bit: int) -> None:
    """Check that a checkpoint is skipped if a changed bit marks a tensor as compressed or as a folder."""
    checkpoints = Checkpoints(tmp_path, lambda _: None)
    newest = checkpoints.save(2, {"weight": torch.arange(64.0)})
    content = bytearray(newest.read_bytes())
    content[content.rindex(b"PK\x01\x02", 0, content.rindex(b"/data/0")) + field] ^= bit
    newest.write_bytes(content)
    assert checkpoints.latest() is None


def test_a_checkpoint_of_another_version_is_not_loaded(tmp_path: Path) -> None:
    for step in (1, 2):
        torch.save({"step": step, "state": {"networks": []}}, tmp_path / f"checkpoint-{step:09d}.pt")
    with raises_naming(DataError, tmp_path / "checkpoint-000000002.pt", "--redo-changed"):
        Checkpoints(tmp_path).latest()
    assert len(list(tmp_path.iterdir())) == 2
