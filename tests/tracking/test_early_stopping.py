"""Compare the rule that stops trials with Ray Tune's ASHA."""

import random
from types import SimpleNamespace

import pytest

from harness.tracking.early_stopping import ASHA_REDUCTION, ASHA_TENTHS, falls_behind


@pytest.mark.slow
def test_the_rule_stops_the_trials_that_ray_tune_stops() -> None:
    schedulers = pytest.importorskip("ray.tune.schedulers")
    for seed in range(20):
        asha = schedulers.ASHAScheduler(
            "tenths", "accuracy", "max", max_t=10, grace_period=ASHA_TENTHS, reduction_factor=ASHA_REDUCTION
        )
        draw = random.Random(seed)
        accuracies = [draw.uniform(0, 100) for _ in range(16)]
        for number, accuracy in enumerate(accuracies):
            trial = SimpleNamespace(trial_id=str(number))
            asha.on_trial_add(None, trial)
            decision = asha.on_trial_result(None, trial, {"tenths": ASHA_TENTHS, "accuracy": accuracy})
            assert falls_behind(accuracy, accuracies[:number]) == (decision == asha.STOP)


def test_a_trial_that_ties_with_the_others_continues() -> None:
    for correct in range(1, 300):
        accuracy = 100 * correct / 299
        assert not any(falls_behind(accuracy, [accuracy] * count) for count in range(1, 5))
