"""Read and write the user's own sweeps, and convert them to tables with a cell for each combination of values."""

from __future__ import annotations

import itertools
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal, TypeVar

import yaml

from harness.config.declarations import OF_EVALUATION, Cell, TableFile, read_as, read_table, table_ids
from harness.config.method_file import method_settings
from harness.config.search_space import Search, rounded
from harness.config.site_settings import experiments_folder
from harness.config.yaml_document import Document, read_yaml, shown
from harness.core.atomic_write import write_for_user
from harness.core.errors import ConfigError
from harness.core.from_dict import structure
from harness.specs.own_method import SETTINGS

DECLARATION = "sweep.yaml"  # the name of the file that declares a sweep, in the sweep's own folder
# the command-line option that corresponds to each key of a declaration
OPTIONS = {
    "sweep": "--name",
    "recipe": "RECIPE",
    "encoders": "ENCODER",
    "evaluate": "--evaluate",
    "seeds": "--seeds",
    "data": "--data",
    "method": "--method",
    "beside": "--beside",
    "grid": "--grid",
    "paired": "--paired",
    "search": "--over",
    "set": "--set",
    "values": "--paper-scale",
    "test": "--test",
}
_NAME = re.compile(r"(?!table|figure)[A-Za-z0-9][A-Za-z0-9_.+-]{0,99}")
_NUMBER = r"([-+]?\d*\.?\d+(?:[eE][-+]?\d+)?)"
_RANGE = re.compile(rf"(log|linear):{_NUMBER}:{_NUMBER}:(\d{{1,4}})")
_SECTION = re.compile(r"^(?:cells\[\d+\]\.)?(?:grid|set)\.")
_RECIPE_OF_CELL = re.compile(r"cells\[\d+\]\.recipe")
T = TypeVar("T")
MOST_CELLS = 10_000  # a sweep with more cells can only be a typing mistake


@dataclass(frozen=True, kw_only=True)
class SweepFile:
    """The declaration of a sweep: which values of which settings are compared.

    Settings are named as in recipes. The names of settings of the evaluation begin with `evaluate.`.

    Attributes:
        recipe, evaluate: the names of files in experiments/recipes and experiments/evaluations.
        encoders: names of imported encoders, which are evaluated instead of training a recipe.
        seeds: the number of seeds for each combination of values; they are counted from `first_seed`.
        data: a dataset that replaces the dataset of the recipe and of the evaluation.
        method: the Python file of a user's own method, relative to the file of the declaration.
        beside: recipes and files of own methods that become further rows. An own method gets all other settings of
            `recipe`. The values in `grid` and `paired` do not apply to these rows.
        grid: for each setting, a list of values or a range such as `log:0.01:1:5`. Every combination becomes a cell.
        paired: lists or ranges of the same length, whose first values belong together, and so on.
        set: settings that have the same new value in every cell.
        values: whether values are used as they are (`profile`), or stand for the paper's scale and are converted by the
            profile, as in the paper's tables (`paper`).
        test: whether the report shows the test result of only the best cell (`chosen`), or of every cell (`all`).
        search: how the values in `paired` were chosen, if `harness search` has chosen them.

    """

    sweep: str
    recipe: str = ""
    encoders: tuple[str, ...] = ()
    evaluate: str = "linear_imagenet"
    seeds: int = 1
    first_seed: int = 0
    data: str | None = None
    method: str | None = None
    beside: tuple[str, ...] = ()
    grid: dict[str, Any] = field(default_factory=dict)
    paired: dict[str, Any] = field(default_factory=dict)
    set: dict[str, Any] = field(default_factory=dict)
    values: Literal["profile", "paper"] = "profile"
    test: Literal["chosen", "all"] = "chosen"
    search: Search | None = None

    def text(self) -> str:
        """Return the content of the YAML file that declares this sweep; settings with default values are left out."""
        defaults = asdict(SweepFile(sweep=""))
        told = {key: value for key, value in asdict(self).items() if value != defaults[key]}
        return yaml.safe_dump(told, sort_keys=False, default_flow_style=None, width=120, allow_unicode=True)


@dataclass(frozen=True)
class SweepDocument(Document):
    """The document of a sweep, which also finds the lines that set the values of the sweep's cells.

    `typed` means that the sweep was typed as a command; error messages then name an option instead of a line.
    """

    typed: bool = False

    def where(self, key: str) -> str:
        setting = _SECTION.sub("", key)
        places = [key, *(f"{section}.{setting}" for section in ("search.over", "grid", "paired", "set"))]
        places += ["beside"] if _RECIPE_OF_CELL.fullmatch(key) else []
        places += ["data"] if setting.endswith("data.dataset") else ["encoders"] if key == "recipe" else []
        place = next((one for one in places if one in self.lines), key)
        return OPTIONS.get(place.partition(".")[0], "harness sweep") if self.typed else super().where(place)


def sweep_names() -> list[str]:
    """Return the names of the user's own sweeps."""
    return sorted(path.parent.name for path in experiments_folder().glob(f"*/{DECLARATION}"))


def sweep_folder(name: str) -> Path:
    """Return the folder that contains the declaration and the reports of a sweep."""
    return experiments_folder() / name


def stopped_file(name: str, profile: str) -> Path:
    """Return the path of the file that lists the trainings which a search has stopped early."""
    return sweep_folder(name) / profile / "stopped.json"


def stopped_early(name: str, profile: str) -> dict[str, int]:
    """Return after how many updates a search has stopped trainings, by the key of the training."""
    return _state_of_search(stopped_file(name, profile), dict[str, int])


def elapsed_file(name: str, profile: str) -> Path:
    """Return the path of the file that says how long a search has taken."""
    return sweep_folder(name) / profile / "elapsed_hours.json"


def elapsed_hours(name: str, profile: str) -> float:
    """Return for how many hours runs of a search were executed, without the time in which it was interrupted."""
    return _state_of_search(elapsed_file(name, profile), float)


def _state_of_search(path: Path, form: type[T]) -> T:
    try:
        return structure(form, json.loads(path.read_bytes()))
    except FileNotFoundError:
        return form()
    except ValueError as error:
        raise ConfigError(f"{shown(path)} is damaged ({error}); delete it, and the search writes it again") from None


def declaration(name: str) -> Path:
    """Return the path of the file that declares a sweep."""
    return sweep_folder(name) / DECLARATION


def read_sweep(path: Path, typed: str | None = None) -> tuple[SweepFile, SweepDocument]:
    """Read the declaration of a sweep from a file, or from the text `typed`, which the command line has composed."""
    read = read_yaml(path, typed)
    document = SweepDocument(read.path, read.data, read.lines, typed=typed is not None)
    sweep = read_as(SweepFile, document)
    if not _NAME.fullmatch(sweep.sweep) or sweep.sweep in (*table_ids(), "tables", "figures", "sweeps"):
        problem = "is the name of a table, or contains something other than letters, digits and _ . + -"
        raise document.error("sweep", f"'{sweep.sweep}' {problem}; choose another name")
    if not sweep.recipe and not sweep.encoders:
        raise document.error("recipe", "is missing; name a file in experiments/recipes")
    if not 1 <= sweep.seeds <= 1000:
        raise document.error("seeds", f"must be 1 to 1000, not {sweep.seeds}")
    return sweep, document


def write_sweep(sweep: SweepFile, methods: Iterable[Path]) -> None:
    """Write the declaration of a sweep, and copies of the files of its own methods, to the sweep's folder."""
    folder, remedy = sweep_folder(sweep.sweep), "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"
    for path in methods:
        write_for_user(folder / path.name, path.read_bytes(), remedy)
    write_for_user(folder / DECLARATION, sweep.text().encode(), remedy)


def declared_names() -> list[str]:
    """Return the ids of the papers' tables for which runs are declared, followed by the names of all sweeps."""
    return [*table_ids(), *sweep_names()]


def read_declaration(name: str) -> tuple[TableFile, Document]:
    """Read which runs a table needs; `name` is the id of one of the papers' tables, or the name of a sweep."""
    path = declaration(name)
    return as_table(*read_sweep(path)) if path.is_file() else read_table(name)


def as_table(sweep: SweepFile, document: Document) -> tuple[TableFile, Document]:
    """Return a sweep in the form of a table, which has a cell for each combination of values."""
    data = {} if sweep.data is None else {"data.dataset": sweep.data, f"{OF_EVALUATION}data.dataset": sweep.data}
    table = TableFile(
        table=sweep.sweep,
        question="",
        recipe=sweep.recipe,
        seeds=tuple(range(sweep.first_seed, sweep.first_seed + sweep.seeds)),
        evaluate=sweep.evaluate,
        set={**data, **{name: value for name, value in sweep.set.items() if not name.startswith(SETTINGS)}},
        cells=(*_cells(sweep, document), *_beside(sweep, document)),
        values=sweep.values,
    )
    return table, document


def method_files(sweep: SweepFile, document: Document) -> list[Path]:
    """Return the paths of the files of a sweep's own methods; raise ConfigError if two files have the same name."""
    named = [*filter(None, [sweep.method]), *filter(is_method, sweep.beside)]
    found = {Path(name).name: document.path.parent / name for name in named}
    if len(found) < len(named):
        raise document.error("beside", "names two files with the same name, or a file twice; rename one of them")
    return list(found.values())


def is_method(name: str) -> bool:
    """Return whether a row of a sweep comes from the file of an own method, and not from a recipe."""
    return name.endswith(".py")


def _method(sweep: SweepFile, document: Document) -> dict[str, Any]:
    """Return the settings that follow from the sweep's own method, with the values of the method's own settings."""
    settings = {}
    if sweep.method is not None:
        path = document.path.parent / sweep.method
        settings = method_settings(path, shown(path))
        for setting in (*sweep.grid, *sweep.paired, *sweep.set):
            if setting in settings:
                raise document.error(setting, f"follows from {shown(path)}, and cannot be set here")
    return settings | {name: value for name, value in sweep.set.items() if name.startswith(SETTINGS)}


def _beside(sweep: SweepFile, document: Document) -> Iterator[Cell]:
    """Yield the cells of recipes and own methods with which the sweep is compared."""
    for name in sweep.beside:
        path = document.path.parent / name
        if is_method(name):
            yield Cell(id=path.stem, set=method_settings(path, shown(path)))
        else:
            yield Cell(id=name, recipe=name)


def varied(sweep: SweepFile) -> dict[str, str]:
    """Return the settings in which the cells of a sweep differ, each with the shortest name that is unambiguous."""
    settings = (*sweep.grid, *sweep.paired)
    ends = Counter(setting.rpartition(".")[2] for setting in settings)
    return {one: end if ends[end := one.rpartition(".")[2]] == 1 else one for one in settings}


def method_title(sweep: SweepFile) -> str:
    """Return the name of the method that a sweep varies: that of its own method's file, or of its recipe."""
    return Path(sweep.method).stem if sweep.method else sweep.recipe


def _cells(sweep: SweepFile, document: Document) -> Iterator[Cell]:
    titles, method = varied(sweep), _method(sweep, document)
    for number, combination in enumerate(combinations(sweep, document)):
        if number == MOST_CELLS:
            raise document.error("grid", f"has more than {MOST_CELLS} combinations; leave out some values")
        name = "-".join(f"{titles[setting]}{_in_name(value)}" for setting, value in combination.items())
        grid = {setting: (value,) for setting, value in combination.items()}
        if sweep.encoders:
            for encoder in sweep.encoders:
                yield Cell(id="-".join(filter(None, (encoder, name))), imported=encoder, grid=grid)
        else:
            yield Cell(id=name or method_title(sweep), set=method, grid=grid)


def combinations(sweep: SweepFile, document: Document) -> Iterator[dict[str, Any]]:
    """Yield the values of each cell: all combinations of the values in `grid`, and of the rows in `paired`."""
    for setting in sweep.paired.keys() & sweep.grid.keys():
        raise document.error(f"paired.{setting}", "is also in grid; name it once")
    for setting in sweep.set.keys() & {*sweep.grid, *sweep.paired}:
        raise document.error(f"set.{setting}", "also has several values; name it once")
    grid = {setting: _values(told, document, f"grid.{setting}") for setting, told in sweep.grid.items()}
    paired = {setting: _values(told, document, f"paired.{setting}") for setting, told in sweep.paired.items()}
    lengths = {setting: len(values) for setting, values in paired.items()}
    if len(set(lengths.values())) > 1:
        counts = ", ".join(f"{count} of {setting}" for setting, count in lengths.items())
        raise document.error("paired", f"needs the same number of values for each setting, not {counts}")
    rows: Iterable[tuple[Any, ...]] = zip(*paired.values(), strict=True) if paired else [()]
    for *values, row in itertools.product(*grid.values(), rows):
        yield dict(zip((*grid, *paired), (*values, *row), strict=True))


def _values(told: object, document: Document, key: str) -> Sequence[Any]:
    """Return the listed values, or those of a range: `log:0.01:1:5` stands for 0.01, 0.0316, 0.1, 0.316 and 1."""
    if isinstance(told, list) and told:
        return told
    found = _RANGE.fullmatch(told) if isinstance(told, str) else None
    if found is not None:
        low, high, count = float(found[2]), float(found[3]), int(found[4])
        shares = [step / (count - 1) for step in range(count)] if count > 1 else []
        if shares and found[1] == "linear":
            return [rounded(low + (high - low) * share) for share in shares]
        if shares and min(low, high) > 0:
            return [rounded(low * (high / low) ** share) for share in shares]
    raise document.error(key, f"must list values, or be a range such as log:0.01:1:5 or linear:10:50:5, not {told!r}")


def _in_name(value: object) -> str:
    """Return a value as a part of a cell's id, in which only some characters are allowed."""
    return re.sub(r"[^A-Za-z0-9_.+-]+", "_", str(value)).strip("_") or "none"
