"""Write all results to one file, or an encoder or all results to a folder for the web."""

from __future__ import annotations

import ctypes
import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from harness.config.cells import is_before_training
from harness.config.experiment import saved_names
from harness.config.experiment_files import profile_names
from harness.core.atomic_write import fsync_folder, stale_temporary_files, temporary_path, write_atomically
from harness.core.errors import ConfigError
from harness.core.notice import print_notice
from harness.planning.site import read_site
from harness.reporting.figures.drawing import FIGURE_SUFFIXES
from harness.reporting.seed_results import collect_results
from harness.study.addresses import is_run_outdated, resolve_cell
from harness.study.datasets import inspect_datasets
from harness.study.encoders import address_only_cell
from harness.study.plans import plan_runs, read_planned_results
from harness.study.report import build_tables, write_report
from harness.study.saving import list_started, pack_definitions
from harness.study.search import expand_here
from harness.study.selection import list_requested_cells, select_experiments
from harness.tracking.git_commit import current_commit
from harness.tracking.local_store import open_tracking_store
from harness.tracking.record import FINISHED_STATES, RecordError
from harness.tracking.results import ResultsWithoutFiles, read_results
from harness.tracking.results_file import write_results_file

CARD_FILE = "README.md"
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2  # arguments of Linux's renameat2


def export_results(file: Path) -> int:
    """Write all runs of the home to one file, with the definitions of custom experiments; return their number."""
    site = read_site()
    if not (keys := site.runs.keys()):
        raise ConfigError(f"{site.home} has no runs to export", "set HARNESS_HOME to the home that has them")
    started = (expand_here(one, profile) for profile in profile_names() for one in list_started(profile))
    definitions = pack_definitions(started)
    results = read_results(site.runs, keys, open_tracking_store(site.tracking_uri), warn=print_notice)
    for key in (key for key in keys if results.record(key) is None):
        with suppress(RecordError):  # damage has been warned of, and would never pass
            if site.runs.read(key):
                raise ConfigError(f"the record of {key} could not be read, so nothing was exported", "try again")
    try:
        return write_results_file(file, results, keys, current_commit(), definitions)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written ({error.strerror})", "name another file") from None


def publish_encoder(address: str, profile: str, licence: str, out: Path) -> None:
    """Write the encoder of a cell to a folder, with a model card."""
    from harness.interop import exporting  # noqa: PLC0415  # imports torch
    from harness.reporting.cards import render_model_card  # noqa: PLC0415  # imports jinja2

    address = address_only_cell(address) if address in saved_names() else address
    if ":" not in address:
        raise ConfigError(f"'{address}': name a cell, such as table5b:byol, or publish all `results`")
    (chosen, *_) = resolve_cell(address, profile).replicates
    if chosen.pretraining is None:
        raise ConfigError(f"{address} was not trained here, but imported or not trained at all; publish another cell")
    cell = resolve_cell(":".join(address.split(":")[:2]), profile)
    replicates = {replicate.seed: replicate for replicate in (*cell.replicates, chosen)}
    cell = replace(cell, replicates=tuple(replicates.values()))
    site = read_site()
    if is_run_outdated(chosen.encoder_key, site.runs):
        raise ConfigError(f"{address} is outdated, because its dataset has changed; `harness run` trains it again")
    results = read_planned_results(plan_runs([cell], profile, site, measured=False), site, sync=False)
    with stage_publication(out, optional_files=[exporting.TIMM_CONFIG_FILE]) as staged:
        facts, libraries = exporting.publish_encoder(chosen.encoder_key, staged, site.runs)
        card = render_model_card(cell, chosen, results, facts, libraries, licence)
        write_atomically(staged / CARD_FILE, card.encode())


def publish_results(profile: str, licence: str, out: Path) -> list[str]:
    """Write all tables, figures and results to a folder; return the custom experiments, which need a result for it."""
    from harness.reporting.cards import render_results_card  # noqa: PLC0415  # imports jinja2

    selection, site = select_experiments([], {}, profile, print_notice), read_site()
    recorded = read_results(site.runs, (), warn=print_notice)
    for experiment in list_started(profile):
        try:
            if experiment.name in ("index", "agreement", "README"):
                raise ConfigError("the publication has files of this name", "repeat it with another --name")
            larger = selection.with_experiment(experiment)
        except ConfigError as error:
            print_notice(f"the experiment '{experiment.name}' is left out: {error}")
            continue
        collected = collect_results(larger.expansions[-1], recorded)
        cells = (cell for cell in list_requested_cells(larger.expansions[-1]) if not is_before_training(cell))
        selection = (
            larger if any(seed.state in FINISHED_STATES for cell in cells for seed in collected[cell]) else selection
        )
    plan = plan_runs(selection.expansions, profile, site, measured=False)
    results = read_planned_results(plan, site, sync=True)
    tables = build_tables(selection, results, inspect_datasets(selection.tables, profile, site, None))
    # a figure or an agreement with the paper is written only if it has results
    figures = ["agreement", *(f"figure{figure.figure}" for figure in selection.figures)]
    optional_files = [f"{figure}.{form}" for figure in figures for form in FIGURE_SUFFIXES]
    optional_files += [f"{table.layout.name}.agreement.csv" for table in tables.values()]
    with stage_publication(out, optional_files) as staged:
        write_report(selection, tables, ResultsWithoutFiles(results), dict.fromkeys(tables, staged), {})
        write_results_file(
            staged / "results.json.gz", results, plan.keys(), current_commit(), pack_definitions(plan.expansions)
        )
        card = render_results_card([table.layout for table in tables.values()], profile, current_commit(), licence)
        write_atomically(staged / CARD_FILE, card.encode())
    return [experiment.name for experiment in selection.experiments.values() if not experiment.is_packaged]


@contextmanager
def stage_publication(out: Path, optional_files: Collection[str]) -> Iterator[Path]:
    """Yield an empty folder for the files of a publication, and put them into `out` once all are written.

    The whole folder is replaced in one step, so a process that is killed leaves the old or the new publication. Where
    that is impossible, the old card is removed first and the new one is added last. Other files in `out` are kept.

    Args:
        out: the folder that the user has named.
        optional_files: files that only some publications have; those of an earlier publication are removed.

    """
    folder = out.resolve()
    try:
        as_a_whole = _can_be_replaced(folder)
        name = (folder.parent if as_a_whole else folder) / f"{folder.name}.publishing"
        for left in stale_temporary_files(name.parent):
            if left.name.startswith(f".{name.name}."):
                shutil.rmtree(left, ignore_errors=True)
        staged = temporary_path(name)
        staged.mkdir(parents=True)
        try:
            yield staged
            new_files = sorted(path.name for path in staged.iterdir())
            for file in new_files:
                with (staged / file).open("rb") as written:
                    os.fsync(written.fileno())
            if not (as_a_whole and _replace_folder(staged, folder, {*new_files, *optional_files})):
                for file in (CARD_FILE, *optional_files):
                    (folder / file).unlink(missing_ok=True)
                for file in sorted(new_files, key=lambda file: file == CARD_FILE):
                    fsync_folder(folder)  # after a power failure too, no step may overtake an earlier one
                    (staged / file).replace(folder / file)
        finally:
            shutil.rmtree(staged, ignore_errors=True)
    except OSError as error:
        raise ConfigError(f"{out} cannot be written ({error.strerror})", "name another folder with --out") from None


def _can_be_replaced(folder: Path) -> bool:
    """Return whether another folder may take the place of this one; not if it has subfolders such as `.git`."""
    if not folder.exists():
        return True
    movable = folder != Path.cwd() and not folder.is_mount() and os.access(folder.parent, os.W_OK)
    return movable and not any(path.is_dir() for path in folder.iterdir())


def _replace_folder(staged: Path, folder: Path, replaced_files: Collection[str]) -> bool:
    """Put `staged` in the place of `folder` in one step; return False if the system cannot, as on NFS or macOS."""
    if not folder.exists():
        fsync_folder(staged)
        staged.rename(folder)
        return True
    try:
        rename = ctypes.CDLL(None).renameat2
        for path in folder.iterdir():
            if path.name not in replaced_files:
                os.link(path, staged / path.name, follow_symlinks=False)
        shutil.copymode(folder, staged)
    except (AttributeError, OSError):
        return False
    fsync_folder(staged)
    return bool(rename(_AT_FDCWD, bytes(staged), _AT_FDCWD, bytes(folder), _RENAME_EXCHANGE) == 0)
