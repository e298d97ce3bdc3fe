"""Fetch a model of timm or transformers from Hugging Face's hub, and check the folder that holds it.

Only the configuration and the weights are fetched, never code. This file does not import torch.
"""

import difflib
import importlib
import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Literal

from harness.core.errors import ConfigError, first_line
from harness.core.files import is_file, read_file
from harness.core.text import mask_secrets

HUB_NAME = re.compile(r"[A-Za-z0-9][\w.-]*/\w[\w.-]*", re.ASCII)

CONFIG_FILE, PREPROCESSOR_FILE = "config.json", "preprocessor_config.json"
# in the order of preference; an index lists the files over which the weights of a large model are spread
WEIGHTS_FILES = (
    "model.safetensors",
    "model.safetensors.index.json",
    "pytorch_model.bin",
    "pytorch_model.bin.index.json",
)
_FILE_NAME = re.compile(r"[^/\0\ud800-\udfff]{1,255}")
# Settings by which transformers would load another model, a file or a kernel. `attribute_map` gives settings other
# names, and the last two are passed on to timm.
_LOADING_SETTINGS = re.compile(r".*(backbone|quantization).*|attribute_map|architecture|model_args")


def fetch_model(name: str, folder: Path, say: Callable[[str], None]) -> None:
    """Fetch the model `name` into `folder`; the weights are fetched only if its config describes an encoder."""
    if not _fetch_file(name, CONFIG_FILE, folder, is_first=True):
        raise ConfigError(f"{name} has no {CONFIG_FILE} on the hub", "download its checkpoint and pass that file")
    if find_library(read_json_object(folder / CONFIG_FILE, name), name) == "transformers":
        _fetch_file(name, PREPROCESSOR_FILE, folder)
    say(f"fetching {name} from the hub (first use only)")
    for file in WEIGHTS_FILES:
        if _fetch_file(name, file, folder):
            break
    for part in list_weights_files(folder, name):
        if not part.exists():
            _fetch_file(name, part.name, folder)


def _fetch_file(name: str, file: str, folder: Path, is_first: bool = False) -> bool:
    """Fetch one file of a model, and return whether the model has this file."""
    hub = importlib.import_module("huggingface_hub")
    errors = importlib.import_module("huggingface_hub.errors")
    hub_logging = importlib.import_module("huggingface_hub.utils.logging")
    hub_logging.set_verbosity_error()  # it would report every further attempt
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
        raise _explain_failed_fetch(name, error, isinstance(error, errors.HFValidationError)) from None
    return True


def _explain_failed_fetch(name: str, error: Exception, is_invalid_name: bool) -> ConfigError:
    """Return the error for a model that the hub refuses, or that the network does not deliver."""
    answers = [getattr(cause, "response", None) for cause in (error, error.__cause__)]
    is_refused = any(getattr(answer, "status_code", None) in (401, 403, 404) for answer in answers)
    if is_refused or is_invalid_name:
        near = difflib.get_close_matches(name, list_timm_names()) if name.startswith("timm/") else []
        others = ", ".join(other for other in near if other != name)
        remedy = f"did you mean {others}?" if others else "check the name, or log in with `hf auth login`"
        return ConfigError(f"{name} is neither a local file nor a model that you can access on the hub", remedy)
    cause = error.__cause__ if isinstance(error.__cause__, Exception) else error
    reason = mask_secrets(first_line(cause))[:200]
    remedy = "check the network, or download the model elsewhere and pass its folder"
    return ConfigError(f"{name} cannot be fetched from the hub ({reason})", remedy)


@contextmanager
def forbid_fetching() -> Iterator[None]:
    """Make every request to the hub fail, so that a library cannot fetch what a foreign configuration names."""
    constants: Any = importlib.import_module("huggingface_hub.constants")
    was_offline = constants.HF_HUB_OFFLINE
    constants.HF_HUB_OFFLINE = True
    try:
        yield
    finally:
        constants.HF_HUB_OFFLINE = was_offline


def list_timm_names() -> list[str]:
    """Return the names on the hub of all weights that the installed timm knows."""
    return [f"timm/{name}" for name in importlib.import_module("timm").list_pretrained()]


def is_model_folder(path: Path) -> bool:
    """Return whether a path is a folder in which timm or transformers has saved a model."""
    return (path / CONFIG_FILE).is_file()


def with_its_folder(path: Path) -> Path:
    """Return the folder of a model for the file of its weights, which does not say how to build it; else `path`."""
    with suppress(ConfigError):  # the files beside it may belong to any other project
        if path.name in WEIGHTS_FILES and list_weights_files(path.parent, "") == [path]:
            config = read_json_object(path.parent / CONFIG_FILE, "")
            if {"architecture", "model_type"} & config.keys():
                return path.parent
    return path


def read_json_object(path: Path, reference: str) -> dict[str, Any]:
    """Return the content of a JSON file of the model that the user has called `reference`."""
    try:
        content = json.loads(read_file(path))
    except (OSError, RecursionError, ValueError) as error:
        raise ConfigError(
            f"{reference}: its {path.name} cannot be read ({first_line(error)})", "download it again"
        ) from None
    if not isinstance(content, dict):
        raise ConfigError(f"{reference}: its {path.name} contains no settings", "download it again")
    return content


def find_library(config: Mapping[str, Any], reference: str) -> Literal["timm", "transformers"]:
    """Return the library of a model; raise ConfigError if its configuration shows that it cannot be an encoder."""
    own_file = "build it in your own Python file and pass that file"
    names = _list_setting_names(config)
    if "auto_map" in names:
        raise ConfigError(
            f"{reference} needs code from its repository, which is never executed", f"to trust it, {own_file}"
        )
    if "architecture" in config:
        return "timm"
    if "model_type" not in config:
        raise ConfigError(f"{reference}: its {CONFIG_FILE} is neither a timm nor a transformers config", own_file)
    if "vocab_size" in config and not {"vision_config", "image_size", "num_channels"} & config.keys():
        raise not_for_images(reference, config["model_type"])
    loading = [name for name in names if _LOADING_SETTINGS.fullmatch(name)]
    if loading:
        problem = f"{reference} sets {loading[0]}, which could make transformers load other files or code"
        raise ConfigError(problem, own_file)
    if config.get("is_encoder_decoder"):
        raise ConfigError(f"{reference} is a {config['model_type']} model, not a plain image encoder", own_file)
    require_transformers(reference)
    return "transformers"


def _list_setting_names(config: Mapping[str, Any]) -> list[str]:
    """Return the names of all settings, including the settings of nested models, but no class names."""
    names: list[str] = []
    waiting: list[Any] = [dict(config)]
    while waiting:
        value = waiting.pop()
        if isinstance(value, dict):
            names += value
            waiting += (inner for name, inner in value.items() if name != "label2id")
        elif isinstance(value, list):
            waiting += value
    return names


def not_for_images(reference: str, model_type: object) -> ConfigError:
    """Return the error for a model of text or sound."""
    problem = f"{reference} is a {model_type} model, which does not take images"
    return ConfigError(problem, "choose a vision model, such as facebook/dinov2-small")


def require_transformers(reference: str) -> None:
    """Raise ConfigError if transformers, which is optional, is not installed."""
    if find_spec("transformers") is None:
        raise ConfigError(f"{reference} needs the package transformers", "install it with `pip install transformers`")


def list_weights_files(folder: Path, reference: str) -> list[Path]:
    """Return the files that hold the weights of a model."""
    present = [folder / name for name in WEIGHTS_FILES if is_file(folder / name)]
    if not present:
        raise ConfigError(f"{reference} has no weights", f"it needs {WEIGHTS_FILES[0]} or {WEIGHTS_FILES[2]}")
    first = present[0]
    if first.suffix != ".json":
        return [first]
    parts = read_json_object(first, reference).get("weight_map")
    if not isinstance(parts, dict) or not all(isinstance(x, str) and _FILE_NAME.fullmatch(x) for x in parts.values()):
        raise ConfigError(f"{reference}: its {first.name} must name files in the same folder", "download it again")
    return [folder / name for name in sorted(set(parts.values()))]


def list_model_files(folder: Path, reference: str) -> list[Path]:
    """Return all files of a model's folder on which its encoder depends."""
    settings = [folder / name for name in (CONFIG_FILE, PREPROCESSOR_FILE) if is_file(folder / name)]
    return [*settings, *list_weights_files(folder, reference)]
