"""Execute whole pretraining runs that replay their passes as a CUDA graph."""

import gc
import weakref
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.execution import run_observer
from harness.execution.context import KILLED_FILE, RunContext
from harness.execution.run import execute_run
from harness.models.resnet import Stem
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training import compilation, cuda_graph
from harness.training.cuda_graph import WARM_UP_STEPS
from harness.training.loop import Stopped
from harness.training.pretraining import Pretraining
from tests.support.gpu import read_losses
from tests.support.runs.custom_methods import custom_method_spec, write_swav

pytestmark = [pytest.mark.gpu, pytest.mark.slow, pytest.mark.timeout(1200)]
STEPS = 11


@pytest.fixture(autouse=True, scope="module")
def _quick_and_repeatable() -> Iterator[None]:
    with (
        patch.object(compilation, "COMPILED_BLOCKS", (Stem,)),  # tracing all blocks would take much longer
        torch.backends.cudnn.flags(enabled=True, deterministic=True),
    ):
        yield


@pytest.fixture
def replays(monkeypatch: pytest.MonkeyPatch) -> list[weakref.ref[Any]]:
    """Return a list that gets the graph of each replay."""
    graphs = []
    replay = torch.cuda.CUDAGraph.replay

    def count_replay(graph: torch.cuda.CUDAGraph) -> None:
        graphs.append(weakref.ref(graph))
        replay(graph)

    monkeypatch.setattr(torch.cuda.CUDAGraph, "replay", count_replay)
    return graphs


def write_run(folder: Path, data: Path, cell_id: str = "byol") -> tuple[str, RunContext]:
    (cell_seed,) = expand_table("5b", "laptop", 1, cell_id).cell_seeds
    spec = cell_seed.encoder
    batch = spec.images // STEPS
    schedule = replace(spec.schedule, epochs=1, warmup_epochs=0, batch_size=batch, bn_batch_size=batch)
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    key = write_spec(RunsFolder(folder / "runs"), replace(spec, schedule=schedule))
    return key, RunContext(runs=str(folder / "runs"), data=str(data), commit="test", device="cuda:0", compiles=True)


def describe_outcome(record: Record, context: RunContext) -> tuple[object, ...]:
    """Return the digest of the encoder, the results, and the loss of every step."""
    assert record.state == "done"
    return record.output, record.results, read_losses(context.runs_folder, record.key)


@pytest.fixture(scope="module")
def without_graph(tmp_path_factory: pytest.TempPathFactory, data: Path) -> dict[str, tuple[object, ...]]:
    outcomes = {}
    with patch.object(cuda_graph, "MOST_MEMORY_SHARE", 0.0):
        for cell_id in ("byol", "simclr"):
            key, context = write_run(tmp_path_factory.mktemp(cell_id), data, cell_id)
            record = execute_run(key, context)
            assert record.environment["cuda_graph"] is False
            outcomes[cell_id] = describe_outcome(record, context)
    return outcomes


def test_two_replayed_runs_in_one_process_equal_ordinary_runs(
    without_graph: dict[str, object], replays: list[object], tmp_path: Path, data: Path
) -> None:
    for cell_id, expected in without_graph.items():
        key, context = write_run(tmp_path, data, cell_id)
        record = execute_run(key, context)
        assert describe_outcome(record, context) == expected
        assert (record.environment["cuda_graph"], record.notes) == (True, ())
    assert len(replays) == 2 * (STEPS - WARM_UP_STEPS)


def test_a_resumed_run_captures_again_and_equals_an_ordinary_run(
    without_graph: dict[str, object], replays: list[object], tmp_path: Path, data: Path
) -> None:
    key, context = write_run(tmp_path, data)
    with pytest.raises(Stopped):
        execute_run(key, context, stop_requested=lambda: len(replays) == 2)
    assert describe_outcome(execute_run(key, context), context) == without_graph["byol"]
    assert len(replays) == STEPS - 2 * WARM_UP_STEPS


@pytest.mark.parametrize("way", ["detach", "requires_grad"])
def test_no_graph_keeps_prototypes_frozen_after_their_freeze(way: str, tmp_path: Path, data: Path) -> None:
    """Check a freeze that ends after the step in which a built-in method would be captured."""
    frozen_steps = WARM_UP_STEPS + 2
    _, context = write_run(tmp_path, data)
    spec = custom_method_spec(write_swav(tmp_path, way, frozen_steps), epochs=1, update=128, statistics=128)
    moves = []
    update = Pretraining.update

    def watch(task: Pretraining, step: int, batch: Any) -> None:
        before = task.state.method.prototypes.weight.detach().clone()
        update(task, step, batch)
        moves.append(not torch.equal(task.state.method.prototypes.weight, before))

    with patch.object(Pretraining, "update", watch):
        assert execute_run(write_spec(context.runs_folder, spec), context).state == "done"
    assert moves[: frozen_steps + 2] == frozen_steps * [False] + 2 * [True]


def test_a_failed_capture_costs_one_attempt_and_changes_no_result(
    without_graph: dict[str, object], replays: list[object], tmp_path: Path, data: Path
) -> None:
    key, context = write_run(tmp_path, data)
    with patch.object(torch.cuda, "graph", side_effect=RuntimeError("planted")):
        with pytest.raises(RuntimeError, match="planted"):
            execute_run(key, context)
        with pytest.raises(Stopped):  # the attempt after this one must remember the failure too
            execute_run(key, context, stop_requested=lambda: True)
        record = execute_run(key, context)
    assert describe_outcome(record, context) == without_graph["byol"]
    assert (record.environment["cuda_graph"], replays) == (False, [])
    (note,) = record.notes
    assert "CUDA graph" in note


def test_the_memory_of_a_graph_is_free_before_the_final_scoring(
    replays: list[weakref.ref[Any]], tmp_path: Path, data: Path
) -> None:
    def check_memory(task: Pretraining, _path: Path) -> None:
        gc.collect()
        assert replays[-1]() is None
        assert all(parameter.grad is None for parameter in task.state.method.parameters())

    with patch.object(Pretraining, "save_encoder", autospec=True, side_effect=check_memory) as save_encoder:
        execute_run(*write_run(tmp_path, data))
    save_encoder.assert_called_once()


def test_a_smoke_test_does_not_time_the_capture(
    replays: list[object], tmp_path: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Use a clock on which the capture takes 100 s, and a replay 1 s."""
    clock = SimpleNamespace(monotonic=lambda: 100.0 * bool(replays) + len(replays), time=lambda: 0.0)
    monkeypatch.setattr(run_observer, "time", clock)
    monkeypatch.setattr(run_observer, "SMOKE_TEST_STEPS", 6)
    key, context = write_run(tmp_path, data)
    context = replace(context, smoke_test=True, checkpoint_seconds=0.0)
    (tmp_path / KILLED_FILE).touch()  # otherwise, the smoke test would kill this process
    with pytest.raises(Stopped):
        execute_run(key, context)
    assert execute_run(key, context).cost["update_s"] == 1.0
