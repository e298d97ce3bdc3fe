"""Define what is trained, and predict its speed as `harness plan` does."""

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np
import torch
from PIL import Image

import harness
from harness.config.site_settings import data_folder
from harness.core.devices import device_name, supports_bfloat16
from harness.core.parallel_map import parallel_map, usable_cores
from harness.data.preparation.prepare import prepare_custom_dataset
from harness.evaluation.linear.spec import LinearSpec
from harness.planning.cost import CUDA_OVERHEAD_BYTES, MachineSpeeds, estimate_cost, peak_gpu_bytes
from harness.planning.gpus import USABLE_MEMORY
from harness.planning.machines import index_by_device
from harness.specs.base import RunSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key

CLASSES = 10
EPOCHS = 100_000  # the runs are stopped after seconds; until then, they report as rarely as a run on ImageNet


@dataclass(frozen=True)
class Size:
    """A network with its batch sizes, and the number, width and height of the JPEG files that it is trained on."""

    encoder: str
    pixels: int
    batch_size: int
    probe_batch_size: int
    files: int
    file_size: tuple[int, int]


# The files are as large as those of ImageNet (110 KB) and of Imagenette (8 KB).
FULL_SIZES = (Size("resnet50", 224, 256, 1024, 2560, (500, 375)), Size("resnet18", 128, 256, 256, 2560, (213, 160)))
SMALL_SIZES = (Size("resnet18", 32, 4, 4, 100, (213, 160)),)


@dataclass(frozen=True)
class Workload:
    """A pretraining run of BYOL and a linear probe, with the folder of their images and what they run on."""

    pretraining: PretrainSpec
    probe: LinearSpec
    untrained: UntrainedEncoderSpec  # the probe's encoder, so that the probe need not wait for the pretraining run
    images: Path
    device: torch.device
    cores: int

    @property
    def name(self) -> str:
        return f"{self.untrained.encoder} at {self.pretraining.data.image_size} px"

    def choose_spec(self, task: str) -> RunSpec:
        return self.probe if task == "probe" else self.pretraining

    def predict_bytes(self, task: str) -> float:
        return peak_gpu_bytes(self.choose_spec(task), {self.probe.subject: self.untrained}, workers=1)

    def predict(self, task: str) -> dict[str, float]:
        """Return what the plan assumes for the harness; nothing for a GPU that experiments/machines.yaml lacks."""
        machine = index_by_device().get(device_name(self.device))
        if machine is None:
            return {}
        spec = self.choose_spec(task)
        cost = estimate_cost(spec, {self.probe.subject: self.untrained}, MachineSpeeds(machine, cores_a_gpu=self.cores))
        hours = cost.device_hours - cost.fixed_hours
        if task == "step" and cost.loader_hours:
            hours = max(cost.compute_hours, cost.host_hours)
        predicted = {"images_per_s": spec.updates * spec.global_batch_size / (3600 * hours)}
        if self.device.type == "cuda":
            predicted["memory_gb"] = (self.predict_bytes(task) - CUDA_OVERHEAD_BYTES) / 1e9  # torch does not count it
        return predicted


def prepare_workload(size: Size, folder: Path, device: torch.device) -> Workload:
    """Write and prepare a dataset. On a GPU with little memory, the batches are smaller than `size` says."""
    name = f"noise-{size.encoder}"
    images = folder / name
    list(parallel_map(partial(write_image, images, size.file_size), range(size.files)))
    prepare_custom_dataset(name, data_folder(), lambda _: None, images)
    workload = build_workload(size, images, device)
    while max(map(workload.predict_bytes, ("run", "probe"))) > find_usable_bytes(device):
        size = replace(size, batch_size=size.batch_size // 2, probe_batch_size=size.probe_batch_size // 2)
        workload = build_workload(size, images, device)
    return workload


def find_usable_bytes(device: torch.device) -> float:
    if device.type == "cpu":
        return float("inf")
    return USABLE_MEMORY * torch.cuda.get_device_properties(device).total_memory


def write_image(folder: Path, size: tuple[int, int], number: int) -> None:
    """Write smooth noise, which compresses about as well as a photograph."""
    width, height = size
    grain, quality = (4, 92) if width >= 500 else (8, 75)
    noise = np.random.default_rng(number).integers(0, 256, (height // grain, width // grain, 3), dtype=np.uint8)
    file = folder / f"class{number % CLASSES}" / f"{number}.jpg"
    file.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(noise).resize(size, Image.Resampling.BICUBIC).save(file, quality=quality)


def build_workload(size: Size, images: Path, device: torch.device) -> Workload:
    """Return the paper's recipe and linear evaluation with this size, on the prepared `images`."""
    precision = "bfloat16" if supports_bfloat16(device) else "float16"
    cores = usable_cores() // max(1, torch.cuda.device_count())  # a run gets an equal share of a node's cores
    if device.type == "cpu":
        precision, cores = "float32", 1
    settings = {
        "model.encoder": size.encoder,
        "data.image_size": size.pixels,
        "schedule.batch_size": size.batch_size,
        "schedule.bn_batch_size": size.batch_size,
        "schedule.epochs": EPOCHS,
        "precision": precision,
        "evaluate.batch_size": size.probe_batch_size,
        "evaluate.epochs": EPOCHS,
        "evaluate.precision": precision,
    }
    study = harness.Study("byol_r50_300ep", profile="imagenet", data=images.name, evaluate="linear", set=settings)
    (table_spec,) = study.resolved.requested
    cell_seed = next(cell_seed for cell_seed in table_spec.cell_seeds if cell_seed.pretraining)
    untrained = UntrainedEncoderSpec(kind="random", encoder=size.encoder, width=1, norm="batch", seed=0)
    probe = replace(cell_seed.evaluation, subject=run_key(untrained))
    return Workload(cell_seed.pretraining, probe, untrained, images, device, max(1, cores))
