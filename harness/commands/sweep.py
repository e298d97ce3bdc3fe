"""`harness sweep`: compare values of one's own for the settings of a recipe, without writing any file."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

from harness.commands.maintenance import import_encoder
from harness.commands.plan import PlanOptions, price
from harness.commands.plan import plan as show_plan
from harness.commands.run import run
from harness.commands.screen import grid, print_grid, say
from harness.config.declarations import names_of
from harness.config.expand import declared_cells, expanded
from harness.config.sweeps import (
    OPTIONS,
    SweepDocument,
    SweepFile,
    as_table,
    declaration,
    is_method,
    method_files,
    read_sweep,
    sweep_names,
    varied,
    write_sweep,
)
from harness.config.yaml_document import shown
from harness.core.errors import ConfigError
from harness.core.file_io import write_for_user
from harness.reporting.layouts.sweep_layout import sweep_layout


@dataclass(frozen=True, kw_only=True)
class SweepOptions:
    """The options of `harness sweep`, named as on the command line.

    what: a recipe, the YAML file of a sweep, or the name of a sweep that exists; None to list all sweeps.
    write: a file to which the declaration of the sweep is written, instead of starting the sweep.
    """

    what: str | None
    profile: str
    grid: Sequence[tuple[str, str]] = ()
    paired: Sequence[tuple[str, str]] = ()
    set: Sequence[tuple[str, str]] = ()
    data: str | None = None
    method: str | None = None
    beside: Sequence[str] = ()
    evaluate: str | None = None
    seeds: int | None = None
    name: str | None = None
    paper_scale: bool = False
    test: str | None = None
    write: Path | None = None
    plan: bool = False

    def declaration(self) -> dict[str, Any]:
        """Return the declaration that the options describe; options that were not given are left out."""
        told: dict[str, Any] = {"recipe": self.what, "evaluate": self.evaluate, "seeds": self.seeds, "data": self.data}
        told |= {"grid": by_setting("--grid", self.grid), "paired": by_setting("--paired", self.paired)}
        told |= {"set": {setting: _one(values) for setting, values in by_setting("--set", self.set).items()}}
        told |= {"values": "paper" if self.paper_scale else None, "test": self.test, "method": self.method}
        told["beside"] = list(self.beside)
        return {key: value for key, value in told.items() if value}


def sweep(**arguments: Any) -> int:
    """Declare a sweep or find an existing one, execute its missing runs, and write its table, figure and page."""
    options = SweepOptions(**arguments)
    if options.what is None:
        return list_sweeps()
    name = _declared(options)
    return 0 if name is None else execute(name, options, run_sweep)


def evaluate(encoders: Sequence[str], **arguments: Any) -> int:
    """Evaluate encoders in the same way, and write a table with their test results.

    Each of `encoders` is the name of an imported encoder, or a file, which is imported under the stem of its name.
    """
    options = SweepOptions(what=None, test="all", **arguments)
    # without values of the user, the evaluation is the paper's, and the table says what the profile has changed
    options = replace(options, paper_scale=not (options.grid or options.set or options.data))
    told = {**options.declaration(), "encoders": [*dict.fromkeys(map(_imported, encoders))]}
    return execute(declare(*composed(told, options.name), options.profile), options, run_sweep)


def _imported(encoder: str) -> str:
    """Return the name of an encoder, after importing it if it is given as a file."""
    file = Path(encoder)
    if encoder in names_of("imported") or not file.is_file():
        return encoder
    import_encoder(file, file.stem)
    return file.stem


def execute(name: str, options: SweepOptions, finish: Callable[[str, str], int]) -> int:
    """Print what the missing runs of a sweep cost, and call `finish(name, profile)`, which executes them.

    With `options.plan`, only print the runs.
    """
    if options.plan:
        return show_plan(names=[name], profile=options.profile)
    price(PlanOptions(names=[name], profile=options.profile))
    return finish(name, options.profile)


def run_sweep(name: str, profile: str) -> int:
    """Execute the missing runs of a sweep, and write its table; return 1 if a run failed."""
    return run([name], profile, None, ())


def list_sweeps() -> int:
    """Print the name, recipe and number of cells of each sweep."""
    made = grid(["sweep", "recipe", "varied"], ["cells", "seeds"])
    names = sweep_names()
    for name in names:
        one, _ = read_sweep(declaration(name))
        cells = str(len(declared_cells(name)))
        made.add_row(name, one.recipe or "-", ", ".join(varied(one).values()), cells, str(one.seeds))
    if names:
        print_grid(made)
    else:
        say("there are no sweeps yet; `harness sweep byol_r50_300ep --grid objective.tau_base=0.9,0.99` makes one")
    return 0


def _declared(options: SweepOptions) -> str | None:
    """Return the name of the sweep that the user has described, after writing its declaration.

    Return None if the user only wanted a file with the declaration.
    """
    assert options.what is not None, "the caller handles commands without arguments"
    told = options.declaration()
    known = options.what in sweep_names()
    if known or options.what.endswith((".yaml", ".yml")):
        if extra := ", ".join(OPTIONS[key] for key in told if key != "recipe"):
            raise ConfigError(f"{options.what} already says what to compare; leave out {extra}, or name a recipe")
        declared, document = read_sweep(declaration(options.what) if known else Path(options.what))
    else:
        declared, document = composed(told, options.name)
    if options.write is None:
        return declare(declared, document, options.profile)
    _check(declared, document, options.profile)
    write_for_user(options.write, declared.text().encode(), "name another file with --write")
    say(f"written: {shown(options.write)}; `harness sweep {shown(options.write)}` starts this sweep")
    return None


def composed(told: Mapping[str, Any], name: str | None) -> tuple[SweepFile, SweepDocument]:
    """Return the sweep with the given declaration.

    By default, it is named after its recipes or encoders, its methods, its dataset and the varied settings; the name
    of a search ends in `search`. The paths of own methods are relative to the working directory.
    """
    parts = [str(told["recipe"])] if "recipe" in told else ["evaluate", *told["encoders"]]
    named = [*filter(None, [told.get("method")]), *told.get("beside", ())]
    parts += [Path(name).stem if is_method(name) else name for name in named]
    parts += [str(told["data"])] if told.get("data") else []
    if told.get("method"):
        told = {**told, "method": str(Path(told["method"]).resolve())}
    if told.get("beside"):
        told = {**told, "beside": [str(Path(one).resolve()) if is_method(one) else one for one in told["beside"]]}
    over = told.get("search", {}).get("over", {})
    settings = (*told.get("grid", ()), *told.get("paired", ()), *over)
    parts += [setting.rpartition(".")[2] for setting in settings]
    if over or len(parts) == 1:  # the name of the recipe alone is not allowed
        parts.append("search" if over else "sweep")
    name = name or "-".join(parts)
    return read_sweep(declaration(name), typed=yaml.safe_dump({"sweep": name, **told}, sort_keys=False))


def declare(declared: SweepFile, document: SweepDocument, profile: str) -> str:
    """Write the declaration of a sweep to the sweep's folder, and return the name of the sweep.

    If the file of the sweep's method was edited, the sweep continues with the new version.

    Raises ConfigError if a setting is wrong, or if there is another sweep with this name.
    """
    _check(declared, document, profile)
    path, methods = declaration(declared.sweep), method_files(declared, document)
    copied = tuple(Path(name).name if is_method(name) else name for name in declared.beside)
    declared = replace(declared, method=declared.method and Path(declared.method).name, beside=copied)
    if path.exists() and read_sweep(path)[0] != declared:
        problem = f"sweep '{declared.sweep}' exists with other settings ({shown(path)})"
        raise ConfigError(f"{problem}; choose another name with --name, or delete its folder")
    write_sweep(declared, methods)
    return declared.sweep


def _check(declared: SweepFile, document: SweepDocument, profile: str) -> None:
    """Raise ConfigError if any run of a sweep has a wrong setting, or if its cells cannot be compared."""
    if declared.sweep in names_of("recipes"):  # `harness sweep RECIPE` would from then on mean this sweep
        raise document.error("sweep", f"'{declared.sweep}' is the name of a recipe; choose another name")
    method_files(declared, document)  # checks the names of the files
    sweep_layout(declared, document, expanded(*as_table(declared, document), profile))


def by_setting(option: str, told: Sequence[tuple[str, str]]) -> dict[str, Any]:
    """Return the values that were typed for each setting: a list of values, or a range such as `log:0.01:1:5`."""
    found: dict[str, Any] = {}
    for setting, text in told:
        if setting in found:
            raise ConfigError(f"{option} {setting}: is given twice; list all values once, separated by commas")
        try:
            values = [_number(value) for value in yaml.safe_load(f"[{text}]")]
        except yaml.YAMLError:
            raise ConfigError(f"{option} {setting}={text}: must be values separated by commas") from None
        found[setting] = text if ":" in text else values
    return found


def _number(value: Any) -> Any:
    """Convert numbers such as 1e-3, which YAML reads as text; return everything else unchanged."""
    try:
        return float(value) if isinstance(value, str) else value
    except ValueError:
        return value


def _one(values: Any) -> Any:
    """Return the value of an option that takes a single one; several values, or a range, are one list or text."""
    return values[0] if isinstance(values, list) and len(values) == 1 else values
