"""`harness site`: show the settings of this site."""

from __future__ import annotations

from argparse import ArgumentParser

from harness.commands.output import print_line
from harness.config.site_settings import SITE_VARIABLES, read_site_settings
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.redaction import mask_secrets
from harness.planning.site import read_site


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("key", nargs="?", metavar="KEY", help="print only this value: home, data, tracking_uri ...")
    parser.set_defaults(command=show_site)


def show_site(key: str | None) -> int:
    """Print every setting and where it was set.

    If a key is given, print only the value of that setting, for use in scripts.
    """
    site, settings_by_name = read_site(), read_site_settings()
    if key is not None and key not in SITE_VARIABLES:
        raise ConfigError(unknown_name_message(key, SITE_VARIABLES, "setting"))
    values = {name: "" if (value := getattr(site, name)) is None else str(value) for name in SITE_VARIABLES}
    if key is not None:
        print_line(values[key])
        return 0
    for name, value in values.items():
        by = settings_by_name[name].origin if name in settings_by_name else "default"
        print_line(f"{name:13} {mask_secrets(value) or '-'}  ({by})")
    return 0
