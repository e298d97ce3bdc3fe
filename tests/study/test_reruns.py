"""Check that the estimate of a search counts the runs that will test its best trials."""

from typing import Any

import pytest

from harness import Study
from harness.planning.estimate import Estimate
from harness.planning.plan import total_device_hours

pytestmark = pytest.mark.usefixtures("own_checkout")

METHODS = ["byol", "simclr"]


def plan_search(gpus: int | None = None, **options: Any) -> Estimate:
    return Study(METHODS, profile="imagenette", over={"epochs": [100, 400]}, **options).plan(gpus=gpus)


def test_a_search_costs_its_trials_and_three_seeds_of_the_longest_ones() -> None:
    search = plan_search()
    longest = Study(METHODS, profile="imagenette", set={"epochs": 400}, seeds=3).plan()
    assert [run.kind for run in search.later_runs] == [run.kind for run in longest.todo]
    hours = [run.cost.device_hours for run in longest.todo]
    assert [run.cost.device_hours for run in search.later_runs] == pytest.approx(hours)
    assert search.device_hours == pytest.approx(total_device_hours([*search.todo, *search.later_runs]))
    assert search.wall_hours == pytest.approx(search.device_hours)


def test_the_reruns_wait_for_all_trials_however_many_gpus_there_are() -> None:
    search = plan_search(gpus=64)
    last_trial = max(search.schedule.ends[run.key] for run in search.todo)
    assert min(search.schedule.starts[run.key] for run in search.later_runs) == last_trial


def test_no_earlier_table_is_promised_if_the_first_seed_ends_last() -> None:
    assert plan_search(gpus=64).first_table_hours is None


def test_the_guessed_reruns_are_not_among_the_runs_to_start() -> None:
    search = plan_search()
    assert {run.seed for run in search.todo} == {0}
    assert {run.seed for run in search.later_runs} == {1, 2, 3}


def test_selected_trials_have_no_reruns() -> None:
    assert plan_search(cell="byol*").later_runs == ()
