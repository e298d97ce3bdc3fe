"""Check that the method check refuses methods whose results would depend on an interruption, and names the cause."""

import shutil
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.core.errors import ConfigError, CustomCodeError, MethodRefusedError
from harness.execution import method_check
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.method_file import read_method
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import METHOD_CHECKS_FOLDER, RunsFolder, write_spec
from tests.support.messages import mentions, raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import (
    EXAMPLE_METHODS,
    GLOBAL_QUEUE,
    custom_method_spec,
    example_spec,
    with_tiny_vit,
    write_documented_method,
    write_module_method,
    write_swav,
)

pytestmark = pytest.mark.slow
NOT_SAVED = ("Mine", method_check.STATE_REMEDY)
CHANGED_BY_LOSS = ("Mine", "after_update", "self.collect")
CHANGED_PROJECTOR = """import torch
from harness.methods import MLP, Siamese, build_target, method, regression_loss

@method(predictor=True, target="ema")
class Mine(Siamese):
    def __init__(self, spec, encoder):
        super().__init__(spec, encoder)
        w = spec.model.projector[-1]
        {change}

    def terms(self, batch):
        return regression_loss(batch.predictions[0], batch.targets[1])
"""
# for each fault: the lines of `write_module_method`, and the names in the message
FAULTS = {
    "attribute": (
        {"init": "self.mean = 0.0", "loss": "z = z - self.mean", "after": "self.mean = self.collect('z').mean(0)"},
        (*NOT_SAVED, "self.mean"),
    ),
    "schedule in an attribute": (
        {"init": "self.factor = 1.0", "loss": "z = z * self.factor", "after": "self.factor = 1 + step / total"},
        (*NOT_SAVED, "self.factor"),
    ),
    "counter that acts later": (
        {"init": "self.calls = 0", "loss": "z = z * (1 + (self.calls > 1000))", "after": "self.calls += 1"},
        (*NOT_SAVED, "self.calls"),
    ),
    "attribute of the class": (
        {"init": "Mine.seen = []", "after": "Mine.seen.append(step)"},
        (*NOT_SAVED, "`Mine`"),
    ),
    "unsaved buffer": (
        {
            "init": "self.register_buffer('shift', torch.zeros(()), persistent=False)",
            "loss": "z = z + self.shift",
            "after": "self.shift += 1",
        },
        (*NOT_SAVED, "self.shift", "persistent=False"),
    ),
    "own generator": (
        {"init": "self.dice = torch.Generator()", "loss": "z = z + torch.rand((), generator=self.dice)"},
        (*NOT_SAVED, "self.dice"),
    ),
    "growing buffer": (
        {"after": "self.centre = torch.cat([self.centre.view(-1, 1, 4), self.centre.view(-1, 1, 4)])"},
        ("Mine", "size mismatch for centre", "__init__"),
    ),
    "buffer changed by the loss": (
        {"loss": "self.centre.lerp_(z.detach().mean(0), 0.1)"},
        (*CHANGED_BY_LOSS, "self.centre"),
    ),
    "buffer changed by the loss, and used for a choice": (
        {
            "init": "self.register_buffer('means', torch.randn(2, 4))",
            "loss": "self.means[0] = z[0].detach(); z = z * (2 + self.means.sum(1).sign().nan_to_num().prod())",
        },
        (*CHANGED_BY_LOSS, "self.means"),
    ),
    "buffer changed by the loss, and used after the update": (
        {
            "init": "self.register_buffer('mean', torch.zeros(4))",
            "loss": "self.mean.lerp_(z.detach().mean(0), 0.1)",
            "after": "self.centre.copy_(self.mean)",
        },
        (*CHANGED_BY_LOSS, "self.mean"),
    ),
    "unused layer": (
        {"init": "self.spare = torch.nn.Linear(2, 2)"},
        ("Mine", "self.spare.weight", "self.spare.bias", "detach"),
    ),
    "layers in a list": (
        {"init": "self.heads = [torch.nn.Linear(4, 4)]", "loss": "z = self.heads[0](z)"},
        ("Mine", "nn.ModuleList"),
    ),
    "layer built by the loss": ({"loss": "z = torch.nn.Linear(4, 4)(z)"}, ("Mine", "__init__")),
    "tensor in place of a parameter": (
        {"init": "self.scale = torch.ones((), requires_grad=True)", "loss": "z = z * self.scale"},
        ("Mine", "nn.Parameter"),
    ),
    "detached encoder": (
        {"loss": "z = self.head(y.detach())"},
        ("Mine", "self.backbone.conv1.weight", "detach"),
    ),
    "changed stride": ({"init": "encoder.conv1.stride = (1, 1)"}, ("Mine", "--backbone")),
    "layer added to the encoder": (
        {"init": "encoder.pool = torch.nn.Conv2d(16, 16, 1)"},
        ("Mine", "--backbone"),
    ),
    "change behind a scale of 0": (
        {
            "init": "block = encoder.layer1[0]; block.conv2.padding_mode = 'reflect'; "
            "torch.nn.init.zeros_(block.bn2.weight); block.requires_grad_(False)"
        },
        ("Mine", "--backbone"),
    ),
    "more images than the run has": ({"loss": "z.topk(9, dim=0)"}, ("out of range",)),
    "fault behind a need for more images": (
        {"loss": "z.topk(5, dim=0); self.centre.add_(1)"},
        (*CHANGED_BY_LOSS, "self.centre"),
    ),
}


def check(path: Path, spec: PretrainSpec | None = None, home: Path | None = None) -> None:
    """Check the method in a file; with `home`, as a run does."""
    run_check = method_check.check_method if home is None else method_check.check_at_first_use
    assert run_check(spec or custom_method_spec(path), path, RunsFolder((home or path.parent) / "runs")) == []


@pytest.mark.parametrize("fault", FAULTS)
def test_faults_are_refused_with_their_cause(fault: str, tmp_path: Path) -> None:
    lines, names = FAULTS[fault]
    with raises_naming(ConfigError, *names) as refusal:
        check(write_module_method(tmp_path, **lines))
    assert "\n" not in str(refusal.value)
    assert str(refusal.value).count("self.backbone") <= method_check.NAMED_AT_MOST


def test_random_numbers_of_python_are_refused(tmp_path: Path) -> None:
    check(write_module_method(tmp_path, loss="import random; z = z + 0 * random.random()"))
    with raises_naming(MethodRefusedError, "Mine") as refusal:
        check(write_module_method(tmp_path, loss="import random; z = z + random.random()"))
    assert refusal.value.remedy != method_check.STATE_REMEDY


def test_a_refusal_tells_a_certain_difference_from_a_possible_one(tmp_path: Path) -> None:
    messages = set()
    for limit in (0, 1000):
        loss = f"z = z * (1 + (self.calls > {limit}))"
        with raises_naming(MethodRefusedError, *NOT_SAVED, "self.calls") as refusal:
            check(write_module_method(tmp_path, "self.calls = 0", loss, "self.calls += 1"))
        messages.add(str(refusal.value))
    assert len(messages) == 2


@pytest.mark.parametrize("way", ["detach", "requires_grad"])
@pytest.mark.parametrize("epochs", [1, 300])
def test_swav_may_freeze_its_prototypes_for_an_epoch(way: str, epochs: int, tmp_path: Path) -> None:
    path = write_swav(tmp_path, way, frozen_steps="spec.images // spec.schedule.batch_size")
    check(path, custom_method_spec(path, epochs=epochs, update=256, statistics=256))


@pytest.mark.parametrize(
    "change", ["self.online.projector.layers[2] = torch.nn.GELU()", "self.online.projector.layers.append(MLP(w, (w,)))"]
)
def test_a_changed_projector_must_reach_the_target(change: str, tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(CHANGED_PROJECTOR.format(change=change))
    with raises_naming(MethodRefusedError, "Mine", "build_target"):
        check(path)
    path.write_text(CHANGED_PROJECTOR.format(change=f"{change}; self.target = build_target(self.online, spec.model)"))
    check(path)


def test_a_setting_may_be_a_width_that_must_fit_the_predictor(tmp_path: Path) -> None:
    change = (
        "self.online.projector = MLP(encoder.features, (dim,)); self.target = build_target(self.online, spec.model)"
    )
    path = tmp_path / "mine.py"
    path.write_text(
        CHANGED_PROJECTOR.format(change=change).replace("spec, encoder):", "spec, encoder, dim: int = 16):")
    )
    check(path)


@pytest.mark.parametrize("average", ["MovingAverage(encoder)", "torch.nn.ModuleList([MovingAverage(encoder)])"])
def test_a_second_average_that_never_moves_is_named(average: str, runs: RunsFolder, tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    change = f"from harness.methods import MovingAverage; self.slow = {average}"
    path.write_text(CHANGED_PROJECTOR.format(change=change))
    (remark,) = method_check.check_method(custom_method_spec(path), path, runs)
    assert "self.slow" in remark
    assert "self.target" not in remark


def test_a_loss_may_take_the_gradient_of_a_temporary_tensor(tmp_path: Path) -> None:
    check(write_module_method(tmp_path, loss="z = z + torch.zeros(4, requires_grad=True)"))


def test_harmless_habits_pass(tmp_path: Path) -> None:
    """Check that constants, frozen layers, torch's random numbers and values that each update overwrites pass."""
    init = "self.weights = [1.0, torch.rand(())]; self.spare = torch.nn.Linear(2, 2).requires_grad_(False)"
    loss = "self.last = z.detach(); z = torch.nn.functional.dropout(z) * self.weights[1]"
    check(write_module_method(tmp_path, init=init, loss=loss), home=tmp_path)
    assert len(list((tmp_path / METHOD_CHECKS_FOLDER).glob("*.json"))) == 1


def test_a_verdict_ends_when_the_code_of_the_check_changes(
    runs: RunsFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_module_method(tmp_path)
    checked = Mock(return_value=[])
    monkeypatch.setattr(method_check, "check_method", checked)
    for number, source in enumerate((b"LIMIT = 1", b"LIMIT = 1", b"LIMIT = 2")):
        package = tmp_path / f"package{number}"
        (package / "execution").mkdir(parents=True)
        (package / "execution/method_check.py").write_bytes(source)
        monkeypatch.setattr("harness.tracking.code_version.PACKAGE_FOLDER", package)
        method_check.check_at_first_use(custom_method_spec(path), path, runs)
    assert checked.call_count == 2


@pytest.mark.parametrize("name", EXAMPLE_METHODS)
def test_the_examples_pass(name: str, tmp_path: Path) -> None:
    check(EXAMPLE_METHODS[name], example_spec(name), home=tmp_path)
    (verdict,) = (tmp_path / METHOD_CHECKS_FOLDER).glob("*.json")
    assert example_spec(name).objective.method.sha256 in verdict.read_text()


def test_schedules_are_as_long_as_those_of_the_run(tmp_path: Path) -> None:
    """Check that ImageNet is not cut into 96 million updates, among which the highest rate would be looked for."""
    path = write_module_method(tmp_path, loss="assert self.total == 300 * 312, self.total")
    spec = custom_method_spec(path, epochs=300)
    schedule = replace(spec.schedule, batch_size=4096)
    check(path, replace(spec, data=replace(spec.data, dataset="imagenet", split="train+valid"), schedule=schedule))


def test_a_run_refuses_a_queue_in_a_global(runs: RunsFolder, run_context: RunContext, tmp_path: Path) -> None:
    path = tmp_path / "moco.py"
    path.write_text(GLOBAL_QUEUE)
    key = write_spec(runs, custom_method_spec(path))
    after_update = Mock(return_value=True)
    with raises_naming(MethodRefusedError, "moco", "QUEUE", method_check.STATE_REMEDY):
        execute_run(key, run_context, stop_requested=after_update)
    after_update.assert_not_called()
    record = runs.read(key)
    assert record is not None
    assert (record.state, mentions(record.error, "QUEUE")) == ("failed", True)


def test_a_method_is_checked_once_unless_it_was_edited_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(method_check, "check_method", checked := Mock(return_value=[]))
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


def test_all_processes_learn_of_a_refusal(tmp_path: Path) -> None:
    path = tmp_path / "moco.py"
    path.write_text(GLOBAL_QUEUE)
    assert [mentions(said, "QUEUE") for said in run_on_two_ranks(_refusal_of_a_rank, path)] == [True, True]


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
    with pytest.raises(ConfigError) as error:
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
    with raises_naming(MethodRefusedError, "self.gather", "HARNESS_DEVICES=1"):
        assert method_check.check_shared_batch(custom_method_spec(path), path, runs) == []


@pytest.mark.parametrize(
    "loss", [ALL_NEGATIVES, NOISE + ALL_NEGATIVES, "for _ in range(3): z = (z - self.mean_over_all(z)).tanh()"]
)
def test_a_loss_that_gathers_may_share_its_batch(loss: str, runs: RunsFolder, tmp_path: Path) -> None:
    path = write_module_method(tmp_path, loss=loss)
    assert method_check.check_shared_batch(custom_method_spec(path), path, runs) == []


@pytest.mark.parametrize("name", EXAMPLE_METHODS)
def test_the_examples_may_share_their_batch(name: str, runs: RunsFolder) -> None:
    for spec in (example_spec(name), with_tiny_vit(example_spec(name), drop_path_rate=0.5)):
        assert method_check.check_shared_batch(spec, EXAMPLE_METHODS[name], runs) == []


@pytest.mark.parametrize(("loss", "is_refused"), [(LOCAL_NEGATIVES, True), (ALL_NEGATIVES, False)])
def test_a_missing_gather_is_found_in_a_loss_that_needs_more_images(
    loss: str, is_refused: bool, runs: RunsFolder, tmp_path: Path
) -> None:
    path = write_module_method(tmp_path, loss=f"z.topk(5, dim=0); {loss}")
    with pytest.raises(MethodRefusedError) if is_refused else nullcontext():
        assert method_check.check_shared_batch(custom_method_spec(path, update=16, statistics=16), path, runs) == []


@pytest.mark.parametrize("queue", [16, 65536])
@pytest.mark.parametrize(("keys", "is_refused"), [("z", True), ("self.gather(z)", False)])
def test_a_search_for_neighbours_must_gather(
    keys: str, is_refused: bool, queue: int, runs: RunsFolder, tmp_path: Path
) -> None:
    """Check Mean Shift, whose queue of random vectors hides that the other process's images are missing."""
    init = f"self.register_buffer('queue', torch.nn.functional.normalize(torch.randn({queue}, 4)))"
    search = f"bank = torch.cat([{keys}, self.queue]); z = bank[(z @ bank.T).topk(5).indices] - z[:, None].flip(2)"
    path = write_module_method(tmp_path, init, f"z = torch.nn.functional.normalize(z); {search}")
    with pytest.raises(MethodRefusedError) if is_refused else nullcontext():
        assert method_check.check_shared_batch(custom_method_spec(path), path, runs) == []


def test_the_documented_mean_shift_passes_both_checks(runs: RunsFolder, tmp_path: Path) -> None:
    path = write_documented_method("docs/methods.md", "mean_shift.py", tmp_path)
    check(path)
    assert method_check.check_shared_batch(custom_method_spec(path), path, runs) == []


def test_a_method_with_labels_gets_them_in_both_checks(runs: RunsFolder, tmp_path: Path) -> None:
    """Check a loss over the pairs of one class, which lacks a `gather`."""
    path = write_module_method(tmp_path, loss="z = (views[2][:, None] == views[2]).to(z.dtype) @ z")
    path.write_text(path.read_text().replace("@method()", "@method(labels=True)"))
    check(path)
    with raises_naming(MethodRefusedError, "self.gather"):
        assert method_check.check_shared_batch(custom_method_spec(path), path, runs) == []


REGULARISED = """import torch
from harness.methods import method, regression_loss

@method(predictor=True, target="ema")
def mine(batch, lam: {}):
    (p1, p2), (t1, t2), z = batch.predictions, batch.targets, batch.projections[0]
    byol = regression_loss(p1, t2) + regression_loss(p2, t1)
    return {}
"""


@pytest.mark.parametrize(
    ("declared", "loss", "is_dead"),
    [
        ("float = 10", "byol + lam * t1.std()", True),
        ("float = 0", "byol + lam * t1.std()", True),
        ("int = 10", "byol + lam * max(0, batch.progress - 0.7) * t1.std()", True),
        ("bool = True", "byol + lam * t1.std()", True),
        ("float = 100", "byol + torch.relu(lam - z.std())", True),
        ("float = 0", "byol + lam * z.std()", False),
        ("float = 1e-5", "byol + lam * z.std()", False),
        ("float = 1", "byol + lam * batch.progress * z.std()", False),
        ("float = 1", "byol + lam * max(0, batch.progress - 0.7) * z.std()", False),
        ("float = 1", "byol + 0 * (z / lam).std()", False),
        ("int = 2", "byol + z.std() / (lam - 1 or None)", False),
    ],
)
def test_a_setting_that_changes_no_gradient_gets_a_remark_each_time(
    declared: str, loss: str, is_dead: bool, runs: RunsFolder, tmp_path: Path
) -> None:
    path = tmp_path / "mine.py"
    path.write_text(REGULARISED.format(declared, loss))
    remarks = []
    announce = Mock()
    for _ in range(2):
        remarks += method_check.check_at_first_use(custom_method_spec(path), path, runs, announce)
    announce.assert_called_once()
    assert [mentions(remark, "lam") for remark in remarks] == [True, True] * is_dead


def test_an_edit_in_place_that_breaks_the_gradient_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(REGULARISED.format("float = 1", "byol + z.std() + z.div_(lam).mean()"))
    with raises_naming(MethodRefusedError, "mine"):
        check(path)


@pytest.mark.parametrize("persistent", [True, False])
def test_a_saved_buffer_that_never_changes_gets_a_remark(persistent: bool, runs: RunsFolder, tmp_path: Path) -> None:
    init = f"self.register_buffer('scale', torch.ones(4), persistent={persistent})"
    path = write_module_method(tmp_path, init, "z = z * self.scale")
    remarks = method_check.check_method(custom_method_spec(path), path, runs)
    assert [mentions(remark, "self.scale") for remark in remarks] == [True] * persistent


@pytest.mark.parametrize(("loss", "remark_count"), [("byol", 1), ("byol + batch.predictions[3].std()", 0)])
def test_small_crops_that_train_nothing_get_a_remark(
    loss: str, remark_count: int, runs: RunsFolder, tmp_path: Path
) -> None:
    path = tmp_path / "mine.py"
    path.write_text(REGULARISED.format("float = 1", loss).replace("(p1, p2)", "(p1, p2, *_)"))
    spec = replace(custom_method_spec(path), data=example_spec("dino").data)
    remarks = method_check.check_method(spec, path, runs)
    assert len(remarks) == remark_count


def test_a_target_that_is_never_moved_is_refused(tmp_path: Path) -> None:
    path = write_documented_method("docs/methods.md", "mean_shift.py", tmp_path)
    path.write_text(path.read_text().replace("super().after_update(step, total)", ""))
    with raises_naming(MethodRefusedError, "super().after_update"):
        check(path)


def test_an_attribute_of_the_same_name_is_no_use_of_a_setting(tmp_path: Path) -> None:
    path = write_module_method(tmp_path, "self.rate = 0.1", "z = z * self.rate")
    path.write_text(path.read_text().replace("spec, encoder)", "spec, encoder, rate: float = 0.1)"))
    assert "objective.settings.rate" in read_method(path).unused


def test_a_setting_that_acts_after_the_update_gets_no_remark(tmp_path: Path) -> None:
    path = write_module_method(tmp_path, "self.rate = rate", after="self.centre += self.rate * self.collect('z')[0]")
    path.write_text(path.read_text().replace("spec, encoder)", "spec, encoder, rate: float = 0.1)"))
    check(path)


def test_a_loss_that_is_no_number_is_not_passed_in_silence(runs: RunsFolder, tmp_path: Path) -> None:
    path = write_module_method(tmp_path, loss="z = (-z.square()).log()")
    remarks = method_check.check_shared_batch(custom_method_spec(path), path, runs)
    assert len(remarks) == 1


@pytest.mark.parametrize(
    ("line", "refusal"),
    [
        ("pass", None),
        ("float(z.detach().sum())", None),
        ("z @ torch.ones(5)", "15"),  # the number of the line
        ("zz", "NameError"),
    ],
)
def test_a_batch_beyond_a_cpu_is_checked_for_its_shapes(
    line: str, refusal: str | None, runs: RunsFolder, tmp_path: Path
) -> None:
    path = write_module_method(tmp_path, loss=f"assert len(z) == 2**14; {line}")
    spec = custom_method_spec(path, update=2**14, statistics=2**14)
    with raises_naming(CustomCodeError, refusal) if refusal else nullcontext():
        assert len(method_check.check_at_first_use(spec, path, runs)) == 1
    assert len(list(runs.path.parent.glob(f"{METHOD_CHECKS_FOLDER}/*"))) == (refusal is None)


def _end_of_a_rank(_rank: int, key: str, run_context: RunContext) -> str:
    try:
        return execute_run(key, run_context).state
    except MethodRefusedError:
        return "refused"


@pytest.mark.parametrize(("statistics", "end"), [(256, "refused"), pytest.param(128, "done", marks=pytest.mark.soak)])
def test_local_negatives_are_refused_unless_each_process_has_whole_groups(
    statistics: int, end: str, runs: RunsFolder, run_context: RunContext, tmp_path: Path
) -> None:
    spec = custom_method_spec(
        write_module_method(tmp_path, loss=LOCAL_NEGATIVES), epochs=1, update=256, statistics=statistics
    )
    assert run_on_two_ranks(_end_of_a_rank, write_spec(runs, spec), run_context) == [end, end]
