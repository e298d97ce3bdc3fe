"""Test custom methods, both losses and modules, and compare the examples with their papers and with lightly."""

import copy
import math
import re
from dataclasses import replace
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Literal

import pytest
import torch
from torch import Tensor
from torch.utils.flop_counter import FlopCounterMode

from harness.core.errors import ConfigError
from harness.methods.catalogue import build_method
from harness.planning.cost import read_network_costs
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.messages import raises_naming
from tests.support.runs.custom_methods import (
    EXAMPLE_METHODS,
    custom_method_spec,
    write_documented_method,
    write_module_method,
)
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

HEAD = "import torch\nfrom harness.methods import method\n@method(predictor=False, target='online')\n"


def loss_of(path: Path, first: Tensor, second: Tensor) -> Tensor:
    """Return the loss of a method for the projections of two views."""
    method = build_method(custom_method_spec(path), 0, path)
    method.run_network = lambda _network, *views: [(view, view) for view in views]  # each view is its own projection
    return method.loss(first.requires_grad_(), second)[0]


def assert_one_line_about_mine(error: BaseException) -> None:
    (line,) = str(error).splitlines()
    assert set(re.findall(r"\w+\.py\b", line)) == {"mine.py"}


def columns(view: Tensor) -> list[list[float]]:
    """Return the values of each feature, minus their mean."""
    centred = []
    for column in view.T.tolist():
        mean = sum(column) / len(column)
        centred.append([value - mean for value in column])
    return centred


def inner(a: list[float], b: list[float]) -> float:
    """Return the inner product of two vectors."""
    return sum(x * y for x, y in zip(a, b, strict=True))


@pytest.mark.usefixtures("float64")
def test_barlow_twins_equals_its_formula() -> None:
    """Compare the example with Equations 1 and 2 of the Barlow Twins paper, computed in loops."""
    first, second = torch.randn(2, 7, 4, generator=torch.Generator().manual_seed(0))
    expected = 0.0
    for i, a in enumerate(columns(first)):
        for j, b in enumerate(columns(second)):
            correlation = inner(a, b) / math.sqrt(inner(a, a) * inner(b, b))
            expected += (1 - correlation) ** 2 if i == j else 0.0051 * correlation**2
    assert loss_of(EXAMPLE_METHODS["barlow_twins"], first, second).item() == pytest.approx(0.024 * expected, rel=1e-12)


@pytest.mark.usefixtures("float64")
def test_vicreg_equals_its_formula() -> None:
    """Compare the example with Equations 1 to 4 of the VICReg paper, computed in loops.

    As in the release, the squared distance is a mean over images and features, and the variance term one over views.
    """
    first, second = 0.8 * torch.randn(2, 7, 4, generator=torch.Generator().manual_seed(0))
    pairs = zip(first.flatten().tolist(), second.flatten().tolist(), strict=True)
    expected = 25 * sum((a - b) ** 2 for a, b in pairs) / (7 * 4)
    for view in (columns(first), columns(second)):
        for i, a in enumerate(view):
            expected += 25 / 2 * max(0.0, 1 - math.sqrt(inner(a, a) / 6 + 1e-4)) / 4
            expected += sum((inner(a, b) / 6) ** 2 for j, b in enumerate(view) if i != j) / 4
    assert loss_of(EXAMPLE_METHODS["vicreg"], first, second).item() == pytest.approx(expected, rel=1e-12)


@pytest.mark.usefixtures("float64")
def test_byol_as_a_custom_method_makes_the_same_updates(tmp_path: Path) -> None:
    """Check that BYOL's loss in a file gives the same losses and weights as the built-in loss."""
    path = tmp_path / "byol.py"
    path.write_text(
        "from torch.nn.functional import cosine_similarity\n"
        "from harness.methods import method\n"
        "@method(predictor=True, target='ema')\n"
        "def byol(batch, scale: float = 2.0):\n"
        "    (p1, p2), (t1, t2) = batch.predictions, batch.targets\n"
        "    return scale * (2 - cosine_similarity(p1, t2).mean() - cosine_similarity(p2, t1).mean())\n"
    )
    results = []
    for spec in (pretrain_spec(BYOL), custom_method_spec(path)):
        state = initial_state(spec, method_file=path)
        losses = [train_step(state, [noise_views(8, step)])[0] for step in range(3)]
        results.append(torch.cat([torch.stack(losses), *(weights.flatten() for weights in state.trained_parameters())]))
    torch.testing.assert_close(*results, rtol=1e-9, atol=1e-12)


@pytest.mark.parametrize(
    ("result", "named"),
    [
        ("first", ["(4, 3)", "cpu"]),
        ("first.detach().sum()", ["batch.projections"]),
        ("{}", ["batch.projections"]),
        ("first.sum(), {'term': first.sum()}", ["tuple"]),
        ("{'good': first.sum(), 'wide': first}", ["wide", "(4, 3)"]),
        ("{'good': first.sum(), 'number': 1.0}", ["number", "float"]),
        ("{'two words': first.sum()}", ["two words"]),
        ("batch.labels", [6, "labels=True"]),
        ("batch.keep(keys=torch.cat(batch.projections))", [6, "keys", 8]),
        ("batch.keep(projections=batch.targets[1]) or first.sum()", ["projections"]),
        ("batch.keep(size=first.mean()) or {'size': first.sum()}", ["size"]),
        ("first.sum().to('meta')", ["()", "cpu", "meta"]),
        ("1.0", ["float"]),
        ("helper(first)", [6, "return helper(first)", 8, "return torch.mm(x, x)", "RuntimeError", "mat1 and mat2"]),
    ],
)
@pytest.mark.usefixtures("float64")
def test_mistakes_at_run_time_name_the_file(result: str, named: list, tmp_path: Path) -> None:
    """Check that an error in a method names only the lines of its file, and that a wrong result is one sentence."""
    path = tmp_path / "mine.py"
    function = f"def mine(batch):\n    first = batch.projections[0]\n    return {result}\n"
    path.write_text(f"{HEAD}{function}def helper(x):\n    return torch.mm(x, x)\n")
    spec = custom_method_spec(path)
    method = build_method(replace(spec, model=replace(spec.model, projector=(8, 3))), 0, path)
    with raises_naming(ConfigError, *named) as raised:
        method.loss(*torch.randn(2, 4, 3, 16, 16))
    assert_one_line_about_mine(raised.value)


@pytest.mark.usefixtures("float64")
def test_an_error_at_import_names_its_line(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(f"{HEAD}def mine(batch): ...\ntorch.nn.Dropout(2)\n")
    with raises_naming(ConfigError, 5, "torch.nn.Dropout(2)", "ValueError", "dropout probability") as raised:
        build_method(custom_method_spec(path), 0, path)
    assert_one_line_about_mine(raised.value)


def importing_yaml(folder: Path, pin: str) -> Path:
    """Write a method that imports a module whose package has another name, PyYAML."""
    head = HEAD.replace("'online'", f"'online', requires=({pin!r},)")
    function = "def mine(batch):\n    return batch.projections[0].sum() * yaml.safe_load('2')\n"
    (folder / "mine.py").write_text(f"import yaml\n{head}{function}")
    return folder / "mine.py"


@pytest.mark.usefixtures("float64")
def test_a_pinned_package_can_be_imported(tmp_path: Path) -> None:
    """Check that a method can use a package whose installed version it names."""
    path = importing_yaml(tmp_path, f"pyyaml=={version('pyyaml')}")
    assert loss_of(path, torch.ones(4, 3), torch.ones(4, 3)) == 24


@pytest.mark.parametrize(
    ("pin", "named"),
    [("pyyaml==1.0", [version("pyyaml"), "pip install pyyaml==1.0"]), ("absent==1.0", ["absent==1.0"])],
)
@pytest.mark.usefixtures("float64")
def test_other_packages_are_refused(pin: str, named: list, tmp_path: Path) -> None:
    """Check that a method is planned without its packages, but not executed with other code than its key names."""
    path = importing_yaml(tmp_path, pin)
    planned = custom_method_spec(path)
    with raises_naming(ConfigError, "mine.py", *named):
        build_method(planned, 0, path)


MODULE = """import torch
from harness.methods import Method, ParameterGroup, method
@method()
class Mine(Method):
    def __init__(self, spec, encoder, weight: float = 3.0):
        super().__init__()
        self.encoder, self.head, self.weight = encoder, torch.nn.Linear(encoder.features, 4), weight
        {}
    def loss(self, first, second):
        a, b = self.run_network(self.head, *self.run_network(self.encoder, first, second))
        distance = (a - b).square().mean()
        return {}
"""


def start(path: Path, statistics: int = 8, **optimizer: object) -> TrainingState:
    """Return the initial state of a method's training of 16 updates, whose peak learning rate is 1 / 32."""
    spec = custom_method_spec(path, statistics=statistics)
    return initial_state(replace(spec, optimizer=replace(spec.optimizer, **optimizer)), method_file=path)


def write(folder: Path, setup: str = "", result: str = "self.weight * distance") -> Path:
    """Write a module with one more line in its `__init__`, and with this result of its loss."""
    (folder / "mine.py").write_text(MODULE.format(setup, result))
    return folder / "mine.py"


@pytest.mark.usefixtures("float64")
def test_a_bare_loss_gets_representations_but_no_projections(tmp_path: Path) -> None:
    """Check that a module needs to return only its loss, also if both views pass in one batch."""
    state = start(write(tmp_path))
    views = noise_views(8)
    expected = copy.deepcopy(state.method.encoder)(views[0])
    for one in (state.copy(), state):
        outputs = train_step(one, [views])[1]
        torch.testing.assert_close(outputs, {"representations": expected})
        state.join_views()
    assert not state.method.encoder._forward_hooks


@pytest.mark.usefixtures("float64")
def test_a_class_knows_the_number_of_steps_when_it_is_built(tmp_path: Path) -> None:
    state = start(write(tmp_path, "self.warmup = self.total // 4"))
    assert (state.total, state.method.warmup) == (16, 4)


@pytest.mark.usefixtures("float64")
def test_counts_and_python_numbers_are_logged(tmp_path: Path) -> None:
    state = start(write(tmp_path, result="distance, {'count': a.isfinite().sum(), 'weight': self.weight}"))
    metrics = state.last_update_metrics(train_step(state, [noise_views(8)])[0])
    assert (metrics["term_count"], metrics["term_weight"]) == (8 * 4, 3)


@pytest.mark.usefixtures("float64")
def test_terms_are_means_over_the_groups(tmp_path: Path) -> None:
    """Check that scalars beside the loss become metrics, and that a method knows its settings and its update."""
    result = "self.weight * distance, {'distance': distance, 'when': torch.tensor(self.step / self.total)}"
    state = start(write(tmp_path, result=result), statistics=4)
    for step in range(3):
        loss = train_step(state, [noise_views(4, step), noise_views(4, 9)])[0]
    metrics = state.last_update_metrics(loss)
    assert metrics["term_distance"] == pytest.approx(metrics["loss"] / 3, rel=1e-12)
    assert metrics["term_when"] == 2 / 16


@pytest.mark.parametrize(
    ("group", "rate", "decay"),
    [("", 0.5, 0.1), ("multiplier=3", 1.5, 0.1), ("decays=False", 0.5, 0), ("constant_rate=True", 1, 0.1)],
)
@pytest.mark.usefixtures("float64")
def test_a_parameter_group_changes_only_its_part(group: str, rate: float, decay: float, tmp_path: Path) -> None:
    path = write(tmp_path, f"self.parameter_groups = {{'head': ParameterGroup({group})}}")
    state = start(path, name="sgd", trust_coefficient=None, weight_decay=0.1)
    parts = [(state.method.head.weight, rate, decay), (next(state.method.encoder.parameters()), 0.5, 0.1)]
    before = [weight.detach().clone() for weight, _, _ in parts]
    state.step = 8
    train_step(state, [noise_views(8)])
    for old, (weight, factor, weight_decay) in zip(before, parts, strict=True):
        expected = old - factor / 32 * 1.9 * (weight.grad + weight_decay * old)  # Nesterov's first step
        torch.testing.assert_close(weight.detach(), expected, rtol=1e-10, atol=1e-14)


@pytest.mark.parametrize(
    ("setup", "result", "named"),
    [
        ("1 / 0", "distance", ["mine.py", 8, "1 / 0", "ZeroDivisionError"]),
        ("del self.encoder", "distance", ["mine.py", "Mine", "self.encoder = encoder"]),
        ("self.parameter_groups = {'haed': ParameterGroup()}", "distance", ["Mine", "parameter_groups", "haed"]),
        ("self.encoder = torch.nn.Sequential(encoder, torch.nn.Dropout())", "distance", ["mine.py", "self.encoder"]),
        ("pass\n    def loss_range(self): return 0, 1", "distance", ["mine.py", "Mine", "@method"]),
        ("self.views = 1", "distance", ["mine.py", "Mine", "self.views"]),
        ("self.offset = 0.5", "distance", ["mine.py", "Mine", "self.offset"]),
        ("self.step = torch.nn.Parameter(torch.zeros(()))", "distance", ["mine.py", "Mine", "self.step"]),
        ("", "distance + c", ["mine.py", 12, "return distance + c", "NameError"]),
        ("", "distance, {'term': [1.0]}", ["mine.py", "my_term"]),
        ("", "distance, {'projections': a[:2]}", ["mine.py", "projections", 8, "(2, 4)"]),
        ("", "a", ["mine.py", "(8, 4)"]),
    ],
)
@pytest.mark.usefixtures("float64")
def test_mistakes_of_a_module_name_its_file(setup: str, result: str, named: list, tmp_path: Path) -> None:
    """Check that each mistake gives one sentence, at the latest in the first update."""
    with raises_naming(ConfigError, *named):
        train_step(start(write(tmp_path, setup, result)), [noise_views(8)])


@pytest.mark.parametrize(
    ("signature", "named"),
    [
        ("def loss(self, first)", ["TypeError", "Mine.loss"]),
        ("def los(self, first, second)", ["NotImplementedError", "Mine"]),
    ],
)
@pytest.mark.usefixtures("float64")
def test_a_loss_that_cannot_be_called_is_a_mistake_of_the_file(signature: str, named: list, tmp_path: Path) -> None:
    path = write(tmp_path)
    path.write_text(path.read_text().replace("def loss(self, first, second)", signature))
    with raises_naming(ConfigError, "mine.py", *named):
        train_step(start(path), [noise_views(8)])


@pytest.mark.usefixtures("float64")
def test_the_documented_mean_shift_equals_its_algorithm(tmp_path: Path) -> None:
    """Compare two updates with the Mean Shift paper, in loops; the second finds neighbours from the first."""
    state = start(write_documented_method("docs/methods.md", "mean_shift.py", tmp_path))
    method = state.method
    method.queue = method.queue[:12].clone()
    queue = list(method.queue.clone())
    for step in range(2):
        views = noise_views(8, step)
        with torch.no_grad():
            predictions = method.predictor(method.online(views[0])[1])
            targets = method.target(views[1])
        expected = 0.0
        for prediction, target in zip(predictions, targets, strict=True):
            nearest = sorted([*targets, *queue], key=partial(cosine, target))[-5:]
            expected += sum(2 - 2 * cosine(prediction, neighbour) for neighbour in nearest) / (5 * 8)
        assert train_step(state, [views])[0].item() == pytest.approx(expected, rel=1e-10)
        queue = [*targets, *queue][:12]
    assert method.target.updates == 2


@pytest.mark.parametrize("name", ["moco", "simsiam"])
@pytest.mark.usefixtures("float64")
def test_the_plan_counts_the_operations_of_a_module(name: str) -> None:
    """Compare the plan with torch's count; the plan has the gradient of the images too, and lacks the loss."""
    spec = custom_method_spec(EXAMPLE_METHODS[name])
    state = start(EXAMPLE_METHODS[name])
    with FlopCounterMode(display=False) as counter:
        train_step(state, [noise_views(8)])
    planned = spec.workload(read_network_costs(), {}).flops / spec.updates
    assert planned == pytest.approx(counter.get_total_flops(), rel=0.05)


@pytest.mark.usefixtures("float64")
def test_the_plan_counts_the_memory_of_a_queue() -> None:
    """Check that MoCo's 65,536 keys of 128 numbers are in the memory, and in both checkpoints that a run keeps."""
    spec = custom_method_spec(EXAMPLE_METHODS["moco"])
    costs = read_network_costs()
    bare = replace(spec, objective=replace(spec.objective, method=replace(spec.objective.method, extra_values=0)))
    assert spec.gpu_bytes(costs, {}, 1) - bare.gpu_bytes(costs, {}, 1) == 4 * 65536 * 128
    assert spec.workload(costs, {}).temporary_bytes - bare.workload(costs, {}).temporary_bytes == 2 * 4 * 65536 * 128


def test_the_plan_counts_three_tensors_for_each_view_in_a_wide_projector() -> None:
    spec = custom_method_spec(EXAMPLE_METHODS["vicreg"])
    costs = read_network_costs()

    def count_bytes(width: int, images: int) -> float:
        model = replace(spec.model, projector=(width, 128))
        schedule = replace(spec.schedule, batch_size=images, bn_batch_size=images)
        return replace(spec, model=model, schedule=schedule).gpu_bytes(costs, {}, 1)

    # Neither the parameters, which ignore the batch, nor the encoder, which ignores the width, remain in this sum.
    extra = count_bytes(2048, 16) - count_bytes(2048, 8) - count_bytes(1024, 16) + count_bytes(1024, 8)
    assert extra == pytest.approx(3 * 4 * 2 * 1024 * 8)


@pytest.mark.usefixtures("float64")
def test_moco_with_joined_views() -> None:
    """Check that networks which get a single view keep their results and running statistics when views are joined."""
    plain = start(EXAMPLE_METHODS["moco"])
    joined = start(EXAMPLE_METHODS["moco"])
    joined.join_views()
    for state in (plain, joined):
        train_step(state, [noise_views(8)])
    torch.testing.assert_close(joined.method.state_dict(), plain.method.state_dict(), rtol=1e-10, atol=1e-12)


def cosine(a: Tensor, b: Tensor) -> float:
    """Return the cosine of two vectors, without torch."""
    x = a.tolist()
    y = b.tolist()
    return sum(u * v for u, v in zip(x, y, strict=True)) / math.hypot(*x) / math.hypot(*y)


@pytest.mark.usefixtures("float64")
def test_simsiam_equals_its_formula() -> None:
    """Compare the loss with Equation 4 of the paper, and the gradient with that for constant targets."""
    method = start(EXAMPLE_METHODS["simsiam"]).method
    views = noise_views(8)
    z1, z2 = (method.online(view)[1] for view in views)
    p1 = method.predictor(z1)
    p2 = method.predictor(z2)
    loss = method.loss(*views)[0]
    assert loss.item() == pytest.approx(-sum(map(cosine, [*p1, *p2], [*z2, *z1], strict=True)) / 16, rel=1e-10)
    targets = [torch.tensor(z.tolist()) for z in (*z2, *z1)]
    expected = -sum(p @ z / p.norm() / z.norm() for p, z in zip([*p1, *p2], targets, strict=True)) / 16
    torch.testing.assert_close(*(torch.autograd.grad(one, next(method.parameters())) for one in (loss, expected)))


def start_with_tau_schedule(name: str, schedule: Literal["cosine", "constant"]) -> TrainingState:
    spec = custom_method_spec(EXAMPLE_METHODS[name])
    spec = replace(spec, objective=replace(spec.objective, tau_schedule=schedule))
    return initial_state(spec, method_file=EXAMPLE_METHODS[name])


@pytest.mark.parametrize(("schedule", "halfway"), [("constant", 0.9), ("cosine", 0.95)])
@pytest.mark.parametrize(("name", "average"), [("moco", "target"), ("dino", "teacher")])
@pytest.mark.usefixtures("float64")
def test_moco_and_dino_follow_the_tau_schedule(
    name: str, average: str, schedule: Literal["cosine", "constant"], halfway: float
) -> None:
    state = start_with_tau_schedule(name, schedule)
    state.step = state.total // 2
    train_step(state, [noise_views(8)])
    assert state.method.get_submodule(average).tau == pytest.approx(halfway)


@pytest.mark.usefixtures("float64")
def test_moco_equals_its_algorithm() -> None:
    """Compare three updates with Algorithm 1 of the first MoCo paper: loss, moving average and queue."""
    state = start_with_tau_schedule("moco", "constant")
    method = state.method
    method.queue = method.queue[:12].clone()  # the second update drops some keys of the first
    queue = list(method.queue.clone())
    for step in range(3):
        views = noise_views(8, step)
        with torch.no_grad():
            queries = method.online(views[0])
            keys = method.target(views[1])
        expected = 0.0
        for query, key in zip(queries, keys, strict=True):
            scores = [math.exp(cosine(query, other) / 0.2) for other in (key, *queue)]
            expected -= math.log(scores[0] / sum(scores)) / 8
        old = [weight.clone() for weight in method.target.parameters()]
        assert train_step(state, [views])[0].item() == pytest.approx(expected, rel=1e-10)
        averages = [0.9 * one + 0.1 * new for one, new in zip(old, method.online.parameters(), strict=True)]
        torch.testing.assert_close(list(method.target.parameters()), averages, rtol=1e-10, atol=1e-14)
        queue = [*keys, *queue][:12]


@pytest.mark.usefixtures("float64")
@pytest.mark.slow
def test_the_examples_equal_the_losses_of_lightly(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compare SimSiam, MoCo, Barlow Twins and VICReg with another implementation."""
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")
    losses = pytest.importorskip("lightly.loss")
    methods = {name: start(EXAMPLE_METHODS[name]).method for name in ("simsiam", "moco", "barlow_twins", "vicreg")}
    views = noise_views(8)
    ours = {name: method.loss(*views)[0].item() for name, method in methods.items()}
    z = {}
    for name in ("simsiam", "barlow_twins", "vicreg"):
        z[name] = [methods[name].online(view)[1] for view in views]
    similarity = losses.NegativeCosineSimilarity()
    moco = methods["moco"]
    p1, p2 = map(methods["simsiam"].predictor, z["simsiam"])
    contrast = losses.NTXentLoss(temperature=0.2, memory_bank_size=tuple(moco.queue.shape))
    contrast.memory_bank.bank = moco.queue.clone()
    theirs = {
        "simsiam": (similarity(p1, z["simsiam"][1]) + similarity(p2, z["simsiam"][0])) / 2,
        "moco": contrast(moco.online(views[0]), moco.target(views[1])),
        # lightly adds 1e-5 to each variance, which the paper's formula does not; large projections make that negligible
        "barlow_twins": 0.024 * losses.BarlowTwinsLoss(0.0051)(*(1e5 * one for one in z["barlow_twins"])),
        "vicreg": losses.VICRegLoss()(*z["vicreg"]),
    }
    assert ours == pytest.approx({name: loss.item() for name, loss in theirs.items()}, rel=1e-10)


@pytest.mark.usefixtures("float64")
def test_a_constant_learning_rate_needs_no_search_through_the_schedule(tmp_path: Path) -> None:
    """Check that an update asks for few rates; examined on ImageNet, a schedule has a hundred million updates."""
    path = write(tmp_path, "self.parameter_groups = {'head': ParameterGroup(constant_rate=True)}")
    spec = custom_method_spec(path)
    state = initial_state(replace(spec, schedule=replace(spec.schedule, warmup_epochs=1)), method_file=path)
    schedule, asked = state.learning_rate, []
    state.learning_rate = lambda step: asked.append(step) or schedule(step)
    train_step(state, [noise_views(8)])
    assert len(asked) <= len(state.optimizer.param_groups) < state.total
    assert {group["lr"] for group in state.optimizer.param_groups} == {0, max(map(schedule, range(state.total)))}


def test_a_module_that_a_function_of_the_class_would_hide_is_named(tmp_path: Path) -> None:
    path = write_module_method(tmp_path, init="self.loss = torch.nn.MSELoss()")
    with raises_naming(ConfigError, "mine.py", "self.loss"):
        build_method(custom_method_spec(path), 0, path)
