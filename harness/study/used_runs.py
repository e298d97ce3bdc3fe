"""Find the runs that each experiment uses, so that `harness clean` calls none of them unused."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.definition import name_owner
from harness.config.experiment.reading import find_experiment, saved_names
from harness.config.find_files import PAPER_PROFILE
from harness.core.errors import ConfigError, UserError
from harness.planning.site import Site
from harness.specs.base import Spec
from harness.study.search import find_best_trials
from harness.tracking.records import read_spec
from harness.tracking.results import Results
from harness.tracking.run_index import list_keys, read_all_indexes


@dataclass(frozen=True)
class UsedRuns:
    """The keys of the runs that each experiment has started or shows, and the experiments that cannot be read."""

    by_experiment: dict[str, set[str]]
    unreadable: set[str]

    def find_exclusive(self, names: Collection[str], site: Site) -> set[str]:
        """Return the stored runs that only these experiments use."""
        stored = set(site.store.keys())
        own = {key for name in names for key in self.by_experiment[name]} & stored
        others = stored - own
        for name in self.by_experiment.keys() - names:
            others |= self.by_experiment[name]
        return own - add_sources(others, site)


def list_used_runs(site: Site) -> UsedRuns:
    """Return the runs of the saved experiments, and of all that were started, also from another HARNESS_EXPERIMENTS."""
    keys = defaultdict[str, set[str]](set)
    for (_, name), index in read_all_indexes(site.home).items():
        keys[name_owner(name)].update(list_keys(index))
    unreadable = set()
    for name in saved_names():
        try:
            keys[name].update(_list_shown_runs(name, site))  # `report --replace` saves a table without starting it
        except UserError:
            unreadable.add(name)
    return UsedRuns(dict(keys), unreadable)


def _list_shown_runs(name: str, site: Site) -> Iterator[str]:
    """Yield the runs behind the table of a saved experiment, and behind the final table of a search."""
    experiment = find_experiment(name)
    profile = experiment.profile or PAPER_PROFILE  # without a profile, nothing is scaled down
    trials = expand_experiment(experiment, profile)
    cell_seeds = list(trials.cell_seeds)
    if experiment.search:
        with suppress(ConfigError):  # its best trials are not known
            final = find_best_trials(experiment, trials, Results(site.store)).declare_table()
            cell_seeds += expand_experiment(final, profile).cell_seeds
    for cell_seed in cell_seeds:
        yield from cell_seed.keys


def add_sources(keys: Iterable[str], site: Site) -> set[str]:
    """Return these runs with the pretraining and candidate runs that they need."""
    found = set()
    waiting = list(keys)
    while waiting:
        key = waiting.pop()
        if key in found:
            continue
        found.add(key)
        with suppress(FileNotFoundError, ConfigError):  # it has never started, or cannot be read
            spec: Spec = read_spec(site.store, key)
            waiting += getattr(spec, "needs", ())
    return found
