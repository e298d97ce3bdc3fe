"""Test the flag for a choice at the edge of its grid."""

from __future__ import annotations

from dataclasses import replace

import pytest

from harness.config.expand import expand_table
from harness.evaluation.selection import candidate_names, flag_grid_edge
from harness.specs.finetune import FinetuneSpec


def is_flagged(names: list[str], scores: list[float | None]) -> bool:
    chosen = names[scores.index(max(score for score in scores if score is not None))]
    return bool(flag_grid_edge({"candidates": names, "scores": scores, "chosen": chosen}))


@pytest.mark.parametrize(
    ("setting", "values", "scores", "flagged"),
    [
        ("learning_rate", (0.01, 0.1, 0.005), [3, 2, 1], False),  # the first in the list, but inside the grid
        ("learning_rate", (0.01, 0.1, 0.005), [2, 3, 1], True),
        ("learning_rate", (0.01, 0.1, 0.005), [2, None, 3], True),
        ("learning_rate", (0.2, 0.8), [1, 2], False),
        ("lambda", (1e-06, 1, 100000), [3, 2, 1], True),
        ("lambda", (1e-06, 1, 100000), [3, 3, 1], False),
        ("neighbours", (1, 20, 200), [3, 2, 1], False),
        ("neighbours", (1, 20, 200), [1, 2, 3], True),
    ],
)
def test_a_grid_of_one_setting(
    setting: str, values: tuple[float, ...], scores: list[float | None], flagged: bool
) -> None:
    """Check that a choice is flagged only if the scores rise towards an edge beyond which there are more values."""
    assert is_flagged([f"{setting}={value}" for value in values], scores) is flagged


@pytest.mark.parametrize(
    ("best", "flagged"), [((0.01, 1e-4), False), ((0.01, 0.0), False), ((0.01, 1e-3), True), ((0.1, 1e-4), True)]
)
def test_weight_decays_that_are_divided_by_the_rate(best: tuple[float, float], flagged: bool) -> None:
    """Check the grid of Table 3, in which the largest decay of a middle rate is not the largest of all candidates."""
    spec = expand_table("2a", "laptop", seeds=1).replicates[0].candidates[0]
    assert isinstance(spec, FinetuneSpec)
    grid = [(rate, decay) for rate in (0.001, 0.01, 0.1) for decay in (0.0, 1e-4, 1e-3)]
    names = candidate_names([replace(spec, learning_rate=rate, weight_decay=decay / rate) for rate, decay in grid])
    assert is_flagged(names, [float(point == best) for point in grid]) is flagged
