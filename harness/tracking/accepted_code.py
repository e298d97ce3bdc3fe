"""Store that the user accepts the present code for a run that other code has computed.

The acceptances have their own file in the attempt's folder, so the record never changes. They are added to a record
when it is read for a report, and reach MLflow and exported files with it.
"""

import json
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

from harness.core.files import read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.text import join_words
from harness.tracking.records import ACCEPTED_CODE_FILE, Acceptance, Record, RunsFolder


def add_acceptances(record: Record, store: RunsFolder) -> Record:
    """Return a record with the acceptances of its run."""
    stored: tuple[Acceptance, ...] = ()
    with suppress(OSError):  # the run then counts as changed again, which is the safe side
        stored = _read_acceptances(store.attempt_folder(record.key) / ACCEPTED_CODE_FILE)
    # a run that had saved nothing before it resumed no longer depends on the earlier code
    accepted = tuple(earlier for earlier in stored if set(earlier.computed_by) <= set(record.code_digests))
    return replace(record, accepted=accepted)


def store_acceptance(store: RunsFolder, key: str, acceptance: Acceptance) -> None:
    """Add an acceptance to the earlier acceptances of a run."""
    file = store.attempt_folder(key) / ACCEPTED_CODE_FILE
    write_json(file, [asdict(earlier) for earlier in (*_read_acceptances(file), acceptance)])


def describe_acceptance(acceptance: Acceptance) -> str:
    """Return a phrase with the digests of the earlier and the accepted code, the changed files, and the reason."""
    earlier = join_words([digest or "unknown" for digest in acceptance.computed_by])
    accepted = " with ".join(filter(None, [acceptance.code, acceptance.packages]))
    if acceptance.files:
        accepted += f" (changed: {', '.join(acceptance.files)})"
    return f'computed by code {earlier}; code {accepted} was accepted as equivalent ("{acceptance.reason}")'


def _read_acceptances(file: Path) -> tuple[Acceptance, ...]:
    """Return the acceptances in a file; none if the file is missing or damaged."""
    try:
        return from_dict(tuple[Acceptance, ...], json.loads(read_file(file)))
    except FileNotFoundError, RecursionError, ValueError:
        return ()
