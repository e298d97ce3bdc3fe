"""Define `Experiment`, which declares the runs of a table. Built-in tables, sweeps and searches all use it.

file_keys.py builds an experiment from the keys of a file, checks.py validates it, and writing.py gives its file.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from harness.config.experiment.display import Display, flatten_options
from harness.config.experiment.origin import Origin
from harness.config.find_files import (
    USUAL_RECIPES,
    experiment_file_names,
    is_file_name,
)
from harness.config.find_methods import BUILT_IN_METHODS
from harness.config.place import Place
from harness.config.settings.names import shorten_name
from harness.config.settings.profile import DEFAULT_PRECISION
from harness.config.settings.scope import Scope
from harness.config.settings.search import SearchConfig, list_trials
from harness.config.yaml_document import find_nearest_key
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.bounds import NonNegativeInt
from harness.specs.run_key import is_within_any

NO_EVALUATION = "none"
CUSTOM_DATA_EVALUATION = "logistic_probe"
DEFAULT_EVALUATION = "linear_imagenet"
DEFAULT_RECIPE = USUAL_RECIPES["byol"]
ENCODER_KEYS = ("encoders", "imported", "encoder", "weights")  # the last parts of the keys that name encoders
# the keys that name datasets or folders of images, and the setting that each of them sets
DATASET_KEYS = {"data": "data.dataset", "evaluate_on": "evaluate.data.dataset"}
FINAL_SUFFIX = ".best"  # ends the name of the table with each method's best configuration in a search or sweep
MAX_SEEDS = 1000  # more is almost certainly a typo


class ExperimentError(ConfigError):
    """Raised if the value of an experiment's dotted `key` is invalid."""

    key = ""


@dataclass(frozen=True, kw_only=True)
class CellEntry:
    """An entry under `cells:` in a table's file; with a `grid`, it defines a cell for each combination of values.

    Attributes:
        set: new values for settings of the recipe, by dotted key.
        grid: a list of values for each dotted key; a key that begins with `evaluate.` changes the evaluation.
        evaluate: new values for settings of the evaluation, by dotted key.
        evaluation: overrides the table's evaluation; `none` if the cell only shows training metrics.
        untrained: whether to evaluate the recipe's encoder with its initial weights, without training it.
        imported: a trained encoder, which is evaluated instead of training the recipe.
        seeds: the most seeds to use, starting with the table's first seed; None for all seeds.
        method: `byol`, `simclr`, or the Python file of a custom method, which changes the recipe.

    """

    id: str
    set: dict[str, Any] = field(default_factory=dict)
    grid: dict[str, tuple[Any, ...]] = field(default_factory=dict)
    evaluate: dict[str, Any] = field(default_factory=dict)
    evaluation: str | None = None
    recipe: str | None = None
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None
    method: str | None = None


@dataclass(frozen=True, kw_only=True)
class Experiment:
    """Declares the runs of an experiment. Its YAML file has these keys, those of `Display`, and maybe `extends:`.

    The rows come from `cells`, `methods` and `encoders`. `set`, `data`, `grid` and `paired` apply to every row that has
    the given settings. Evaluation settings have the prefix `evaluate.`.

    Attributes:
        name: the name used in commands and output files. By default, it is derived from the other keys.
        table: the id of the paper's table whose layout and numbers apply.
        profile, precision: the scale of the runs, and the precision that replaces bfloat16.
        recipe, evaluate: a name in experiments/recipes or experiments/evaluations, or a path. `evaluate` may also be
            `none` or a list. The first evaluation is used for model selection, and the others add columns.
        seeds: a list of seeds. A file may give the number of seeds instead.
        seeds_of: with `encoder`, each seed is a new pretraining run, evaluated with seed 0. With `evaluation`, each
            seed is a new evaluation of the pretraining run with seed 0.
        cells: rows with individual settings. The values are at the paper's scale, and profiles scale them down.
        methods: `byol`, `simclr`, recipes, or Python files of custom methods, which change `recipe`.
        encoders: trained encoders, which are only evaluated.
        data, evaluate_on: the settings `dataset` and `evaluate.dataset`, which may be folders of images here.
        grid: for each setting, a list of values or a range such as `log:0.01:1:5`.
        paired: lists or ranges of equal length, which are zipped rather than crossed.
        row_combinations: additional combinations for individual rows, by row id. They are appended to `paired`.
        values: `profile` lets the profile scale down recipes and cells; `recipe` uses them unchanged.
        search: the ranges from which the combinations are drawn, in place of `grid` and `paired`.
        snapshot_every: the number of epochs between two snapshots of each pretraining run's encoder; 0 for none.
            It selects work, and is not saved.
        custom_cells: maps the BYOL cells that are copied for `methods` and `encoders` to their new ids, cheapest first.
            A trailing `*` matches the rest of an id, and `{custom}` is replaced by the encoder or method.
        custom_needs_method: whether `custom_cells` vary the pretraining, so that a trained encoder cannot be added.
        custom_fixed: the settings that a custom row cannot change, in addition to the dataset and the epochs.
        display, origin: how the results are shown, and where the experiment came from.

    """

    name: str = ""
    table: str = ""
    profile: str = ""
    precision: str = DEFAULT_PRECISION
    recipe: str = ""
    evaluate: str | tuple[str, ...] = DEFAULT_EVALUATION
    seeds: tuple[int, ...] = (0,)
    seeds_of: Literal["encoder", "evaluation"] = "encoder"
    cells: tuple[CellEntry, ...] = ()
    methods: tuple[str, ...] = ()
    encoders: tuple[str, ...] = ()
    data: str | None = None
    evaluate_on: str | None = None
    set: dict[str, Any] = field(default_factory=dict)
    grid: dict[str, Any] = field(default_factory=dict)
    paired: dict[str, Any] = field(default_factory=dict)
    row_combinations: dict[str, tuple[dict[str, Any], ...]] = field(default_factory=dict)
    values: Literal["profile", "recipe"] = "profile"
    search: SearchConfig | None = None
    snapshot_every: NonNegativeInt | None = None
    custom_cells: dict[str, str] = field(default_factory=dict)
    custom_needs_method: bool = False
    custom_fixed: tuple[str, ...] = ()
    display: Display = field(default_factory=Display)
    origin: Origin = field(default_factory=Origin, compare=False, repr=False)

    @property
    def id(self) -> str:
        """Return the name used in CSV files and LaTeX: `5b` for `table5b`."""
        return self.name.removeprefix("table")

    @property
    def is_packaged(self) -> bool:
        """Return whether this is an unmodified built-in table, which need not be saved."""
        return self.name == f"table{self.table}"

    @property
    def has_runs(self) -> bool:
        return bool(self.recipe or self.cells or self.methods or self.encoders)

    @property
    def only_evaluates(self) -> bool:
        """Return whether all rows come from `encoders`."""
        return bool(self.encoders) and not (self.cells or self.trained_methods)

    @property
    def evaluations(self) -> tuple[str, ...]:
        return (self.evaluate,) if isinstance(self.evaluate, str) else self.evaluate

    @property
    def named_dataset(self) -> str:
        """Return the dataset that the experiment names for its evaluations, or else for pretraining; "" if none."""
        for key, setting in reversed(DATASET_KEYS.items()):
            if dataset := getattr(self, key) or self.set.get(setting):
                return str(dataset)
        return ""

    @property
    def varied(self) -> tuple[str, ...]:
        """Return the settings that have several values."""
        settings = [*self.grid, *self.paired]
        for combinations in self.row_combinations.values():
            for combination in combinations:
                settings += combination
        if self.search:
            settings += self.search.over
        return tuple(dict.fromkeys(settings))

    @property
    def has_final_table(self) -> bool:
        """Return whether this is a search, or a sweep of several methods, so that it has a table NAME.best."""
        listed = sum(math.prod(map(len, entry.grid.values())) for entry in self.cells)
        rows = listed + len(self.trained_methods) + len(self.encoders)
        return bool(self.search or (rows > 1 and (self.grid or self.paired)))

    @property
    def is_final_table(self) -> bool:
        """Return whether each row has one combination of values, as in NAME.best, so that nothing is left to choose."""
        counts = {len(combinations) for combinations in self.row_combinations.values()}
        return counts == {1} and not (self.grid or self.paired)

    @property
    def trained_methods(self) -> tuple[str, ...]:
        """Return the methods that get a row, including `recipe` if no cell or method builds on it.

        >>> Experiment(recipe="mine.yaml", methods=("simclr",)).trained_methods
        ('mine.yaml', 'simclr')
        >>> Experiment(recipe="mine.yaml", methods=("vicreg.py",)).trained_methods  # the method changes the recipe
        ('vicreg.py',)
        """
        recipes = list(map(find_recipe, self.methods))
        if not self.recipe or self.cells or self.recipe in recipes or any(map(is_method_file, recipes)):
            return self.methods
        return (self.recipe, *self.methods)

    @property
    def recipe_files(self) -> list[str]:
        """Return the paths of the user's recipes that the rows name."""
        named = [self.recipe, *self.methods]
        for cell in self.cells:
            named += [cell.recipe or "", cell.method or ""]
        return [name for name in dict.fromkeys(named) if is_file_name(name) and not is_method_file(name)]

    @property
    def has_protocol(self) -> bool:
        """Return whether the rows reproduce published results, so that every deviation must be marked.

        This holds for listed cells, for rows with published numbers, and for encoders with an unchanged evaluation.
        """
        if self.varied:
            return False
        is_unchanged = not (self.trained_methods or self.set or self.data or self.evaluate_on)
        return bool(self.cells or self.display.published or is_unchanged)

    def as_sweep(self) -> Experiment:
        """Convert a search to a sweep over its trials. Return any other experiment unchanged."""
        if self.search is None:
            return self
        trials = list_trials(self.search)
        paired = {}
        for setting in self.search.over:
            paired[setting] = [trial[setting] for trial in trials]
        places = {f"paired.{setting}": self.place(f"search.over.{setting}") for setting in paired}
        pointer = f"The test result of each method's best trial is in the table {self.name}{FINAL_SUFFIX}."
        # the other evaluations, with the settings that only they have, are run only for the best trials
        fixed = {}
        for setting, value in self.set.items():
            having = self._list_evaluations_with(setting)
            if not having or self.evaluations[0] in having:
                fixed[setting] = value
        sweep = replace(self, search=None, evaluate=self.evaluations[0], set=fixed, paired=paired)
        sweep = sweep.with_display(test="none", legend=(*self.display.legend, pointer))
        return sweep.with_origin(places=self.origin.places | places)

    def _list_evaluations_with(self, setting: str) -> list[str]:
        scopes = {name: Scope({}, {name: self.where("evaluate")}) for name in self.evaluations}
        return [name for name, scope in scopes.items() if is_within_any(setting, scope.evaluation_names)]

    # Changed copies

    def with_display(self, **changes: Any) -> Experiment:
        return replace(self, display=replace(self.display, **changes))

    def with_only_options(self, options: Mapping[str, Any]) -> Experiment:
        """Return the experiment with only these table options, given as by `Display.flatten`."""
        return replace(self, display=Display.from_options(options))

    def mark_options_as_new(self, values: Mapping[str, Any]) -> Experiment:
        """Record that the user has just given the table options among these keys of a file; see `Origin`."""
        options = flatten_options({key: value for key, value in values.items() if key in vars(self.display)})
        return self.with_origin(new_options=(*self.origin.new_options, *options))

    def with_origin(self, **changes: Any) -> Experiment:
        return replace(self, origin=replace(self.origin, **changes))

    def with_seed_count(self, count: int) -> Experiment:
        """Return an experiment with its first `count` seeds, continuing after the largest seed if there are too few.

        In a search, the count applies to the final table.
        """
        if not (isinstance(count, int) and 1 <= count <= MAX_SEEDS):
            raise ConfigError(f"--seeds: must be 1 to {MAX_SEEDS}, not {count}")
        if self.search:
            return replace(self, search=replace(self.search, seeds=count))
        following = range(max(self.seeds) + 1, max(self.seeds) + count)
        return replace(self, seeds=(*self.seeds, *following)[:count])

    # Where the keys come from, for messages

    def place(self, key: str) -> Place:
        """Return the place of a dotted key, or else of its nearest enclosing section.

        >>> from harness.config.experiment.built_in import read_table
        >>> read_table("5b").place("cells[0].id").built_in_file
        'tables/table5b.yaml'
        """
        return self.origin.places.get(find_nearest_key(key, self.origin.places)) or Place(self.name)

    def where(self, key: str) -> str:
        """Return the file and line, or the option, of a dotted key, for a message."""
        return self.place(key).text

    def spell(self, setting: str) -> str:
        """Return a setting's name as the user wrote it, or else its short name."""
        return self.origin.words.get(setting) or shorten_name(setting)

    def find_key_of(self, setting: str) -> str:
        """Return the dotted key under which the experiment has a setting, such as `grid.objective.beta`."""
        for section in ("set", "grid", "paired"):
            if setting in getattr(self, section):
                return f"{section}.{setting}"
        if self.search and setting in self.search.over:
            return f"search.over.{setting}"
        return "row_combinations"

    def error(self, key: str, problem: str) -> ExperimentError:
        place = self.place(key)
        named = key.partition(".")[2] if place.is_option else key  # the option already names the section
        error = ExperimentError(": ".join(filter(None, (place.text, named, problem))))
        error.key = key
        return error

    def check_names(self, section: str, names: Iterable[str], known: Collection[str]) -> None:
        """Raise an error about the first name in a section, such as `labels`, that is not known."""
        for name in names:
            if name not in known:
                raise self.error(f"{section}.{name}", unknown_name_message(name, known, "name"))


def is_method_file(reference: str) -> bool:
    return reference.endswith(".py")


def find_recipe(method: str, like: str = "") -> str:
    """Return the usual recipe of a built-in method, and any other method unchanged.

    A table of the papers passes its own recipe as `like`, so that the method follows the table's protocol.

    >>> find_recipe("simclr"), find_recipe("simclr", like="byol_r50_1000ep")
    ('simclr_r50_300ep', 'simclr_r50_1000ep')
    """
    if method not in BUILT_IN_METHODS:
        return method
    matching = f"{method}_{like.partition('_')[2]}"
    if matching in experiment_file_names("recipes"):
        return matching
    return USUAL_RECIPES[method]


def name_owner(table_id: str) -> str:
    """Return the name of the experiment that a table belongs to, which differs only for a final table."""
    return table_id.removesuffix(FINAL_SUFFIX)


def is_final_name(word: str) -> bool:
    """Return whether a word has the form NAME.best."""
    return word.endswith(FINAL_SUFFIX)
