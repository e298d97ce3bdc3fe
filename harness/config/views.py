"""Read the augmentations in experiments/views, and insert them where a setting names them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from harness.config.layered_config import LayeredConfig
from harness.config.names import is_file_name, read_with_bases
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.specs.run_key import flatten_settings


@dataclass(frozen=True)
class _ExtendedDocument(YamlDocument):
    """The settings of a file together with those that it takes over; `chain` begins with the file itself."""

    chain: tuple[YamlDocument, ...]
    own_keys: frozenset[str]  # the dotted keys that a person's files state, as opposed to those in experiments/views

    def where(self, key: str) -> str:
        """Return the line of the first file in the chain that sets the value, because this is the value in use."""
        for document in self.chain:
            if key in document.lines:
                return document.where(key)
        return self.chain[0].where(key)


def read_views(name: str, where: str | None = None) -> _ExtendedDocument:
    """Read experiments/views/<name>.yaml, with all settings that it takes over from the file that it extends.

    `where` is the file and line that contain the name.
    """
    chain = read_with_bases("views", name, where)
    views: dict[str, Any] = {}
    lines: dict[str, int] = {}
    for document in reversed(chain):
        views = _merge_settings(views, document.data)
        lines |= document.lines
    views.pop("extends", None)

    own_keys: set[str] = set()
    reference: object = name
    for document in chain:
        if is_file_name(reference):
            own_keys.update(key for key, _ in flatten_settings(document.data))
        reference = document.data.get("extends")
    return _ExtendedDocument(chain[0].path, views, lines, chain, frozenset(own_keys))


def _merge_settings(inherited: Any, own: Any) -> Any:
    if not (isinstance(inherited, dict) and isinstance(own, dict)):
        return own
    return inherited | {name: _merge_settings(inherited.get(name), value) for name, value in own.items()}


def resolve_pretraining_views(config: LayeredConfig) -> None:
    """Replace the name of a file, as in `views: byol`, by the settings in the file, so that the spec contains them."""
    name = config.get("data.views") if config.has("data.views") else None
    if not isinstance(name, str):
        return
    document = read_views(name, config.where("data.views"))
    config.include("data.views", document)
    config.literal |= {f"data.views.{key}" for key in document.own_keys}
    if not config.has("data.views.further"):  # so that a later change can set it
        config.add("data.views.further", {})


def resolve_evaluation_view(config: LayeredConfig) -> None:
    """Replace a name such as `byol.first` by the settings under `first` in the file experiments/views/byol.yaml."""
    text = config.get("data.view")
    if not isinstance(text, str):
        return
    where = config.where("data.view")
    name, part = text.rsplit(".", 1) if "." in text else (text, "")
    document = read_views(name, where)
    if part not in document.data:
        raise ConfigError(f"{where}: data.view: must be {name}.first or {name}.second, not '{text}'")
    config.include("data.view", document, part)
    own_keys = [key for key in document.own_keys if key.startswith(f"{part}.")]
    config.literal |= {f"data.view{key.removeprefix(part)}" for key in own_keys}
