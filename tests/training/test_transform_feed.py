"""Check the views that a custom transform gives to a training, and the worker processes that make them."""

import multiprocessing
import os
import random
import select
import shutil
import signal
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor
from torchvision.transforms.functional import normalize

from harness.core.errors import CustomCodeError
from harness.data.loading import transform_loader
from harness.data.readers.digits import read_digits
from harness.data.storage.beton import Beton, DamagedDatasetError
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution.transform_check import check_transform
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.pretraining import PretrainSpec
from harness.specs.transform_file import read_transform
from harness.training.batch_plan import BatchPlan
from harness.training.batches import TrainingBatch, TransformFeed
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import load_calibration_views
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import raises_naming
from tests.support.runs.small_pretrainings import BYOL, SIZE, pretrain_spec

IMPORTS = "import os, random, numpy, torch\nfrom torchvision import transforms as T\n"
# each channel of a view shows the draw of one generator
DRAWS = "torch.tensor([torch.rand(()), numpy.random.rand(), random.random()]).view(3, 1, 1).repeat(1, size, size)"
RANDOM = f"lambda image: {DRAWS}"
PLAIN = "T.Compose([T.Resize(size), T.ToTensor(), T.Normalize(MEAN, STD)])"


def write_transform(
    folder: Path, transform: str, constants: str = "", normalisation: Any = (IMAGENET_MEAN, IMAGENET_STD)
) -> tuple[PretrainSpec, Path]:
    file = folder / "mine.py"
    builder = f"def build_transform(size):\n    return {transform}"
    file.write_text(f"{IMPORTS}{constants}\n{builder}\nMEAN, STD = {normalisation}\n")
    spec = pretrain_spec(BYOL)
    views = replace(spec.data.views, transform=read_transform(file))
    return replace(spec, data=replace(spec.data, views=views)), file


def load(
    spec: PretrainSpec, file: Path, dataset: Dataset, plan: BatchPlan, first: int = 0, total: int = 2, threads: int = 1
) -> list[TrainingBatch]:
    with closing(TransformFeed(spec, file, dataset, Ranks(plan, None, CPU, threads))) as feed:
        return list(feed.batches(first, total))


def join_views(*batches: TrainingBatch) -> Tensor:
    """Return the views of all images, (images, views, 3, size, size)."""
    return torch.cat([torch.stack(views, dim=1) for batch in batches for views in batch.microbatches])


def test_views_have_imagenets_normalisation_and_the_label_of_their_image(tmp_path: Path, digits: Dataset) -> None:
    source = read_digits()
    spec, file = write_transform(
        tmp_path, "T.Compose([T.ToTensor(), T.Normalize(MEAN, STD)])", normalisation=(0.5, 0.25)
    )
    spec = replace(spec, data=replace(spec.data, image_size=len(source.image(0))), precision="float64")
    (batch,) = load(spec, file, digits, BatchPlan(8, 4), total=1)
    pixels = torch.stack([torch.tensor(source.image(number)) for number in batch.images.tolist()])
    expected = normalize(pixels.permute(0, 3, 1, 2).double() / 255, IMAGENET_MEAN, IMAGENET_STD)
    torch.testing.assert_close(join_views(batch), torch.stack([expected, expected], dim=1), atol=1e-5, rtol=0)
    assert [len(first) for first, _ in batch.microbatches] == [4, 4]
    assert batch.labels.tolist() == [source.labels[number] for number in batch.images.tolist()]


@pytest.mark.filterwarnings("ignore:This DataLoader will create")
def test_workers_ranks_accumulation_and_resuming_change_no_view(
    tmp_path: Path, digits: Dataset, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transform_loader, "usable_cores", lambda: 8)
    spec, file = write_transform(tmp_path, RANDOM)
    _, second = load(spec, file, digits, BatchPlan(4, 4))
    expected = join_views(second)
    assert torch.equal(join_views(*load(spec, file, digits, BatchPlan(4, 2), first=1, threads=3)), expected)
    # each rank has fewer images than workers
    halves = [load(spec, file, digits, BatchPlan(4, 4, 2, rank), first=1, threads=3)[0] for rank in range(2)]
    assert torch.equal(join_views(*halves), expected)


def test_every_seed_epoch_image_view_and_generator_has_other_random_numbers(tmp_path: Path, digits: Dataset) -> None:
    spec, file = write_transform(tmp_path, RANDOM)
    few = replace(digits, max_images=2)  # of the train and of the validation split
    batches = [batch for seed in (0, 1) for batch in load(replace(spec, seed=seed), file, few, BatchPlan(4, 4))]
    assert len({frozenset(batch.images.tolist()) for batch in batches}) == 1
    assert len(join_views(*batches).unique()) == 2 * 2 * 4 * 2 * 3


def test_the_generators_of_the_training_are_untouched(tmp_path: Path, digits: Dataset) -> None:
    def draw_after(work: bool) -> tuple[float, ...]:
        torch.manual_seed(1)
        np.random.seed(1)
        random.seed(1)
        if work:
            check_transform(spec, file, digits)
            load(spec, file, digits, BatchPlan(4, 4))
        return torch.rand(()).item(), np.random.rand(), random.random()

    spec, file = write_transform(tmp_path, RANDOM)
    assert draw_after(work=True) == draw_after(work=False)


def test_batch_norms_are_calibrated_on_the_views_of_the_transform(tmp_path: Path, digits: Dataset) -> None:
    spec, file = write_transform(tmp_path, "lambda image: torch.ones(3, size, size)")
    assert torch.equal(load_calibration_views(spec, digits, Ranks.join(8, 8), file), torch.ones(256, 3, SIZE, SIZE))


@pytest.mark.parametrize(
    ("transform", "constants", "names"),
    [
        ("T.Compose([T.Resize(24), T.ToTensor()])", "", [SIZE, "image_size=24"]),
        ("T.Resize(size)", "", ["Image", "ToTensor"]),
        ("T.Compose([T.Resize(size), T.PILToTensor()])", "", ["torch.uint8"]),
        ("T.Compose([T.Grayscale(), T.Resize(size), T.ToTensor()])", "", [(1, SIZE, SIZE)]),
        ("lambda image: [torch.zeros(3, n, n) for n in (size, size, 8, 8, 8)]", "", [(SIZE, 8), (2, 3)]),
        (f"lambda image: [{DRAWS}]", "", [1, 2]),
        (f"[{PLAIN}, {PLAIN}]", "", ["list"]),
        ("lambda image: missing", "", ["line 5", "NameError"]),
        ("T.RandomCrop(1000)", "", ["ValueError"]),
        (f"lambda image: {DRAWS} / 0", "", ["NaN"]),
        (f"lambda image: {DRAWS} * own.random()", "own = numpy.random.default_rng(0)", ["seed"]),
    ],
)
def test_the_check_names_a_mistake(
    transform: str, constants: str, names: list[object], tmp_path: Path, digits: Dataset
) -> None:
    spec, file = write_transform(tmp_path, transform, constants)
    with raises_naming(CustomCodeError, file, *names):
        check_transform(spec, file, digits)


def test_an_error_in_a_worker_names_its_line_and_stops_the_workers(tmp_path: Path, digits: Dataset) -> None:
    spec, file = write_transform(tmp_path, "lambda image: 1 / 0")
    before = set(multiprocessing.active_children())
    with raises_naming(CustomCodeError, file, "line 5", "ZeroDivisionError") as raised:
        load(spec, file, digits, BatchPlan(4, 4))
    assert "\n" not in str(raised.value)
    assert set(multiprocessing.active_children()) <= before


def test_a_damaged_image_is_reported_with_its_file(tmp_path: Path, data: Path) -> None:
    shutil.copytree(data / "digits", tmp_path / "digits")
    dataset = open_dataset("digits", tmp_path)
    path = dataset.beton_path("train")
    content = np.fromfile(path, np.uint8)
    content[Beton(path).starts] ^= 1
    content.tofile(path)
    with pytest.raises(DamagedDatasetError) as raised:
        load(*write_transform(tmp_path, RANDOM), dataset, BatchPlan(4, 4))
    assert raised.value.path == path


def test_closing_a_feed_early_stops_its_workers(tmp_path: Path, digits: Dataset) -> None:
    before = set(multiprocessing.active_children())
    with closing(TransformFeed(*write_transform(tmp_path, RANDOM), digits, Ranks.join(4, 4))) as feed:
        batches = feed.batches(0, 100)
        next(batches)
        (worker,) = set(multiprocessing.active_children()) - before
        assert os.getpgid(worker.pid) != os.getpgid(0), "Ctrl-C must reach only the training"
    assert not worker.is_alive()


def test_a_busy_worker_ends_with_a_killed_training(tmp_path: Path, digits: Dataset) -> None:
    """The pipe stands for Ray's sockets, which stay open as long as any process that has inherited them lives."""
    reading, writing = os.pipe()
    spec, file = write_transform(tmp_path, f"lambda image: (os.write({writing}, b'x'), time.sleep(100))", "import time")
    training = multiprocessing.get_context("fork").Process(target=load, args=(spec, file, digits, BatchPlan(4, 4)))
    training.start()
    os.close(writing)
    with open(reading, "rb", buffering=0) as pipe:
        assert pipe.read(1) == b"x"
        os.kill(training.pid, signal.SIGKILL)
        assert select.select([pipe], [], [], 60)[0]
        assert pipe.read(1) == b""
    training.join()


@pytest.mark.soak
def test_spawned_workers_make_the_same_views(tmp_path: Path, digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    spec, file = write_transform(tmp_path, RANDOM)
    expected = join_views(*load(spec, file, digits, BatchPlan(4, 4)))
    monkeypatch.setattr(transform_loader, "START_METHOD", "spawn")
    assert torch.equal(join_views(*load(spec, file, digits, BatchPlan(4, 4))), expected)


@pytest.mark.gpu
def test_a_gpu_gets_the_same_views_without_waiting(tmp_path: Path, digits: Dataset) -> None:
    spec, file = write_transform(tmp_path, RANDOM)
    expected = load(spec, file, digits, BatchPlan(8, 4))
    with closing(TransformFeed(spec, file, digits, Ranks(BatchPlan(8, 4), None, GPU, 2))) as feed, forbid_host_waits():
        batches = list(feed.batches(0, 2))
    assert torch.equal(join_views(*batches).cpu(), join_views(*expected))
    assert torch.equal(batches[1].labels.cpu(), expected[1].labels)
    for view in batches[1].microbatches[1]:
        assert view.device == GPU
        assert view.is_contiguous(memory_format=torch.channels_last), "the compiled networks expect this layout"
