"""Describe the setup of a table's runs in sentences, for the table's notes and for the notices before a run."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from harness.config.expansion.cell import Cell
from harness.config.expansion.seen_labels import has_seen_labels
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.labels import lower_heading, title_dataset, title_settings, value_to_label
from harness.config.settings.layers import BN_BATCH_SIZE
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.text import escape_controls, join_words, pluralize
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.method_file import MethodFile
from harness.specs.pretraining import PretrainSpec

_MOST_CONVERSIONS = 4  # the maximum number of replaced values that a note lists per setting
_MOST_OWN_SETTINGS = 2  # the summary of a run lists only this many replaced settings


def describe_training(pretrainings: Sequence[PretrainSpec], evaluated: Sequence[Cell] = ()) -> str:
    """Return a summary such as `40 epochs on digits`, followed by the datasets of `evaluated` if they differ."""
    epochs = sorted({spec.schedule.epochs for spec in pretrainings})
    span = f"{epochs[0]} to {epochs[-1]} epochs" if len(epochs) > 1 else pluralize(epochs[0], "epoch")
    datasets = dict.fromkeys(spec.data.dataset for spec in pretrainings)
    description = f"{span} on {' and '.join(map(title_dataset, datasets))}"
    evaluated_on = dict.fromkeys(cell.dataset for cell in evaluated)
    if evaluated_on.keys() - datasets.keys():
        description += f", evaluated on {abbreviate(map(title_dataset, evaluated_on))}"
    return description


def describe_conversions(table_spec: TableSpec, *, only_own: bool = False) -> list[str]:
    """Return a sentence that lists the values of a custom experiment that the profile replaces, if any.

    With `only_own`, list only the first few values from the user's methods and cells.
    """
    by_setting = defaultdict[str, list[str]](list)
    for cell in table_spec.cells:
        for change in cell.deviations.from_files:
            if change.is_own or not only_own:
                by_setting[change.setting].append(f"{value_to_label(change.paper)} → {value_to_label(change.here)}")
    parts = []
    for setting, conversions in by_setting.items():
        distinct = list(dict.fromkeys(conversions))
        part = f"{setting} {', '.join(distinct[:_MOST_CONVERSIONS])}"
        if len(distinct) > _MOST_CONVERSIONS:
            part += " and so on"
        parts.append(part)
    if only_own and len(parts) > _MOST_OWN_SETTINGS:
        parts[_MOST_OWN_SETTINGS:] = [f"{len(parts) - _MOST_OWN_SETTINGS} more"]
    return [f"The {table_spec.profile} profile changes {'; '.join(parts)}."] if parts else []


def describe_methods(table_spec: TableSpec) -> Iterator[str]:
    """Yield a line for each custom method that has a note, or whose linear probe differs from BYOL's."""
    by_file: dict[str, tuple[MethodFile, list[Cell]]] = {}
    for cell in table_spec.trained_cells:
        if method := cell.declared.method:
            _, cells = by_file.setdefault(method.file, (method, []))
            cells.append(cell)
    for method, cells in by_file.values():
        labels = {cell.labels.row for cell in cells}
        name = labels.pop() if len(labels) == 1 else method.name
        parts = []
        if note := method.note.removesuffix("."):
            parts.append(note)
        if probe := _describe_probe(cells):
            parts.append(f"custom linear probe ({probe})")
        if parts:
            yield escape_controls(f"{name}: {'; '.join(parts)}.")


def describe_evaluation_notes(table_spec: TableSpec) -> Iterator[str]:
    """Yield the notes of the evaluations. A note that does not hold for all cells names those for which it does."""
    configs = [(cell.dataset, cell.evaluation_config) for cell in table_spec.cells if cell.evaluation_config]
    for note in dict.fromkeys(config.note for _, config in configs if config.note):
        noted = [(dataset, config) for dataset, config in configs if config.note == note]
        if len(noted) == len(configs):
            yield note
        else:
            titles = join_words(dict.fromkeys(config.title for _, config in noted))
            datasets = join_words(dict.fromkeys(title_dataset(dataset) for dataset, _ in noted))
            yield f"For {titles} on {datasets}, {lower_heading(note)}"


def describe_label_use(table_spec: TableSpec) -> list[str]:
    """Return a sentence that names the rows whose encoder has seen labels, if any."""
    rows = dict.fromkeys(cell.labels.row for cell in table_spec.cells if has_seen_labels(cell))
    return [escape_controls(f"Pretrained with labels: {join_words(rows)}.")] if rows else []


def _describe_probe(cells: Sequence[Cell]) -> str:
    """Describe how a method's linear probe differs from BYOL's. Lists are shown as ranges."""
    parts = []
    for cell in cells:
        for change in cell.deviations.from_byols_probe:
            value = change.here
            if isinstance(value, list):
                value = " to ".join(f"{end:g}" for end in sorted({min(value), max(value)}))
            parts.append(f"{change.setting.replace('_', ' ')} {value}")
    return ", ".join(dict.fromkeys(parts))


def describe_unapplied_settings(table_spec: TableSpec, *, in_users_words: bool = False) -> Iterator[str]:
    """Yield a sentence such as `τ_base does not apply to SimCLR.` for each such setting of the experiment."""
    experiment = table_spec.experiment
    cells = [cell for cell in table_spec.trained_cells if not cell.declared.is_extra_evaluation]
    for setting in dict.fromkeys(name for cell in cells for name in cell.effects.unapplied):
        if setting.startswith(EVALUATION_PREFIX):  # it is meant for another column
            continue
        applying_rows = {cell.row for cell in cells if cell.applies(setting, experiment.varied)}
        names = []
        for cell in cells:
            if cell.row not in applying_rows:
                names.append(cell.labels.row)
            elif setting in cell.effects.unapplied:
                name = cell.labels.terminal if in_users_words else cell.labels.custom
                names.append(name or cell.id)
        word = experiment.spell(setting) if in_users_words else title_settings(experiment, [setting])[setting]
        yield escape_controls(f"{word} does not apply to {join_words(dict.fromkeys(names))}.")


def name_some_rows(cells: Sequence[Cell], among: Sequence[Cell]) -> str:
    """Return the names of these cells' rows, or an empty string if the cells of `among` have no other row."""
    if {cell.row for cell in cells} == {cell.row for cell in among}:
        return ""
    return join_words(dict.fromkeys(cell.labels.row for cell in cells))


def describe_tuning(table_spec: TableSpec, noun: str) -> str:
    """Return how many configurations each method tries, such as `4 trials for BYOL and 2 for SimCLR`."""
    labels = table_spec.experiment.display.labels
    titles = {cell.row: labels.get(cell.row, cell.labels.original) for cell in table_spec.all_cells}
    uses = Counter(titles.values())
    parts: list[str] = []
    for row, count in table_spec.count_configurations().items():
        method = titles[row] if uses[titles[row]] == 1 else row  # two recipes of one method have the same title
        parts.append(f"{count if parts else pluralize(count, noun)} for {method}")
    return join_words(parts)


def describe_partial_batches(table_spec: TableSpec) -> Iterator[str]:
    """Yield a sentence for each `bn_batch_size` that is below the batch size, unless the rows are labelled with it."""
    if BN_BATCH_SIZE in table_spec.experiment.varied:
        return
    batch_sizes = defaultdict[int, set[int]](set)
    rows = defaultdict[int, list[str]](list)
    for cell in table_spec.cells:
        spec = cell.pretraining
        is_labelled = table_spec.experiment.table and BN_BATCH_SIZE in cell.declared.changes
        if spec and spec.bn_batch_size != spec.global_batch_size and not is_labelled:
            batch_sizes[spec.bn_batch_size].add(spec.global_batch_size)
            rows[spec.bn_batch_size].append(cell.labels.row)
    for part, sizes in batch_sizes.items():
        sharing = f"Only {part} images (bn_batch_size) share batch statistics and negatives"
        yield f"{sharing}, in batches of {join_words(sorted(sizes))}: {abbreviate(dict.fromkeys(rows[part]))}."


def describe_size_differences(table_spec: TableSpec) -> Iterator[str]:
    """Yield a sentence for each evaluation image size that differs from pretraining or from the protocol."""
    pretrained = [cell for cell in table_spec.cells if not isinstance(cell.encoder, UntrainedEncoderSpec)]
    names_by_difference = defaultdict[str, list[str]](list)
    for cell in pretrained:
        for difference in _list_size_differences(cell):
            names_by_difference[difference].append(_name_encoder(cell))
    for difference, names in names_by_difference.items():
        distinct = dict.fromkeys(names)
        is_every = len(names) == len(pretrained) and len(distinct) > 2
        yield f"{difference}: {'every pretrained encoder' if is_every else abbreviate(distinct)}."
    yield from _describe_untrained_sizes(table_spec)


def _list_size_differences(cell: Cell) -> Iterator[str]:
    trained = cell.deviations.pretraining_size
    protocol = cell.deviations.protocol_size
    evaluated = _find_evaluated_size(cell)
    if trained and evaluated and trained != evaluated:
        # checkpoints often do not record their image size, so the import has to assume one
        origin = "Imported for" if cell.encoder.is_imported else "Pretrained at"
        yield f"{origin} {trained} px, but evaluated at {evaluated} px"
    if protocol not in (None, evaluated):
        yield f"Evaluated at {evaluated} px, not at the protocol's {protocol} px"


def _name_encoder(cell: Cell) -> str:
    if cell.declared.custom:
        return cell.labels.row
    if cell.declared.imported:
        return cell.labels.custom or cell.id
    return cell.id


def _describe_untrained_sizes(table_spec: TableSpec) -> Iterator[str]:
    """Yield a sentence for each untrained encoder whose image size differs from the trained encoders'."""
    cells = [cell for cell in table_spec.cells if _find_evaluated_size(cell) is not None]
    for untrained in cells:
        if not isinstance(untrained.encoder, UntrainedEncoderSpec):
            continue
        size = _find_evaluated_size(untrained)
        trained = [cell for cell in cells if cell.pretraining and cell.test_metric == untrained.test_metric]
        trained_sizes = set(filter(None, map(_find_evaluated_size, trained)))
        if trained_sizes - {size}:
            name = untrained.labels.custom or untrained.id
            sizes = join_words(sorted(trained_sizes))
            yield f"Evaluated at {size} px, but the pretrained encoders at {sizes} px: {name}."


def _find_evaluated_size(cell: Cell) -> int | None:
    """Return the evaluation's image size in pixels. Segmentation, detection and depth have no single size."""
    return getattr(cell.evaluation.data, "image_size", None)


def describe_untrained_network(table_spec: TableSpec) -> list[str]:
    """Return a sentence that names the network of the untrained encoder, if the table has several networks."""
    networks = {cell.encoder.architecture for cell in table_spec.cells}
    if UNTRAINED_CELL not in table_spec.cell_ids or not table_spec.experiment.is_packaged or len(networks) == 1:
        return []
    encoder, width, _ = table_spec.find_cell(UNTRAINED_CELL).encoder.architecture
    return [f"The untrained encoder is {encoder} with width {width}."]


def abbreviate(names: Iterable[str]) -> str:
    first, *others = names
    return " and ".join([first, *others]) if len(others) < 2 else f"{first} and {len(others)} more"
