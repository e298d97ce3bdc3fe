"""Test how validation images and labelled subsets are selected; these selections must never change."""

import hashlib
from pathlib import Path
from random import Random

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.core.errors import DataError
from harness.data.storage.splits import (
    balanced_subset,
    hold_out_balanced,
    hold_out_last_by_md5,
    hold_out_random,
    read_image_list,
)
from tests.support.messages import raises_naming

SETS = st.lists(st.tuples(st.text("ab/é_", min_size=1, max_size=6), st.integers(0, 3)), unique_by=lambda row: row[0])
NAMES = [f"n{label:02d}/{label}_{number}.JPEG" for label in range(4) for number in range(10 + 5 * label)]
LABELS = np.array([int(name[1:3]) for name in NAMES])
EVERYTHING = np.arange(len(NAMES))


def _columns(rows: list[tuple[str, int]]) -> tuple[list[str], np.ndarray]:
    return [name for name, _ in rows], np.array([label for _, label in rows], dtype=np.int64)


def _named(names: list[str], numbers: np.ndarray) -> list[str]:
    return sorted(names[number] for number in numbers)


@given(SETS, st.data())
def test_a_random_split_is_disjoint_and_complete(rows: list[tuple[str, int]], data: st.DataObject) -> None:
    names, _ = _columns(rows)
    numbers = np.array(sorted(data.draw(st.sets(st.sampled_from(range(len(rows)))))) if rows else [], dtype=np.int64)
    count = data.draw(st.integers(0, len(numbers)))
    for rule in (hold_out_random, hold_out_last_by_md5):
        rest, chosen = rule(names, numbers, count, "salt")
        assert len(chosen) == count
        assert sorted([*rest, *chosen]) == numbers.tolist()
        assert (np.diff(rest) > 0).all()
        assert (np.diff(chosen) > 0).all()
        turn = data.draw(st.permutations(range(len(names))))
        places = np.array([turn.index(number) for number in numbers], dtype=np.int64)
        _, again = rule([names[place] for place in turn], places, count, "salt")
        assert _named([names[place] for place in turn], again) == _named(names, chosen)


@given(SETS, st.integers(0, 3), st.randoms())
def test_a_balanced_split_has_equally_many_images_of_each_class(
    rows: list[tuple[str, int]], per_class: int, random: Random
) -> None:
    names, labels = _columns(rows)
    everything = np.arange(len(names))
    sizes = np.bincount(labels, minlength=labels.max(initial=-1) + 1)
    if (sizes <= per_class).any():
        label = (sizes <= per_class).argmax()
        with raises_naming(DataError, "salt", label, sizes[label], per_class):
            hold_out_balanced(names, labels, everything, per_class, "salt")
        return
    rest, chosen = hold_out_balanced(names, labels, everything, per_class, "salt")
    assert sorted([*rest, *chosen]) == everything.tolist()
    assert (np.bincount(labels[chosen], minlength=len(sizes)) == per_class).all()
    shuffled = list(rows)
    random.shuffle(shuffled)
    again, places = _columns(shuffled)
    assert _named(again, hold_out_balanced(again, places, everything, per_class, "salt")[1]) == _named(names, chosen)


@given(SETS, st.floats(0, 100), st.floats(0, 100), st.randoms())
def test_larger_subsets_contain_the_smaller_ones(
    rows: list[tuple[str, int]], one: float, other: float, random: Random
) -> None:
    """Check that larger subsets contain the smaller ones, as Figure 4 needs, and are as balanced as possible."""
    names, labels = _columns(rows)
    everything = np.arange(len(names))
    small, large = (balanced_subset(names, labels, everything, each, "salt") for each in sorted((one, other)))
    assert set(small) <= set(large)
    assert len(large) == round(max(one, other) / 100 * len(names))
    taken, sizes = (np.bincount(labels[each], minlength=4) for each in (large, everything))
    unfinished = taken[taken < sizes]
    assert unfinished.size == 0 or taken.max() - unfinished.min() <= 1
    shuffled = list(rows)
    random.shuffle(shuffled)
    again, places = _columns(shuffled)
    assert _named(again, balanced_subset(again, places, everything, max(one, other), "salt")) == _named(names, large)


def test_draws_never_change() -> None:
    """Check that images are selected in the order of their SHA-256 hashes, since run keys depend on the selection."""
    by_sha = sorted(NAMES, key=lambda name: hashlib.sha256(f"food101/{name}".encode()).hexdigest())
    by_class = []
    for label in range(4):
        of_class = [name for name in by_sha if name.startswith(f"n{label:02d}")]
        by_class.append(of_class)
    assert _named(NAMES, hold_out_random(NAMES, EVERYTHING, 7, "food101")[1]) == sorted(by_sha[:7])
    _, chosen = hold_out_balanced(NAMES, LABELS, EVERYTHING, 2, "food101")
    assert _named(NAMES, chosen) == sorted(name for each in by_class for name in each[:2])
    third = sorted((each[2] for each in by_class), key=by_sha.index)
    subset = balanced_subset(NAMES, LABELS, EVERYTHING, 100 * 10 / 70, "food101")
    assert _named(NAMES, subset) == sorted([name for each in by_class for name in each[:2]] + third[:2])


def test_imagenets_validation_images_are_those_of_the_released_code() -> None:
    """Check that ImageNet's validation images are those with the largest MD5 hashes, as in DeepMind's released code."""
    names = [Path(name).name for name in NAMES]
    rest, chosen = hold_out_last_by_md5(names, EVERYTHING, 9, "train")
    ordered = sorted(names, key=lambda name: hashlib.md5(b"train" + name.encode()).hexdigest())
    assert _named(names, chosen) == sorted(ordered[-9:])
    assert len(rest) == len(names) - 9


def test_only_the_given_candidates_are_drawn() -> None:
    numbers = np.flatnonzero(EVERYTHING % 2)
    parts = [
        *hold_out_random(NAMES, numbers, 5, "a"),
        *hold_out_balanced(NAMES, LABELS, numbers, 2, "a"),
        balanced_subset(NAMES, LABELS, numbers, 50, "a"),
    ]
    assert all(np.isin(part, numbers).all() for part in parts)


def test_the_published_lists_can_be_read(tmp_path: Path) -> None:
    names = [Path(name).name for name in NAMES]
    path = tmp_path / "1percent.txt"
    path.write_text(f"{names[40]}\n{names[3]}\n\n{names[17]}\n")
    assert read_image_list(path, names, EVERYTHING).tolist() == [3, 17, 40]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("0_1.JPEG\nsomething.JPEG\n", [2, "something.JPEG", 69]),
        ("0_0.JPEG\n", [1, "0_0.JPEG", 69]),
        ("a\n0_1.JPEG\nb\nc\nd\ne\n", [1, "'a'", 3, "'b'", 4, "'c'", 2, 69]),
        ("0_1.JPEG\n0_2.JPEG\n0_1.JPEG\n", [3, "0_1.JPEG", 1]),
        ("\n", []),
    ],
)
def test_an_invalid_list_is_refused(text: str, names: list[object], tmp_path: Path) -> None:
    path = tmp_path / "1percent.txt"
    path.write_text(text)
    with raises_naming(DataError, path, *names):
        read_image_list(path, [Path(name).name for name in NAMES], EVERYTHING[1:])
