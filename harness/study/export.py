"""Write all results to one file."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from harness.config.experiment import saved_names
from harness.core.errors import ConfigError
from harness.core.text import print_notice
from harness.launch.site import read_site
from harness.study.definitions import pack_definitions
from harness.tracking.git_commit import current_commit
from harness.tracking.record import RecordError
from harness.tracking.results import read_results
from harness.tracking.results_file import write_results_file


def export_results(file: Path) -> int:
    """Write all runs of the home to one file, with the definitions of custom experiments; return their number."""
    site = read_site()
    if not (keys := site.runs.keys()):
        raise ConfigError(f"{site.home} has no runs to export", "set HARNESS_HOME to the home that has them")
    definitions = pack_definitions(saved_names())
    results = read_results(site.runs, keys, warn=print_notice)
    for key in (key for key in keys if results.record(key) is None):
        with suppress(RecordError):  # damage has been warned of, and would never pass
            if site.runs.read(key):
                raise ConfigError(f"the record of {key} could not be read, so nothing was exported", "try again")
    try:
        return write_results_file(file, results, keys, current_commit(), definitions)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written ({error.strerror})", "name another file") from None
