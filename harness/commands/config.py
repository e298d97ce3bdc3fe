"""`harness config`: list the settings of a recipe or of this site; trust a folder."""

import json
import textwrap
from argparse import ArgumentParser
from operator import attrgetter
from pathlib import Path

from harness.commands.arguments import add_profile
from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.definition import DEFAULT_EVALUATION, Experiment
from harness.config.experiment.file_keys import merge_keys
from harness.config.find_files import PAPER_PROFILE
from harness.config.find_methods import resolve_short_names
from harness.config.place import Place
from harness.config.settings.names import EVALUATION_PREFIX, find_settings
from harness.config.settings.profile import choose_precision
from harness.config.site_settings import SITE_VARIABLES, read_site_settings
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.paths import trust_output_root
from harness.core.text import mask_address, mask_secrets, print_line, print_notice, shorten_hashes
from harness.planning.site import read_site
from harness.specs.meanings import list_settings
from harness.study.inputs import Importer
from harness.study.profiles import choose_profile

LINE_WIDTH = 100


def add_arguments(command_parser: ArgumentParser) -> None:
    subjects = command_parser.add_subparsers(required=True)
    site = subjects.add_parser("site", help="show the settings of this machine or cluster, and where each is set")
    site.add_argument("key", nargs="?", metavar="KEY", help="print only this value: home, data, tracking_uri ...")
    site.set_defaults(command=show_site)
    meaning = "allow the .harness directory and the checkout in the working directory to run code"
    subjects.add_parser("trust", help=meaning).set_defaults(command=trust)
    parser = subjects.add_parser("settings", help="list the settings of a recipe, with their values and descriptions")
    add_profile(parser)
    parser.add_argument("recipe", metavar="RECIPE", help="a method such as byol, or a recipe; see `harness list`")
    parser.add_argument("word", nargs="?", metavar="WORD", help="show only matching settings, such as lr or views")
    parser.add_argument(
        "--evaluate", default=DEFAULT_EVALUATION, metavar="NAME", help="the evaluation (default: %(default)s)"
    )
    parser.set_defaults(command=settings)


def settings(recipe: str, word: str | None, evaluate: str, profile: str | None) -> int:
    """Print the name of each setting, its value in the paper and its value with the given profile."""
    profile = profile or choose_profile({})
    paper = read_settings(recipe, evaluate, PAPER_PROFILE)
    here = read_settings(recipe, evaluate, profile)
    names = list(here)
    if word is not None:
        containing = [name for name in names if word in name]
        names = list(dict.fromkeys(find_settings(word, names) + containing))
        if not names:
            raise ConfigError(
                f"no setting of {recipe} matches '{word}'", f"`harness config settings {recipe}` lists all settings"
            )
    name_width = max(len("setting"), *map(len, names))
    value_width = max(len("paper"), *(len(paper[name][0]) for name in names))
    print_line(f"{'setting':{name_width}}  {'paper':{value_width}}  {profile}")
    for name in names:
        value, meaning = here[name]
        print_line(f"{name:{name_width}}  {paper[name][0]:{value_width}}  {value}")
        for line in textwrap.wrap(meaning, LINE_WIDTH, initial_indent="    ", subsequent_indent="    "):
            print_line(line)
    return 0


def read_settings(recipe: str, evaluate: str, profile: str) -> dict[str, tuple[str, str]]:
    """Map the name of each setting to its value, in command-line syntax, and its description."""
    named = resolve_short_names({"methods": [recipe], "evaluate": evaluate}, Path())
    places = {"": Place("RECIPE"), "evaluate": Place("--evaluate", is_option=True)}
    experiment = merge_keys(Experiment(precision=choose_precision()), named, places)
    experiment = Importer(profile, print_notice).import_from_recipes(experiment)
    cell_seed = expand_experiment(experiment, profile).cell_seeds[0]
    found = {}
    for prefix, spec in (("", cell_seed.encoder), (EVALUATION_PREFIX, cell_seed.evaluation_config)):
        if spec is None:
            continue
        for name, meaning in list_settings(type(spec)).items():
            value = json.dumps(attrgetter(name)(spec), default=vars)
            found[prefix + name] = (shorten_hashes(value).replace('"', ""), meaning)
    return found


def show_site(key: str | None) -> int:
    """Print every setting and where it was set.

    If a key is given, print only the value of that setting, for use in scripts.
    """
    site = read_site()
    settings_by_name = read_site_settings()
    if key is not None and key not in SITE_VARIABLES:
        raise ConfigError(unknown_name_message(key, SITE_VARIABLES, "setting"))
    values = {}
    for name in SITE_VARIABLES:
        value = getattr(site, name)
        values[name] = "" if value is None else str(value)
    if key is not None:
        print_line(values[key])
        return 0
    values["tracking_uri"] = mask_address(site.tracking_uri)
    for name, value in values.items():
        by = settings_by_name[name].origin if name in settings_by_name else "default"
        print_line(f"{name:13} {mask_secrets(value) or '-'}  ({by})")
    return 0


def trust() -> int:
    """Trust the results directory and the checkout in the working directory from now on."""
    folder = trust_output_root()
    print_line(f"commands now use the runs and experiments in {folder}, and run the code that they refer to")
    return 0
