"""Functions for notebooks and scripts, such as `harness.results`; docs/python.md shows how to use them.

They read the runs in HARNESS_HOME. Only `sweep`, `search` and `evaluate` start runs.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Unpack

import pandas as pd

from harness.config.experiment.definition import Experiment
from harness.config.experiment.flags import Reference, RunOptions
from harness.config.experiment.options import modify_experiment, to_plain, use_full_names
from harness.core.errors import ConfigError
from harness.core.paths import hide_working_folder
from harness.core.text import print_line
from harness.study.changed_inputs import warn_of_changed_experiment
from harness.study.encoders.evaluating import refuse_pretraining, translate_evaluation
from harness.study.encoders.references import parse_reference, select_seed
from harness.study.inputs import Importer
from harness.study.profiles import choose_profile, find_profile, list_target_profiles
from harness.study.stages import RunsFailedError
from harness.study.study import Study
from harness.study.targets import Target, list_targets, parse_command, read_targets

__all__ = ["ConfigError", "Experiment", "RunsFailedError", "Study"]  # besides the functions of this module

if TYPE_CHECKING:
    from torch import nn

    from harness.methods.base import Method


@hide_working_folder()
def experiment(target: Target | Sequence[Target] = (), **options: Unpack[RunOptions]) -> Experiment:
    """Load a method, table, recipe, YAML file or saved experiment, and apply the options of `harness run` to it.

    A list names several methods, as on the command line. Nothing is saved. Pass the result to `Study`, which
    names it, validates it for a profile, and plans or runs it.
    """
    given, parsed = parse_command(list_targets(target), options)
    targets = read_targets(given or [Experiment()])
    if len(targets.experiments) != 1 or targets.figures:
        raise ConfigError(
            f"{target} is not a single experiment", "pass it to harness.Study, which takes the same options"
        )
    profile = choose_profile(list_target_profiles(targets.experiments, parsed.encoders))
    importer = Importer(profile, print_line, executes=not targets.has_files)
    parsed = importer.import_from_options(use_full_names(parsed, targets.experiments), targets.experiments)
    return modify_experiment(targets.experiments[0], parsed)


def sweep(
    target: Target | Sequence[Target], grid: Mapping[str, Any] | None = None, *, debug: bool = False, **options: Any
) -> pd.DataFrame:
    """Run `Study(target, grid=grid, **options)`, and return its results."""
    study = Study(target, grid=grid or {}, **options)
    study.run(debug=debug)
    return study.results()


def search(target: Target | Sequence[Target], over: Mapping[str, Any], **options: Any) -> pd.DataFrame:
    """Run `Study(target, over=over, **options)`, and return all trials and the test results of the best trial."""
    return sweep(target, over=over, **options)


def evaluate(*encoders: Reference, debug: bool = False, **options: Any) -> pd.DataFrame:
    """Evaluate encoders, or the finished seeds of one saved experiment; settings refer to the evaluation."""
    if not encoders:
        raise ConfigError("there is nothing to evaluate", "name an encoder, such as timm/resnet50.tv_in1k")
    shared, options = translate_evaluation(encoders, options)
    study = Study(shared, **options)
    if shared:
        refuse_pretraining(study.resolved, str(encoders[0]))
    study.run(debug=debug)
    return study.results()


def results(*targets: Target, **options: Any) -> pd.DataFrame:
    """Return `Study(targets, **options).results()`: a row for each cell, seed and metric."""
    return Study(targets, **options).results()


def curves(*targets: Target, **options: Any) -> pd.DataFrame:
    """Return `Study(targets, **options).curves()`: a row for each value logged during pretraining so far."""
    return Study(targets, **options).curves()


@hide_working_folder()
def load_encoder(encoder: str | os.PathLike[str], seed: int | None = None, profile: str | None = None) -> nn.Module:
    """Load an encoder as a torch module with standard batch norm layers, in eval mode on the CPU.

    The encoder maps images (N, 3, H, W) to features (N, features). All encoders, including imported models, expect RGB
    values that are normalised with the ImageNet mean and standard deviation.

    Args:
        encoder: a cell such as `table5b:byol`, an experiment with one encoder, a run key or its prefix, or an external
            encoder such as `timm/resnet50.tv_in1k` or a file. The key of an evaluation run selects the encoder that
            was evaluated. `table5b:byol@100` is the snapshot after 100 epochs.
        seed: the seed of the cell; by default, its first seed.
        profile: the profile that the cell was run with; by default, that of the saved experiment, or `laptop`.

    """
    from harness.study.encoders.loading import load_named_encoder  # noqa: PLC0415  # imports torch

    profile = profile or find_profile([to_plain(encoder, "encoder")])
    reference = select_seed(parse_reference(to_plain(encoder, "encoder")), seed)
    warn_of_changed_experiment(reference)
    return load_named_encoder(reference, profile).eval()


@hide_working_folder()
def load_method(run: str, seed: int | None = None, profile: str | None = None) -> Method:
    """Load the method of a finished pretraining run with all its networks, in eval mode on the CPU.

    BYOL has `online.encoder`, `online.projector`, `predictor` and `target`. A custom method is built from the copy of
    its Python file that was saved with the run. The networks use standard batch norm layers.

    Args:
        run: a cell such as `table5b:byol`, an experiment with one encoder, or a run key or its prefix. The key of an
            evaluation run selects the pretraining run that was evaluated.
        seed: the seed of the cell; by default, its first seed.
        profile: the profile that the cell was run with; by default, that of the saved experiment, or `laptop`.

    """
    from harness.study.encoders.loading import load_named_method  # noqa: PLC0415  # imports torch

    profile = profile or find_profile([to_plain(run, "run")])
    reference = select_seed(parse_reference(to_plain(run, "run")), seed)
    warn_of_changed_experiment(reference)
    return load_named_method(reference, profile).eval()
