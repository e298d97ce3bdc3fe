"""Load the views of a custom transform in the worker processes of torch's DataLoader.

There is always at least one worker. The transform seeds the global generators for each image, so it must not share a
process with the training loop, or with Ray's threads.
"""

import gc
import multiprocessing
import os
import sys
from collections.abc import Generator, Iterable, Iterator
from functools import cached_property
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import Tensor
from torch.utils.data import DataLoader, Dataset, default_collate

from harness.core.array_types import Integers
from harness.core.devices import can_pin_memory, is_accelerator
from harness.core.errors import UserError
from harness.core.parallel_map import start_daemon_call, usable_cores
from harness.data.augmentation.custom_transform import CustomTransform
from harness.data.loading.batch import read_ahead
from harness.data.loading.loader import decode_image, open_beton
from harness.data.storage.beton import Beton
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.pretraining import PretrainSpec

# Unless a worker is forked, it imports torch and the user's script again; macOS cannot fork safely.
START_METHOD = "fork" if sys.platform == "linux" else "spawn"

Images = tuple[Integers, Integers]  # the epoch of each image, and its position in the file


def load_transformed_views(
    spec: PretrainSpec, file: Path, beton: Path, batches: Iterable[Images], threads: int, device: torch.device
) -> Generator[list[Tensor]]:
    """Yield the views (B, 3, size, size) of each batch on the device, with ImageNet's normalisation.

    `file` defines the transform. Closing the generator stops the workers.
    """
    workers = min(threads, usable_cores())
    loader = DataLoader(
        _TransformedImages(spec, file, beton),
        batch_size=None,
        sampler=_share_batches(batches, workers),
        num_workers=workers,
        pin_memory=is_accelerator(device) and can_pin_memory(),
        worker_init_fn=_prepare_worker,
        multiprocessing_context=START_METHOD,
        generator=torch.Generator(),  # otherwise, the DataLoader draws a number from the training's generator
    )
    layout = torch.channels_last if is_accelerator(device) else torch.contiguous_format  # as in the built-in loader
    parts = []
    for number, part in enumerate(loader, start=1):
        if isinstance(part, Exception):
            raise part
        if part:
            parts.append([view.to(device, non_blocking=True) for view in part])
        if number % workers == 0:
            yield [torch.cat(view).contiguous(memory_format=layout) for view in zip(*parts, strict=True)]
            parts = []


def _share_batches(batches: Iterable[Images], workers: int) -> Iterator[Images]:
    """Yield a part of each batch for each worker; whole batches for all workers would fill the shared memory."""
    for epochs, positions in batches:
        yield from zip(np.array_split(epochs, workers), np.array_split(positions, workers), strict=True)


def read_picture(beton: Beton, position: int) -> Image.Image:
    """Return a stored image in RGB, after comparing it with its checksum."""
    beton.verify(np.array([position]))
    return Image.fromarray(decode_image(beton, position).numpy())


class _TransformedImages(Dataset[list[Tensor] | Exception]):
    """Maps images to their views. Each worker builds the transform itself, because a lambda cannot be pickled."""

    def __init__(self, spec: PretrainSpec, file: Path, beton: Path) -> None:
        self._spec = spec
        self._file = file
        self._beton = beton

    def __getitem__(self, images: Images) -> list[Tensor] | Exception:
        """Return expected errors, because the DataLoader would replace their message or type if they were raised."""
        try:
            return self._load(*images)
        except (UserError, OSError) as error:
            return error

    @cached_property
    def _transform(self) -> CustomTransform:
        return CustomTransform(self._spec, self._file)

    def _load(self, epochs: Integers, positions: Integers) -> list[Tensor]:
        if not len(positions):  # the batch has fewer images than there are workers
            return []
        beton = open_beton(self._beton)
        transform = self._transform
        examples = []
        for epoch, position in zip(epochs.tolist(), read_ahead(beton, positions), strict=True):
            examples.append(transform.make_views(read_picture(beton, position), epoch, int(beton.indices[position])))
        # the encoder converts them back, see `Renormalisation`
        usual_mean = transform.mean.new_tensor(IMAGENET_MEAN)[:, None, None]
        usual_std = transform.std.new_tensor(IMAGENET_STD)[:, None, None]
        scale = transform.std / usual_std
        shift = (transform.mean - usual_mean) / usual_std
        return [view.mul_(scale).add_(shift) for view in default_collate(examples)]


def _prepare_worker(_number: int) -> None:
    gc.freeze()  # collecting garbage of the training process, such as CUDA tensors, would crash a forked worker
    os.setpgid(0, 0)  # Ctrl-C must reach only the main process, which saves a checkpoint and stops its workers
    start_daemon_call(_exit_with_parent, "parent")


def _exit_with_parent() -> None:
    """End this worker as soon as the training process dies, because it has inherited the sockets of Ray and NCCL."""
    parent = multiprocessing.parent_process()
    assert parent is not None, "only workers call this"
    parent.join()
    os._exit(1)
