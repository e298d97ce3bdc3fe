"""Test the directions of representations that pretrainings count for Figure 3 of the RAFT paper."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest
import torch
from sklearn.decomposition import PCA

from harness.config.expand import expand_table
from harness.data.storage.prepared_dataset import Dataset
from harness.models.resnet import ResNet
from harness.training.diagnostics import SECTORS, DirectionLog, count_directions
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining

CPU = torch.device("cpu")


def test_the_counts_equal_those_of_scikit_learn_s_components() -> None:
    """Check the sectors against scikit-learn's PCA and numpy's histogram."""
    points = np.random.default_rng(0).exponential(size=(500, 6)) * [1, 5, 1, 3, 1, 1] + 7
    plane = PCA(2).fit_transform(points)
    plane *= np.sign((plane**3).sum(0))
    degrees = np.degrees(np.arctan2(plane[:, 1], plane[:, 0])) % 360
    assert count_directions(torch.from_numpy(points)) == np.histogram(degrees, SECTORS, (0, 360))[0].tolist()


def test_each_moment_counts_the_updates_before_it() -> None:
    """Check the RAFT paper's five epochs, with one update an epoch, and a resumption after every update."""
    ranks, batches = Ranks.split(512, CPU, 1), torch.randn(301, 512, 3, generator=torch.Generator().manual_seed(0))
    log = DirectionLog(300, ranks)
    for done in range(1, 301):
        log.keep(done, batches[done])
        if done % 6 == 0:
            log.count(done)
        saved, log = log.state_dict(), DirectionLog(300, ranks)
        log.load_state_dict(saved)
    assert {moment.update: list(moment.counts) for moment in log.results()} == {
        done: count_directions(batches[max(1, done - 1) : done + 1].flatten(0, 1)) for done in (1, 50, 100, 200, 300)
    }


def _two_updates(table: str, cell: str, digits: Dataset) -> Pretraining:
    spec = expand_table(table, "laptop", 1, cell).replicates[0].pretraining
    assert spec is not None
    schedule = replace(spec.schedule, epochs=1, update_batch=512, statistics_batch=512)
    task = Pretraining(replace(spec, schedule=schedule), digits, Ranks.join(512, 512, CPU, 1))
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
    task.last_metrics()
    task.close()
    return task


@pytest.mark.parametrize(("table", "cell"), [("raft1", "raft"), ("raft_supervised", "supervised")])
def test_pretrainings_with_and_without_labels_count(table: str, cell: str, digits: Dataset) -> None:
    """Check that both kinds of run in the figure count every image of their updates."""
    counted = _two_updates(table, cell, digits).directions.results()
    assert [(moment.update, sum(moment.counts)) for moment in counted] == [(1, 512), (2, 1024)]


def test_the_random_baseline_is_measured_without_training(digits: Dataset) -> None:
    """Check that Rand-Baseline's two losses come from the very weights of the untrained encoder in the row above."""
    task = _two_updates("raft1", "rand_baseline_lp", digits)
    untrained = expand_table("raft1", "laptop", 1, "rand_baseline").replicates[0].encoder
    torch.manual_seed(untrained.initial_seed)
    pairs = zip(task.state.method.encoder.parameters(), ResNet(*untrained.architecture).parameters(), strict=True)
    assert all(torch.equal(*pair) for pair in pairs)
    assert task.results()["pretrain.align"] > 0 > task.results()["pretrain.uniform"]
