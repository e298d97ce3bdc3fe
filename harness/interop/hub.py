"""Fetch the configuration and the weights of a model from Hugging Face's hub; its code is never fetched."""

from __future__ import annotations

import difflib
import importlib
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness.core.errors import ConfigError, first_line
from harness.core.text import mask_secrets
from harness.interop.model_folders import (
    CONFIG_FILE,
    PREPROCESSOR_FILE,
    WEIGHTS_FILES,
    find_library,
    list_weights_files,
    read_json_object,
)

HUB_NAME = re.compile(r"[A-Za-z0-9][\w.-]*/\w[\w.-]*", re.ASCII)


def fetch_model(name: str, folder: Path, say: Callable[[str], None]) -> None:
    """Fetch the model `name` into `folder`; the weights are fetched only if its configuration is that of an encoder."""
    if not _fetch_file(name, CONFIG_FILE, folder, is_first=True):
        raise ConfigError(f"{name} has no {CONFIG_FILE} on the hub", "download its checkpoint, and name that file")
    if find_library(read_json_object(folder / CONFIG_FILE, name), name) == "transformers":
        _fetch_file(name, PREPROCESSOR_FILE, folder)
    say(f"fetching {name} from the hub, which is needed only once")
    any(_fetch_file(name, file, folder) for file in WEIGHTS_FILES)
    for part in list_weights_files(folder, name):
        if not part.exists():
            _fetch_file(name, part.name, folder)


@contextmanager
def forbid_fetching() -> Iterator[None]:
    """Make every request to the hub fail, so that a library cannot fetch what a foreign configuration names."""
    constants: Any = importlib.import_module("huggingface_hub.constants")
    was_offline, constants.HF_HUB_OFFLINE = constants.HF_HUB_OFFLINE, True
    try:
        yield
    finally:
        constants.HF_HUB_OFFLINE = was_offline


def list_timm_names() -> list[str]:
    """Return the names on the hub of all weights that the installed timm knows."""
    return [f"timm/{name}" for name in importlib.import_module("timm").list_pretrained()]


def _fetch_file(name: str, file: str, folder: Path, is_first: bool = False) -> bool:
    """Fetch one file of a model, and return whether the model has this file."""
    hub, errors = importlib.import_module("huggingface_hub"), importlib.import_module("huggingface_hub.errors")
    importlib.import_module(
        "huggingface_hub.utils.logging"
    ).set_verbosity_error()  # it would report every further attempt
    try:
        if is_first:  # without a network, this fails at once, while a download would try again for 25 seconds
            hub.get_hf_file_metadata(hub.hf_hub_url(name, file))
        hub.hf_hub_download(name, file, local_dir=folder)
    except errors.RemoteEntryNotFoundError:
        return False
    except errors.GatedRepoError:
        remedy = f"accept its terms at https://huggingface.co/{name}, and log in with `hf auth login`"
        raise ConfigError(f"{name} is a gated model", remedy) from None
    except Exception as error:  # the errors of the hub, of its HTTP client and of the disk have no common base
        answers = (getattr(cause, "response", None) for cause in (error, error.__cause__))
        refused = any(getattr(answer, "status_code", None) in (401, 403, 404) for answer in answers)
        if refused or isinstance(error, errors.HFValidationError):
            near = difflib.get_close_matches(name, list_timm_names()) if name.startswith("timm/") else []
            others = ", ".join(other for other in near if other != name)
            remedy = f"did you mean {others}?" if others else "check the name, or log in with `hf auth login`"
            raise ConfigError(f"{name} is no file here, and no model that the hub gives you", remedy) from None
        reason = mask_secrets(first_line(error.__cause__ if isinstance(error.__cause__, Exception) else error))[:200]
        remedy = "check the network, or download the model elsewhere and name its folder"
        raise ConfigError(f"{name} cannot be fetched from the hub ({reason})", remedy) from None
    return True
