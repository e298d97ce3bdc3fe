"""Check the names of datasets, and say which command prepares a dataset."""

from collections.abc import Iterable

from harness.core.errors import DataError
from harness.specs.datasets import CUSTOM_NAME_PATTERN, find_reader, is_public, original_facts


def check_custom_name(name: str) -> None:
    """Raise DataError if a custom dataset cannot have this name."""
    if not CUSTOM_NAME_PATTERN.fullmatch(name):
        raise DataError(f"a dataset cannot be named {name!r}; use up to 100 letters, digits, dashes, dots and _")
    if is_public(name):
        raise DataError(
            f"{name} is the name of a public dataset", "choose another name for your own images, or use --source FOLDER"
        )


def is_generated(name: str) -> bool:
    """Return whether a dataset can be prepared without original files, like the digits and synthetic datasets."""
    return is_public(name) and original_facts(name).is_toy


def is_downloadable(name: str) -> bool:
    """Return whether `--download` has an address for a dataset."""
    if not is_public(name) or is_generated(name):
        return False
    return any(hasattr(find_reader(name), address) for address in ("OWNER_FILES", "HUB_COPY"))


def command_to_prepare(name: str) -> str:
    """Return the command that prepares a dataset, in backticks."""
    return list_commands_to_prepare([name])[0]


def list_commands_to_prepare(names: Iterable[str]) -> list[str]:
    """Return the commands that prepare datasets, in backticks; all that can be downloaded share the last one."""
    arguments, downloads = [], []
    for name in names:
        if is_downloadable(name):
            downloads.append(name)
        elif is_generated(name):
            arguments.append(name)
        elif is_public(name):
            arguments.append(f"{name} --source FOLDER")
        else:
            arguments.append(f"{name} --imagefolder FOLDER")
    if downloads:
        arguments.append(f"{' '.join(downloads)} --download")
    return [f"`harness prepare {words}`" for words in arguments]
