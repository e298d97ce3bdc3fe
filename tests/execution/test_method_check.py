"""Check that the method check refuses methods whose results would depend on an interruption, and names the cause."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.core.errors import ConfigError, CustomCodeError, MethodRefusedError
from harness.execution import method_check
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import METHOD_CHECKS_FOLDER, RunsFolder, write_spec
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import (
    EXAMPLE_METHODS,
    GLOBAL_QUEUE,
    custom_method_spec,
    example_spec,
    with_tiny_vit,
    write_module_method,
)

NOT_HELD = "Mine {} other numbers after an interruption, because no checkpoint holds {}; keep it in a buffer"
# for each fault: the lines of `write_module_method`, and the message
FAULTS = {
    "attribute": (
        {"init": "self.mean = 0.0", "loss": "z = z - self.mean", "after": "self.mean = self.collect('z').mean(0)"},
        NOT_HELD.format("gives", "`self.mean`"),
    ),
    "schedule in an attribute": (
        {"init": "self.factor = 1.0", "loss": "z = z * self.factor", "after": "self.factor = 1 + step / total"},
        NOT_HELD.format("gives", "`self.factor`"),
    ),
    "counter that acts later": (
        {"init": "self.calls = 0", "loss": "z = z * (1 + (self.calls > 1000))", "after": "self.calls += 1"},
        NOT_HELD.format("may give", "`self.calls`"),
    ),
    "attribute of the class": (
        {"init": "Mine.seen = []", "after": "Mine.seen.append(step)"},
        NOT_HELD.format("may give", "the class `Mine`"),
    ),
    "unsaved buffer": (
        {
            "init": "self.register_buffer('shift', torch.zeros(()), persistent=False)",
            "loss": "z = z + self.shift",
            "after": "self.shift += 1",
        },
        NOT_HELD.format("gives", "the buffer `self.shift` with persistent=False"),
    ),
    "own generator": (
        {"init": "self.dice = torch.Generator()", "loss": "z = z + torch.rand((), generator=self.dice)"},
        NOT_HELD.format("gives", "`self.dice`"),
    ),
    "random numbers of Python": (
        {"loss": "import random; z = z + random.random()"},
        "Mine gives other numbers when an update is repeated from a checkpoint; use no clock",
    ),
    "growing buffer": (
        {"after": "self.centre = torch.cat([self.centre.view(-1, 1, 4), self.centre.view(-1, 1, 4)])"},
        r"Mine cannot load its own checkpoint \(size mismatch for centre: .*\); create every parameter and buffer in",
    ),
    "buffer changed by the loss": (
        {"loss": "self.centre.lerp_(z.detach().mean(0), 0.1)"},
        "the `loss` of Mine changes `self.centre`, so its results would depend on the number of GPUs; return",
    ),
    "unused layer": (
        {"init": "self.spare = torch.nn.Linear(2, 2)"},
        "no gradient of the loss of Mine reaches `self.spare.weight`, `self.spare.bias`; look for a `detach`",
    ),
    "detached encoder": (
        {"loss": "z = self.head(y.detach())"},
        r"no gradient of the loss of Mine reaches `self.backbone.conv1.weight`, .* and \d+ more; look",
    ),
    "too few images": ({"loss": "z.topk(5, dim=0)"}, r"out of range \(in a method check on 4 images\)"),
}


def check(path: Path, spec: PretrainSpec | None = None, home: Path | None = None) -> None:
    """Check the method in a file; with `home`, as a run does."""
    if home is None:
        method_check.check_method(spec or custom_method_spec(path), path, RunsFolder(path.parent / "runs"))
    else:
        method_check.check_at_first_use(spec or custom_method_spec(path), path, RunsFolder(home / "runs"))


@pytest.mark.parametrize("fault", FAULTS)
def test_faults_are_refused_with_their_cause(fault: str, tmp_path: Path) -> None:
    lines, message = FAULTS[fault]
    with pytest.raises(ConfigError, match=message) as refusal:
        check(write_module_method(tmp_path, **lines))
    assert "\n" not in str(refusal.value)


def test_harmless_habits_pass(tmp_path: Path) -> None:
    """Check that constants, frozen layers, torch's random numbers and values that each update overwrites pass."""
    init = "self.weights = [1.0, torch.rand(())]; self.spare = torch.nn.Linear(2, 2).requires_grad_(False)"
    loss = "self.last = z.detach(); z = torch.nn.functional.dropout(z) * self.weights[1]"
    check(write_module_method(tmp_path, init=init, loss=loss), home=tmp_path)
    assert len(list((tmp_path / METHOD_CHECKS_FOLDER).glob("*.json"))) == 1


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLE_METHODS)
def test_the_examples_pass(name: str, tmp_path: Path) -> None:
    check(EXAMPLE_METHODS[name], example_spec(name), home=tmp_path)
    (verdict,) = (tmp_path / METHOD_CHECKS_FOLDER).glob("*.json")
    assert example_spec(name).objective.method.sha256 in verdict.read_text()


def test_schedules_are_as_long_as_those_of_the_run(tmp_path: Path) -> None:
    """Check that ImageNet is not cut into 96 million updates, among which the highest rate would be looked for."""
    path = write_module_method(tmp_path, loss="assert self.total == 300 * 312, self.total")
    spec = custom_method_spec(path, epochs=300)
    schedule = replace(spec.schedule, update_batch=4096)
    check(path, replace(spec, data=replace(spec.data, dataset="imagenet", split="train+valid"), schedule=schedule))


@pytest.mark.slow
def test_a_run_refuses_a_queue_in_a_global(runs: RunsFolder, place: RunContext, tmp_path: Path) -> None:
    path = tmp_path / "moco.py"
    path.write_text(GLOBAL_QUEUE)
    key = write_spec(runs, custom_method_spec(path))
    after_update = Mock(return_value=True)
    with pytest.raises(MethodRefusedError, match=r"^moco gives other numbers .* holds the global `QUEUE`; keep"):
        execute_run(key, place, stop_requested=after_update)
    after_update.assert_not_called()
    record = runs.read(key)
    assert record is not None
    assert (record.state, "the global `QUEUE`" in str(record.error)) == ("failed", True)


def test_a_method_is_checked_once_unless_it_was_edited_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(method_check, "check_method", checked := Mock())
    path = tmp_path / "mine.py"
    shutil.copy(EXAMPLE_METHODS["vicreg"], path)
    for epochs in (1, 2):
        check(path, custom_method_spec(path, epochs=epochs), tmp_path)
    assert checked.call_count == 1
    path.write_text(f"{path.read_text()}EDITED = True\n")
    checked.side_effect = ConfigError("refused")
    for _ in range(2):
        with pytest.raises(ConfigError, match="refused"):
            check(path, home=tmp_path)


def _refusal_of_a_rank(_rank: int, path: Path) -> str:
    with pytest.raises(ConfigError) as refusal:
        check(path, home=path.parent)
    return str(refusal.value)


@pytest.mark.slow
def test_all_processes_learn_of_a_refusal(tmp_path: Path) -> None:
    path = tmp_path / "moco.py"
    path.write_text(GLOBAL_QUEUE)
    assert ["the global `QUEUE`" in said for said in run_on_two_ranks(_refusal_of_a_rank, path)] == [True, True]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("z @ torch.ones(5)", CustomCodeError),
        ("return z", CustomCodeError),
        ("raise OSError(116, 'Stale file handle')", ConfigError),
        ("raise RuntimeError('[gloo/transport/tcp/pair.cc:534] Connection closed by peer')", ConfigError),
        ("raise RuntimeError('CUDA error: uncorrectable ECC error encountered')", ConfigError),
    ],
)
def test_a_method_is_not_blamed_for_its_machine(line: str, expected: type[ConfigError], tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="in a method check on 4 images") as error:
        check(write_module_method(tmp_path, loss=line))
    assert error.type is expected


CONTRAST = (
    "z = torch.nn.functional.normalize(z); return torch.nn.functional.cross_entropy(z @ {}.T, torch.arange(len(z)){})"
)
LOCAL_NEGATIVES = CONTRAST.format("z", "")
ALL_NEGATIVES = CONTRAST.format("self.gather(z)", " + self.offset")
NOISE = "z = z + 0.1 * torch.randn_like(z); "


@pytest.mark.parametrize(
    "loss",
    [
        LOCAL_NEGATIVES,
        NOISE + LOCAL_NEGATIVES,
        CONTRAST.format("self.gather(z)", ""),
        "z = z - z.mean(0)",
        "return z.square().sum()",
    ],
)
def test_a_loss_that_depends_on_the_processes_is_refused(loss: str, runs: RunsFolder, tmp_path: Path) -> None:
    path = write_module_method(tmp_path, loss=loss)
    check(path)  # one process may train it
    with pytest.raises(MethodRefusedError, match="depends on the number of processes"):
        method_check.check_shared_batch(custom_method_spec(path), path, runs)


@pytest.mark.parametrize(
    "loss", [ALL_NEGATIVES, NOISE + ALL_NEGATIVES, "for _ in range(3): z = (z - self.mean_over_all(z)).tanh()"]
)
def test_a_loss_that_gathers_may_share_its_batch(loss: str, runs: RunsFolder, tmp_path: Path) -> None:
    path = write_module_method(tmp_path, loss=loss)
    method_check.check_shared_batch(custom_method_spec(path), path, runs)


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLE_METHODS)
def test_the_examples_may_share_their_batch(name: str, runs: RunsFolder) -> None:
    for spec in (example_spec(name), with_tiny_vit(example_spec(name), drop_path_rate=0.5)):
        method_check.check_shared_batch(spec, EXAMPLE_METHODS[name], runs)


def _end_of_a_rank(_rank: int, key: str, place: RunContext) -> str:
    try:
        return execute_run(key, place).state
    except MethodRefusedError:
        return "refused"


@pytest.mark.slow
@pytest.mark.parametrize(("statistics", "end"), [(256, "refused"), (128, "done")])
def test_local_negatives_are_refused_unless_each_process_has_whole_groups(
    statistics: int, end: str, runs: RunsFolder, place: RunContext, tmp_path: Path
) -> None:
    spec = custom_method_spec(
        write_module_method(tmp_path, loss=LOCAL_NEGATIVES), epochs=1, update=256, statistics=statistics
    )
    assert run_on_two_ranks(_end_of_a_rank, write_spec(runs, spec), place) == [end, end]
