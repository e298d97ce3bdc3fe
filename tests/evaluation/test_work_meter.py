"""Test that the time left of an evaluation covers all its phases, and is known after a few seconds."""

import pytest

from harness.evaluation.work_meter import Phase, WorkMeter


def test_the_time_left_of_a_transfer_evaluation() -> None:
    """Follow features, fits and test features, whose true end is known; the last fit is less than half of the way."""
    now = [0.0]
    predicted = list[tuple[float, float | None, float]]()
    meter = WorkMeter(clock=lambda: now[0])
    meter.expect("images", 3200 + 6400)
    meter.expect("updates", 46, weight=19.2)

    def compute_features(images: int) -> None:
        meter.begin_phase("features", images)
        for _ in range(images // 16):
            now[0] += 2.0
            meter.count_images(16)
            predicted.append((now[0], meter.left_s, meter.share))

    compute_features(3200)
    for fit in range(1, 47):
        now[0] += 1.0
        meter.count_updates(fit, 46)
        predicted.append((now[0], meter.left_s, meter.share))
    assert meter.phase is None
    compute_features(6400)
    assert max(seconds for seconds, left_s, _ in predicted if left_s is None) <= 4
    assert all(left_s == pytest.approx(now[0] - seconds, rel=0.1) for seconds, left_s, _ in predicted[2:])
    assert all(share == pytest.approx(seconds / now[0], abs=0.05) for seconds, _, share in predicted)
    assert meter.phase_images_per_s == 8


def test_images_of_an_earlier_attempt_are_done_but_not_timed() -> None:
    """Check that features that were found do not make the rest look fast, and that ranks never count too many."""
    now = [0.0]
    meter = WorkMeter(clock=lambda: now[0])
    meter.expect("images", 1000, done=500)
    meter.begin_phase("features of test", 500, done=400)
    for _ in range(2):
        now[0] += 10
        meter.count_images(10)
    assert (meter.share, meter.left_s) == (0.92, 80)
    meter.count_images(82)
    assert meter.phase == Phase("features of test", 500, 500)


def test_fits_say_nothing_about_the_speed_of_images() -> None:
    """Check that quick fits to features that were found promise no early end, while those of the test are missing."""
    now = [0.0]
    meter = WorkMeter(clock=lambda: now[0])
    meter.expect("images", 9000, done=3000)
    meter.expect("updates", 46, weight=18.0, is_guess=True)
    for fit in range(1, 47):
        now[0] += 0.2
        meter.count_updates(fit, 46)
        assert meter.left_s is None
    meter.begin_phase("features of test", 6000)
    for _ in range(2):
        now[0] += 10
        meter.count_images(20)
    assert meter.left_s == 5960 / 2
