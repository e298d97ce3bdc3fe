"""Choose the profile of a command that names none, and mention the results of other profiles."""

import os
from collections.abc import Iterable, Mapping, Sequence

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment, name_owner
from harness.config.experiment.naming import complete_name
from harness.config.experiment.reading import find_experiment
from harness.config.find_files import DEFAULT_PROFILE, profile_names
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words, print_notice
from harness.planning.site import Site
from harness.tracking.run_index import list_profiles_with_runs

_MOST_NAMES = 4


def find_saved_name(address: str) -> str:
    """Return the saved experiment that a name or an address such as `mine:byol@10` refers to, or an empty string."""
    return name_owner(complete_name(address.partition(":")[0].partition("@")[0]))


def choose_profile(by_target: Mapping[str, str]) -> str:
    """Return the one profile of these targets. A target that states none has PROFILE, or else the default."""
    default = os.environ.get("PROFILE") or DEFAULT_PROFILE
    targets = {profile or default: target for target, profile in by_target.items()}
    if len(targets) > 1:
        meanings = [f"{target} means the {profile} profile" for profile, target in targets.items()]
        raise ConfigError(", but ".join(meanings), "choose one with --profile, or use separate commands")
    return next(iter(targets), default)


def list_target_profiles(targets: Sequence[Experiment], encoders: Iterable[str]) -> dict[str, str]:
    """Return the profile that each target states. A command that only evaluates has that of the runs which it names."""
    if list(targets) == [Experiment()]:
        return _list_profiles_of(encoders)
    for target in targets:
        if target.profile and target.profile not in profile_names():
            raise target.error("profile", unknown_name_message(target.profile, profile_names(), "profile"))
    return {
        experiment.name or experiment.where(""): experiment.profile
        for experiment in targets
        if experiment.values != "recipe"
    }


def find_profile(addresses: Iterable[str]) -> str:
    """Return the profile for addresses of runs or encoders. Run keys and external encoders fit every profile."""
    return choose_profile(_list_profiles_of(addresses))


def _list_profiles_of(addresses: Iterable[str]) -> dict[str, str]:
    by_target = {}
    for address in map(str, addresses):
        if name := find_saved_name(address):
            by_target[name] = find_experiment(name).profile
        elif ":" in address and "/" not in address:  # a cell of a paper's table
            by_target[address] = ""
    return by_target


def mention_other_profiles(table_specs: Iterable[TableSpec], site: Site) -> None:
    """Say which of the papers' tables also have runs with another profile."""
    names_by_profile: dict[str, list[str]] = {}
    for table_spec in table_specs:
        name = table_spec.name
        if table_spec.experiment.is_packaged:
            for profile in list_profiles_with_runs(site.home, site.store, name, besides=table_spec.profile):
                names_by_profile.setdefault(profile, []).append(name)
    for profile, names in names_by_profile.items():
        listed = join_words(names) if len(names) <= _MOST_NAMES else f"{len(names)} of these tables"
        print_notice(f"there are also runs of {listed} with the {profile} profile; --profile {profile} shows them")
