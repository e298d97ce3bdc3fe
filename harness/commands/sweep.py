"""`harness sweep`: compare values of one's own for the settings of a recipe, without writing any file."""

from __future__ import annotations

import os
from argparse import ArgumentParser
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.commands.arguments import add_profile, comma_separated, positive_int
from harness.commands.backbones import import_backbones
from harness.commands.encoders import resolve_encoder
from harness.commands.examination import examine_own_methods
from harness.commands.output import print_line, print_table, text_table
from harness.commands.plan import PlanOptions, estimate_plan, plan
from harness.commands.planning import print_size_differences
from harness.commands.run import run
from harness.commands.sweep_declaration import SweepDraft, compose_sweep, draft_sweep, open_sweep, save_sweep
from harness.commands.sweep_options import SweepOptions, add_settings, add_training_options
from harness.config.expand import declared_cell_ids
from harness.config.experiment_files import experiment_file_names
from harness.config.sweep_file import SWEEP_OPTIONS, SweepFile, read_sweep, rename_methods, sweep_file_path, sweep_names
from harness.config.sweep_table import varied_settings
from harness.core.atomic_write import write_user_file
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.planning.site import read_site
from harness.specs.backbone import find_import_key


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument(
        "what",
        nargs="?",
        metavar="RECIPE|FILE.yaml|SWEEP",
        help="a recipe such as byol_r50_300ep, a file that describes a sweep, or a sweep to continue; without it, list "
        "all sweeps",
    )
    settings = {
        "--grid": "values to try, such as objective.tau_base=0.9,0.99 or optimizer.base_lr=log:0.1:1:5; several "
        "options give all combinations; names of settings of the evaluation begin with evaluate.",
        "--paired": "values of several settings that belong together, in order",
    }
    add_settings(parser, settings)
    add_training_options(parser)
    parser.add_argument(
        "--beside",
        type=comma_separated,
        action="extend",
        default=[],
        metavar="NAME[,NAME]",
        help="also train these recipes, or files of your own methods, as further rows",
    )
    parser.add_argument("--seeds", type=positive_int, metavar="N", help="seeds for each combination (default: 1)")
    parser.add_argument(
        "--paper-scale", action="store_true", help="values are at the paper's scale, and the profile converts them"
    )
    parser.add_argument(
        "--test",
        choices=["chosen", "all"],
        help="show the test result of only the best cell, chosen on held-out images (default), or of all cells",
    )
    parser.add_argument("--write", type=Path, metavar="FILE.yaml", help="write the sweep to a file, and start nothing")
    parser.set_defaults(command=sweep)


def sweep(**arguments: Any) -> int:
    """Declare a sweep or find an existing one, execute its missing runs, and write its table, figure and page."""
    options = SweepOptions(**arguments)
    fields = options.declaration()
    if options.what is None:
        if fields or options.name or options.write:
            raise ConfigError("name a recipe, a file or a sweep", "`harness sweep` without arguments lists the sweeps")
        return list_sweeps()
    known = options.what in sweep_names()
    if known or options.what.endswith((".yaml", ".yml")):
        given = [*fields, "sweep"] if options.name else [*fields]
        if extra := ", ".join(SWEEP_OPTIONS[key] for key in given if key != "recipe"):
            raise ConfigError(f"{options.what} already says what to compare; leave out {extra}, or name a recipe")
        declared, document = read_sweep(sweep_file_path(options.what) if known else Path(options.what))
    else:
        declared, document = compose_sweep(fields, options.name)
    imported = experiment_file_names("imported") if known else []  # a saved name does not follow a file of that name
    declared = _import_encoders(declared, document.path.parent, options.profile, imported)
    if options.write is not None:
        return _write_declaration(_relabel(SweepDraft(declared, document, None), options), options.write, options)
    if known:
        draft = replace(open_sweep(options.what), declared=replace(declared, sweep=options.what))
    else:
        draft = draft_sweep(declared, document)
    return plan_or_run(draft, options, run_sweep)


def _import_encoders(declared: SweepFile, folder: Path, profile: str, imported: Collection[str]) -> SweepFile:
    """Return a sweep that names its encoders as they are imported.

    Paths are relative to `folder`, that of the sweep's file. The words in `imported` stay as they are.
    """
    names = {
        word: resolve_encoder(display_path(folder / word) if os.path.exists(folder / word) else word, profile).name
        for word in declared.encoders
        if word not in imported
    }
    labels = {names.get(name, name): text for name, text in declared.labels.items()}
    encoders = dict.fromkeys(names.get(word, word) for word in declared.encoders)
    return import_backbones(replace(declared, encoders=tuple(encoders), labels=labels), profile, folder, imported)


def plan_or_run(draft: SweepDraft, options: SweepOptions, finish: Callable[[str, str], int]) -> int:
    """Plan and save a sweep, and call `finish(name, profile)`, which executes its missing runs.

    With `options.plan`, only print the runs, and write nothing; encoders have been imported before.
    """
    draft = _relabel(draft, options)
    if options.plan:
        expansion = draft.expand(options.profile)
        plan(names=[], profile=options.profile, draft=expansion)
        imports = bool(draft.declared.encoders) or any(map(find_import_key, expansion.subjects().values()))
        print_line(f"nothing was written{' but imports' * imports}; without --plan, {draft.describe()}")
        return 0
    return finish(plan_and_save(draft, options.profile), options.profile)


def _relabel(draft: SweepDraft, options: SweepOptions) -> SweepDraft:
    """Return a draft with the labels and the caption of the options; errors in these labels name --label."""
    typed = frozenset(f"labels.{name}" for name, _ in options.label)
    return replace(draft, declared=options.relabel(draft.declared), document=replace(draft.document, typed_keys=typed))


def plan_and_save(draft: SweepDraft, profile: str) -> str:
    """Print whether a sweep is new or continues one, and return its name.

    The sweep is saved only if it can be planned, and if its methods pass their examination.
    """
    estimate = estimate_plan(PlanOptions(names=[], profile=profile, draft=draft.expand(profile)))
    examine_own_methods(estimate.plan, read_site())
    print_line(draft.describe())
    print_size_differences(estimate.expansions)
    save_sweep(draft, profile)
    return draft.declared.sweep


def run_sweep(name: str, profile: str) -> int:
    """Execute the missing runs of a sweep, and write its table; return 1 if a run failed."""
    return run([name], profile, None, ())


def list_sweeps() -> int:
    """Print the name, recipe and number of cells of each sweep."""
    table = text_table(["sweep", "recipe", "varied"], ["cells", "seeds"])
    names = sweep_names()
    for name in names:
        sweep_file, _ = read_sweep(sweep_file_path(name))
        cells = str(len(declared_cell_ids(name)))
        table.add_row(
            name,
            sweep_file.recipe or "-",
            ", ".join(varied_settings(sweep_file).values()),
            cells,
            str(sweep_file.seeds),
        )
    if names:
        print_table(table)
    else:
        print_line(
            "there are no sweeps yet; `harness sweep byol_r50_300ep --grid objective.tau_base=0.9,0.99` makes one"
        )
    return 0


def _write_declaration(draft: SweepDraft, path: Path, options: SweepOptions) -> int:
    """Check a sweep, and write it to a file that the user can edit and start."""
    if options.plan:
        raise ConfigError("--plan writes nothing", "leave out --plan or --write")
    draft.expand(options.profile)
    # the file may lie in any folder
    declared = rename_methods(draft.declared, draft.document, lambda method: str(method.absolute()))
    write_user_file(path, declared.to_yaml().encode(), "name another file with --write")
    print_line(f"written: {display_path(path)}; `harness sweep {display_path(path)}` starts this sweep")
    return 0
