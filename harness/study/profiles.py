"""Choose the profile of a command that names none, and mention the results of other profiles."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import name_owner
from harness.config.experiment.naming import complete_name
from harness.config.experiment.saved_state import list_profiles
from harness.config.find_files import DEFAULT_PROFILE
from harness.core.errors import ConfigError
from harness.core.text import join_words, print_notice
from harness.planning.site import Site
from harness.tracking.run_index import list_profiles_with_runs

_MOST_NAMES = 4


def find_saved_name(address: str) -> str:
    """Return the saved experiment that a name or an address such as `mine:byol@10` refers to, or an empty string."""
    return name_owner(complete_name(address.partition(":")[0].partition("@")[0]))


def choose_profile(profiles_by_target: Mapping[str, Iterable[str]]) -> str:
    """Return the one profile that all targets have run with. A target without any profile has the default."""
    targets_by_profile: dict[str, str] = {}
    for target, profiles in profiles_by_target.items():
        profile, *others = sorted(profiles) or [DEFAULT_PROFILE]
        if others:
            problem = f"{target} has run with the profiles {join_words([profile, *others])}"
            raise ConfigError(problem, "choose one with --profile")
        targets_by_profile.setdefault(profile, target)
    if len(targets_by_profile) > 1:
        meanings = [f"{target} means the {profile} profile" for profile, target in targets_by_profile.items()]
        raise ConfigError(", but ".join(meanings), "choose one with --profile, or use separate commands")
    return next(iter(targets_by_profile), DEFAULT_PROFILE)


def find_profile(addresses: Iterable[str]) -> str:
    """Return the profile for addresses of runs or encoders. Run keys and external encoders fit every profile."""
    profiles = {}
    for address in addresses:
        if name := find_saved_name(address):
            profiles[name] = list_profiles(name)
        elif ":" in address and "/" not in address:  # a cell of a paper's table
            profiles[address] = []
    return choose_profile(profiles)


def mention_other_profiles(table_specs: Iterable[TableSpec], site: Site) -> None:
    """Say which of these experiments also have runs with another profile."""
    names_by_profile: dict[str, dict[str, None]] = {}
    for table_spec in table_specs:
        name = name_owner(table_spec.name)
        if not table_spec.ignores_profile:
            for profile in list_profiles_with_runs(site.home, site.runs, name, besides=table_spec.profile):
                names_by_profile.setdefault(profile, {})[name] = None
    for profile, names in names_by_profile.items():
        listed = join_words(names) if len(names) <= _MOST_NAMES else f"{len(names)} of these tables"
        print_notice(f"there are also runs of {listed} with the {profile} profile; --profile {profile} shows them")
