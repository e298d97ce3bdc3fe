"""Check once that compiled code matches eager mode, and let runs read the verdict.

A command calls `check_compilation` before its runs. The check builds a run's network in one process, and compares both
variants on a small batch of noise; so it needs neither the dataset nor a trained encoder. It compares the compiled
colour augmentation in the same way. Its verdict is a file in HARNESS_HOME, which holds for all runs with the same
compiled code (compiled_runs.py), type of GPU and version of torch, until the harness's code changes.
"""

import gc
import json
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import torch
from torch import Tensor, nn

from harness.core.devices import can_compile_kernels, compiler_warning, device_name, is_accelerator
from harness.core.errors import ConfigError, describe_error
from harness.core.files import shared_path_exists, write_json
from harness.data.augmentation.augment import make_views_torch
from harness.data.augmentation.random_params import JITTER_ORDERS, ViewParams, crop_flip_view, draw_view_params
from harness.evaluation.end_to_end import NetworkMethod
from harness.evaluation.running import import_runner
from harness.execution.compiled_runs import (
    EAGER_REMEDY,
    MOST_EAGER_HOURS,
    SHALLOWER_RESNETS,
    describe_compiled_code,
)
from harness.execution.context import RunContext
from harness.execution.encoders import build_encoder, load_encoder
from harness.methods.base import Outputs
from harness.models import norm
from harness.models.encoder import Encoder
from harness.models.interop.resnets import EncoderConventions, build_imported_encoder
from harness.specs.base import EncoderSpec, EndToEndSpec, EvaluationSpec, RunSpec
from harness.specs.datasets import find_prepared_datasets
from harness.specs.encoders import find_backbone
from harness.specs.method_file import METHOD_COPY_NAME
from harness.specs.optimizers import OptimizerSpec
from harness.specs.pretraining import ObjectiveSpec, PretrainSpec
from harness.specs.style import ViewStyle
from harness.tracking.code_version import digest_compiled_code
from harness.tracking.records import COMPILE_CHECKS_FOLDER, RunsFolder, read_spec, read_training_spec
from harness.training import compilation
from harness.training.batch_plan import BatchPlan
from harness.training.compilation import SWITCH_REMEDY, explain_compiler_failure, forget_other_code
from harness.training.distributed import Ranks, gather_objects, world_and_rank
from harness.training.precision import parameter_dtype, prepare_device, run_precision
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState, seed_random_layers
from harness.training.step import train_step

PRETRAINING_IMAGES = 16  # in a batch; with fewer, the batch norms of the heads would magnify rounding errors
EVALUATION_IMAGES = 8  # per batch; few, because segmentation images are large
CLASSES = 10  # no classifier is compiled, so any number serves
LEAST_UPDATES_IN_EPOCH = 16  # so that the compared steps, taken mid-training, come before the end


def decide_compilation(run: RunSpec, context: RunContext) -> tuple[bool, str | None]:
    """Return whether a run compiles its networks and augmentation, and a note if it is slower than it could be.

    All processes of a run call this function together, and get the same answer. Raises ConfigError if the command's
    work is long and one of them cannot compile it, so that the run is retried on other nodes.
    """
    device = torch.device(context.device)
    is_gpu = can_compile_kernels(device) or compiler_warning(device) is not None
    if not context.compiles and not is_gpu:
        return False, None
    spec = read_training_spec(context.runs_folder, run)
    if context.compiles is False or not spec.is_compiled:
        return False, None
    if context.compiles is None:
        for obstacle in gather_objects(_find_obstacle(spec, context)):
            if obstacle is not None:
                return False, _accept_eager_mode(*obstacle)
    world, _ = world_and_rank()
    sizes = [getattr(spec, "model", None), spec.global_batch_size, spec.bn_batch_size, world]
    forget_other_code([_describe_check(spec, context), sizes])
    return True, None


def _find_obstacle(spec: RunSpec, context: RunContext) -> tuple[str, float] | None:
    """Return why this process cannot compile a run, and the GPU-hours of all runs with this obstacle; else None."""
    if missing := compiler_warning(torch.device(context.device)):
        return missing, sum(context.compiled_hours.values())
    cause = _read_verdict(spec, context)
    return (cause, _count_hours(spec, context)) if cause else None


def _count_hours(spec: RunSpec, context: RunContext) -> float:
    """Return the GPU-hours of the command's runs that compile the same code as this run."""
    store = context.runs_folder
    own = _describe_check(spec, context)
    for key, hours in context.compiled_hours.items():
        if _describe_check(read_training_spec(store, read_spec(store, key, RunSpec)), context) == own:
            return hours
    return 0.0


def check_compilation(key: str, context: RunContext) -> str | None:
    """Store a verdict for the compiled code of a run, unless there is one; return a note if it will not be compiled.

    Nothing is stored if the check cannot be completed. Raises ConfigError in place of the note if the runs with this
    code take more than MOST_EAGER_HOURS.
    """
    device = torch.device(context.device)
    if missing := compiler_warning(device):
        return _accept_eager_mode(missing, sum(context.compiled_hours.values()))
    if not can_compile_kernels(device):
        return None
    find_prepared_datasets(Path(context.data))
    store = context.runs_folder
    spec = read_training_spec(store, read_spec(store, key, RunSpec))
    path = _verdict_file(spec, context)
    if not shared_path_exists(path):
        try:
            with explain_compiler_failure():
                differences = _compare(key, spec, context)
                differences["colour augmentation"] = _compare_colours(spec, device)
        except Exception as error:  # such as a full GPU; it says nothing about the compiler's numbers
            reason = error.problem if isinstance(error, ConfigError) else describe_error(error)
            problem = f"the compiled code of {key} cannot be checked ({reason})"
            return _accept_eager_mode(problem, _count_hours(spec, context))
        if device.type == "cuda":  # leave its memory to the runs
            gc.collect()
            torch.cuda.empty_cache()
        write_json(path, {"code": _describe_check(spec, context), "differences": differences})
    cause = _read_verdict(spec, context)
    return _accept_eager_mode(cause, _count_hours(spec, context)) if cause else None


def _accept_eager_mode(cause: str, hours: float) -> str:
    """Return a note that runs are not compiled; raise ConfigError if they would take too many GPU-hours for that."""
    if hours > MOST_EAGER_HOURS:
        problem = (
            f"more than {MOST_EAGER_HOURS} GPU-hours of work cannot be compiled, and would be much slower: {cause}"
        )
        raise ConfigError(problem, EAGER_REMEDY)
    return f"not compiled (slower): {cause}"


def _describe_check(spec: RunSpec, context: RunContext) -> dict[str, object]:
    """Return everything on which a verdict depends."""
    encoder = read_spec(context.runs_folder, spec.subject) if isinstance(spec, EvaluationSpec) else spec
    machine = {"device": device_name(torch.device(context.device)), "torch": torch.__version__}
    return describe_compiled_code(spec, encoder) | machine | {"sources": digest_compiled_code()}


def _verdict_file(spec: RunSpec, context: RunContext) -> Path:
    runs = Path(context.runs)
    if context.smoke_test:  # store the verdict in the parent results directory, whose runs need it too
        runs = runs.parents[1] / runs.name
    return RunsFolder(runs).check_file(COMPILE_CHECKS_FOLDER, _describe_check(spec, context))


def _read_verdict(spec: RunSpec, context: RunContext) -> str | None:
    """Return why a run must not be compiled; None if its compiled code has passed the check."""
    path = _verdict_file(spec, context)
    if not shared_path_exists(path):
        device = device_name(torch.device(context.device))
        return f"compiled code is unchecked on {device}; HARNESS_COMPILE=1 compiles anyway"
    try:
        differences = json.loads(path.read_text(encoding="utf-8"))["differences"]
    except (ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"{path} is damaged", f"delete it, or {SWITCH_REMEDY}") from error
    faults = compilation.find_faults(differences, run_precision(spec))
    if not faults:
        return None
    listed = ", ".join(f"{name} {difference:.2g}" for name, difference in faults.items())
    return f"compiled code differs from eager mode ({listed}); delete {path} to check again"


def _compare(key: str, spec: RunSpec, context: RunContext) -> compilation.Differences:
    """Build the network of a run, and compare its compiled and its plain variant."""
    store = context.runs_folder
    device = torch.device(context.device)
    precision = run_precision(spec)
    torch.set_num_threads(context.threads)
    prepare_device(precision, device)
    if is_accelerator(device):  # an earlier run of this process may have switched the compiler off
        torch.compiler.set_stance("default")
    forget_other_code(_describe_check(spec, context))
    update = partial(_update_on_noise, spec)
    if isinstance(spec, PretrainSpec):
        return compilation.compare_training(_build_pretraining(key, spec, store, device), update, precision)
    assert isinstance(spec, EvaluationSpec), "every other run is an evaluation"
    subject = read_spec(store, spec.subject, EncoderSpec)
    encoder = _build_evaluated_encoder(spec.subject, subject, store)
    encoder.to(device, parameter_dtype(precision))
    if isinstance(spec, EndToEndSpec):
        return compilation.compare_training(_build_finetuning(spec, encoder, device), update, precision)
    (noise,) = _draw_noise(spec, EVALUATION_IMAGES, 0, device)
    if not subject.is_imported:
        compilation.damp_residuals(encoder)
        _fit_running_statistics(encoder, noise)
    return compilation.compare_frozen_encoder(encoder, noise, precision)


def _compare_colours(spec: RunSpec, device: torch.device) -> float:
    """Return the largest difference between a pixel's compiled and plain colour augmentation, at each image size."""
    params = _draw_colour_params(spec.data.style)
    dtype = parameter_dtype(run_precision(spec))
    augment = partial(make_views_torch, params=params, mean=(0.0, 0.0, 0.0), std=(1.0, 1.0, 1.0), dtype=dtype)
    differences = []
    for height, width in dict.fromkeys(spec.image_shapes):
        crops = _draw_crops(len(params.order), height, width).to(device)
        with torch.compiler.set_stance("force_eager"):
            expected = augment(crops)
        differences.append((augment(crops) - expected).abs().max())
    return float(torch.stack(differences).max())


def _draw_colour_params(style: ViewStyle) -> ViewParams:
    """Draw BYOL's colour augmentation for a batch with one image for each order of the jitter's operations."""
    plain = crop_flip_view((1.0, 1.0), flip_prob=0.0)
    view = replace(
        plain, color_jitter_prob=0.8, brightness=0.4, contrast=0.4, saturation=0.2, hue=0.1, grayscale_prob=0.2
    )
    index = np.arange(len(JITTER_ORDERS))
    params = draw_view_params(
        view, seed=0, epoch=np.zeros_like(index), index=index, view_number=0, height=1, width=1, style=style
    )
    return replace(params, order=JITTER_ORDERS)


def _draw_crops(images: int, height: int, width: int) -> Tensor:
    """Return noise in place of a batch of crops."""
    generator = torch.Generator().manual_seed(0)
    noise = torch.rand(images, height, width, 3, generator=generator)
    noise *= torch.rand(images, 1, 1, 3, generator=generator)  # the contrast must use each channel's own mean
    noise[:, 0] = 0  # hue and saturation are undefined for black, and must not become NaN
    return (255 * noise).to(torch.uint8)


def _build_pretraining(key: str, spec: PretrainSpec, store: RunsFolder, device: torch.device) -> TrainingState:
    """Return the initial state of a pretraining run with a small batch."""
    model = spec.model
    if spec.describe_backbone() is None:
        model = replace(model, encoder=SHALLOWER_RESNETS.get(model.encoder, model.encoder), width=1)
    objective = spec.objective
    if objective.method is None and objective.name != "supervised":
        # The verdict must not depend on which of the losses is checked first: some, such as that with a predictor by
        # least squares, magnify rounding errors in a small batch. BYOL's loss therefore stands for all.
        objective = ObjectiveSpec(
            name="bootstrap",
            predictor=model.predictor is not None,
            target=objective.target,
            tau_base=objective.tau_base,
            beta=0.0,
            temperature=None,
        )
    images = max(spec.images, LEAST_UPDATES_IN_EPOCH * spec.global_batch_size)
    ranks = Ranks(BatchPlan(PRETRAINING_IMAGES, PRETRAINING_IMAGES), device=device)
    method_file = store.run_folder(key) / METHOD_COPY_NAME
    small = replace(spec, model=model, objective=objective)
    return build_pretraining_state(small, images, CLASSES, ranks, method_file, store)


def _build_evaluated_encoder(key: str, spec: EncoderSpec, store: RunsFolder) -> Encoder:
    """Return an imported encoder with its weights, and any other, which may not be trained yet, with random ones."""
    torch.manual_seed(0)
    if spec.is_imported:
        return load_encoder(store, key)
    if find_backbone(spec) is not None:
        return build_encoder(store, key)
    name, _, norm_type = spec.architecture
    return build_imported_encoder(SHALLOWER_RESNETS.get(name, name), 1, EncoderConventions.of(spec), norm_type)


@torch.no_grad()
def _fit_running_statistics(encoder: Encoder, images: Tensor) -> None:
    """Give the batch norms the statistics of these images; with their initial ones, they do nothing in eval mode."""
    norm.set_momentum(encoder, 1.0)
    encoder.train()(images)
    norm.update_running_stats([encoder])
    torch.optim.swa_utils.update_bn([images], encoder)  # the same for torch's own batch norms


class _SquaredOutput(NetworkMethod[nn.Module]):
    """Lowers the mean squared output of a network, which gives all its parameters a gradient without any labels."""

    def loss(self, view: Tensor) -> tuple[Tensor, Outputs]:
        (output,) = self.run_network(self.network, view)
        return output.square().mean(), {}


def _build_finetuning(spec: EvaluationSpec, encoder: Encoder, device: torch.device) -> TrainingState:
    """Return the training state for the network that an evaluation builds around the encoder."""
    network = import_runner(spec.kind).build_network(encoder, CLASSES)
    precision = run_precision(spec)
    method = _SquaredOutput(network.to(device, parameter_dtype(precision)).train())
    sgd = OptimizerSpec(name="sgd", base_lr=0.0, weight_decay=0.0, momentum=0.9, trust_coefficient=None)
    ranks = Ranks(BatchPlan(EVALUATION_IMAGES, EVALUATION_IMAGES), device=device)
    return TrainingState(method, sgd, lambda _step: 0.0, LEAST_UPDATES_IN_EPOCH, precision, ranks)


def _update_on_noise(spec: RunSpec, state: TrainingState, number: int) -> Tensor:
    """Run a mid-training step, where no schedule is at 0, and return its loss."""
    images = state.ranks.plan.microbatch
    device = state.ranks.device
    microbatch = _draw_noise(spec, images, number, device)
    if state.method.uses_labels:
        microbatch.append(torch.arange(images, device=device) % 2)  # a custom head may have only two classes
    state.step = state.total // 2 + number
    seed_random_layers(0, state.step, 0)  # both variants must drop the same values
    loss, _ = train_step(state, [tuple(microbatch)])
    return loss


def _draw_noise(spec: RunSpec, images: int, seed: int, device: torch.device) -> list[Tensor]:
    """Return noise in place of each view of a batch."""
    generator = torch.Generator().manual_seed(seed)
    views = []
    for height, width in spec.image_shapes:
        noise = torch.randn(images, 3, height, width, generator=generator, dtype=parameter_dtype(run_precision(spec)))
        # real views have this layout on a GPU, and a foreign network is compiled anew for each layout
        views.append(noise.contiguous(memory_format=torch.channels_last).to(device))
    return views
