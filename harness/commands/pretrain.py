"""`harness pretrain`: train an encoder on a folder of images, as a sweep of one cell that no profile shrinks."""

from __future__ import annotations

import os
from argparse import ArgumentParser
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from harness.commands.arguments import positive_int, read_default_profile
from harness.commands.backbones import import_backbones
from harness.commands.encoders import resolve_encoder
from harness.commands.output import pluralize, print_line
from harness.commands.plan_text import print_work_ahead
from harness.commands.planning import find_real_machine, plan_runs
from harness.commands.pretrain_cost import check_feasible_on_cpu, print_memory_needed
from harness.commands.pretrain_images import PretrainImages, prepare_images
from harness.commands.results import read_recorded_results
from harness.commands.sweep import plan_and_save, run_sweep
from harness.commands.sweep_declaration import SweepDraft, compose_sweep, draft_sweep
from harness.commands.sweep_options import add_settings, parse_fixed_values
from harness.config import one_gpu_recipe as recipe
from harness.config.backbone_settings import ENCODER, WEIGHTS
from harness.config.expand import expand_sweep
from harness.config.expanded_table import ExpandedTable
from harness.config.profile import PRECISION_VARIABLE
from harness.config.sweep_file import is_method_file, sweep_report_folder
from harness.config.table_file import NO_EVALUATION
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.planning.site import check_site_writable, read_site
from harness.reporting.layouts.sweep_layout import build_sweep_layout
from harness.reporting.learning import summarize_learning
from harness.reporting.tables.collect import collect_results
from harness.specs.backbone import TIMM_PREFIX
from harness.specs.base import ENCODER_FILE
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.specs.pretraining_checks import ENCODER_NAMES

EVALUATION = "transfer_linear"  # it needs a single pass over the labelled images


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
    batch: int = recipe.BATCH
    image_size: int | None = None
    evaluate_on: str | None = None
    set: Mapping[str, Any] = field(default_factory=dict)
    name: str | None = None
    anyway: bool = False
    plan: bool = False
    profile: str = field(default_factory=read_default_profile)


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "images", metavar="FOLDER", help="images at any depth, parquet files such as 'data/*.parquet', or a dataset"
    )
    parser.add_argument(
        "--encoder",
        help="weights to continue from, such as timm/resnet18.a1_in1k or a file, or an architecture without weights, "
        "such as resnet50 or timm/vit_small_patch16_224 (default: a ResNet-18)",
    )
    parser.add_argument("--from-scratch", action="store_true", help="use the encoder's architecture, not its weights")
    parser.add_argument("--method", default="byol", help="byol (default), simclr, or the .py file of a method")
    epochs = f"default: {recipe.EPOCHS}, or {recipe.CONTINUED_EPOCHS} from given weights"
    parser.add_argument("--epochs", type=positive_int, metavar="N", help=epochs)
    parser.add_argument("--batch", type=positive_int, default=recipe.BATCH, metavar="N", help="default: %(default)s")
    parser.add_argument(
        "--image-size", type=positive_int, metavar="N", help="default: that of the encoder, or of the images up to 224"
    )
    parser.add_argument(
        "--evaluate-on", metavar="LABELLED", help="a folder of classes, parquet files or a dataset; default: none"
    )
    add_settings(parser, {})
    parser.add_argument("--name", help="of the sweep; default: pretrain- and the name of the folder")
    parser.add_argument("--anyway", action="store_true", help="start on a CPU even if it takes more than an hour")
    parser.add_argument("--plan", action="store_true", help="prepare the images and show the cost, but train nothing")
    parser.set_defaults(command=pretrain)


def pretrain(**arguments: Any) -> int:
    """Pretrain an encoder on the user's images; return 1 if a run failed."""
    options = PretrainOptions(**arguments | {"set": parse_fixed_values(arguments["set"])})
    return 0 if run_pretraining(options) or options.plan else 1


def run_pretraining(options: PretrainOptions) -> str | None:
    """Prepare, plan and train; return the key of the encoder, or None if a run failed or only a plan was asked for."""
    if options.method not in recipe.BUILT_IN_METHODS and not (
        is_method_file(options.method) and os.path.isfile(options.method)
    ):
        remedy = f"name {', '.join(recipe.BUILT_IN_METHODS)}, or a .py file such as those in examples/methods"
        raise ConfigError(f"--method: there is no method {options.method}", remedy)
    site = read_site()
    check_site_writable(site)
    backbone, encoder_size = _name_backbone(options)
    size = options.image_size or encoder_size
    images = prepare_images(options.images, options.evaluate_on, size, site.data)
    draft = _draft_pretraining(options, images, backbone, size or recipe.choose_image_size(images.shorter_side))
    expansion = draft.expand(options.profile)
    spec = expansion.replicates[0].pretraining
    assert spec is not None, "the first cell is the one that is trained"
    _print_training(options, images, spec)
    plan = plan_runs([expansion], options.profile, site)
    print_memory_needed(plan, spec)
    if options.plan:
        print_work_ahead(plan, stops_early=False, expansions=[expansion])
        print_line(f"nothing was trained; without --plan, {draft.describe()}")
        return None
    if not options.anyway:
        check_feasible_on_cpu(plan, spec)
    if run_sweep(plan_and_save(draft, options.profile), options.profile):
        return None
    return _print_outcome(draft, expansion, options.profile)


def _name_backbone(options: PretrainOptions) -> tuple[dict[str, str], int | None]:
    """Return the setting that names the user's encoder, and the image size for which this encoder was made."""
    word = options.encoder
    if word is None:
        return {}, None
    # the name of a model of timm has a dot if, and only if, it names weights
    is_timms = word.startswith(TIMM_PREFIX) and not os.path.exists(word)
    if word in ENCODER_NAMES or (is_timms and (options.from_scratch or "." not in word)):
        return {ENCODER: word.partition(".")[0]}, None
    return {ENCODER if options.from_scratch else WEIGHTS: word}, resolve_encoder(word, options.profile).image_size


def _draft_pretraining(
    options: PretrainOptions, images: PretrainImages, backbone: Mapping[str, str], size: int
) -> SweepDraft:
    """Return the sweep: the recipe for one GPU, except for what a method's file or the user has chosen."""
    name = options.name or f"pretrain-{images.dataset}"
    base = recipe.BUILT_IN_METHODS.get(options.method, recipe.BUILT_IN_METHODS["byol"])
    plain: dict[str, Any] = {"recipe": base, "data": images.dataset, "values": "recipe", "evaluate": NO_EVALUATION}
    fields = plain | ({"method": options.method} if is_method_file(options.method) else {})

    def build_spec(declaration: Mapping[str, Any]) -> PretrainSpec:
        declared, document = compose_sweep(declaration, name)
        expansion = expand_sweep(import_backbones(declared, options.profile), document, options.profile)
        spec = expansion.replicates[0].pretraining
        assert spec is not None, "a recipe is trained"
        return spec

    papers = build_spec(plain)
    methods = papers if fields == plain else build_spec(fields)
    changes: dict[str, Any] = {
        **backbone,
        **{key: options.set[key] for key in (ENCODER, WEIGHTS) if key in options.set},
    }
    if not changes and methods.model.encoder == papers.model.encoder:
        changes[ENCODER] = recipe.choose_resnet(size)
    epochs = options.epochs or (recipe.CONTINUED_EPOCHS if WEIGHTS in changes else recipe.EPOCHS)
    epochs = options.set.get("schedule.epochs", epochs)
    changes["data.image_size"] = options.set.get("data.image_size", size)
    batch = options.set.get("schedule.update_batch", options.batch)
    if not all(isinstance(number, int) for number in (batch, epochs, changes["data.image_size"])):
        raise ConfigError("--set: epochs, batch and image size must be whole numbers")
    has_own_optimizer = methods.optimizer != papers.optimizer
    changes |= recipe.choose_optimizer(build_spec(fields | {"set": changes}), batch, has_own_optimizer)
    changes |= recipe.choose_schedule(epochs, batch)
    precision = find_real_machine(read_site()).assumed_precision
    if precision != methods.precision and not os.environ.get(PRECISION_VARIABLE):
        changes["precision"] = precision
    if images.labelled:
        fields |= {"evaluate": EVALUATION, "evaluate_on": images.labelled, "test": "all"}
        changes["evaluate.data.image_size"] = changes["data.image_size"]
    declared, document = compose_sweep(fields | {"set": {**changes, **options.set}}, name)
    return draft_sweep(import_backbones(declared, options.profile), document)


def _print_training(options: PretrainOptions, images: PretrainImages, spec: PretrainSpec) -> None:
    start = f"{spec.model.encoder} from random weights"
    if spec.model.weights is not None:
        start = f"{spec.model.encoder}, continued from {options.encoder or 'given weights'}"
    hint = "; --from-scratch ignores these weights" if spec.model.weights and options.encoder else ""
    print_line(f"training: {start}, with {options.method} at {spec.data.image_size} px{hint}")
    print_line(
        f"recipe: {spec.schedule.epochs} epochs of {spec.images} images in batches of {spec.update_batch}, "
        f"{spec.optimizer.name} with the base learning rate {spec.optimizer.base_lr:g}, in {spec.precision}"
    )
    if images.labelled:
        tested = pluralize(DATASETS[images.labelled].images("test"), "test image")
        print_line(f"evaluation: logistic regression on {images.labelled} ({tested}), before and after the training")


def _describe_change(before: float, after: float) -> str:
    """Return the held-out accuracies; the verdict `learning` does not say that the features have become better."""
    warning = "" if after > before else "; the training has not improved the encoder for these labels"
    return f"held-out accuracy: {before:.1f} % before, {after:.1f} % after{warning}"


def _print_outcome(draft: SweepDraft, expansion: ExpandedTable, profile: str) -> str | None:
    """Say whether the encoder has learned, where it is and how to use it; return its key, or None if it diverged."""
    name, key, runs = draft.declared.sweep, expansion.replicates[0].subject_key, read_site().runs
    record, folder = runs.read(key), runs.attempt_folder(key)
    results = read_recorded_results(runs, expansion.runs())
    print_line("")
    if summary := summarize_learning(key, results):
        print_line(f"verdict: {summary.diagnosis.describe()}")
    if metric := build_sweep_layout(draft.declared, draft.document, expansion).held_out_metric:
        after, before = (seeds[0].value(metric) for seeds in collect_results(expansion, results).values())
        if after is not None and before is not None:
            print_line(_describe_change(before, after))
    if summary and summary.picture:
        print_line(f"picture: {display_path(summary.picture)}")
    print_line(f"curves: {display_path(sweep_report_folder(name, profile) / 'index.html')}")
    if record is None or record.state != "done":
        print_line("no encoder: the training has diverged; try a lower --set optimizer.base_lr=RATE")
        return None
    print_line(f"encoder: {display_path(folder / ENCODER_FILE)}")
    print_line(f"  features of images:  harness embed {name} FOLDER --out features.parquet")
    print_line(f'  in Python:           harness.load_encoder("{name}")')
    print_line(f"  for other projects:  harness export {key}")
    return key
