"""Read the results of `report --from`: from a results file, or from an MLflow server or database.

`resolve` opens a source, unpacks the experiments that the user names, and then selects the results of their tables.
"""

from __future__ import annotations

import re
import shutil
import tempfile
import time
import weakref
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from harness.config.experiment.definition import Experiment
from harness.config.site_settings import home_folder, read_site_settings
from harness.core.text import escape_controls, mask_address, print_notice
from harness.specs.datasets import (
    DatasetFacts,
    accepts_copy,
    find_copy,
    is_public,
    original_facts,
    remember_datasets,
)
from harness.study.sharing.unpacking import unpack_definition
from harness.tracking.inputs import find_usual_splits
from harness.tracking.mlflow.sqlite_file import SQLITE_PREFIX
from harness.tracking.results import Results
from harness.tracking.results_file import ResultsFile

if TYPE_CHECKING:
    from harness.tracking.mlflow.client import StoredExperiment


_OWNER = re.compile(r"#([^#/:]+)$")  # at the end of MLflow's address


def open_results(address: str) -> Source:
    return MlflowSource(address) if "://" in address else FileSource(address)


class Source:
    """External results, with the definitions of their custom experiments.

    Attributes:
        name, origin: a short name for the report folder, and a sentence for the report's notes.
        definitions: the packed definitions of the custom experiments, by name.
        datasets: the dataset behind each name in these results: the original, a copy, or a custom dataset.
        run_keys: the keys of all its runs, whatever their experiment.

    """

    def __init__(self, address: str, name: str, results: Results) -> None:
        self.address = address
        self.name = name
        self.results = results
        self.origin = ""
        self.definitions: dict[str, str] = {}
        self.datasets: dict[str, DatasetFacts] = {}
        self.run_keys: set[str] = set()

    def prefer(self, profile: str) -> None:
        """Use the experiments with this profile where a name has several. A file has one experiment of each name."""

    def unpack(self, name: str) -> Experiment:
        """Unpack an experiment into temporary files that live as long as this object."""
        folder = tempfile.mkdtemp(prefix="harness-")
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        experiment, datasets = unpack_definition(name, self.definitions[name], Path(folder))
        self.datasets |= datasets
        remember_datasets(datasets)
        return experiment

    def select(self, names: Collection[str]) -> None:
        """Make `results` contain the runs of these experiments. A file's runs are all there from the start."""

    def _find_datasets(self, inputs: list[str]) -> None:
        """Find out from the inputs that the runs have recorded which copy of each public dataset they have used."""
        # custom datasets come from the definitions, which may have been unpacked already
        self.datasets = {name: facts for name, facts in self.datasets.items() if not is_public(name)}
        for name, split_id in find_usual_splits(inputs).items():
            if accepts_copy(name):
                self.datasets[name] = find_copy(name, split_id) or original_facts(name)


class FileSource(Source):
    """A file that `harness export results` has written."""

    def __init__(self, address: str) -> None:
        file = Path(address)
        results = ResultsFile(file)
        super().__init__(address, file.name.removesuffix(".gz").removesuffix(".json"), results)
        self.origin = escape_controls(f"Our numbers come from {file.name}.")
        self.definitions = results.definitions()
        self.run_keys = set(results.keys())
        self._find_datasets(results.list_inputs())


class MlflowSource(Source):
    """The experiments that one user has synced to MLflow. An address may end in `#USER`."""

    def __init__(self, address: str) -> None:
        from harness.tracking.mlflow.client import open_source  # noqa: PLC0415  # MLflow takes seconds to import

        match = _OWNER.search(address)
        owner = match[1] if match and not address.startswith(SQLITE_PREFIX) else ""
        own = read_site_settings().get("tracking_uri")
        mlflow = open_source(address.removesuffix(f"#{owner}"), home_folder(), owner, own.text if own else "")
        super().__init__(address, "mlflow", Results(uri=mlflow.uri))
        self._experiments = mlflow.read_experiments(print_notice)
        self.run_keys = {key for stored in self._experiments for key in stored.copies}
        self._use_last_of_each_name(self._experiments)

    def prefer(self, profile: str) -> None:
        preferred_last = sorted(self._experiments, key=lambda stored: stored.tags.get("harness.profile") == profile)
        self._use_last_of_each_name(preferred_last)

    def _use_last_of_each_name(self, experiments: Iterable[StoredExperiment]) -> None:
        self._by_name = {stored.tags["harness.name"]: stored for stored in experiments}
        self.definitions = {name: stored.definition for name, stored in self._by_name.items() if stored.definition}
        copies = [copy for stored in self._by_name.values() for copy in stored.copies.values()]
        self._find_datasets([name for copy in copies for name in copy.record.inputs])

    def select(self, names: Collection[str]) -> None:
        chosen = [self._by_name[name] for name in names if name in self._by_name]
        dates = {}
        for stored in sorted(chosen, key=lambda stored: stored.last_start_unix_s):
            self.results.copies |= stored.copies
            started = time.gmtime(stored.last_start_unix_s)
            dates[stored.tags.get("harness.origin")] = time.strftime("%Y-%m-%d %H:%M UTC", started)
        places = "".join(f", as of {date} in {origin}" for origin, date in dates.items())
        self.origin = escape_controls(f"Our numbers come from MLflow at {mask_address(self.address)}{places}.")
        print_notice(self.origin)
