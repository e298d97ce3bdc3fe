"""Measure one data loader in its own process, with `python bench/loader_peers.py SYSTEM SAMPLE FOLDER`.

The process uses the CPU cores on which it was started, with one thread or worker process for each core. After a
warm-up, the process prints `ready`. Each line on stdin starts a round of measurements. The result of a round is printed
as a line of JSON: the number of images, the wall time, and the CPU seconds of the process and its workers. The script
is started by bench/loader.py. All data loaders get the same images in the same order, in batches of 64.
"""

import ctypes
import ctypes.util
import io
import json
import math
import multiprocessing
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import numpy as np
import pyarrow.parquet as pq
import torch
import yaml
from numpy.typing import NDArray
from PIL import Image
from torch import Tensor
from torch.utils.data import DataLoader, Dataset
from torchvision import transforms as v1
from torchvision.io import ImageReadMode, decode_jpeg
from torchvision.transforms import InterpolationMode, v2

from harness.data.augmentation.augment import make_views
from harness.data.augmentation.random_params import ASPECT_RATIO_RANGE, ViewParams, draw_view_params
from harness.data.loading.loader import Loader
from harness.data.storage.beton import Sample as StoredSample
from harness.data.storage.beton import write_beton
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.specs.views import ViewSpec

ROOT = Path(__file__).resolve().parents[1]
BATCH = 64
SIZE = 224
BLUR_TAPS = 23
# number of batches for each core: 256 images, enough to read the 250 images of the usual sample once
BATCHES_PER_CORE = 4
MIN_ROUND_S = 2.0  # a round of measurements takes at least this many seconds
# constants of turbojpeg.h: RGB pixels, and the exact DCT, which Pillow and torchvision use too
TJPF_RGB, TJFLAG_ACCURATEDCT = 0, 4096

Views = Sequence[Any]  # a batch: the first views of all images, followed by their second views
TABLE_6_VIEWS = tuple(
    ViewSpec(**{name: tuple(value) if isinstance(value, list) else value for name, value in column.items()})
    for column in yaml.safe_load((ROOT / "experiments" / "views" / "byol.yaml").read_text()).values()
)


class MeasuredLoader(Protocol):
    """A data loader to be measured, which yields batches with two views of each image."""

    def batches(self, order: NDArray[np.int64]) -> Iterator[Views]:
        """Yield the two views of every image in `order` once, in batches of 64 images."""


class HarnessLoader:
    """This project's data loader: it reads the original JPEGs from a .beton file and computes the views on the CPU."""

    def __init__(
        self, files: list[bytes], folder: Path, cores: int, complete: bool, style: ViewStyle = PAPER_STYLE
    ) -> None:
        self._style = style
        self._images = len(files)
        self._cores = cores
        self._complete = complete
        sizes = [Image.open(io.BytesIO(file)).size for file in files]
        samples = (
            StoredSample(image=file, target=b"", label=0, index=number, height=height, width=width)
            for number, (file, (width, height)) in enumerate(zip(files, sizes, strict=True))
        )
        beton = folder / "ours.beton"
        write_beton(beton, "jpeg", samples, len(files))
        self._loader = Loader(beton, BATCH, SIZE, threads=cores)

    def batches(self, order: NDArray[np.int64]) -> Iterator[Views]:
        """Yield the cropped views of all images, with colour operations applied if `complete` is set."""
        for batch in self._loader.batches(order, self._draws):
            if self._complete:
                pairs = zip(batch.crops, batch.view_params, strict=True)
                yield tuple(
                    make_views(crops, drawn, IMAGENET_MEAN, IMAGENET_STD, self._cores) for crops, drawn in pairs
                )
            else:
                yield batch.crops

    def _draws(self, offset: range, index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams, ...]:
        epoch = np.asarray(offset) // self._images
        return tuple(
            draw_view_params(
                view,
                seed=0,
                epoch=epoch,
                index=index,
                view_number=number,
                height=height,
                width=width,
                style=self._style,
            )
            for number, view in enumerate(TABLE_6_VIEWS)
        )


class DecodeOnlyLoader:
    """Decodes JPEGs with libjpeg-turbo and does nothing else; each thread decodes into a single buffer."""

    def __init__(self, files: list[bytes], cores: int) -> None:
        self._files = files
        self._sizes = [Image.open(io.BytesIO(file)).size for file in files]
        self._library = ctypes.CDLL(ctypes.util.find_library("turbojpeg"))
        self._library.tjInitDecompress.restype = ctypes.c_void_p
        self._own = threading.local()
        self._pool = ThreadPoolExecutor(cores, initializer=self._prepare)

    def batches(self, order: NDArray[np.int64]) -> Iterator[Views]:
        """Yield the positions of the decoded images instead of views, because this loader only decodes."""
        for part in self._pool.map(self._decode, np.split(order, len(order) // BATCH)):
            yield (part,)

    def _prepare(self) -> None:
        self._own.handle = ctypes.c_void_p(self._library.tjInitDecompress())
        self._own.pixels = ctypes.create_string_buffer(3 * max(width * height for width, height in self._sizes))

    def _decode(self, part: NDArray[np.int64]) -> NDArray[np.int64]:
        handle, pixels = self._own.handle, self._own.pixels
        for position in part:
            file, (width, height) = self._files[position], self._sizes[position]
            size = ctypes.c_ulong(len(file))
            if self._library.tjDecompress2(handle, file, size, pixels, width, 0, height, TJPF_RGB, TJFLAG_ACCURATEDCT):
                raise RuntimeError(f"image {position} of the sample does not decode")
        return part


class TorchLoader:
    """Runs a transform of single images in torch's DataLoader, with one worker process for each core.

    If there is only one core, the transform runs in the main process.
    """

    def __init__(self, samples: Sequence[Any], transform: Callable[[Any], Any], cores: int) -> None:
        self._order: list[int] = []
        workers = cores if cores > 1 else 0
        self._loader = DataLoader(
            InMemoryFiles(samples, transform),
            BATCH,
            sampler=self._order,
            num_workers=workers,
            persistent_workers=workers > 0,
        )

    def batches(self, order: NDArray[np.int64]) -> Iterator[Views]:
        """Yield both views of every image, collated to batches."""
        self._order[:] = order.tolist()
        yield from self._loader


class InMemoryFiles(Dataset):
    """A dataset that keeps image files in memory and applies a transform to each file."""

    def __init__(self, samples: Sequence[Any], transform: Callable[[Any], Any]) -> None:
        self.samples = samples
        self.transform = transform

    def __len__(self) -> int:
        return len(self.samples)

    def __getitem__(self, position: int) -> Any:
        return self.transform(self.samples[position])


class TwoViews:
    """A transform that decodes an image once and makes two views of it."""

    def __init__(self, decode: Callable[[Any], Any], first: Callable[[Any], Any], second: Callable[[Any], Any]) -> None:
        self.decode = decode
        self.views = first, second

    def __call__(self, file: Any) -> list[Any]:
        """Return two views of the image in a file."""
        image = self.decode(file)
        return [view(image) for view in self.views]


def decode_with_pillow(file: bytes) -> Image.Image:
    """Return the image in a file, decoded by Pillow."""
    return Image.open(io.BytesIO(file)).convert("RGB")


def decode_with_torchvision(file: Tensor) -> Tensor:
    """Return the image in a file, decoded by torchvision."""
    return decode_jpeg(file, mode=ImageReadMode.RGB)


def crop_and_flip(library: Any, view: ViewSpec, **options: Any) -> list[Any]:
    """Return the transforms that crop and flip, from version 1 or 2 of torchvision's transforms."""
    crop = library.RandomResizedCrop(
        SIZE, scale=view.crop_scale, ratio=ASPECT_RATIO_RANGE, interpolation=InterpolationMode.BICUBIC, **options
    )
    return [crop, library.RandomHorizontalFlip(view.flip_prob)]


def table_6_transforms(library: Any, view: ViewSpec, **options: Any) -> list[Any]:
    """Return torchvision's operations for one of the two views in Table 6, with a blur of 23 x 23 pixels."""
    jitter = library.ColorJitter(view.brightness, view.contrast, view.saturation, view.hue)
    return [
        *crop_and_flip(library, view, **options),
        library.RandomApply([jitter], p=view.color_jitter_prob),
        library.RandomGrayscale(view.grayscale_prob),
        library.RandomApply([library.GaussianBlur(BLUR_TAPS, view.blur_sigma)], p=view.blur_prob),
        library.RandomSolarize(128, view.solarize_prob),
    ]


def torchvision_v1(files: list[bytes], cores: int, complete: bool) -> TorchLoader:
    """Return a loader with Pillow images and version 1 of torchvision's transforms."""
    if complete:
        end = [v1.ToTensor(), v1.Normalize(IMAGENET_MEAN, IMAGENET_STD)]
        views = [v1.Compose([*table_6_transforms(v1, view), *end]) for view in TABLE_6_VIEWS]
    else:
        views = [v1.Compose([*crop_and_flip(v1, view), np.asarray]) for view in TABLE_6_VIEWS]
    return TorchLoader(files, TwoViews(decode_with_pillow, *views), cores)


def torchvision_v2(files: list[bytes], cores: int, complete: bool) -> TorchLoader:
    """Return a loader that applies version 2 of torchvision's transforms to uint8 tensors, their fastest input.

    The cropped images keep the memory layout NCHW.
    """
    if complete:
        end = [v2.ToDtype(torch.float32, scale=True), v2.Normalize(IMAGENET_MEAN, IMAGENET_STD)]
        views = [v2.Compose([*table_6_transforms(v2, view, antialias=True), *end]) for view in TABLE_6_VIEWS]
    else:
        views = [v2.Compose(crop_and_flip(v2, view, antialias=True)) for view in TABLE_6_VIEWS]
    samples = [torch.frombuffer(bytearray(file), dtype=torch.uint8) for file in files]
    return TorchLoader(samples, TwoViews(decode_with_torchvision, *views), cores)


def lightly(files: list[bytes], cores: int) -> TorchLoader:
    """Return a loader with lightly's own transform, whose default settings are the numbers of Table 6."""
    from lightly.transforms import BYOLTransform  # noqa: PLC0415 - not a dependency of the project

    transform = BYOLTransform()
    return TorchLoader(files, lambda file: transform(decode_with_pillow(file)), cores)


class FfcvLoader:
    """FFCV with its default settings, which compress JPEGs again at quality 90 and decode them once for each view."""

    def __init__(self, files: list[bytes], folder: Path, cores: int) -> None:
        from ffcv.fields import RGBImageField  # noqa: PLC0415 - slow to import, not always installed
        from ffcv.fields.rgb_image import RandomResizedCropRGBImageDecoder  # noqa: PLC0415
        from ffcv.loader import Loader as Reader  # noqa: PLC0415
        from ffcv.loader import OrderOption  # noqa: PLC0415
        from ffcv.pipeline import PipelineSpec  # noqa: PLC0415
        from ffcv.transforms import RandomHorizontalFlip, ToTensor  # noqa: PLC0415
        from ffcv.writer import DatasetWriter  # noqa: PLC0415

        beton = str(folder / "ffcv.beton")
        images = InMemoryFiles(files, lambda file: (np.asarray(decode_with_pillow(file)),))
        DatasetWriter(beton, {"image": RGBImageField("jpg")}, num_workers=1).from_indexed_dataset(images)
        pipelines = {
            f"view{number}": PipelineSpec(
                "image",
                RandomResizedCropRGBImageDecoder((SIZE, SIZE), view.crop_scale, ASPECT_RATIO_RANGE),
                [RandomHorizontalFlip(view.flip_prob), ToTensor()],
            )
            for number, view in enumerate(TABLE_6_VIEWS)
        }
        self._loader = Reader(beton, BATCH, cores, order=OrderOption.SEQUENTIAL, pipelines={**pipelines, "image": None})

    def batches(self, order: NDArray[np.int64]) -> Iterator[Views]:
        """Yield the cropped views in the memory layout NHWC."""
        self._loader.traversal_order.indices = self._loader.first_traversal_order = order.astype(np.uint64)
        yield from self._loader


LOADERS: dict[str, Callable[[list[bytes], Path, int], MeasuredLoader]] = {
    "decode": lambda files, _, cores: DecodeOnlyLoader(files, cores),
    "ours-crops": lambda files, folder, cores: HarnessLoader(files, folder, cores, complete=False),
    "torchvision-v1-crops": lambda files, _, cores: torchvision_v1(files, cores, complete=False),
    "torchvision-v2-crops": lambda files, _, cores: torchvision_v2(files, cores, complete=False),
    "ffcv-crops": FfcvLoader,
    "ours": lambda files, folder, cores: HarnessLoader(files, folder, cores, complete=True),
    "ours-torchvision-bilinear": partial(HarnessLoader, complete=True, style=ViewStyle("torchvision", "bilinear")),
    "ours-torchvision-bicubic": partial(HarnessLoader, complete=True, style=ViewStyle("torchvision", "bicubic")),
    "torchvision-v1": lambda files, _, cores: torchvision_v1(files, cores, complete=True),
    "torchvision-v2": lambda files, _, cores: torchvision_v2(files, cores, complete=True),
    "lightly": lambda files, _, cores: lightly(files, cores),
}


def measure_round(system: MeasuredLoader, order: NDArray[np.int64]) -> dict[str, float]:
    """Measure the wall time and CPU time that a data loader needs to deliver the images in `order`."""
    wall = time.perf_counter()
    cpu = cpu_seconds()
    images = sum(len(pair[0]) for pair in system.batches(order))
    if images != len(order):
        raise RuntimeError(f"the data loader returned {images} images instead of {len(order)}")
    return {"images": images, "wall": time.perf_counter() - wall, "cpu": cpu_seconds() - cpu}


def cpu_seconds() -> float:
    """Return the CPU time of this process with all its threads and worker processes."""
    ticks = 0
    for worker in multiprocessing.active_children():
        fields = Path(f"/proc/{worker.pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])  # the CPU time of a worker process in user mode and in the kernel
    return time.process_time() + ticks / os.sysconf("SC_CLK_TCK")


def check_views(pair: Views, crops_only: bool) -> None:
    """Raise an error if a data loader does not deliver two views with the expected shape and type."""
    forms = [(tuple(view.shape), view.dtype) for view in pair]
    shapes = [(BATCH, SIZE, SIZE, 3), (BATCH, 3, SIZE, SIZE)] if crops_only else [(BATCH, 3, SIZE, SIZE)]
    dtype = torch.uint8 if crops_only else torch.float32
    if len(forms) != 2 or any(shape not in shapes or kind != dtype for shape, kind in forms):
        raise RuntimeError(f"batches are {forms}")


def main() -> None:
    """Warm up the data loader, then measure its speed each time a line arrives on stdin."""
    name = sys.argv[1]
    sample = sys.argv[2]
    folder = Path(sys.argv[3])
    replies = os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)  # send the output of libraries to stderr, because stdout carries the results
    # Python's default, forkserver, pickles each dataset. That fails for lambdas, and for hundreds of tensors.
    multiprocessing.set_start_method("fork")
    cores = len(os.sched_getaffinity(0))
    torch.set_num_threads(cores)
    files = [image["bytes"] for image in pq.read_table(sample, columns=["image"])["image"].to_pylist()]
    once = np.random.default_rng(0).permutation(BATCHES_PER_CORE * BATCH * cores) % len(files)
    system = LOADERS[name](files, folder, cores)
    for pair in system.batches(once):  # these batches are not measured: they compile functions and fill caches
        if name != "decode":
            check_views(pair, name.endswith("-crops"))
    passes = math.ceil(MIN_ROUND_S / measure_round(system, once)["wall"])
    print("ready", file=replies)
    for _ in sys.stdin:
        print(json.dumps(measure_round(system, np.tile(once, passes))), file=replies)


if __name__ == "__main__":
    main()
