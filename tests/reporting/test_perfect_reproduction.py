"""Check by simulation that runs which scatter around the papers' own numbers look like a successful reproduction."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest

from harness.config.experiment import table_ids
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.judge import Evidence, collect_evidence, judge_claim
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import split_our_number
from harness.reporting.tables.table import Table
from harness.reporting.tables.verdict import judge_number
from harness.specs.metrics import METRICS

SEED_NOISE = 0.15
DRAWS = 100
COLLAPSED_BELOW = 6  # the papers print no diagnostics, so their accuracy has to tell of a collapse
# for these claims, the paper says only "above 72 %" or "divergence"
PRINTS_NO_NUMBER = {
    "initial_scale_matters_little",
    "byol_diverges_without_weight_decay",
    "simclr_diverges_without_weight_decay",
}
# the papers' numbers lie exactly at the limits of these claims, so that no number of seeds decides them
AT_THE_LIMIT = {"gap_to_supervised_closed", "learning_rate_is_robust"}


@pytest.fixture(scope="module")
def published(example: Callable[..., Table]) -> Evidence:
    """Return all numbers that the papers print, with the seeds that our tables plan for them."""
    evidence = collect_evidence(example(name, "none") for name in table_ids())
    return {cell: [number for number in numbers if number.paper] for cell, numbers in evidence.items()}


def reproduce(number: CellNumber, draw: Random, noise: float = SEED_NOISE, error: float = 0.0) -> CellNumber:
    """Draw the seeds of a number; the noise is in points, or in percent of a number that is no percentage."""
    assert number.paper
    mean, seeds = number.paper.mean, number.seeds_required
    if not seeds:
        return number
    in_percent = METRICS[number.metric].unit == "percent"
    values = {seed: draw.gauss(mean + error, noise if in_percent else noise * mean / 100) for seed in range(seeds)}
    marks = {"collapsed": seeds} if in_percent and mean < COLLAPSED_BELOW else {}
    return replace(number, values=values, seeds=seeds, status="complete", marks=marks)


def is_marked(number: CellNumber) -> bool:
    """Return whether the comparison with the paper adds anything to the printed number."""
    assert number.paper
    judged = replace(number, verdict=judge_number(number.values.values(), number.paper))
    return split_our_number(judged) != split_our_number(number)


def list_percentages(published: Evidence) -> list[CellNumber]:
    numbers = (number for of_cell in published.values() for number in of_cell)
    return [number for number in numbers if number.seeds_required and METRICS[number.metric].unit == "percent"]


def test_at_most_5_percent_of_numbers_are_marked(published: Evidence) -> None:
    draw, numbers = Random(0), list_percentages(published)
    marked = max(sum(is_marked(reproduce(number, draw)) for number in numbers) for _ in range(10))
    print(f"marked: at most {marked} of {len(numbers)}")
    assert len(numbers) > 500
    assert marked <= 0.05 * len(numbers)


@pytest.mark.parametrize("error", [-2, 2])
def test_an_error_of_two_points_is_marked(published: Evidence, error: float) -> None:
    """Check every cell of three seeds; one may be missed only if the paper's own seeds span about two points."""
    draw, numbers = Random(0), [number for number in list_percentages(published) if number.seeds_required == 3]
    missed = [number.paper for number in numbers if not is_marked(reproduce(number, draw, error=error))]
    print(f"error of {error}: {len(numbers) - len(missed)} of {len(numbers)} marked")
    assert len(missed) < 0.15 * len(numbers)
    assert all(paper and paper.half_range and paper.half_range > 0.9 for paper in missed)


def test_no_claim_fails_in_more_than_5_percent_of_draws(published: Evidence) -> None:
    draw, claims = Random(0), [claim for claim in read_claims() if not claim.known_failure]
    cells, states = sorted({cell for claim in claims for cell in claim.cells}), Counter[tuple[str, str]]()
    for _ in range(DRAWS):
        evidence = {cell: [reproduce(number, draw) for number in published[cell]] for cell in cells}
        states.update((claim.id, judge_claim(claim, evidence).state) for claim in claims)
    failures = {name: count for (name, state), count in states.items() if state == "fails"}
    holding = sum(states[claim.id, "holds"] for claim in claims) / DRAWS
    print(f"{holding:.0f} of {len(claims)} claims hold on average; failures in {DRAWS} draws: {failures}")
    assert max(failures.values(), default=0) <= 0.05 * DRAWS
    assert holding > len(claims) / 2, "leaving everything undecided would inform nobody"


def test_without_noise_all_claims_hold_but_the_known_failures(published: Evidence) -> None:
    evidence = {
        cell: [reproduce(replace(one, seeds_required=2 * one.seeds_required), Random(0), noise=0) for one in numbers]
        for cell, numbers in published.items()
    }
    for claim in read_claims():
        state = judge_claim(claim, evidence).state
        if claim.known_failure:
            assert state != "holds", claim.id
        else:
            assert state == ("undecided" if claim.id in PRINTS_NO_NUMBER | AT_THE_LIMIT else "holds"), claim.id
