"""Read the settings that everyone on a machine or cluster shares, from environment variables and a file."""

import os
import re
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.core.paths import default_home, nearest_existing_path

SITE_VARIABLES = {
    "home": "HARNESS_HOME",
    "data": "HARNESS_DATA",
    "experiments": "HARNESS_EXPERIMENTS",
    "scratch": "HARNESS_SCRATCH",
    "tracking_uri": "MLFLOW_TRACKING_URI",
    "ray_address": "RAY_ADDRESS",
    "devices": "HARNESS_DEVICES",
    "threads": "HARNESS_THREADS",
    "gpu_share": "HARNESS_GPU_SHARE",
    "sbatch": "HARNESS_SBATCH",
    "launcher": "HARNESS_LAUNCHER",
    "interface": "HARNESS_INTERFACE",
}
_SHARED_FOLDERS = ("home", "data", "experiments")
_URL_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_VARIABLE_REFERENCE = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")


@dataclass(frozen=True, kw_only=True)
class SiteFile:
    """The content of the file that HARNESS_SITE names; cluster/sites/ has examples.

    In text values, ${NAME} stands for the value of the environment variable NAME.
    """

    home: str | None = None
    data: str | None = None
    experiments: str | None = None
    scratch: str | None = None
    tracking_uri: str | None = None
    ray_address: str | None = None
    devices: int | None = None
    threads: int | None = None
    gpu_share: float | None = None
    sbatch: str | None = None
    launcher: str | None = None
    interface: str | None = None


@dataclass(frozen=True)
class SiteSetting:
    """The value of a setting as text, and where it was set: in an environment variable, or in a line of a file."""

    key: str
    text: str
    origin: str

    def error(self, problem: str) -> ConfigError:
        if self.origin == SITE_VARIABLES[self.key]:
            return ConfigError(f"{self.origin}={self.text}: {problem}")
        return ConfigError(f"{self.origin}: {self.key}: {problem}")


def read_site_settings() -> dict[str, SiteSetting]:
    """Return the configured site settings by name. Environment variables override the HARNESS_SITE file."""
    values = _read_site_file()
    for key, variable in SITE_VARIABLES.items():
        if text := os.environ.get(variable):  # `make` passes an empty string for unset variables
            values[key] = SiteSetting(key, text, variable)
    for key in (*_SHARED_FOLDERS, "scratch"):
        if key in values and (url := _URL_SCHEME.match(values[key].text)):
            shown = replace(values[key], text=f"{url[0]}...")  # the rest may contain a password
            raise shown.error("is a URL; name a folder on a mounted file system, such as a disk, NFS or Lustre")
    return values


def _read_site_file() -> dict[str, SiteSetting]:
    named = os.environ.get("HARNESS_SITE")
    if not named:
        return {}
    path = Path(named)
    if not path.is_file():
        remedy = "give the path of your own file, such as a copy of an example in cluster/sites"
        raise ConfigError(f"HARNESS_SITE={named}: there is no such file", remedy)
    document = read_yaml(path.resolve())
    values = vars(document_to_dataclass(SiteFile, document))
    return {key: _check_setting(document, key, value) for key, value in values.items() if value is not None}


def _check_setting(document: YamlDocument, key: str, value: Any) -> SiteSetting:
    text = _substitute_variables(document, key, value) if isinstance(value, str) else str(value)
    if not text:
        raise document.error(key, "must not be empty; leave the line out")
    if key in _SHARED_FOLDERS and not Path(text).is_absolute():
        raise document.error(key, f"must be an absolute path that is valid on every node, not '{text}'")
    if key == "tracking_uri" and _holds_password(text):
        remedy = "set MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD, or PGPASSWORD, in the environment instead"
        raise document.error(key, f"must not contain a password; {remedy}")
    return SiteSetting(key, text, document.where(key))


def _substitute_variables(document: YamlDocument, key: str, text: str) -> str:
    if "$" in _VARIABLE_REFERENCE.sub("", text):
        raise document.error(key, "a $ must start a variable in braces, such as ${USER}")

    def read_variable(match: re.Match[str]) -> str:
        name = match[1]
        if os.environ.get(name):
            return os.environ[name]
        if key == "scratch":  # the job reads this file again, and only the job uses the folder
            return match[0]
        raise document.error(key, f"{name} is not set in the environment")

    return _VARIABLE_REFERENCE.sub(read_variable, text)


def _holds_password(uri: str) -> bool:
    try:
        parts = urlsplit(uri)
        return parts.password is not None or any("password" in name.lower() for name, _ in parse_qsl(parts.query))
    except ValueError:  # if this is not an address at all, MLflow reports it later
        return "@" in uri


def home_folder() -> Path:
    """Return HARNESS_HOME, the results directory."""
    return _resolve_folder(read_site_settings().get("home")) or default_home()


def data_folder() -> Path:
    """Return HARNESS_DATA, the folder that contains the prepared datasets."""
    return _resolve_folder(read_site_settings().get("data")) or (home_folder() / "data").resolve()


def experiments_folder() -> Path:
    """Return HARNESS_EXPERIMENTS, the folder that contains custom experiments."""
    return _resolve_folder(read_site_settings().get("experiments")) or home_folder() / "experiments"


def _resolve_folder(setting: SiteSetting | None) -> Path | None:
    """Return the folder that a setting points to, or None if the setting is unset."""
    if setting is None:
        return None
    folder = Path(setting.text).resolve()
    existing = nearest_existing_path(folder)  # folders that do not exist are created later
    if existing == folder and not folder.is_dir():
        raise setting.error("is a file; name a folder")
    if not existing.is_dir():
        raise setting.error(f"{existing} is a file; name a folder")
    if not os.access(existing, os.X_OK):
        raise setting.error(f"{existing} cannot be opened by this user; name another folder")
    return folder
