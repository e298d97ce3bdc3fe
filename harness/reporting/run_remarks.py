"""Collect what the records of a cell's runs say besides their results, and write the notes that follow from it."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from harness.config.expansion.cell import Cell
from harness.core.text import escape_controls, join_words
from harness.reporting.layouts.table_layout import TableLayout
from harness.specs.metrics import GRID_EDGE_FLAG
from harness.tracking.accepted_code import describe_acceptance
from harness.tracking.code_version import find_changed_files, name_files
from harness.tracking.results import Results


@dataclass
class RunRemarks:
    """Holds what a reader should know about the finished runs of one cell.

    Attributes:
        caveats: the caveats that the runs have recorded.
        leaks: how many test images were in the pretraining data, as the runs have recorded it.
        is_tuned_on_seen_labels: whether the evaluation chose among candidates by labels that the encoder has seen.
        edge_choices: the chosen evaluation hyperparameters, if they are the smallest or largest tried.
        changed_seeds, changed_files: the seeds that were computed by code that has changed since, and its files.
        accepted_changes: for each change of code that the user has accepted, its description and a seed that used it.
        packages: the packages of all runs, such as `torch==2.10.0`.
        commits: the commits that computed the runs.

    """

    caveats: list[str] = field(default_factory=list)
    leaks: list[str] = field(default_factory=list)
    is_tuned_on_seen_labels: bool = False
    edge_choices: list[str] = field(default_factory=list)
    changed_seeds: list[int] = field(default_factory=list)
    changed_files: list[str] = field(default_factory=list)
    accepted_changes: list[tuple[str, int]] = field(default_factory=list)
    packages: list[str] = field(default_factory=list)
    commits: list[str] = field(default_factory=list)


def collect_remarks(cell: Cell, results: Results) -> RunRemarks:
    remarks = RunRemarks()
    for cell_seed in cell.seeds:
        changed_files: list[str] = []
        for record in results.finished(cell_seed.keys):
            changed_files += find_changed_files(record, cell_seed.specs, results.store)
            remarks.commits += [code.commit for code in record.code_versions]
            remarks.accepted_changes += [(describe_acceptance(change), cell_seed.seed) for change in record.accepted]
            if record.key in (cell_seed.encoder_key, cell_seed.evaluation_key):
                remarks.caveats += record.caveats + record.leaks
                remarks.leaks += record.leaks
            if record.key == cell_seed.evaluation_key and record.flags.get(GRID_EDGE_FLAG) and record.selection:
                remarks.edge_choices.append(str(record.selection.get("chosen")))
            if cell_seed.has_seen_validation_labels and len(record.selection.get("candidates", ())) > 1:
                remarks.is_tuned_on_seen_labels = True
            if record.state == "done":
                remarks.packages += record.packages.split()
        if changed_files:
            remarks.changed_files += changed_files
            remarks.changed_seeds.append(cell_seed.seed)
    return remarks


def describe_changed_code(remarks_by_cell: Mapping[str, RunRemarks]) -> Iterator[str]:
    """Yield a note if any cells were computed by code that has changed since."""
    files: list[str] = []
    seeds = []
    for cell_id, remarks in remarks_by_cell.items():
        if remarks.changed_seeds:
            files += remarks.changed_files
            seeds.append(f"{cell_id} seed {', '.join(map(str, remarks.changed_seeds))}")
    if seeds:
        yield f"Computed by code that has changed since ({name_files(files)}): {'; '.join(seeds)}."


def describe_accepted_code(remarks_by_cell: Mapping[str, RunRemarks]) -> Iterator[str]:
    """Yield a note for each change of code that the user has accepted, with the cells and seeds that depend on it."""
    seeds_by_change = defaultdict[str, list[str]](list)
    for cell_id, remarks in remarks_by_cell.items():
        for change, seed in remarks.accepted_changes:
            seeds_by_change[change].append(f"{cell_id} seed {seed}")
    for change, seeds in seeds_by_change.items():
        yield escape_controls(f"Some runs were {change}: {'; '.join(dict.fromkeys(seeds))}.")


def describe_mixed_versions(remarks_by_cell: Mapping[str, RunRemarks], layout: TableLayout) -> Iterator[str]:
    """Yield a note for each package whose version differs between the runs of one cell."""
    cells_by_package = defaultdict[str, list[str]](list)
    for cell_id, remarks in remarks_by_cell.items():
        for package, versions in _list_versions(remarks.packages).items():
            if len(versions) > 1:
                cells_by_package[f"{package} ({join_words(sorted(versions))})"].append(cell_id)
    for package, cell_ids in cells_by_package.items():
        if names := layout.short_names(cell_ids):
            yield f"Computed with different versions of {package}: {'; '.join(names)}."


def _list_versions(pins: Sequence[str]) -> dict[str, set[str]]:
    versions = defaultdict[str, set[str]](set)
    for pin in pins:
        package, _, version = escape_controls(pin).partition("==")
        versions[package].add(version)
    return versions
