"""Summarise what a command trains and evaluates, with the hyperparameters that its runs really use."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import WEIGHTS, read_description
from harness.config.experiment.labels import spell_value, title_dataset
from harness.config.settings.layers import BATCH_SIZE, BN_BATCH_SIZE, list_values
from harness.config.settings.names import EVALUATION_PREFIX, shorten_name
from harness.core.formulas import to_plain_text
from harness.core.text import join_words, pluralize
from harness.specs.optimizers import peak_learning_rate

PROFILE_MARK = "*"
_MOST_NAMES = 4  # longer lists of names are abbreviated, and more methods than this are summarised together
_MOST_VALUES = 6  # longer lists of values are abbreviated
_PEAK_LR = "peak_lr"
# the main hyperparameters; those of the optimizer get their own line
_SCALE = ("model.encoder", "data.image_size", "schedule.epochs", BATCH_SIZE, BN_BATCH_SIZE)
_OPTIMIZER = ("optimizer.name", "optimizer.base_lr", _PEAK_LR, "optimizer.weight_decay", "optimizer.trust_coefficient")
_LOSS = ("objective.tau_base", "objective.temperature")
_DATASET = "data.dataset"


@dataclass(frozen=True)
class _Entry:
    """A cell with the values that the summary can show, and the settings among them that the profile chose."""

    experiment: Experiment
    cell: Cell
    values: Mapping[str, Any]
    scaled: set[str]

    @property
    def method(self) -> str:
        return to_plain_text(self.cell.labels.row)


def summarize_experiments(table_specs: Sequence[TableSpec], states: Mapping[str, str]) -> list[str]:
    """Return the lines that begin a run and a dry run. `states` says by name whether an experiment is new."""
    if not table_specs:
        return []
    entries = [_read_entry(spec.experiment, cell) for spec in table_specs for cell in spec.cells]
    words: dict[str, str] = {}
    for table_spec in table_specs:
        words |= table_spec.experiment.origin.words
    lines = [
        *_describe_training(entries, words),
        *_describe_sweep(entries, words),
        *_describe_evaluation(entries, words),
    ]

    custom = [
        f"{table_spec.name} ({states[table_spec.name]})" for table_spec in table_specs if table_spec.name in states
    ]
    built_in = [table_spec.name for table_spec in table_specs if table_spec.name not in states]
    seeds = max((len(entry.cell.seeds) for entry in entries), default=0)
    heading = f"experiment: {', '.join(filter(None, (*custom, _list_names(built_in))))}, {pluralize(seeds, 'seed')}"
    if any(PROFILE_MARK in line for line in lines):
        heading += f"; {PROFILE_MARK} marks what the {table_specs[0].profile} profile chose"
    return [heading, *lines]


def _read_entry(experiment: Experiment, cell: Cell) -> _Entry:
    # prefer the user's values, because specs omit τ = 0 and the names of augmentation presets
    values = {**cell.settings, **list_values(cell.declared.overrides)}
    values = {name: value for name, value in values.items() if name not in cell.effects.unapplied}
    values[EVALUATION_PREFIX + _DATASET] = cell.dataset
    if spec := cell.pretraining:
        values[_DATASET] = spec.data.dataset
        values[_PEAK_LR] = peak_learning_rate(spec.optimizer.base_lr, spec.schedule.batch_size, spec.optimizer.name)
    scaled = cell.deviations.from_paper if experiment.is_packaged else cell.deviations.from_files
    return _Entry(experiment, cell, values, {change.setting for change in scaled})


def _describe_training(entries: Sequence[_Entry], words: Mapping[str, str]) -> Iterator[str]:
    """Yield the methods and their data, the hyperparameters that they share, and a line for each method's others."""
    trained = [entry for entry in entries if entry.cell.pretraining]
    if not trained:
        return
    methods: dict[str, list[_Entry]] = {}
    for entry in trained:
        methods.setdefault(entry.method, []).append(entry)
    if len(methods) > _MOST_NAMES and any(entry.experiment.cells for entry in trained):
        methods = {f"{len({entry.cell.seeds[0].encoder_key for entry in trained})} variants": trained}
    yield f"train: {join_words(methods)} on {_list_datasets(trained, _DATASET)}"

    fixed = [name for name in _list_fixed(trained) if not name.startswith(EVALUATION_PREFIX)]
    hidden = {_DATASET, *_list_swept(trained)}
    if BN_BATCH_SIZE not in fixed and all(entry.values[BN_BATCH_SIZE] == entry.values[BATCH_SIZE] for entry in trained):
        hidden.add(BN_BATCH_SIZE)
    settings = [name for name in dict.fromkeys((*_SCALE, *_OPTIMIZER, *_LOSS, *fixed)) if name not in hidden]
    texts = {method: _assign(own, settings, words) for method, own in methods.items()}
    shared, *others = texts.values()
    for other in others:
        shared = {name: text for name, text in shared.items() if other.get(name) == text}
    of_optimizer = [text for name, text in shared.items() if name in _OPTIMIZER]
    of_model = [text for name, text in shared.items() if name not in _OPTIMIZER]
    yield from (f"  {' '.join(line)}" for line in (of_model, of_optimizer) if line)
    for method, own in texts.items():
        if different := [text for name, text in own.items() if name not in shared]:
            yield f"  {method}: {' '.join(different)}"
    if copies := _title_copied_weights(trained):
        yield f"  initial weights: {_list_names(copies)}"


def _title_copied_weights(entries: Iterable[_Entry]) -> list[str]:
    """Return the titles of the initial weights that come from our own runs; a title names the seed and the run."""
    requested = [entry.cell.effects.requested.get(WEIGHTS) for entry in entries]
    names = dict.fromkeys(str(weights.value) for weights in requested if weights and weights.value)
    return [described.title for described in map(read_description, names) if described.run_key]


def _describe_sweep(entries: Sequence[_Entry], words: Mapping[str, str]) -> Iterator[str]:
    parts = []
    for setting in _list_swept(entries):
        combinations = [entry.cell.declared.combination for entry in entries]
        if values := [combination[setting] for combination in combinations if setting in combination]:
            parts.append(f"{words.get(setting, shorten_name(setting))}={_spell_values(values)}")
    if parts:
        yield f"sweep: {' '.join(parts)}"


def _describe_evaluation(entries: Sequence[_Entry], words: Mapping[str, str]) -> Iterator[str]:
    evaluated = [entry for entry in entries if entry.cell.evaluation_config]
    if not evaluated:
        return
    imported = [_name_encoder(entry) for entry in evaluated if entry.cell.declared.imported]
    if imported:
        yield f"encoders: {_list_names(imported)}"
    configs = [entry.cell.evaluation_config for entry in evaluated]
    titles = [config.description for config in configs if config]
    line = f"evaluate: {_list_names(titles)} on {_list_datasets(evaluated, EVALUATION_PREFIX + _DATASET)}"
    fixed = [name for name in _list_fixed(evaluated) if name.startswith(EVALUATION_PREFIX)]
    if texts := _assign(evaluated, fixed, words):
        line += f", {' '.join(texts.values())}"
    yield line


def _name_encoder(entry: _Entry) -> str:
    """Return an encoder's label. A copy from one of our runs also keeps its title, which names the seed and the run."""
    described = read_description(str(entry.cell.declared.imported))
    if described.run_key and entry.cell.labels.row != described.title:
        return f"{entry.method} = {described.title}"
    return entry.method


def _list_fixed(entries: Iterable[_Entry]) -> list[str]:
    return list(dict.fromkeys(name for entry in entries for name in entry.experiment.set))


def _list_swept(entries: Iterable[_Entry]) -> list[str]:
    return list(dict.fromkeys(name for entry in entries for name in entry.experiment.varied))


def _assign(entries: Sequence[_Entry], settings: Iterable[str], words: Mapping[str, str]) -> dict[str, str]:
    """Return a text such as `epochs=40,80*` for each setting that has a value in any of the cells."""
    texts = {}
    for setting in settings:
        if values := [entry.values[setting] for entry in entries if entry.values.get(setting) is not None]:
            texts[setting] = (
                f"{words.get(setting, shorten_name(setting))}={_spell_values(values)}{_mark(entries, setting)}"
            )
    return texts


def _mark(entries: Iterable[_Entry], setting: str) -> str:
    return PROFILE_MARK if any(setting in entry.scaled for entry in entries) else ""


def _list_datasets(entries: Sequence[_Entry], setting: str) -> str:
    by_title: dict[str, list[_Entry]] = {}
    for entry in entries:
        by_title.setdefault(title_dataset(entry.values[setting]), []).append(entry)
    return _list_names(title + _mark(own, setting) for title, own in by_title.items())


def _list_names(names: Iterable[str]) -> str:
    distinct = list(dict.fromkeys(names))
    if len(distinct) > _MOST_NAMES:
        distinct[2:] = [f"{len(distinct) - 2} more"]
    return join_words(distinct)


def _spell_values(values: Sequence[Any]) -> str:
    """Return the distinct values as `--grid` takes them, or only the ends of a long list."""
    texts = list(dict.fromkeys(map(spell_value, values)))
    if len(texts) <= _MOST_VALUES:
        return ",".join(texts)
    if all(isinstance(value, int | float) for value in values):
        values = sorted(values)
    return f"{spell_value(values[0])},...,{spell_value(values[-1])} ({len(texts)} values)"
