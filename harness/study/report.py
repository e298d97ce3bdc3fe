"""Define what `run` and `report` return, and where their files go."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness.config.experiment.definition import name_owner
from harness.config.saving import experiment_folder, is_saved
from harness.core.paths import display_path, output_folder
from harness.reporting.formats.notes import TEST_LEAK
from harness.reporting.table import Table
from harness.study.resolved import ResolvedStudy

SEVERAL_TABLES = 3  # from this many tables on, a report prints a summary instead of the tables


@dataclass
class Report:
    """A study's tables (keyed by id), the files that were written, the lines to print, and all warnings."""

    tables: dict[str, Table]
    files: list[Path] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def __repr__(self) -> str:
        return "\n".join(self.lines)

    def add_warnings(self, warnings: Sequence[str]) -> None:
        self.lines += [line for line in warnings if TEST_LEAK not in line]  # `warn_of_leaks` has printed these
        self.warnings += warnings

    def add_files(self, what: str, paths: Sequence[Path]) -> None:
        """Add files and a line that lists them. Files with the same stem are abbreviated as `table5b.{csv,md}`."""
        endings: dict[str, list[str]] = {}
        for path in paths:
            # both the stem and the extension may contain dots, as in resnet50.tv_in1k.figure.tex
            stem = min((other.stem for other in paths if path.name.startswith(f"{other.stem}.")), key=len)
            endings.setdefault(display_path(path.parent / stem), []).append(path.name.removeprefix(f"{stem}."))
        names = []
        for stem, ends in endings.items():
            ending = ends[0] if len(ends) == 1 else "{" + ",".join(ends) + "}"
            names.append(f"{stem}.{ending}")
        self.files += paths
        self.lines.append(f"{what}: {', '.join(names)}")


def report_folder(name: str) -> Path:
    return output_folder(Path("tables", "built", name))


def find_folders(resolved: ResolvedStudy) -> dict[str, Path]:
    """Return the output folder of each table by its id. A custom experiment has none unless it is saved as it is."""
    folders = {}
    for table_id in resolved.experiments:
        experiment = resolved.experiments[name_owner(table_id)]
        if experiment.is_packaged or resolved.source:
            folders[table_id] = report_folder(resolved.variant)
        elif is_saved(experiment):
            folders[table_id] = experiment_folder(experiment.name)
    return folders
