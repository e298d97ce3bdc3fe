"""Check the observers of a pretraining: collapse, the directions of RAFT's Figure 3, the online classifier."""

from contextlib import closing
from dataclasses import replace

import numpy as np
import pytest
import torch
from scipy.spatial.distance import pdist
from sklearn.decomposition import PCA

from harness.config.expansion.expand import expand_table
from harness.data.storage.prepared_dataset import Dataset
from harness.models.resnet import ResNet
from harness.reporting.layouts.table_layout import read_table_layout
from harness.specs.diagnosis import COLLAPSED_BELOW_RANK, COLLAPSED_BELOW_SPREAD, LAST_REPORTS, is_collapsed
from harness.specs.metrics import CLASSIFIER_SCORES, PRETRAINING_METRICS
from harness.specs.pretraining import PretrainSpec
from harness.training.diagnostics import (
    SECTORS,
    DirectionLog,
    alignment,
    count_directions,
    effective_rank,
    projection_spread,
    uniformity,
)
from harness.training.distributed import Ranks
from harness.training.pretraining import OnlineKnn, Pretraining
from tests.support.runs.small_pretrainings import BYOL, SIMCLR, mechanism_spec, pretrain_spec, supervised_spec


def test_evenly_distributed_directions_have_spread_1() -> None:
    """Check that the spread is 1 for evenly distributed vectors: exactly for unit vectors +-e_i, nearly for noise."""
    frame = torch.cat([torch.eye(16), -torch.eye(16)])
    assert projection_spread(3 * frame) == pytest.approx(1, abs=1e-12)
    noise = torch.randn(20_000, 16, generator=torch.Generator().manual_seed(0))
    assert projection_spread(noise) == pytest.approx(1, abs=0.01)


def test_equal_directions_have_spread_0_and_rank_1() -> None:
    same = torch.ones(32, 16) * torch.linspace(0.1, 5, 32)[:, None]  # different lengths, but the same direction
    assert projection_spread(same) == pytest.approx(0, abs=1e-6)
    assert effective_rank(same) == pytest.approx(1, abs=1e-6)


@pytest.mark.parametrize("counts", [(1, 1, 1, 1), (5, 1, 1, 1), (7, 0, 0, 0), (100, 50, 2, 1)])
def test_effective_rank_of_a_known_spectrum(counts: tuple[int, ...]) -> None:
    """Check the effective rank of vectors whose singular values are known.

    Each unit vector e_i and its negative occur n_i times, so the singular values are sqrt(2 n_i).
    """
    frame = torch.cat([sign * torch.eye(4).repeat_interleave(torch.tensor(counts), 0) for sign in (1, -1)])
    values = np.sqrt([2 * n for n in counts if n])
    p = values / values.sum()
    assert effective_rank(frame) == pytest.approx(np.exp(-(p * np.log(p)).sum()), rel=1e-9)


def test_pretraining_reports_the_lengths_of_representations_and_projections(digits: Dataset) -> None:
    with closing(Pretraining(pretrain_spec(BYOL), digits, Ranks.join(8, 8))) as task:
        batch = next(task.feed(0))
        first_view, _ = batch.microbatches[0]
        with torch.no_grad():
            representations, projections = task.state.method.online(first_view)
        task.update(0, batch)
        reported = task.last_metrics()
    assert reported["representation_norm"] == pytest.approx(np.linalg.norm(representations, axis=1).mean(), rel=1e-5)
    assert reported["projection_norm"] == pytest.approx(np.linalg.norm(projections, axis=1).mean(), rel=1e-5)


def test_the_declared_metrics_are_the_logged_metrics(digits: Dataset) -> None:
    logged = {"images_per_s", "stalled_ms"}  # the loop adds these
    logged.add("knn_images")  # in the report before the first step; test_folders_of_images.py checks its value
    knn = OnlineKnn(lambda _: {"top1": 0.0}, times=1000)
    for spec in (pretrain_spec(BYOL, precision="float16"), pretrain_spec(SIMCLR), supervised_spec()):
        with closing(Pretraining(spec, digits, Ranks.join(8, 8), online_knn=knn)) as task:
            task.measure_next_gradient()
            task.update(0, next(task.feed(0)))
            logged |= task.last_metrics().keys()
    declared = {metric.name for metric in PRETRAINING_METRICS} - set(CLASSIFIER_SCORES)
    assert {f"pretrain.{name}" for name in logged} == declared, "update PRETRAINING_METRICS in specs/metrics.py"


def test_rafts_columns_follow_its_definitions(digits: Dataset) -> None:
    """Check Definitions 2.1 and 2.2: alignment is that of the predictions, and uniformity that of the encoder alone."""
    with closing(Pretraining(mechanism_spec("raft"), digits, Ranks.join(8, 8))) as task:
        method = task.state.method
        batch = next(task.feed(0))
        views = batch.microbatches[0]
        with torch.no_grad():
            representations = method.encoder(views[0])
            p1, p2 = (method.predictor(method.online(view)[1]) for view in views)
        task.update(0, batch)
        reported = {f"pretrain.{name}": value for name, value in task.last_metrics().items()}
    # for unit vectors, the squared distance is twice the cosine distance
    expected_alignment = 2 * (1 - torch.cosine_similarity(p1, p2)).mean().item() / p1.shape[1]
    expected_uniformity = np.log(np.exp(-2 * 2 * pdist(representations, "cosine")).mean())
    for table in ("raft1", "raft3"):
        align, uniform, _ = read_table_layout(table).metrics
        assert reported[align] == pytest.approx(expected_alignment, rel=1e-4)
        assert reported[uniform] == pytest.approx(expected_uniformity, rel=1e-4)


def test_a_metric_that_is_missing_in_some_steps_has_no_mean(digits: Dataset) -> None:
    with closing(Pretraining(mechanism_spec("raft"), digits, Ranks.join(8, 8))) as task:
        feed = task.feed(0)
        task.update(0, next(feed))
        saved = task.state_dict()
        del saved["sums"]["representation_uniform"]
        task.load_state_dict(saved)
        task.update(1, next(feed))
        task.last_metrics()
    assert "pretrain.uniform" in task.results()
    assert "pretrain.representation_uniform" not in task.results()


def test_alignment_of_independent_views() -> None:
    """Check that independent views have alignment 2 / 128 = 1.56e-2, as in RAFT's Table 3."""
    first, second = torch.randn(2, 20_000, 128, generator=torch.Generator().manual_seed(0))
    assert alignment(first, 9 * second) == pytest.approx(1.56e-2, abs=1e-4)


def test_alignment_of_equal_and_opposite_views() -> None:
    """Check that alignment ignores lengths: in 8 dimensions, it is 0 for equal and 4 / 8 for opposite directions."""
    z = torch.randn(16, 8, generator=torch.Generator().manual_seed(0))
    assert alignment(z, 3 * z) == pytest.approx(0, abs=1e-13)
    assert alignment(z, -z) == pytest.approx(4 / 8)


def test_uniformity_equals_a_double_loop() -> None:
    """Check uniformity against a double loop: log of the mean over pairs i != j of exp(-2 |u_i - u_j|^2)."""
    z = torch.randn(9, 4, dtype=torch.float64, generator=torch.Generator().manual_seed(0))
    u = (z / z.norm(dim=1, keepdim=True)).numpy()
    pairs = [np.exp(-2 * ((u[i] - u[j]) ** 2).sum()) for i in range(9) for j in range(9) if i != j]
    assert uniformity(5 * z) == pytest.approx(np.log(np.mean(pairs)), abs=1e-12)


def test_uniformity_at_both_ends_of_its_range() -> None:
    """Check uniformity at both ends of the RAFT paper's range: 0 for equal projections, near -4 for uniform ones."""
    assert uniformity(torch.ones(32, 16)) == pytest.approx(0, abs=1e-9)
    noise = torch.randn(1000, 512, generator=torch.Generator().manual_seed(0))
    assert uniformity(noise) == pytest.approx(-4, abs=0.05)


@pytest.mark.parametrize(
    ("spread_of", "rank_of", "flag"),
    [
        (1.0, 10.0, False),
        (COLLAPSED_BELOW_SPREAD * 0.99, 10.0, True),
        (COLLAPSED_BELOW_SPREAD * 1.01, 10.0, False),
        (1.0, COLLAPSED_BELOW_RANK * 0.99, True),
        (1.0, COLLAPSED_BELOW_RANK * 1.01, False),
    ],
)
def test_a_run_collapses_if_either_number_is_too_low(spread_of: float, rank_of: float, flag: bool) -> None:
    """Check that a run counts as collapsed if its spread or its effective rank is below the threshold."""
    assert is_collapsed([spread_of] * LAST_REPORTS, [rank_of] * LAST_REPORTS) is flag


def test_only_the_last_reports_of_a_run_count() -> None:
    recovered = [0.0] * 20 + [1.0] * LAST_REPORTS
    died = [1.0] * 20 + [0.0] * LAST_REPORTS
    assert not is_collapsed(recovered, [10.0] * len(recovered))
    assert is_collapsed(died, [10.0] * len(died))


CPU = torch.device("cpu")


def test_the_counts_equal_those_of_scikit_learn_s_components() -> None:
    points = np.random.default_rng(0).exponential(size=(500, 6)) * [1, 5, 1, 3, 1, 1] + 7
    plane = PCA(2).fit_transform(points)
    plane *= np.sign((plane**3).sum(0))
    degrees = np.degrees(np.arctan2(plane[:, 1], plane[:, 0])) % 360
    assert count_directions(torch.from_numpy(points)) == np.histogram(degrees, SECTORS, (0, 360))[0].tolist()


def test_each_moment_counts_the_updates_before_it() -> None:
    """Check the RAFT paper's five epochs, with one update an epoch, and a resumption after every update."""
    ranks = Ranks.split(512, CPU, 1)
    batches = torch.randn(301, 512, 3, generator=torch.Generator().manual_seed(0))
    log = DirectionLog(300, ranks)
    for done in range(1, 301):
        log.keep(done, batches[done])
        if done % 6 == 0:
            log.count(done)
        saved = log.state_dict()
        log = DirectionLog(300, ranks)
        log.load_state_dict(saved)
    assert {moment.update: list(moment.counts) for moment in log.results()} == {
        done: count_directions(batches[max(1, done - 1) : done + 1].flatten(0, 1)) for done in (1, 50, 100, 200, 300)
    }


def _two_updates(table: str, cell: str, digits: Dataset) -> Pretraining:
    spec = expand_table(table, "laptop", 1, cell).cell_seeds[0].pretraining
    assert spec is not None
    schedule = replace(spec.schedule, epochs=1, batch_size=512, bn_batch_size=512)
    task = Pretraining(replace(spec, schedule=schedule), digits, Ranks.join(512, 512, CPU, 1))
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
    task.last_metrics()
    task.close()
    return task


@pytest.mark.slow
@pytest.mark.parametrize(("table", "cell"), [("raft1", "raft"), ("raft_supervised", "supervised")])
def test_runs_with_and_without_labels_count(table: str, cell: str, digits: Dataset) -> None:
    """Check that both kinds of run in the figure count every image of their updates."""
    counted = _two_updates(table, cell, digits).directions.results()
    assert [(moment.update, sum(moment.counts)) for moment in counted] == [(1, 512), (2, 1024)]


def test_the_random_baseline_is_measured_without_training(digits: Dataset) -> None:
    """Check that Rand-Baseline's two losses come from the very weights of the untrained encoder in the row above."""
    task = _two_updates("raft1", "rand_baseline_lp", digits)
    untrained = expand_table("raft1", "laptop", 1, "rand_baseline").cell_seeds[0].encoder
    torch.manual_seed(untrained.initial_seed)
    pairs = zip(task.state.method.encoder.parameters(), ResNet(*untrained.architecture).parameters(), strict=True)
    assert all(torch.equal(*pair) for pair in pairs)
    assert task.results()["pretrain.align"] > 0 > task.results()["pretrain.representation_uniform"]


UPDATES = 40


def trained(spec: PretrainSpec, digits: Dataset, probe: bool, updates: int = UPDATES) -> Pretraining:
    """Return a pretraining after some updates."""
    batch = spec.schedule.batch_size
    task = Pretraining(spec, digits, Ranks.join(batch, batch), probe)
    feed = task.feed(0)
    for step in range(updates):
        task.update(step, next(feed))
    task.close()
    return task


@pytest.mark.slow
@pytest.mark.parametrize(
    "spec", [pretrain_spec(BYOL, update=64, statistics=64, epochs=10), mechanism_spec("raft", epochs=1)]
)
def test_the_classifier_does_not_affect_the_encoder(spec: PretrainSpec, digits: Dataset) -> None:
    """Check that the networks are identical, bit for bit, with and without the online classifier."""
    alone, watched = (trained(spec, digits, probe, 5) for probe in (False, True))
    for a, b in zip(alone.state.trained_parameters(), watched.state.trained_parameters(), strict=True):
        assert torch.equal(a, b)


@pytest.mark.slow
def test_the_classifier_resumes_from_a_checkpoint_and_never_begins_late(digits: Dataset) -> None:
    spec = pretrain_spec(BYOL, update=64, statistics=64, epochs=10)
    with closing(Pretraining(spec, digits, Ranks.join(64, 64), True)) as task:
        task.load_state_dict(trained(spec, digits, True, 2).state_dict())
        task.update(2, next(task.feed(2)))
        assert torch.equal(task.classifier.layer.weight, trained(spec, digits, True, 3).classifier.layer.weight)

        task.load_state_dict(trained(spec, digits, False, 2).state_dict())
        assert task.classifier is None
