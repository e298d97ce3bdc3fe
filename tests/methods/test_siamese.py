"""Check that a loss of `batch` gives one result on any number of processes, after an interruption, and on a GPU."""

import io
from contextlib import nullcontext
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor

from harness.core.errors import CustomCodeError
from harness.data.storage.prepared_dataset import Dataset
from harness.specs.base import Precision
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import FurtherViews
from harness.training.compilation import compile_networks
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import Pretraining
from harness.training.state import seed_random_layers
from harness.training.step import train_step
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import raises_naming
from tests.support.ranks import run_on_ranks, run_on_two_ranks
from tests.support.runs.custom_methods import custom_method_spec, write_documented_method, write_module_method
from tests.support.runs.small_pretrainings import BYOL, VIEW, initial_state, noise_views, pretrain_spec
from tests.support.runs.task_checks import bitwise_equal

STEPS = 3
DEVICES = pytest.mark.parametrize("device", [CPU, pytest.param(GPU, marks=pytest.mark.gpu)], ids=["cpu", "gpu"])
# Every term relates different images of the batch, so each would be wrong if it saw only those of one process.
EVERYTHING = """import torch
from torch import nn
from torch.nn import functional as F
from harness.methods import MLP, Siamese, method

@method(predictor=True, target="ema", labels=True)
class Everything(Siamese):
    def __init__(self, spec, encoder):
        super().__init__(spec, encoder)
        self.head = MLP(encoder.features, (12, spec.classes))
        self.norm = nn.BatchNorm1d(16)
        self.register_buffer("queue", torch.randn(20, 16))

    def terms(self, batch):
        with torch.no_grad():  # the first use of the projections
            batch.keep(length=batch.projections[0].norm(dim=1).mean(), progress=batch.progress)
        keys = F.normalize(batch.targets[1])
        batch.keep(keys=keys)
        bank = torch.cat([self.gather(keys), self.queue])  # nothing is left to gather
        same = (batch.labels[:, None] == batch.labels).to(keys.dtype)
        logits = self.run_network(self.head, *batch.representations)
        z = self.norm(batch.projections[-1])
        noise = torch.randn(z.shape, dtype=z.dtype, pin_memory=z.is_cuda).to(z.device, non_blocking=True)
        return {
            "queue": sum((F.normalize(p) @ bank.T).logsumexp(1).mean() for p in batch.predictions) / 4,
            "classes": sum(F.cross_entropy(one, batch.labels) for one in logits) / 4,
            "pairs": (same * (z @ z.T).cos()).mean(),
            "noise": batch.progress * (z - noise).roll(1, 0).mul(z).mean(),
        }

    def after_update(self, step, total):
        super().after_update(step, total)
        self.queue.copy_(torch.cat([self.collect("keys"), self.queue])[:20])
"""
DRAWS = """import torch
from harness.methods import method

@method(predictor=False, target="online")
def draws(batch):
    z = batch.projections[0]
    batch.keep(host=torch.rand(len(z)).to(z.device), device=torch.rand(len(z), device=z.device))
    return z.square().mean()
"""


def write(folder: Path, source: str) -> Path:
    (folder / "mine.py").write_text(source)
    return folder / "mine.py"


def with_small_crops(spec: PretrainSpec) -> PretrainSpec:
    views = replace(spec.data.views, further={"local": FurtherViews(**vars(VIEW), count=2, size=0.5)})
    return replace(spec, data=replace(spec.data, views=views, split="train"))


def start(spec: PretrainSpec, path: Path | None, digits: Dataset, device: torch.device = CPU) -> Pretraining:
    return Pretraining(spec, digits, Ranks.join(spec.global_batch_size, spec.bn_batch_size, device), method_file=path)


def take_steps(task: Pretraining, first: int, stop: int) -> list[dict[str, float]]:
    """Train on the digits, and return the metrics of each step."""
    reports = []
    for step, batch in enumerate(islice(task.feed(first), stop - first), first):
        task.update(step, batch)
        reports.append(task.last_metrics())
    task.close()
    return reports


def train(_rank: int, path: Path, digits: Dataset, statistics: int, interrupted: bool) -> dict[str, Any]:
    """Return the metrics of each step, and the method's parameters and buffers after the last."""
    spec = with_small_crops(custom_method_spec(path, update=16, statistics=statistics, precision="float64"))
    task = start(spec, path, digits)
    if not interrupted:
        return {"reports": take_steps(task, 0, STEPS), "state": task.state.method.state_dict()}
    reports = take_steps(task, 0, 1)
    checkpoint = io.BytesIO()
    torch.save(task.state_dict(), checkpoint)
    checkpoint.seek(0)
    task = start(spec, path, digits)
    task.load_state_dict(torch.load(checkpoint))
    return {"reports": reports + take_steps(task, 1, STEPS), "state": task.state.method.state_dict()}


@pytest.mark.slow
@pytest.mark.parametrize("statistics", [16, 8, 4], ids=["shared", "one_group_each", "two_groups_each"])
def test_one_process_two_processes_and_a_resumed_run_agree(statistics: int, digits: Dataset, tmp_path: Path) -> None:
    """Compare all metrics and weights, with small crops, labels, heads with batch norm, a queue and random numbers."""
    path = write(tmp_path, EVERYTHING)
    alone = train(0, path, digits, statistics, interrupted=False)
    total = 2 * digits.facts.train_images // 16
    assert [total * report["term_progress"] for report in alone["reports"]] == pytest.approx([0, 1, 2])
    assert bitwise_equal(train(0, path, digits, statistics, interrupted=True), alone)
    for found in run_on_two_ranks(train, path, digits, statistics, True):
        torch.testing.assert_close(found, alone, rtol=1e-10, atol=1e-10)


def list_losses(_rank: int, path: Path, digits: Dataset, precision: Precision, on_gpu: bool) -> list[float]:
    """Return the loss of each step; on a GPU, the networks are compiled, and the last step must not wait for it."""
    spec = with_small_crops(custom_method_spec(path, update=32, statistics=32, precision=precision))
    spec = replace(spec, optimizer=replace(spec.optimizer, base_lr=0.1))
    device = torch.device("cuda", torch.cuda.current_device()) if on_gpu else CPU
    task = start(spec, path, digits, device)
    if on_gpu:
        compile_networks(task.state)
    batches = list(islice(task.feed(0), STEPS))
    losses = []
    for step, batch in enumerate(batches):
        with forbid_host_waits() if on_gpu and step == STEPS - 1 else nullcontext():
            task.update(step, batch)
        losses.append(task.last_metrics()["loss"])
    task.close()
    return losses


@pytest.mark.gpu
@pytest.mark.slow
@pytest.mark.parametrize("gpus", [1, 2])
def test_compiled_bfloat16_on_gpus_follows_the_cpu(gpus: int, digits: Dataset, tmp_path: Path) -> None:
    path = write(tmp_path, EVERYTHING)
    expected = list_losses(0, path, digits, "float32", on_gpu=False)
    for losses in run_on_ranks(gpus, list_losses, path, digits, "bfloat16", True, on_gpus=True):
        assert losses == pytest.approx(expected, rel=0.02)


def draw(path: Path, device: torch.device, seed: int = 0, step: int = 0, earlier: int = 0) -> dict[str, Tensor]:
    """Return the numbers that two micro-batches draw inside the loss, and the first ones that are drawn afterwards."""
    state = initial_state(replace(custom_method_spec(path, statistics=4), seed=seed), device, method_file=path)
    state.step = step
    views = tuple(view.to(device) for view in noise_views(4))
    torch.manual_seed(earlier)
    _, outputs = train_step(state, [views, views])
    later = torch.cat([torch.rand(4), torch.rand(4, device=device).cpu()])
    return {"host": outputs["host"].cpu(), "device": outputs["device"].cpu(), "later": later}


@DEVICES
@pytest.mark.parametrize("where", ["host", "device"])
def test_random_numbers_depend_only_on_seed_step_and_microbatch(
    where: str, device: torch.device, tmp_path: Path
) -> None:
    path = write(tmp_path, DRAWS)
    usual = draw(path, device)[where]
    assert torch.equal(draw(path, device, earlier=1)[where], usual)
    others = [draw(path, device, seed=1)[where], draw(path, device, step=1)[where]]
    assert len(torch.cat([usual, *others]).unique()) == 3 * 8


@DEVICES
def test_random_numbers_leave_other_streams_alone(device: torch.device, tmp_path: Path) -> None:
    later = draw(write(tmp_path, DRAWS), device, earlier=5)["later"]
    torch.manual_seed(5)
    assert torch.equal(later, torch.cat([torch.rand(4), torch.rand(4, device=device).cpu()]))


@DEVICES
def test_after_update_draws_the_same_numbers_in_all_processes(device: torch.device, tmp_path: Path) -> None:
    path = write_module_method(tmp_path, after="self.centre.normal_()")

    def draw_centre(seed: int, step: int, rank: int) -> Tensor:
        state = initial_state(replace(custom_method_spec(path, statistics=4), seed=seed), device, method_file=path)
        state.step = step
        seed_random_layers(seed, step, rank)
        train_step(state, [tuple(view.to(device) for view in noise_views(4))])
        return state.method.get_buffer("centre").cpu()

    usual = draw_centre(seed=0, step=0, rank=0)
    assert torch.equal(draw_centre(seed=0, step=0, rank=1), usual)
    assert not torch.equal(draw_centre(seed=0, step=1, rank=0), usual)
    assert not torch.equal(draw_centre(seed=1, step=0, rank=0), usual)


@pytest.mark.gpu
def test_the_generator_of_a_gpu_is_seeded_and_restored(tmp_path: Path) -> None:
    """Look at the generator itself, because the mock takes a GPU's random numbers from the CPU."""
    check = "assert torch.cuda.initial_seed() == torch.initial_seed() != 5"
    draw(write(tmp_path, DRAWS.replace("return", f"{check}; return")), GPU, earlier=5)
    assert torch.cuda.initial_seed() == 5


@pytest.mark.parametrize(
    ("used", "gathered"),
    [("batch.projections + batch.projections", 2), ("batch.predictions + batch.targets", 4)],
)
def test_only_what_is_used_is_gathered_and_only_once(used: str, gathered: int, tmp_path: Path) -> None:
    head = "from harness.methods import method\n@method(predictor=True, target='ema')\n"
    path = write(tmp_path, f"{head}def mine(batch):\n    return sum({used}).sum()\n")
    method = initial_state(custom_method_spec(path), method_file=path).method
    sent: list[Tensor] = []
    method.gather = lambda tensor: sent.append(tensor) or tensor
    method.loss(*noise_views(8))
    assert len(sent) == gathered


def test_terms_are_summed_and_logged_but_kept_scalars_are_only_logged(tmp_path: Path) -> None:
    terms = "{'projections': z.square().mean(), 'second': z.mean(), 'crops': sum(batch.projections[2:])}"
    source = DRAWS.replace("return z.square().mean()", f"batch.keep(size=z.abs().mean() + 1); return {terms}")
    path = write(tmp_path, source)
    state = initial_state(custom_method_spec(path, statistics=4), method_file=path)
    metrics = state.last_update_metrics(train_step(state, [noise_views(4), noise_views(4, 1)])[0])
    assert metrics["loss"] == pytest.approx(metrics["term_projections"] + metrics["term_second"])
    assert metrics["term_crops"] == 0
    assert metrics["term_size"] > 1


def test_editing_the_batch_in_place_changes_neither_the_labels_nor_other_outputs(tmp_path: Path) -> None:
    """Several processes edit gathered copies, so one process must not edit the originals."""
    head = "from harness.methods import method\n@method(predictor=False, target='stop_gradient', labels=True)\n"
    edits = "batch.labels.zero_(); batch.targets[0].zero_()"
    path = write(tmp_path, f"{head}def mine(batch):\n    {edits}\n    return batch.projections[0].square().sum()\n")
    method = initial_state(with_small_crops(custom_method_spec(path)), method_file=path).method
    labels = torch.arange(8)
    loss, outputs = method.loss(*noise_views(8), labels)
    assert torch.equal(labels, torch.arange(8))
    assert loss == outputs["projections"].square().sum() > 0


@DEVICES
def test_a_term_may_be_a_constant_tensor_of_zero(device: torch.device, tmp_path: Path) -> None:
    """A mask may be empty for the first time after hours of training."""
    source = DRAWS.replace("return z.square().mean()", "return {'all': z.square().mean(), 'rare': torch.tensor(0.0)}")
    path = write(tmp_path, source)
    state = initial_state(custom_method_spec(path), device, method_file=path)
    views = tuple(view.to(device) for view in noise_views(8))
    metrics = state.last_update_metrics(train_step(state, [views])[0])
    assert (metrics["term_all"], metrics["term_rare"]) == (metrics["loss"], 0)


@pytest.mark.parametrize("having", [0, 1])
def test_a_term_of_only_some_microbatches_is_named(having: int, tmp_path: Path) -> None:
    terms = f"{{'all': z.square().mean()}} | ({{'rare': z.mean()}} if len(z) == {4 + having} else {{}})"
    path = write(tmp_path, DRAWS.replace("return z.square().mean()", f"return {terms}"))
    state = initial_state(custom_method_spec(path, statistics=4), method_file=path)
    with raises_naming(CustomCodeError, "rare"):
        train_step(state, [noise_views(4), noise_views(5)])


@pytest.mark.slow
@pytest.mark.parametrize(("page", "name"), [("README.md", "my_loss.py"), ("docs/walkthrough.md", "uniform_byol.py")])
def test_a_documented_regulariser_trains_and_is_byol_without_its_weight(
    page: str, name: str, digits: Dataset, tmp_path: Path
) -> None:
    path = write_documented_method(page, name, tmp_path)
    spec = custom_method_spec(path)
    without = replace(spec, objective=replace(spec.objective, settings={"weight": 0.0}))
    weights = []
    for task in (start(pretrain_spec(BYOL), None, digits), start(without, path, digits), start(spec, path, digits)):
        take_steps(task, 0, STEPS)
        weights.append(task.state.method.state_dict())
    assert [bitwise_equal(found, weights[0]) for found in weights[1:]] == [True, False]
