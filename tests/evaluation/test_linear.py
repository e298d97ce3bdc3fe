"""Test linear evaluation: classifiers against plain torch, scores against scikit-learn, access to the test split."""

import copy
import json
import math
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from sklearn.datasets import load_digits
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import top_k_accuracy_score
from torch import Tensor, nn

from harness.config.expansion.expand import expand_table
from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import draw_view_params
from harness.data.loading.sampler import ShuffledEpochs
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import classification
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.seal import Seal, SealError, Selection
from harness.models.encoder import Encoder
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.training import loop
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks
from tests.support.centre_features import reference_features

PROTOCOLS: dict[str, dict[str, Any]] = {
    "plain": {},
    "clipped": {"logit_clip": 2.0},
    "penalised": {"logit_penalty": 0.05},
    "both": {"logit_clip": 2.0, "logit_penalty": 0.05},
}


class Silent:
    """An observer that stores the reported metrics and ignores all other messages."""

    def __init__(self) -> None:
        self.reports: list[dict[str, float]] = []

    def resumed(self, step: int) -> None:
        """Ignore the message that a run was resumed."""

    def report(self, step: int, metrics: dict[str, float]) -> None:
        self.reports.append(metrics)

    def progress(self, progress: loop.TrainingProgress) -> None:
        """Ignore a message about the progress."""

    def stopping(self) -> bool:
        return False


class ShiftedPixels(Encoder):
    """An encoder whose features are the pixels of the first channel, plus a constant."""

    features = 256

    def __init__(self, offset: float) -> None:
        super().__init__()
        self.offset = offset

    def forward(self, x: Tensor) -> Tensor:
        return x[:, 0].flatten(1) + self.offset


def encoder() -> ResNet:
    """Return a random encoder with running statistics that differ from the initial ones."""
    torch.manual_seed(0)
    made = ResNet("resnet_tiny")
    for name, buffer in made.named_buffers():
        buffer.uniform_(0.5, 1.5) if name.endswith("var") else buffer.normal_(0, 0.1)
    return made


def begun(spec: LinearSpec, digits: Dataset) -> LinearProbe:
    """Return an evaluation before its first update."""
    return LinearProbe(spec, encoder(), digits, Ranks.split(spec.batch_size))


@pytest.fixture
def trained(spec: LinearSpec, digits: Dataset, tmp_path: Path) -> Iterator[LinearProbe]:
    """Return an evaluation after all of its updates."""
    task = begun(spec, digits)
    run(task, tmp_path / "checkpoints")
    yield task
    task.close()


def run(task: LinearProbe, folder: Path) -> Silent:
    """Make all updates of an evaluation, and return the observer that has stored its metrics."""
    observer = Silent()
    loop.train_to_end(
        loop.Training(
            task,
            checkpoints=Checkpoints(folder),
            observer=observer,
            cadence=loop.Cadence(),
            ranks=task.ranks,
        )
    )
    return observer


def written_out(logits: Tensor, labels: Tensor, logit_clip: float = math.inf, logit_penalty: float = 0.0) -> Tensor:
    """Return Table 7's loss from its definition: cross-entropy of clipped logits, and a penalty on their squares."""
    clipped = logits
    if math.isfinite(logit_clip):
        rise = torch.exp(logits / logit_clip)
        fall = torch.exp(-logits / logit_clip)
        clipped = logit_clip * (rise - fall) / (rise + fall)
    likelihood = torch.log(torch.exp(clipped).sum(1)) - clipped[torch.arange(len(labels)), labels]
    return likelihood.mean() + logit_penalty * (clipped**2).sum() / clipped.numel()


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_heads_trained_together_equal_separate_runs(spec: LinearSpec, digits: Dataset, protocol: str) -> None:
    """Check that five classifiers trained together equal five that are trained separately in plain torch.

    Each classifier has its own learning rate lr, and is trained with Nesterov momentum and a cosine schedule that
    starts at lr * batch / 256.
    """
    spec = replace(spec, **PROTOCOLS[protocol])
    together = begun(spec, digits)
    together.close()
    generator = torch.Generator().manual_seed(1)
    batches = [
        (torch.randn(128, 64, generator=generator), torch.randint(0, 10, (128,), generator=generator))
        for _ in range(together.total)
    ]
    initial = copy.deepcopy(together.heads[0].state_dict())
    for step, batch in enumerate(batches):
        together.update(step, batch)
    for rate, head in zip(spec.learning_rates, together.heads, strict=True):
        alone = nn.Linear(64, 10)
        alone.load_state_dict(initial)
        optimizer = torch.optim.SGD(alone.parameters(), momentum=0.9, nesterov=True)
        for step, (features, labels) in enumerate(batches):
            for group in optimizer.param_groups:
                group["lr"] = rate * 128 / 256 * (math.cos(math.pi * step / len(batches)) + 1) / 2
            optimizer.zero_grad()
            written_out(alone(features), labels, **PROTOCOLS[protocol]).backward()
            optimizer.step()
        torch.testing.assert_close(head.weight, alone.weight, rtol=1e-10, atol=1e-12)
        torch.testing.assert_close(head.bias, alone.bias, rtol=1e-10, atol=1e-12)


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize(("name", "decay"), [("lars", 0.0), ("sgd", 0.01)])
def test_the_probes_of_other_methods(spec: LinearSpec, digits: Dataset, name: Any, decay: float) -> None:
    """Compare SimSiam's LARS, which scales the bias too, with timm's, and a weight decay with torch's SGD."""
    lars = pytest.importorskip("timm.optim").Lars
    task = begun(replace(spec, optimizer=name, weight_decay=decay, learning_rates=(2.0,)), digits)
    task.close()
    alone = copy.deepcopy(task.heads[0])
    optimizer = (
        lars(alone.parameters(), momentum=0.9, eps=0.0, always_adapt=True)
        if name == "lars"
        else torch.optim.SGD(alone.parameters(), momentum=0.9, nesterov=True, weight_decay=decay)
    )
    for step in range(4):
        features = torch.randn(128, 64)
        labels = torch.randint(0, 10, (128,))
        task.update(step, (features, labels))
        optimizer.param_groups[0]["lr"] = (math.cos(math.pi * step / task.total) + 1) / 2
        optimizer.zero_grad()
        written_out(alone(features), labels).backward()
        optimizer.step()
    torch.testing.assert_close(task.heads[0].state_dict(), alone.state_dict(), rtol=1e-10, atol=1e-12)


@pytest.mark.soak
def test_heads_reach_the_accuracy_of_logistic_regression(spec: LinearSpec, digits: Dataset) -> None:
    """Check that classifiers trained on pixels are at most 0.5 percentage points less accurate than scikit-learn's."""
    task = begun(replace(spec, epochs=80), digits)
    task.close()
    pixels, labels = load_digits(return_X_y=True)
    parts = {split: digits.image_numbers(split) for split in ("train", "valid", "test")}
    features = torch.from_numpy(pixels / 16).float()
    truth = torch.from_numpy(labels)
    stream = ShuffledEpochs(len(parts["train"]), seed=0)
    for step in range(task.total):
        rows = parts["train"][stream.locate(np.arange(128 * step, 128 * (step + 1)))[1]]
        task.update(step, (features[rows], truth[rows]))

    def top1(split: str) -> list[float]:
        with torch.no_grad():
            logits = torch.stack([head(features[parts[split]]) for head in task.heads])
        return [
            100 * float(each.double().mean()) for each in classification.top_k_hits(logits, truth[parts[split]])[..., 0]
        ]

    theirs = [
        LogisticRegression(alpha=1 / strength, max_iter=2000).fit(pixels[parts["train"]] / 16, labels[parts["train"]])
        for strength in (0.1, 1.0, 10.0, 100.0)
    ]
    best = max(theirs, key=lambda model: model.score(pixels[parts["valid"]] / 16, labels[parts["valid"]]))
    ours = top1("test")[int(np.argmax(top1("valid")))]
    assert ours >= 100 * best.score(pixels[parts["test"]] / 16, labels[parts["test"]]) - 0.5


def test_heads_start_with_equal_weights(spec: LinearSpec, digits: Dataset) -> None:
    """Check that all classifiers start with the same weights, which depend on the seed."""
    one = begun(spec, digits)
    again = begun(replace(spec, seed=spec.seed + 1), digits)
    for task in (one, again):
        task.close()
        assert all(torch.equal(head.weight, task.heads[0].weight) for head in task.heads)
    assert not torch.equal(one.heads[0].weight, again.heads[0].weight)


@pytest.mark.parametrize("changed", [False, True])
def test_the_training_views(digits: Dataset, changed: bool) -> None:
    """Check the training views, both with crops and flips only and with all augmentations of pretraining."""
    table, cell = ("7", "r50x1_aug") if changed else ("5b", "byol")
    cell_seed = expand_table(table, "laptop", 1, cell).cell_seeds[0]
    assert isinstance(cell_seed.evaluation, LinearSpec)
    assert isinstance(cell_seed.encoder, PretrainSpec)
    task = begun(cell_seed.evaluation, digits)
    features, labels = next(task.feed(0))
    task.close()
    spec, pretraining = cell_seed.evaluation, cell_seed.encoder.data.views.first
    view = replace(pretraining, crop_scale=spec.data.crop_scale, flip_prob=spec.data.flip_prob)
    if not changed:
        view = replace(view, color_jitter_prob=0.0, grayscale_prob=0.0, blur_prob=0.0, solarize_prob=0.0)
    indices = digits.positions("train")
    beton = Beton(digits.beton_path("train"))
    epoch, offsets = ShuffledEpochs(len(indices), spec.seed).locate(np.arange(spec.batch_size))
    chosen = indices[offsets]
    pixels = torch.from_numpy(beton.pixels(chosen))
    sides = {
        name: np.full(spec.batch_size, side) for name, side in zip(("height", "width"), pixels.shape[1:3], strict=True)
    }
    draws = draw_view_params(view, seed=spec.seed, epoch=epoch, index=chosen, view_number=0, **sides)
    assert bool(draws.jitter.any()) == changed
    crops = crop_and_resize(pixels, draws, spec.data.image_size)
    views = augment.make_views(crops, draws, digits.mean, digits.std)
    assert torch.equal(labels, torch.from_numpy(beton.labels[chosen]))
    torch.testing.assert_close(features, encoder().eval()(views).detach(), rtol=1e-5, atol=1e-5)


def test_the_precision_of_features() -> None:
    """Check that features are computed in the requested precision, and returned in float32."""
    net = encoder().eval()
    view = torch.randn(8, 3, 16, 16, generator=torch.Generator().manual_seed(0))
    exact = prepare_for_inference(net, view.device, "float32")(view)
    seen: set[torch.dtype] = set()
    net.conv1.register_forward_hook(lambda _module, _given, out: seen.add(out.dtype))
    features = prepare_for_inference(net, view.device, "bfloat16")(view)
    assert seen == {torch.bfloat16}
    assert features.dtype == torch.float32
    assert not torch.equal(features, exact)
    torch.testing.assert_close(features, exact, rtol=0.05, atol=0.05 * float(exact.abs().max()))


def test_the_validation_split_chooses_and_the_test_split_scores(
    trained: LinearProbe, digits: Dataset, tmp_path: Path
) -> None:
    """Check that the classifier with the best accuracy on `valid` is chosen, and its accuracy on `test` is reported."""
    accuracy: dict[str, list[tuple[float, float]]] = {}
    for split in ("valid", "test"):
        features, labels = reference_features(split, digits, encoder(), trained.spec.data.image_size)
        logits = [head(features).detach().numpy() for head in trained.heads]
        accuracy[split] = []
        for one in logits:
            top1 = 100 * float(top_k_accuracy_score(labels, one, k=1, labels=range(10)))
            top5 = 100 * float(top_k_accuracy_score(labels, one, k=5, labels=range(10)))
            accuracy[split].append((top1, top5))
    scores = trained.score(Seal(tmp_path))
    best = max(range(5), key=lambda i: (accuracy["valid"][i][0], -i))
    assert scores.selection["scores"] == pytest.approx([top1 for top1, _ in accuracy["valid"]])
    assert scores.selection["chosen"] == f"learning_rate={trained.spec.learning_rates[best]}"
    assert scores.results == {
        "linear_imagenet.top1": pytest.approx(accuracy["test"][best][0]),
        "linear_imagenet.top5": pytest.approx(accuracy["test"][best][1]),
    }


def test_the_test_split_is_opened_only_after_the_choice(
    trained: LinearProbe, digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[tuple[str, bool]] = []

    class Spy(classification.Loader):
        def __init__(self, beton: Path, *rest: Any) -> None:
            opened.append((beton.name, (tmp_path / "selection.json").exists()))
            super().__init__(beton, *rest)

    monkeypatch.setattr(classification, "Loader", Spy)
    trained.score(Seal(tmp_path))
    assert opened == [("train.beton", False), ("test.beton", True)]


def test_another_recorded_choice_keeps_the_test_split_closed(
    trained: LinearProbe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the test split is not read if `selection.json` belongs to a run with other classifiers."""
    Seal(tmp_path).record(Selection(metric="m.top1", candidates=("x",), scores=(1.0,)))
    opened: list[str] = []

    class Spy(classification.Loader):
        def __init__(self, beton: Path, *rest: Any) -> None:
            opened.append(beton.name)
            super().__init__(beton, *rest)

    monkeypatch.setattr(classification, "Loader", Spy)
    with pytest.raises(SealError):
        trained.score(Seal(tmp_path))
    assert opened == ["train.beton"]


@pytest.mark.slow
def test_a_batch_norm_reveals_features_that_differ_only_slightly(
    spec: LinearSpec, digits: Dataset, tmp_path: Path
) -> None:
    """Check on pixels behind a large offset, as in a ViT, that the probe then learns as well as from the pixels."""
    scores = {}
    for offset, batch_norm in ((0.0, True), (100.0, True), (100.0, False)):
        changed = replace(spec, epochs=15, batch_norm=batch_norm)
        with closing(LinearProbe(changed, ShiftedPixels(offset), digits, Ranks.split(spec.batch_size))) as probe:
            run(probe, tmp_path / f"{offset}-{batch_norm}")
            scores[offset, batch_norm] = probe._score_heads("valid", probe.heads)[-1]["top1"]
    assert scores[100.0, True] == pytest.approx(scores[0.0, True], abs=1)
    assert scores[100.0, True] > scores[100.0, False] + 20


@pytest.mark.parametrize("batch_norm", [False, True])
def test_a_resumed_evaluation_gives_the_same_results(
    spec: LinearSpec, digits: Dataset, tmp_path: Path, batch_norm: bool
) -> None:
    spec = replace(spec, batch_norm=batch_norm)
    first = begun(spec, digits)
    again = begun(spec, digits)
    run(first, tmp_path / "checkpoints")
    before = first.score(Seal(tmp_path))
    run(again, tmp_path / "checkpoints")
    assert again.score(Seal(tmp_path)) == before
    first.close()
    again.close()


def test_the_encoder_is_frozen(spec: LinearSpec, digits: Dataset, tmp_path: Path) -> None:
    """Check that the encoder is always in eval mode, and that its weights and running statistics never change."""
    task = begun(spec, digits)
    before = {name: value.clone() for name, value in task.encoder.state_dict().items()}
    modes: set[bool] = set()
    task.encoder.register_forward_hook(lambda module, *_: modes.update(m.training for m in module.modules()))
    run(task, tmp_path / "checkpoints")
    task.score(Seal(tmp_path))
    task.close()
    assert modes == {False}
    after = task.encoder.state_dict()
    assert before.keys() == after.keys()
    assert all(torch.equal(before[name], after[name]) for name in before)
    assert not any(parameter.requires_grad for parameter in task.encoder.parameters())


def test_a_diverged_head_does_not_affect_the_others(spec: LinearSpec, digits: Dataset, tmp_path: Path) -> None:
    """Check that a diverged classifier is left out of reports, scores 0 and is not chosen."""
    task = begun(replace(spec, learning_rates=(1e38, 0.1)), digits)
    observer = run(task, tmp_path / "checkpoints")
    assert not torch.isfinite(task.heads[0].weight).all()
    assert torch.isfinite(task.heads[1].weight).all()
    assert all(math.isfinite(report["linear.loss"]) for report in observer.reports)
    scores = task.score(Seal(tmp_path))
    assert scores.selection["chosen"] == "learning_rate=0.1"
    assert json.loads((tmp_path / "selection.json").read_text())["scores"][0] == 0
    task.close()


def test_the_evaluation_diverges_if_all_heads_do(spec: LinearSpec, digits: Dataset, tmp_path: Path) -> None:
    task = begun(replace(spec, learning_rates=(1e38, 2e38)), digits)
    with pytest.raises(loop.Diverged) as end:
        run(task, tmp_path / "checkpoints")
    task.close()
    assert 1 <= end.value.step <= task.total
    assert str(end.value.step) in str(end.value)
