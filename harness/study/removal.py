"""Find what belongs only to the experiments that `harness clean` names, so that removing them harms no other."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache, cached_property, partial
from pathlib import Path

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import FINAL_SUFFIX, name_owner
from harness.config.experiment.reading import saved_names
from harness.config.saving import REPORT_FOLDER, list_saved_files, read_saving_time
from harness.core.errors import ConfigError
from harness.core.files import read_file
from harness.core.text import join_words
from harness.planning.site import Site
from harness.reporting.figures.papers import FIGURES
from harness.reporting.formats.latex import BIBLIOGRAPHY_FILE
from harness.reporting.formats.table_files import DETAILS_SUFFIX, SUPPORTING_FOLDER
from harness.specs.base import RunSpec, Spec
from harness.specs.encoders import find_reference
from harness.specs.run_key import KEY_LENGTH
from harness.study.report import UNSAVED_FOLDER, list_report_files, report_folder
from harness.study.search import recall_experiment
from harness.study.slurm_job import list_queued_jobs, open_job
from harness.study.targets import resolve_request
from harness.tracking.cleanup import Garbage, measure_files, measure_garbage
from harness.tracking.history import history_file
from harness.tracking.records import Record, RunsFolder, read_spec
from harness.tracking.report_index import list_foreign_files
from harness.tracking.run_index import index_file, list_keys, list_profiles_with_runs, list_seeds, read_all_indexes

_RUN_KEY = re.compile(rf"\b[0-9a-f]{{{KEY_LENGTH}}}\b")
Owner = tuple[str, str]  # a profile and the name of an experiment


class Usage:
    """Finds the runs that each experiment uses with each profile.

    An experiment uses the runs that it has ever started, the runs in its written tables, and the runs that a new
    report would show. A table of the papers counts only once it has been run or reported. A queued job is a user too.
    The final table of a search counts as a part of the search.
    """

    def __init__(self, site: Site, profile: str) -> None:
        self._site = site
        self._profile = profile
        self._indexes = read_all_indexes(site.home)
        self._read_sources = cache(partial(_read_sources, site.runs))  # many tables share a run

    @property
    def names(self) -> list[str]:
        """Return the experiments that can be removed with this profile."""
        indexed = [name for profile, name in self._indexes if profile == self._profile]
        return list(dict.fromkeys(map(name_owner, [*indexed, *saved_names(), *self._tables])))

    def list_runs(self, name: str) -> set[str]:
        """Return the runs of an experiment's present and earlier definitions, without the runs that it refers to."""
        runs: set[str] = set()
        for table in _list_tables((self._profile, name)):
            table_spec = self._expand(table)
            runs |= self._list_recorded(table).union(table_spec.runs() if table_spec else ())
        return runs

    def find_other_users(self, keys: Collection[str], names: Collection[str]) -> dict[str, list[str]]:
        """Return the experiments besides `names` that use each of these runs; runs without one are left out."""
        users: dict[str, list[str]] = {}
        for (profile, name), used in self._uses.items():
            if profile != self._profile or name not in names:
                for key in used.intersection(keys):
                    users.setdefault(key, []).append(name if profile == self._profile else f"{name} ({profile})")
        return users

    def list_unused_pretrainings(self, names: Collection[str]) -> list[Record]:
        """Return the pretraining runs that these experiments use, and that nothing else uses or starts from."""
        runs = self._site.runs
        pretrainings = {key: record for key, record in runs.read_all(runs.keys()).items() if record.kind == "pretrain"}
        named = [(self._profile, name) for name in names]
        own = set().union(*(self._uses[owner] for owner in named))
        used = set().union(*(keys for owner, keys in self._uses.items() if owner not in named))
        unused = own - used - self._add_sources(pretrainings.keys() - own)
        return [record for key, record in pretrainings.items() if key in unused]

    def explain_keeping(self, name: str) -> str:
        """Return why the saved definition of an experiment must stay, or "" if it can be removed."""
        if profiles := list_profiles_with_runs(self._site.home, self._site.runs, name, besides=self._profile):
            return f"it has results with the {join_words(profiles)} profile"
        for folder, table_spec in self._queued:
            if table_spec.name == name:
                return f"the job in {folder} may still be queued"
        if any(file.is_relative_to(self._site.experiments / name) for file in self.list_foreign_reports(name)):
            return "another results directory may use it"
        return "it has been edited by hand" if read_saving_time(name) is None else ""

    def list_foreign_reports(self, name: str) -> list[Path]:
        """Return the report files with an experiment's name that were not made from this results directory."""
        foreign: list[Path] = []
        for reports in self._list_reports(name):
            source = reports.path / "paper.tex"  # a PDF report counts as a whole
            if source not in reports.files:
                foreign += list_foreign_files(self._site.home, reports.files)
            elif list_foreign_files(self._site.home, [source]):
                foreign += reports.files
        return foreign

    def is_queued(self, name: str) -> bool:
        return any((one.profile, one.name) == (self._profile, name) for _, one in self._queued)

    def list_files(self, name: str) -> Iterator[Garbage]:
        """Yield the reports of an experiment, its definition unless it must stay, and its list of runs."""
        foreign = self.list_foreign_reports(name)
        for reports in self._list_reports(name):
            yield from measure_files(reports.path, [file for file in reports.files if file not in foreign], reports.why)
        folder = self._site.experiments / name
        if name in saved_names() and not self.explain_keeping(name):
            yield from measure_files(folder, list_saved_files(folder), f"the definition of {name}")
        for owner in self._indexes.keys() & _list_tables((self._profile, name)):
            yield measure_garbage(index_file(self._site.home, *owner), f"the list of the runs of {owner[1]}")
        if (history := history_file(self._site.home, self._profile, name)).exists():
            yield measure_garbage(history, f"the commands of {name}")

    def _list_reports(self, name: str) -> Iterator[Garbage]:
        folder = self._site.experiments / name
        unsaved = self._site.home / UNSAVED_FOLDER / name
        for own in (folder / self._profile, folder / REPORT_FOLDER, unsaved / self._profile):
            shared = [own / "index.html", own / SUPPORTING_FOLDER / BIBLIOGRAPHY_FILE]
            yield from measure_files(own, [*_list_all_reports(own, name), *shared], f"the reports of {name}")
        if name.startswith("table"):
            built = report_folder(self._profile)
            yield from measure_files(built, _list_all_reports(built, name), f"the reports of {name}")
        else:
            yield from _list_pdf_files(name, self._profile)

    @cached_property
    def _uses(self) -> dict[Owner, set[str]]:
        uses: dict[Owner, set[str]] = {}
        indexed = [(profile, name_owner(name)) for profile, name in self._indexes]
        for owner in {*indexed, *((self._profile, name) for name in self.names)}:
            uses[owner] = set()
            for table in _list_tables(owner):
                table_spec = self._expand(table)
                uses[owner] |= self._list_recorded(table) | (_list_used_runs(table_spec) if table_spec else set())
        for folder, table_spec in self._queued:  # a job still runs if its experiment is removed
            uses.setdefault((table_spec.profile, f"the job {folder.name}"), set()).update(_list_used_runs(table_spec))
        return {owner: self._add_sources(keys) for owner, keys in uses.items()}

    @cached_property
    def _tables(self) -> dict[str, Path]:
        """Return the file with the run keys of each table that has been written with this profile, by its name."""
        files: list[Path] = []
        for details in (f"*.{DETAILS_SUFFIX}", f"{SUPPORTING_FOLDER}/*.{DETAILS_SUFFIX}"):  # 0.6 had no subfolder
            files += report_folder(self._profile).glob(details)
            for variant in (self._profile, REPORT_FOLDER):
                files += self._site.experiments.glob(f"*/{variant}/{details}")
        return {file.name.removesuffix(f".{DETAILS_SUFFIX}"): file for file in sorted(files)}

    def _list_recorded(self, owner: Owner) -> set[str]:
        """Return the runs in an experiment's index and in its written table."""
        profile, name = owner
        keys = list_keys(self._indexes.get(owner, {}))
        if profile == self._profile and name in self._tables:
            keys.update(_RUN_KEY.findall(read_file(self._tables[name]).decode(errors="replace")))
        return keys

    @cached_property
    def _queued(self) -> list[tuple[Path, TableSpec]]:
        queued = []
        for folder in list_queued_jobs(self._site.home):
            with suppress(ConfigError), open_job(folder) as job:  # a damaged job cannot start
                queued += [(folder, one) for one in resolve_request(job.request, job.profile).table_specs]
        return queued

    def _add_sources(self, keys: Iterable[str]) -> set[str]:
        """Return these runs with all runs that they need, directly or not."""
        found = set(keys)
        waiting = list(found)
        while waiting:
            sources = self._read_sources(waiting.pop()) - found
            found |= sources
            waiting += sources
        return found

    def _expand(self, owner: Owner) -> TableSpec | None:
        profile, name = owner
        try:
            experiment = recall_experiment(name, profile)
            seeds = list_seeds(self._indexes.get(owner, {})) if experiment.is_packaged else ()
            return expand_experiment(experiment, profile, also=seeds)
        except ConfigError:  # it was never saved, or does not fit the profile; its index still lists its runs
            return None


def _list_tables(owner: Owner) -> list[Owner]:
    profile, name = owner
    return [owner, (profile, name + FINAL_SUFFIX)]


def _list_used_runs(table_spec: TableSpec) -> set[str]:
    references = [one.reference.run for one in table_spec.cell_seeds if one.reference]
    return set(references).union(*(one.keys for one in table_spec.cell_seeds))


def _read_sources(runs: RunsFolder, key: str) -> set[str]:
    """Return the runs that a run chooses from, evaluates or starts from."""
    try:
        spec: Spec = read_spec(runs, key)
    except (FileNotFoundError, ConfigError):  # it has never started, or cannot be read
        return set()
    sources = set(spec.needs if isinstance(spec, RunSpec) else ())
    if reference := find_reference(spec):
        sources.add(reference.run)
    return sources


def _list_pdf_files(name: str, profile: str) -> Iterator[Garbage]:
    """Yield what `report NAME --pdf` has written."""
    from harness.reporting.paper import GENERATED_FILES  # noqa: PLC0415  # imports matplotlib

    for ending in ("", "-two-columns"):
        folder = report_folder(profile) / f"paper-{name}{ending}"
        files = {
            file for pattern in (*GENERATED_FILES, "paper.tex", BIBLIOGRAPHY_FILE) for file in folder.glob(pattern)
        }
        yield from measure_files(folder, sorted(files), f"the PDF report of {name}")


def _list_all_reports(folder: Path, name: str) -> list[Path]:
    """Return the paths of all files that a report of an experiment may write; other files are the user's."""
    table, _, change = name.removeprefix("table").partition("-") if name.startswith("table") else ("", "", name)
    figures = [figure.figure for figure in FIGURES.values() if not table or figure.table_ids()[0] == table]
    stems = [name, name + FINAL_SUFFIX, *(f"figure{figure}-{change}" for figure in figures)]
    return [file for stem in stems for file in list_report_files(folder, stem)]
