"""Check that NaN from a faulty GPU never becomes a result. The CPU plays the GPU, and its self-test is replaced."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest
import torch

from harness.core.errors import FaultyGpuError
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic.spec import RegularisationRange
from harness.execution import divergence
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec
from harness.training.pretraining import Pretraining
from tests.support.curves import read_curve
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.logistic_evaluations import logistic_spec

pytestmark = pytest.mark.slow
Tiny = tuple[PretrainSpec, LinearSpec]
UNTRAINED = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)


@contextmanager
def faulty_gpu(healthy_passes: int = 0, fails_test: bool = True) -> Iterator[None]:
    """Let encoders compute NaN after some forward passes."""
    forward = ResNet.forward
    passes = iter(range(healthy_passes))

    def compute(self: ResNet, views: torch.Tensor) -> torch.Tensor:
        return forward(self, views) * (torch.nan if next(passes, None) is None else 1)

    fault = "wrong numbers" if fails_test else None
    with patch.object(ResNet, "forward", compute), patch.object(divergence, "_find_fault", return_value=fault):
        yield


@pytest.fixture
def short(tiny_specs: Tiny) -> PretrainSpec:
    return replace(tiny_specs[0], schedule=replace(tiny_specs[0].schedule, epochs=1, batch_size=256, bn_batch_size=256))


def test_a_checkpoint_from_a_faulty_gpu_is_not_resumed(
    short: PretrainSpec, runs: RunsFolder, run_context: RunContext
) -> None:
    """The GPU spoils the weights in the second step, which is saved, and the loss shows it in the third."""
    update = Pretraining.update

    def spoil(self: Pretraining, step: int, batch: Any) -> None:
        update(self, step, batch)
        if step == 1:
            self.state.method.online.encoder.conv1.weight.data.fill_(torch.nan)

    key = write_spec(runs, short)
    with (
        patch.object(Pretraining, "update", spoil),
        patch("harness.training.loop.Training.checkpoint_due", True),
        patch.object(divergence, "_find_fault", return_value="wrong numbers"),
        pytest.raises(FaultyGpuError),
    ):
        execute_run(key, run_context)
    assert not list(runs.run_folder(key).glob("*/checkpoints/*")), "the searcher would count them as progress"

    other = RunsFolder(runs.path.with_name("undisturbed"))
    undisturbed = execute_run(write_spec(other, short), replace(run_context, runs=str(other.path)))
    repeated = execute_run(key, run_context)
    assert (repeated.state, repeated.output) == ("done", undisturbed.output)
    assert read_curve(runs.attempt_folder(key)) == read_curve(other.attempt_folder(key))


def test_a_divergence_on_a_healthy_gpu_is_final(short: PretrainSpec, runs: RunsFolder, run_context: RunContext) -> None:
    key = write_spec(runs, short)
    with faulty_gpu(fails_test=False):
        record = execute_run(key, run_context)
    assert (record.state, record.environment["nodes"]) == ("diverged", [socket.gethostname()])
    assert execute_run(key, run_context) == record


def test_probes_that_train_together_all_start_again(
    tiny_specs: Tiny, runs: RunsFolder, run_context: RunContext
) -> None:
    plain = replace(tiny_specs[1], subject=write_spec(runs, UNTRAINED))
    first, second = (write_spec(runs, spec) for spec in (plain, replace(plain, logit_clip=2.0)))
    with faulty_gpu(healthy_passes=2), pytest.raises(FaultyGpuError):
        execute_run(first, replace(run_context, checkpoint_seconds=0.0), [second])
    assert [runs.read(key).state for key in (first, second)] == ["retired", "retired"]
    execute_run(first, run_context, [second])
    assert [runs.read(key).state for key in (first, second)] == ["done", "done"]


def test_no_run_uses_cached_features_that_are_not_finite(runs: RunsFolder, run_context: RunContext) -> None:
    """Another run may read the cache before the run on the faulty GPU has reached its self-test."""
    encoder = write_spec(runs, UNTRAINED)
    strengths = (RegularisationRange(count=count, low=1e-1, high=1e3) for count in (2, 3))
    first, second = (
        write_spec(runs, logistic_spec("digits", dataset_facts("digits"), encoder, one)) for one in strengths
    )
    with faulty_gpu(fails_test=False):
        assert execute_run(first, run_context).state == "diverged"
    assert execute_run(second, run_context).state == "done"


def train_with_faulty_second_rank(rank: int, key: str, run_context: RunContext) -> list[int]:
    with faulty_gpu(healthy_passes=0 if rank else 1000, fails_test=rank == 1), pytest.raises(FaultyGpuError) as raised:
        execute_run(key, run_context)
    return raised.value.ranks


def test_every_rank_names_the_rank_whose_gpu_is_faulty(
    short: PretrainSpec, runs: RunsFolder, run_context: RunContext
) -> None:
    key = write_spec(runs, short)
    assert run_on_two_ranks(train_with_faulty_second_rank, key, run_context) == [[1], [1]]
    assert runs.read(key).state == "retired"
