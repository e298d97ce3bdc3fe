"""Train an encoder on a folder of images: one cell that no profile shrinks, with the recipe of docs/data.md."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from harness.config.backbone_settings import ENCODER, WEIGHTS
from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import (
    BUILT_IN_METHODS,
    CUSTOM_DATA_EVALUATION,
    DEFAULT_RECIPE,
    NO_EVALUATION,
    Experiment,
    find_recipe,
    is_method_file,
)
from harness.config.profile import read_chosen_precision
from harness.core.errors import ConfigError
from harness.core.notice import Say, print_notice
from harness.core.paths import display_path
from harness.core.units import format_bytes, format_rough_duration
from harness.core.wording import pluralize
from harness.planning.cost_model import peak_gpu_bytes, read_network_costs
from harness.planning.plan import Plan, total_device_hours
from harness.planning.site import check_site_writable, read_site
from harness.reporting.learning import summarize_learning
from harness.reporting.seed_results import collect_results
from harness.specs.backbone import TIMM_PREFIX
from harness.specs.base import ENCODER_FILE
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.study.encoders import resolve_encoder
from harness.study.images import LARGEST_SIZE, PreparedImages, prepare_images
from harness.study.modifiers import import_inputs, modify_experiment, parse_modifiers
from harness.study.plans import announce_work, find_real_machine, plan_runs, suggest_bfloat16
from harness.study.saving import experiment_folder
from harness.study.study import Study
from harness.tracking.results import read_results

BATCH, EPOCHS, CONTINUED_EPOCHS = 256, 300, 100
SIZE_STEP = 32  # in pixels
SMALL_SIZE = 64  # up to this size, the stem of the usual ResNet would leave too few pixels
RESNET_OPTIMIZER = {"optimizer.base_lr": 2.0}  # of the small setup in DeepMind's released code
OTHER_OPTIMIZER = {
    "optimizer.name": "adamw",
    "optimizer.base_lr": 5e-4,
    "optimizer.weight_decay": 0.04,
    "optimizer.trust": None,
    "optimizer.clip_norm": 3.0,
}
CONTINUED_RATE = 0.1  # a factor on the learning rate; the whole rate would soon erase what given weights have learned
CPU_HOURS = 1.0  # a longer training starts on a CPU only with --anyway
USABLE_MEMORY = 0.5  # of the machine's; Ray, the loader and the allocator need the rest
SMALLER_SIZES, FEWEST_EPOCHS, SMALLEST_BATCH = (160, 128, 96, 64, 32), 5, 16


@dataclass(frozen=True, kw_only=True)
class PretrainOptions:
    """The options of `harness pretrain`, named as on the command line.

    Attributes:
        profile: says only which run is meant if `encoder` is the address of a cell.

    """

    images: str
    encoder: str | None = None
    from_scratch: bool = False
    method: str = "byol"
    epochs: int | None = None
    batch: int = BATCH
    image_size: int | None = None
    evaluate_on: str | None = None
    set: Mapping[str, Any] = field(default_factory=dict)
    name: str | None = None
    anyway: bool = False
    plan: bool = False
    debug: bool = False
    profile: str = "laptop"


def run_pretraining(options: PretrainOptions, say: Say) -> str | None:
    """Prepare, plan and train; return a reference to the better encoder; None after a divergence or a mere plan."""
    study = plan_pretraining(options, say)
    if options.plan:
        announce_work(plan := study.plan().plan, say)
        suggest_bfloat16(plan, study.site, say)
        say(f"nothing was trained; without --plan, {study.selection.openings[0]}")
        return None
    for line in study.run(debug=options.debug).lines:
        say(line)
    return _announce_outcome(study.selection.expansions[0], options, say)


def plan_pretraining(options: PretrainOptions, say: Say) -> Study:
    """Prepare the images, say what is going to be trained, and return its study."""
    if options.method not in BUILT_IN_METHODS and not (
        is_method_file(options.method) and os.path.isfile(options.method)
    ):
        remedy = f"name {', '.join(BUILT_IN_METHODS)}, or a .py file such as those in examples/methods"
        raise ConfigError(f"--method: there is no method {options.method}", remedy)
    site = read_site()
    check_site_writable(site)
    backbone, encoder_size = _name_backbone(options)
    size = options.image_size or encoder_size
    images = prepare_images(options.images, options.evaluate_on, size, site.data, say)
    experiment = _declare_pretraining(options, images, backbone, size or choose_image_size(images.shorter_side))
    study = Study(experiment, profile=options.profile, say=say)
    (expansion,) = study.selection.expansions
    spec = expansion.replicates[0].pretraining
    assert spec is not None, "the first cell is the one that is trained"
    _announce_training(options, images, spec, say)
    plan = plan_runs([expansion], options.profile, site)
    _announce_memory(plan, spec, say)
    if not (options.anyway or options.plan):
        check_feasible_on_cpu(plan, spec)
    return study


def _name_backbone(options: PretrainOptions) -> tuple[dict[str, str], int | None]:
    """Return the setting that names the user's encoder, and the image size for which this encoder was made."""
    reference = options.encoder
    if reference is None:
        return {}, None
    # the name of a model of timm has a dot if, and only if, it names weights
    is_timms = reference.startswith(TIMM_PREFIX) and not os.path.exists(reference)
    if reference in ENCODER_NAMES or (is_timms and (options.from_scratch or "." not in reference)):
        return {ENCODER: reference.partition(".")[0]}, None
    return {ENCODER if options.from_scratch else WEIGHTS: reference}, resolve_encoder(
        reference, options.profile
    ).image_size


def _declare_pretraining(
    options: PretrainOptions, images: PreparedImages, backbone: Mapping[str, str], size: int
) -> Experiment:
    """Return the recipe for one GPU, except for what a method's file or the user has chosen."""
    plain: dict[str, Any] = {"data": images.dataset, "values": "recipe", "evaluate": NO_EVALUATION}
    fields = plain | ({"method": options.method} if is_method_file(options.method) else {})
    base = Experiment(recipe=DEFAULT_RECIPE if is_method_file(options.method) else find_recipe(options.method, ""))

    def declare(modifiers: Mapping[str, Any]) -> Experiment:
        parsed = parse_modifiers(modifiers)  # its datasets are prepared, and folders may have the same names
        settings = import_inputs({"set": parsed.get("set", {})}, options.profile, print_notice)
        return modify_experiment(base, parsed | settings)

    def build_spec(modifiers: Mapping[str, Any]) -> PretrainSpec:
        spec = expand_experiment(declare(modifiers), options.profile).replicates[0].pretraining
        assert spec is not None, "a recipe is trained"
        return spec

    papers = build_spec(plain)
    methods = papers if fields == plain else build_spec(fields)
    changes: dict[str, Any] = {
        **backbone,
        **{key: options.set[key] for key in (ENCODER, WEIGHTS) if key in options.set},
    }
    if not changes and methods.model.encoder == papers.model.encoder:
        changes[ENCODER] = "resnet18_cifar" if size <= SMALL_SIZE else "resnet18"
    if WEIGHTS in changes:
        changes["model.calibrate_norms"] = True
    epochs = options.epochs or (CONTINUED_EPOCHS if WEIGHTS in changes else EPOCHS)
    epochs = options.set.get("schedule.epochs", epochs)
    changes["data.image_size"] = options.set.get("data.image_size", size)
    batch = options.set.get("schedule.update_batch", options.batch)
    if not all(isinstance(number, int) for number in (batch, epochs, changes["data.image_size"])):
        raise ConfigError("--set: epochs, batch and image size must be whole numbers")
    has_own_optimizer = methods.optimizer != papers.optimizer
    changes |= choose_optimizer(build_spec(fields | {"set": changes}), batch, has_own_optimizer)
    changes |= choose_schedule(epochs, batch)
    precision = find_real_machine(read_site()).assumed_precision
    if precision != methods.precision and not read_chosen_precision():
        changes["precision"] = precision
    if images.labelled:
        fields |= {"evaluate": CUSTOM_DATA_EVALUATION, "evaluate_on": images.labelled}
    experiment = declare(fields | {"set": {**changes, **options.set}, "name": options.name})
    return replace(experiment, name=options.name or f"pretrain-{images.dataset}")


def _announce_training(options: PretrainOptions, images: PreparedImages, spec: PretrainSpec, say: Say) -> None:
    start = f"{spec.model.encoder} from random weights"
    if spec.model.weights is not None:
        start = f"{spec.model.encoder}, continued from {options.encoder or 'given weights'}"
    hint = "; --from-scratch ignores these weights" if spec.model.weights and options.encoder else ""
    say(f"training: {start}, with {options.method} at {spec.data.image_size} px{hint}")
    say(
        f"recipe: {spec.schedule.epochs} epochs of {spec.images} images in batches of {spec.update_batch}, "
        f"{spec.optimizer.name} with the base learning rate {spec.optimizer.base_lr:g}, in {spec.precision}"
    )
    if images.labelled:
        tested = pluralize(DATASETS[images.labelled].images("test"), "test image")
        say(f"evaluation: logistic regression on {images.labelled} ({tested}), before and after the training")


def judge_training(before: float | None, after: float | None, start: str) -> tuple[bool, str]:
    """Return whether the encoder `start` stays the better one, and a sentence, given the validation accuracies."""
    if before is None or after is None:
        return False, f"unknown whether the new encoder is better than {start}; --evaluate-on LABELLED measures it"
    relation = "better" if after > before else "WORSE" if after < before else "no better"
    accuracies = f"validation accuracy {before:.1f} % before, {after:.1f} % after"
    return after <= before, f"the new encoder is {relation} than {start}: {accuracies}"


def _announce_outcome(expansion: ExpandedTable, options: PretrainOptions, say: Say) -> str | None:
    """Say which encoder is the better one and how to use it; return its reference, or None after a divergence."""
    name, trained, runs = expansion.name, expansion.replicates[0], read_site().runs
    key, results = trained.encoder_key, read_results(runs, (), warn=print_notice)
    say("")
    if summary := summarize_learning(key, results):
        say(f"collapse check: {summary.diagnosis.describe()}")
    if summary and summary.picture:
        say(f"picture: {display_path(summary.picture)}")
    say(f"curves: {display_path(experiment_folder(expansion.experiment, expansion.profile) / 'index.html')}")
    if (record := runs.read(key)) is None or record.state != "done":
        say("no encoder: the training has diverged; try a lower --set optimizer.base_lr=RATE")
        return None
    after = before = None
    if metric := trained.validation_metric:
        after, before = (seeds[0].value(metric) for seeds in collect_results(expansion, results).values())
    given = str(options.set.get(WEIGHTS, options.encoder)) if expansion.experiment.set.get(WEIGHTS) else ""
    is_no_gain, verdict = judge_training(before, after, given or "an untrained one")
    say(f"verdict: {verdict}")
    keeps_given = bool(is_no_gain and given)
    if keeps_given:
        say(f"encoder: keep using {given}; the new one is named {name}")
    else:
        say(f"encoder: {display_path(runs.attempt_folder(key) / ENCODER_FILE)}")
        say(f"  for other projects:  harness export {key}")
    better = given if keeps_given else name
    say(f"  features of images:  harness embed {shlex.quote(better)} FOLDER --out features.parquet")
    say(f'  in Python:           harness.load_encoder("{better}")')
    return given if keeps_given else key


def choose_image_size(shorter_side: float) -> int:
    """Return the size at which images are trained whose shorter side typically has this many pixels."""
    return min(LARGEST_SIZE, max(SIZE_STEP, int(shorter_side) // SIZE_STEP * SIZE_STEP))


def choose_schedule(epochs: int, batch: int) -> dict[str, int]:
    """Return the settings of the schedule; the warm-up takes a tenth of the training, and at most ten epochs."""
    return {
        "schedule.epochs": epochs,
        "schedule.warmup_epochs": min(10, round(epochs / 10)),
        "schedule.update_batch": batch,
        "schedule.statistics_batch": batch,
    }


def choose_optimizer(spec: PretrainSpec, batch: int, is_the_methods: bool) -> dict[str, Any]:
    """Return the settings of the optimizer for a spec's encoder; one that `is_the_methods` own choice stays."""
    imported = spec.model.weights or spec.model.definition
    is_resnet = "resne" in spec.model.encoder.lower() or (imported is not None and imported.has_feature_maps)
    settings: dict[str, Any] = {} if is_the_methods else dict(RESNET_OPTIMIZER if is_resnet else OTHER_OPTIMIZER)
    rate = settings.get("optimizer.base_lr", spec.optimizer.base_lr)
    if is_the_methods and spec.optimizer.name in ("adam", "adamw"):  # the rates of LARS and SGD follow the batch anyway
        rate *= min(1.0, batch / spec.update_batch)
    if spec.model.weights is not None:
        rate *= CONTINUED_RATE
    return settings | {"optimizer.base_lr": float(f"{rate:.12g}")}


def _announce_memory(plan: Plan, spec: PretrainSpec, say: Say) -> None:
    machine = plan.speeds.machine
    if machine.memory_gb is None:
        needed = format_bytes(_cpu_bytes(plan, spec))
        say(f"needs: about {needed} of memory, and 3 GB for Python and Ray; this machine has no GPU")
    else:
        needed = format_bytes(peak_gpu_bytes(spec, plan.specs, workers=1))
        say(f"needs: about {needed} on one GPU (a {machine.device} has {machine.memory_gb:g} GB)")


def check_feasible_on_cpu(plan: Plan, spec: PretrainSpec) -> None:
    """Raise ConfigError, with options that fit, if the missing runs take a CPU too long or need too much memory."""
    hours = total_device_hours(plan.missing)
    training_hours = total_device_hours([run for run in plan.missing if run.spec.is_pretraining])
    if plan.speeds.machine.memory_gb is not None or not training_hours:
        return
    needed, usable = _cpu_bytes(plan, spec), USABLE_MEMORY * os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if hours <= CPU_HOURS and needed <= usable:
        return
    duration = format_rough_duration(3600 * hours)
    problem = f"without a GPU, this takes about {duration} of one core and {format_bytes(needed)} of memory"
    remedy = "use a GPU, fewer images or a smaller encoder"
    # time and memory grow with the number of pixels
    for size in (spec.data.image_size, *(size for size in SMALLER_SIZES if size < spec.data.image_size)):
        area, batch = (size / spec.data.image_size) ** 2, spec.update_batch
        evaluation_hours, epoch_hours = area * (hours - training_hours), area * training_hours / spec.schedule.epochs
        # a part of the cost does not shrink with the images, so a margin is left
        epochs = min(spec.schedule.epochs, int((0.8 * CPU_HOURS - evaluation_hours) / epoch_hours))
        while batch >= 2 * SMALLEST_BATCH and area * needed * batch / spec.update_batch > 0.8 * usable:
            batch //= 2
        if epochs >= 1:
            options = f"--image-size {size} --epochs {epochs} --batch {batch}"
            remedy = f"{options} is predicted to fit into an hour, but learns less"
        if epochs >= min(FEWEST_EPOCHS, spec.schedule.epochs):
            break
    raise ConfigError(problem, f"{remedy}; --anyway starts it as it is")


def _cpu_bytes(plan: Plan, spec: PretrainSpec) -> float:
    return spec.gpu_bytes(read_network_costs(), plan.specs, workers=1)
