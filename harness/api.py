"""Functions for notebooks and scripts, such as `harness.results`; docs/python.md shows how to use them.

They read the runs in HARNESS_HOME. Only `pretrain`, `sweep` and `search` start runs; `load_encoder` may import an
encoder.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, TypedDict, Unpack

import pandas as pd

from harness.commands.addresses import (
    address_with_seed,
    resolve_cell,
    resolve_run_key,
    suggest_missing_run,
    warn_if_outdated,
)
from harness.commands.arguments import RowChoice
from harness.commands.backbones import import_backbones
from harness.commands.embed import load_embedder
from harness.commands.output import print_warning
from harness.commands.own_rows import name_tables_with_rows
from harness.commands.pretrain import PretrainOptions, run_pretraining
from harness.commands.results import read_recorded_results
from harness.commands.run import run
from harness.commands.search import draft_search, run_search
from harness.commands.selection import expand_tables, parse_table_names
from harness.commands.sweep import plan_and_save
from harness.commands.sweep_declaration import compose_sweep, draft_sweep
from harness.commands.tables import read_layouts
from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.sweep_file import best_sweep_name
from harness.core.errors import ConfigError
from harness.core.working_folder import hide_working_folder
from harness.data.raw_files.class_folders import list_image_names
from harness.planning.site import read_site
from harness.reporting.tables.build import build_table
from harness.reporting.tables.collect import SeedResult, collect_results
from harness.reporting.tables.marks import MARK_COLUMNS, list_seed_marks
from harness.tracking.record import FINISHED_STATES

if TYPE_CHECKING:
    from harness.evaluation.embedding import Embedder


class SweepKeys(TypedDict, total=False):
    """The options of `sweep`, which have the same meaning as in the file of a sweep (docs/sweeps.md)."""

    evaluate: str
    seeds: int
    first_seed: int
    data: str
    evaluate_on: str
    method: str
    also: Sequence[str]
    beside: Sequence[str]
    paired: Mapping[str, Iterable[Any] | str]
    set: Mapping[str, Any]
    values: Literal["profile", "paper", "recipe"]
    test: Literal["chosen", "all"]
    labels: Mapping[str, str]
    caption: str


@hide_working_folder()
def pretrain(images: str | os.PathLike[str], **options: Any) -> Embedder:
    """Train an encoder on images without labels, as `harness pretrain` does, and return it.

    If you call this function again, it continues the training or returns its result. Raises ConfigError if a run fails.

    Args:
        images: a folder, a pattern of parquet files, or the name of a dataset.
        options: `encoder`, `from_scratch`, `method`, `epochs`, `batch`, `image_size`, `evaluate_on`, `name` and
            `anyway` as for the command, and `set`, a mapping from settings to values.

    """
    plain = {name: os.fspath(value) if isinstance(value, os.PathLike) else value for name, value in options.items()}
    chosen = PretrainOptions(images=os.fspath(images), plan=False, **_to_builtins(plain))
    key = run_pretraining(chosen)
    if key is None:
        raise ConfigError(f"a run on {chosen.images} has failed or diverged", "the lines above say why")
    return load_encoder(key, profile=chosen.profile)


@hide_working_folder()
def sweep(
    recipe: str,
    grid: Mapping[str, Iterable[Any] | str] | None = None,
    *,
    name: str | None = None,
    profile: str = "laptop",
    **options: Unpack[SweepKeys],
) -> pd.DataFrame:
    """Train and evaluate a recipe with every combination of values in `grid`, and return the results.

    If you call this function again, it executes only the runs that are missing. With other values, it extends the
    sweep or starts a new one, whose name is in the column `table`. Raises ConfigError if a run fails.

    Args:
        recipe: the name of a recipe, such as `byol_r50_300ep`.
        grid: for each setting, its values or a range such as `log:0.01:1:5`.
        name: the name of the sweep; by default, the recipe, the method and the names of the varied settings.
        profile: the scale of the experiments.
        options: other keys of a sweep's file, such as `seeds`, `data`, `method`, `evaluate`, `set` and `paired`.

    """
    fields = {"recipe": recipe, "grid": grid or {}, **options}
    declared, document = compose_sweep(_to_builtins(fields), name)
    sweep_name = plan_and_save(draft_sweep(import_backbones(declared, profile), document), profile)
    if run([sweep_name], profile, None, ()):
        remedy = f"call this function again, or read the others with harness.results({sweep_name!r}, {profile=})"
        raise ConfigError(f"a run of sweep '{sweep_name}' has failed or lacks its data", remedy)
    return results(sweep_name, profile=profile)


@hide_working_folder()
def search(
    recipe: str,
    over: Mapping[str, Iterable[Any] | str],
    *,
    trials: int = 20,
    name: str | None = None,
    profile: str = "laptop",
    **options: Any,
) -> pd.DataFrame:
    """Look for the best values of settings; return the results of the best combination, trained with other seeds.

    If you call this function again, it continues the search. `harness.results` returns the results of all combinations.

    Args:
        recipe: the name of a recipe, such as `byol_r50_300ep`.
        over: for each setting, a range such as `log:0.05:1`, or its possible values.
        trials: the number of combinations.
        name: the name of the search; by default, the recipe, the method, the names of the settings, and `search`.
        profile: the scale of the experiments.
        options: `budget_gpu_hours`, `budget_hours`, `metric`, `scheduler`, `algorithm` and `seeds` as for `harness
            search`, and keys of a sweep's file such as `data`. With `budget_gpu_hours`, `trials` has no effect.

    """
    search_keys = ("budget_gpu_hours", "budget_hours", "metric", "scheduler", "algorithm", "seeds")
    search_options: dict[str, Any] = {key: options.pop(key) for key in search_keys if key in options}
    search_fields = {"over": _to_builtins(over), "trials": trials, **search_options}
    draft = draft_search({"recipe": recipe, "search": search_fields, **_to_builtins(options)}, name, profile)
    search_name = plan_and_save(draft, profile)
    if run_search(search_name, profile):
        raise ConfigError(
            f"a run of search '{search_name}' has failed", "call this function again to continue the search"
        )
    return results(best_sweep_name(search_name), profile=profile)


def _to_builtins(value: Any) -> Any:
    """Convert arrays, tuples and other collections to lists, and numbers of NumPy to those of Python."""
    if isinstance(value, Mapping):
        return {key: _to_builtins(item) for key, item in value.items()}
    value = value.tolist() if hasattr(value, "tolist") else value
    return (
        [_to_builtins(item) for item in value] if isinstance(value, Iterable) and not isinstance(value, str) else value
    )


def results(
    *names: str,
    profile: str = "laptop",
    seeds: int | None = None,
    encoder: str | Sequence[str] = (),
    method: str | Sequence[str] = (),
) -> pd.DataFrame:
    """Return the results and settings of tables, with a row for each seed of each cell.

    The columns are `table`, `cell`, `seed`, `state` (done, diverged, failed or pending), `encoder_key` and
    `evaluation_key`, a column for each mark such as `collapsed` (True if any metric of the row has the mark), all
    metrics and all settings. The settings of evaluations begin with `evaluate.`.
    Of a sweep, only the cells whose test results its table shows have test results here.

    Args:
        names: tables or figures, such as `table5b`; without names, all tables.
        profile: the scale of the experiments.
        seeds: the number of seeds, which may exceed the number that a table declares.
        encoder: one or more encoders as for `harness run --encoder`, whose cells follow those of the paper.
        method: one or more files as for `harness run --method`, likewise.

    """
    choices = [RowChoice(word) for word in ([encoder] if isinstance(encoder, str) else encoder)]
    choices += [RowChoice(word, is_method=True) for word in ([method] if isinstance(method, str) else method)]
    tables = name_tables_with_rows(names, choices, profile)
    expansions = expand_tables(parse_table_names(tables), profile, seeds)
    recorded = read_recorded_results(read_site().runs, (key for expansion in expansions for key in expansion.runs()))
    rows, settings = [], []
    for expansion in expansions:
        replicates = {(replicate.cell, replicate.seed): replicate for replicate in expansion.replicates}
        collected = collect_results(expansion, recorded)
        tested = _cells_with_test_results(expansion, collected)
        for cell, seed_results in collected.items():
            for result in seed_results:
                rows.append({"table": expansion.name, "cell": cell, **_result_columns(result, cell in tested)})
                settings.append(_setting_columns(replicates[cell, result.seed]))
    return pd.DataFrame(rows).join(pd.DataFrame(settings))


def _cells_with_test_results(expansion: ExpandedTable, collected: Mapping[str, list[SeedResult]]) -> set[str]:
    """Return the cells whose test results the table shows."""
    if not expansion.is_sweep:
        return set(collected)
    (layout,) = read_layouts(parse_table_names([expansion.table]), [expansion]).values()
    arranged = build_table(layout, expansion, collected).layout
    return {cell for cell in collected if arranged.shows_result(cell, "")}


def _result_columns(result: SeedResult, tested: bool) -> dict[str, Any]:
    """Return the state, keys, marks and metrics of a seed; a retired run has no metrics."""
    ended = [run for run in (result.subject, result.evaluation) if run is not None and run.state in FINISHED_STATES]
    metrics = {name: value for run in ended for name, value in run.results.items()}
    if not tested:
        metrics = {name: value for name, value in metrics.items() if name.startswith("pretrain.") or ".valid." in name}
    keys = {"encoder_key": result.subject_key, "evaluation_key": result.evaluation_key}
    marks = dict.fromkeys(MARK_COLUMNS, False) | dict.fromkeys(list_seed_marks(result, metrics), True)
    return {"seed": result.seed, "state": result.state, **keys, **marks, **metrics}


def _setting_columns(replicate: CellReplicate) -> dict[str, Any]:
    """Return all settings except the seed, with tuples in place of lists, which pandas could not group or count."""
    settings = {name: value for name, value in replicate.settings.items() if name != "seed"}
    return {name: tuple(value) if isinstance(value, list) else value for name, value in settings.items()}


def curves(address: str, seed: int | None = None, profile: str = "laptop") -> pd.DataFrame:
    """Return the metrics that a pretraining and its evaluation have reported so far, with a row for each report.

    The columns are `step` (the number of the update), `time` and the metrics. The evaluation counts its own updates,
    and its rows follow those of the pretraining.

    Args:
        address: a cell such as `table5b:byol`, or the first characters of a run key for the metrics of this run alone.
        seed: the seed of the cell; by default, its first seed.
        profile: the scale of the experiments.

    """
    runs, address = read_site().runs, address_with_seed(address, seed)
    keys = [resolve_run_key(address, profile, runs)]
    if ":" in address:
        keys.append(resolve_cell(address, profile).replicates[0].evaluation_key)
    points = []
    for key in dict.fromkeys(keys):
        warn_if_outdated(key, runs)
        points += runs.metric_log(key).read()
    if not points:
        raise ConfigError(f"{address} has reported no metrics yet", suggest_missing_run(address, profile))
    reports = pd.DataFrame({"step": point.step, "time": point.time_unix_ms, **point.metrics} for point in points)
    return reports.assign(time=pd.to_datetime(reports["time"], unit="ms", utc=True))


@hide_working_folder()
def load_encoder(
    encoder: str | os.PathLike[str], seed: int | None = None, profile: str = "laptop", image_size: int | None = None
) -> Embedder:
    """Return an encoder that computes the features of images.

    Args:
        encoder: a cell such as `table5b:byol`, the name of a `harness pretrain`, the first characters of a run key, or
            an encoder from elsewhere, such as `timm/resnet50.tv_in1k` or a file. The key of an evaluation stands for
            the encoder that it evaluates.
        seed: the seed of the cell; by default, its first seed.
        profile: the scale of the experiments.
        image_size: the height and width in pixels to which images are resized; by default, the encoder's own size.

    """
    return load_embedder(address_with_seed(os.fspath(encoder), seed), profile, image_size, "image_size=224")


def list_images(folder: str | os.PathLike[str]) -> list[Path]:
    """Return the images in a folder and its subfolders, in the order of the rows of `encoder.embed(folder)`."""
    return [Path(folder, name) for name in list_image_names(Path(folder), print_warning)]
