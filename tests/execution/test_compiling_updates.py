"""Check that updates are compiled only if a trial has shown that compilation gives the same result."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution import compile_check
from harness.execution.compile_check import CompileCheck, compile_if_verified
from harness.execution.context import requested_compilation
from harness.models.norm import find_batch_norms, set_process_group
from harness.models.resnet import Stem, enable_activation_checkpointing
from harness.tracking.runs_folder import UPDATE_CHECKS_FOLDER, RunsFolder
from harness.training import compilation, loss_scaling
from harness.training.compilation import CompileOptions, all_ranks_can_compile
from harness.training.compile_trial import ROUNDING_TOLERANCES, SharedTrialError, run_shared_trial
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, SUPERVISED, pretrain_spec

CPU = torch.device("cpu")


@pytest.fixture(autouse=True)
def _a_device_with_a_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    """Treat the CPU as a device that has a compiler."""
    monkeypatch.setattr(compilation, "can_compile_kernels", lambda _device: True)


@pytest.fixture(params=[BYOL, SUPERVISED], ids=["byol", "supervised"])
def task(request: pytest.FixtureRequest, digits: Dataset) -> Iterator[Pretraining]:
    """Return the task of a BYOL pretraining or of a supervised one; each test runs with both."""
    made = Pretraining(pretrain_spec(request.param), digits, Ranks.join(8, 8))
    yield made
    made.close()


def compiled(task: Pretraining) -> bool:
    """Return whether any part of a network is compiled."""
    parts = [part for network in task.state.networks for part in network.modules()]
    return any(part._compiled_call_impl is not None for part in parts)


def checked(gradient: float) -> CompileCheck:
    """Return a comparison of compiled and plain updates that differ only in the gradient, by the given amount."""
    return CompileCheck(
        loss_difference=0.0,
        gradient_difference=gradient,
        tensor_difference=0.0,
        length_difference=0.0,
        statistics_difference=0.0,
        target_difference=0.0,
    )


@pytest.mark.slow
def test_the_first_run_compares_both_variants(
    task: Pretraining, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the first run compares compiled and plain updates on noise, and stores the result for later runs."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem,))  # test_compile_check.py compiles whole networks
    compile_if_verified(
        task,
        "a-key",
        RunsFolder(tmp_path / "runs"),
        CPU,
        CompileOptions(pytest.fail, tmp_path / "failure", backend="eager"),
    )
    (path,) = (tmp_path / UPDATE_CHECKS_FOLDER).iterdir()
    assert json.loads(path.read_text())["found"]["gradient_difference"] < 1e-2
    assert task.state.step == 0


def _without_compiler_on_rank_1(rank: int, runs: RunsFolder) -> tuple[list[str], bool]:
    """Return this rank's notes for the run's record, and whether the rank tried to compile."""
    compilation.can_compile_kernels = lambda _device: rank == 0
    compilation.compiler_warning = lambda _device: "there is no gcc" if rank == 1 else None
    # The original function need not be restored, because this process ends with the test.
    compile_check.compare_compiled_updates = tried = Mock(side_effect=NotImplementedError)
    notes: list[str] = []
    compile_if_verified(Mock(), "a-key", runs, CPU, CompileOptions(notes.append, runs.path / "failure"))
    return notes, tried.called


@pytest.mark.slow
def test_ranks_agree_whether_to_compile(tmp_path: Path) -> None:
    """Check that if one rank has no compiler, no rank compiles, and every rank notes the reason."""
    assert (
        run_on_two_ranks(_without_compiler_on_rank_1, RunsFolder(tmp_path / "runs"))
        == [(["there is no gcc"], False)] * 2
    )


def _wrong_on_rank_1(rank: int, folder: Path) -> CompileCheck | None:
    with patch.object(compile_check, "_compare_in_both_precisions", return_value=checked(float(rank))):
        return compile_check._compare_on_all_ranks(Mock(), CompileOptions(pytest.fail, folder / "failure"))


def test_the_worst_rank_decides(tmp_path: Path) -> None:
    """Check that a wrong result counts on all ranks, even if the first rank has a correct one."""
    assert run_on_two_ranks(_wrong_on_rank_1, tmp_path) == [checked(1.0)] * 2


def _compare_with_and_without_exchange(_rank: int, data: Path) -> list[CompileCheck]:
    def keep_statistics_local(state: TrainingState, _backend: object) -> None:
        set_process_group(state.method, None)

    spec, checks = pretrain_spec(BYOL, update=64, statistics=64), []
    with closing(Pretraining(spec, open_dataset("digits", data), Ranks.join(64, 64))) as task:
        for compiler in (Mock(), keep_statistics_local):
            with patch.object(compile_check, "compile_networks", compiler):
                checks.append(compile_check.compare_compiled_updates(task.state, task.trial_update, updates=1))
    return checks


def test_collectives_that_exchange_nothing_are_detected(data: Path) -> None:
    """Check that the ranks' images differ so much that statistics of a single rank exceed the widest tolerance."""
    for shared, local in run_on_two_ranks(_compare_with_and_without_exchange, data):
        assert shared.agrees("float32")
        assert local.gradient_difference > ROUNDING_TOLERANCES["bfloat16"]


def test_a_compiler_that_fails_does_not_stop_the_run(task: Pretraining, tmp_path: Path) -> None:
    """Check that a run continues without compilation, and notes why, if compilation fails; later runs try again."""

    def backend(*_: Any) -> Any:
        raise NotImplementedError("no such kernel")

    notes: list[str] = []
    compile_if_verified(
        task,
        "a-key",
        RunsFolder(tmp_path / "runs"),
        CPU,
        CompileOptions(notes.append, tmp_path / "failure", backend=backend),
    )
    assert [note.startswith("updates are not compiled, because a trial failed") for note in notes] == [True]
    assert not compiled(task)
    assert not (tmp_path / UPDATE_CHECKS_FOLDER).exists()


@pytest.mark.parametrize(
    ("gradient", "uses", "says"),
    [(1e-5, True, []), (1.0, False, ["gradient 1"]), (math.nan, False, ["nan"])],
    ids=["well", "wrong", "no number"],
)
def test_the_result_of_the_trial_applies_to_later_runs(
    task: Pretraining,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    gradient: float,
    uses: bool,
    says: list[str],
) -> None:
    """Check that later runs use the first run's comparison of compiled and plain updates, and note a wrong gradient."""
    found = checked(gradient)
    for known in (lambda *_: found, None):
        monkeypatch.setattr(compile_check, "compare_compiled_updates", known)
        notes: list[str] = []
        used = compile_if_verified(
            task,
            "a-key",
            RunsFolder(tmp_path / "runs"),
            CPU,
            CompileOptions(notes.append, tmp_path / "failure", backend="eager"),
        )
        assert compiled(task) == used == uses
        assert [text in note for text, note in zip(says, notes, strict=True)] == [True] * len(says)


def test_runs_that_recompute_activations_have_their_own_trial(
    task: Pretraining, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that compilation is tested again for a run that recomputes activations."""
    tried = []

    def compare(*_given: object) -> CompileCheck:
        tried.append(task)
        return checked(0.0)

    monkeypatch.setattr(compile_check, "compare_compiled_updates", compare)
    for _ in range(2):
        compile_if_verified(
            task, "key", RunsFolder(tmp_path / "runs"), CPU, CompileOptions(pytest.fail, tmp_path / "failure")
        )
    assert len(tried) == 1
    enable_activation_checkpointing(task.state.networks)
    compile_if_verified(
        task, "key", RunsFolder(tmp_path / "runs"), CPU, CompileOptions(pytest.fail, tmp_path / "failure")
    )
    assert len(tried) == 2


@pytest.mark.parametrize(("sign", "residual_scale"), [(1, 1), (-1, 1), (-1, 0)], ids=["well", "negated", "from zero"])
def test_negated_gradients_of_norms_are_detected(
    digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sign: int, residual_scale: int
) -> None:
    """Check that wrong gradients of scales and biases are found in bfloat16, where the whole gradient hides them.

    The fault is in the first norm of each residual block, which gets no gradient while the last one has a scale of 0.
    """

    def compile_wrongly(state: TrainingState, _backend: object) -> None:
        state.join_views()
        for name, parameter in state.method.online.encoder.named_parameters():
            if ".bn1." in name:
                parameter.register_hook(lambda gradient: sign * gradient)

    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", compile_wrongly)
    with closing(Pretraining(pretrain_spec(BYOL, precision="bfloat16"), digits, Ranks.join(8, 8))) as task:
        for name, parameter in task.state.method.named_parameters():
            if name.endswith(".bn2.weight"):
                parameter.detach().fill_(residual_scale)
        found = compile_check._compare_on_all_ranks(task, CompileOptions(pytest.fail, tmp_path / "failure"))
    assert found is not None
    assert replace(found, tensor_difference=0.0).agrees("bfloat16"), "no other comparison finds the fault"
    assert found.tensor_difference == pytest.approx(1 - sign, abs=0.01)
    assert found.agrees("bfloat16") == (sign == 1)


@pytest.mark.slow
@pytest.mark.parametrize("sign", [1, -1])
def test_a_compiler_that_negates_the_gradient_of_every_norm_is_rejected(
    digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sign: int
) -> None:
    """Check that a run in bfloat16 accepts traced code, but not if all scales and biases get negated gradients."""

    def compile_wrongly(state: TrainingState, backend: Any) -> None:
        compilation.compile_networks(state, backend)
        for layer in find_batch_norms(state.method):
            for parameter in (one for one in layer.parameters() if one.requires_grad):
                parameter.register_hook(lambda gradient: sign * gradient)

    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem,))
    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", compile_wrongly)
    notes: list[str] = []
    options = CompileOptions(notes.append, tmp_path / "failure", backend="aot_eager")
    with closing(Pretraining(pretrain_spec(BYOL, precision="bfloat16"), digits, Ranks.join(8, 8))) as task:
        compile_if_verified(task, "key", RunsFolder(tmp_path / "runs"), CPU, options)
    assert ["worst tensor 2," in note for note in notes] == [True] * (sign == -1)


@pytest.mark.slow
@pytest.mark.parametrize("factor", [1.0, 2.0**10, math.nan], ids=["well", "too large", "no number"])
def test_an_overflow_in_the_trial_is_no_fault_of_the_compiler(
    digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, factor: float
) -> None:
    """Check that float16 is compared at a loss scale that fits, and that wrong gradients are still rejected there."""

    def compile_wrongly(state: TrainingState, _backend: object) -> None:
        state.join_views()
        if state.method.autocast is not nullcontext:  # the comparison in float32 does not see the fault
            state.method.encoder.conv1.weight.register_hook(lambda gradient: factor * gradient)

    monkeypatch.setattr(loss_scaling, "INITIAL_SCALE", 2.0**18)
    monkeypatch.setattr(compile_check, "MIN_SCALE", 2.0**10)
    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", compile_wrongly)
    with closing(Pretraining(pretrain_spec(BYOL, precision="float16"), digits, Ranks.join(8, 8))) as task:
        overflowing = task.state.copy()
        task.trial_update(overflowing, 0)
        assert overflowing.loss_scaler.metrics()["skipped_updates"] == 1
        found = compile_check._compare_on_all_ranks(task, CompileOptions(pytest.fail, tmp_path / "failure"))
    assert found is not None
    assert found.agrees("float16") == (factor == 1), found.differences
    assert task.state.loss_scaler.metrics() == {"loss_scale": 2.0**18, "skipped_updates": 0}


def test_the_comparison_in_float32_fits_the_planned_memory(digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that images of 32 px are halved for float32 too, because the small runs of gpu-day share a GPU's memory."""
    sides = set()

    def watch_images(state: TrainingState, _backend: object) -> None:
        state.method.encoder.conv1.register_forward_hook(
            lambda _, given, made: sides.add((made.dtype, given[0].shape[2]))
        )

    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", watch_images)
    spec = pretrain_spec(BYOL, precision="bfloat16")
    with closing(Pretraining(replace(spec, data=replace(spec.data, image_size=32)), digits, Ranks.join(8, 8))) as task:
        compile_check._compare_in_both_precisions(task, "eager")
    assert sides == {(torch.bfloat16, 32), (torch.float32, 16)}


def _fail_on_rank_1(rank: int, failure_file: Path) -> str:
    """Return the error of a trial in which rank 1 fails while rank 0 waits for its batch statistics."""

    def trial() -> None:
        if rank == 1:
            raise MemoryError("too little memory")
        torch.distributed.all_reduce(torch.ones(1000))

    with pytest.raises(SharedTrialError) as raised:
        run_shared_trial(trial, CompileOptions(pytest.fail, failure_file))
    return str(raised.value)


def test_a_failure_on_one_rank_ends_the_attempt(tmp_path: Path) -> None:
    """Check that a rank that fails alone starts no other collective, and that the next attempt does not compile."""
    notes: list[str] = []
    options = CompileOptions(notes.append, tmp_path / "failure")
    assert all_ranks_can_compile(CPU, options)
    _, error = run_on_two_ranks(_fail_on_rank_1, options.failure_file)
    assert "on rank 1 (MemoryError: too little memory)" in error
    assert "too little memory" in options.failure_file.read_text()
    assert not all_ranks_can_compile(CPU, options)
    assert [str(options.failure_file) in note for note in notes] == [True]


@pytest.mark.parametrize("text", ["0", "1"])
def test_the_switch_replaces_the_trial(
    task: Pretraining, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    """Check that HARNESS_COMPILE forces or forbids compilation, without a trial and without a note."""
    monkeypatch.setenv("HARNESS_COMPILE", text)
    monkeypatch.setattr(compile_check, "compare_compiled_updates", None)
    options = CompileOptions(pytest.fail, tmp_path / "failure", requested_compilation(), "eager")
    used = compile_if_verified(task, "key", RunsFolder(tmp_path / "runs"), CPU, options)
    assert used == compiled(task) == (text == "1")
