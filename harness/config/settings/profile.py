"""Read profiles, whose rules scale the paper's settings down to a compute budget. scaling.py applies the rules."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, make_dataclass, replace
from functools import cache
from typing import Any

from harness.config.find_files import experiment_file_names, is_file_name, read_experiment_file, read_with_bases
from harness.config.place import Place
from harness.config.settings.layers import DATASET, IMAGE_SIZE, Assignment, Layer
from harness.config.settings.names import EVALUATION_PREFIX, OPEN_SECTIONS, VIEWS_KEYS, split_views, suggest_settings
from harness.config.settings.recipes import read_kind
from harness.config.settings.scope import Scope, list_pretraining_names, resolve_name
from harness.config.yaml_document import YamlDocument, document_to_dataclass
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words
from harness.specs.datasets import SYNTHETIC_SUFFIX, is_public, list_public_datasets
from harness.specs.kinds import find_kinds

PRECISION_VARIABLE = "HARNESS_PRECISION"
IS_TOY = "data.is_toy"  # in a condition, whether the run really uses the digits or a synthetic dataset
# the rules that depend on the training length, and the setting that each rule scales
LENGTH_RULES = {"travel": "optimizer.trust_coefficient", "horizon": "objective.tau_base"}
DEFAULT_PRECISION = "bfloat16"
SELECTABLE_PRECISIONS = (DEFAULT_PRECISION, "float16", "float32")


@dataclass(frozen=True, kw_only=True)
class Rule:
    """How a profile scales down one setting.

    Exactly one attribute besides `floor` and `when` is set. If the setting is a list, `value` replaces the whole list,
    and all other rules apply to each element of the list.

    Attributes:
        value: the new value, which is the same for every cell.
        table: a new value for each old value; an old value without an entry is an error.
        relative: the new value is this number times the ratio between the cell's value and the recipe's value; 0 stays
            0.
        factor: the new value is this number times the cell's value.
        floor: the smallest new value that `factor` can give. With `floor`, the new value is rounded to a whole number.
        complement: the new value is 1 - (this number) * (1 - the cell's value); used for the decay rate of the target
            network's exponential moving average (EMA). 0 stays 0.
        travel, horizon: scale the LARS trust coefficient (or another optimizer's learning rate) and the EMA decay rate
            with the number of steps. training_length.py defines both terms.
        when: the rule applies only to cells with these values before scaling, or with this `data.is_toy`. A list may
            name alternatives. Other cells use a more general rule, or keep the paper's value if there is none.

    """

    value: Any = None
    table: dict[Any, Any] | None = None
    relative: float | None = None
    factor: float | None = None
    floor: int | None = None
    complement: float | None = None
    travel: float | None = None
    horizon: float | None = None
    when: dict[str, Any] = field(default_factory=dict)

    @property
    def follows_length(self) -> bool:
        """Return whether this rule needs the final number of steps, and must therefore be applied last."""
        return bool(self.travel or self.horizon)

    def applies_to(self, values: Mapping[str, Any]) -> bool:
        for name, wanted in self.when.items():
            choices = wanted if isinstance(wanted, list) else []
            if values.get(name) not in (wanted, *choices):
                return False
        return True


@dataclass(frozen=True, kw_only=True)
class ProfileFile:
    """The content of experiments/profiles/<name>.yaml, which defines the scale at which recipes are run.

    A profile may also have a section of rules for pretraining and for each kind of evaluation. These sections take
    precedence over `datasets`, `image_size` and `precision`, which apply to all kinds of run.

    Attributes:
        machine: the machine in experiments/machines.yaml for which costs are estimated.
        extends: a base profile, whose rules apply unless this profile has an equally or more specific rule.
        datasets: maps public datasets to their replacements.
        synthetic_datasets: whether all other public datasets are replaced by synthetic datasets, including in Table 10.
        image_size: the pretraining image size in pixels, and the upper limit for evaluations with a fixed image size.
        precision: the precision of every run that has a `precision` setting.
        own: rules for a single recipe or evaluation, by name. They take precedence over general rules.
        methods: rules for a custom method, by class or function name. Settings that the method lacks are skipped.
        seeds: the default number of seeds for built-in tables; None for as many as in the paper.
        tuned_on: the tables on whose results the hyperparameters were tuned. Empty if they are untuned; None if they
            come from the paper or were tuned on validation images.
        notes: a note to print below each of these tables, unless the user has modified the table. It is printed with
            any results, so it may describe the setup or quote a publication, but no outcome of a run.

    """

    profile: str
    description: str
    machine: str
    extends: str | None = None
    datasets: dict[str, str] = field(default_factory=dict)
    synthetic_datasets: bool = False
    image_size: int | None = None
    precision: str | None = None
    own: dict[str, dict[str, Rule]] = field(default_factory=dict)
    methods: dict[str, dict[str, Rule]] = field(default_factory=dict)
    untrained: bool = False  # whether to evaluate the untrained encoder too, for the notes on each table
    seeds: int | None = None
    tuned_on: tuple[str, ...] | None = None
    notes: dict[str, str] = field(default_factory=dict)

    def replace_common_settings(self, kind: str, values: Mapping[str, Any]) -> Iterator[tuple[str, Any, str]]:
        """Yield (setting, new value, profile key) for the rules that apply to all kinds of run."""
        dataset = str(values.get(DATASET))
        if dataset in self.datasets:
            yield DATASET, self.datasets[dataset], f"datasets.{dataset}"
        elif self.synthetic_datasets and is_public(dataset + SYNTHETIC_SUFFIX):
            yield DATASET, dataset + SYNTHETIC_SUFFIX, "synthetic_datasets"
        size = values.get(IMAGE_SIZE)
        if self.image_size and isinstance(size, int):
            yield IMAGE_SIZE, self.image_size if kind == "pretrain" else min(size, self.image_size), "image_size"
        if self.precision:
            yield "precision", self.precision, "precision"


@dataclass(frozen=True)
class Profile:
    """A profile and the profiles that it extends, in order of precedence, each with its rules by section."""

    files: tuple[tuple[ProfileFile, YamlDocument, dict[str, Layer]], ...] = ()

    @classmethod
    def read(cls, name: str) -> Profile:
        if is_file_name(name):  # the profile's name is also used for the output folder
            raise ConfigError(
                f"the profile {name} is a path", "put the file into experiments/profiles, and give its name"
            )
        files = []
        for document in read_with_bases("profiles", name).values():
            file = _parse_profile(document)
            files.append((file, document, _read_sections(file, document)))
        return cls(tuple(files))

    def list_rules(self, kind: str, root: str, method: str, values: Mapping[str, Any]) -> list[tuple[str, Assignment]]:
        """Return the rules for a run that builds on the file `root`, from the most general to the most specific.

        Among equally specific rules, those of a profile follow those of its base.
        """
        rules = []
        for file, document, _ in reversed(self.files):
            for name, value, place in file.replace_common_settings(kind, values):
                rules.append((name, Assignment(Rule(value=value), Place(document.where(place)))))
        for section in (kind, f"own.{root}", f"methods.{method}"):
            for _, _, sections in reversed(self.files):
                rules += sections.get(section, {}).items()
        return rules


def read_profile(name: str) -> ProfileFile:
    """Read a profile, without the profiles that it extends."""
    return _parse_profile(read_experiment_file("profiles", name))


def _parse_profile(document: YamlDocument) -> ProfileFile:
    profile = document_to_dataclass(_profile_class(("pretrain", *find_kinds())), document)
    for dataset in profile.datasets:
        if not is_public(dataset):
            problem = unknown_name_message(dataset, list_public_datasets(), "public dataset")
            raise document.error(f"datasets.{dataset}", problem)
    return profile


@cache
def _profile_class(kinds: tuple[str, ...]) -> type[ProfileFile]:
    """Return a dataclass that describes a profile with a section for each of the given kinds of run."""
    sections: list[Any] = [(kind, dict[str, Rule], field(default_factory=dict)) for kind in kinds]
    return make_dataclass("Profile", sections, bases=(ProfileFile,), frozen=True, kw_only=True)


def _read_sections(profile: ProfileFile, document: YamlDocument) -> dict[str, Layer]:
    sections = {kind: (getattr(profile, kind), kind) for kind in ("pretrain", *find_kinds())}
    sections |= {f"methods.{name}": (rules, "pretrain") for name, rules in profile.methods.items()}
    recipes = experiment_file_names("recipes")
    known = [*recipes, *experiment_file_names("evaluations")]
    for name, rules in profile.own.items():
        if name not in known:
            raise document.error(f"own.{name}", unknown_name_message(name, known, "recipe or evaluation"))
        sections[f"own.{name}"] = rules, "pretrain" if name in recipes else read_kind(name)
    return {section: _read_rules(rules, kind, document, section) for section, (rules, kind) in sections.items()}


def _read_rules(rules: Mapping[str, Rule], kind: str, document: YamlDocument, section: str) -> Layer:
    """Return the rules of one section by the full names of their settings."""
    layer = {}
    for word, rule in rules.items():
        place = f"{section}.{word}"
        name = _name_setting(word, kind, document, place)
        if problem := _find_mistake(rule, name):
            raise document.error(place, problem)
        when = {
            _name_setting(setting, kind, document, f"{place}.when.{setting}"): rule.when[setting]
            for setting in rule.when
        }
        layer[name] = Assignment(replace(rule, when=split_views(when)), Place(document.where(place)))
    return split_views(layer)


def _name_setting(word: str, kind: str, document: YamlDocument, place: str) -> str:
    scope = Scope({}, {}, kinds=[kind])
    prefix = "" if kind == "pretrain" else EVALUATION_PREFIX
    known = scope.evaluation_names if prefix else list_pretraining_names()
    name = resolve_name(prefix + word, scope, document.where(place))
    short = name.removeprefix(prefix)
    if short in VIEWS_KEYS or not (name in known or short == IS_TOY or name.startswith(OPEN_SECTIONS)):
        raise document.error(place, f"is not a setting that a profile can scale; {suggest_settings(word, known)}")
    return short


def _find_mistake(rule: Rule, name: str) -> str:
    """Return why a rule is invalid, or an empty string if it is valid."""
    options = [option for option in vars(rule) if option not in ("floor", "when")]
    given = [option for option in options if getattr(rule, option) is not None]
    if len(given) != 1 or (rule.floor is not None and given != ["factor"]):
        return f"give exactly one of {join_words(options)}; floor requires factor"
    (option,) = given
    if option in LENGTH_RULES and (name != LENGTH_RULES[option] or getattr(rule, option) <= 0):
        return f"{option} must be above 0, and applies only to {LENGTH_RULES[option]}"
    return ""


def choose_precision(default: str = DEFAULT_PRECISION) -> str:
    """Return the precision that HARNESS_PRECISION puts in place of bfloat16, or else `default`."""
    chosen = os.environ.get(PRECISION_VARIABLE) or default  # `make` passes an empty string for unset variables
    if chosen not in SELECTABLE_PRECISIONS:
        raise ConfigError(f"{PRECISION_VARIABLE}={chosen}: must be one of {', '.join(SELECTABLE_PRECISIONS)}")
    return chosen


def replace_bfloat16(overrides: Mapping[str, Any], precision: str) -> dict[str, Any]:
    """Return overrides with the precision that the runs really use, so that no label names another."""
    names = [name for name in ("precision", f"{EVALUATION_PREFIX}precision") if overrides.get(name) == "bfloat16"]
    return {**overrides, **dict.fromkeys(names, precision)}
