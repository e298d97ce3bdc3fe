"""Edit YAML files in tests."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml


@contextmanager
def edit_yaml(path: Path) -> Iterator[Any]:
    """Yield the content of a YAML file as Python objects, and write the changes back."""
    content = yaml.safe_load(path.read_text())
    yield content
    path.write_text(yaml.safe_dump(content, sort_keys=False))
