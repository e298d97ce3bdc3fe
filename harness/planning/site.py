"""Read the settings of a site: where files are kept, and which resources runs may use; see docs/cluster.md."""

import os
from dataclasses import dataclass, field, replace
from pathlib import Path

from harness.config.site_settings import SiteSetting, data_folder, experiments_folder, home_folder, read_site_settings
from harness.core.errors import ConfigError
from harness.core.files import link_once, make_folder, temporary_path
from harness.execution.context import requested_compilation
from harness.tracking.records import SMOKE_TEST_FOLDER, TUNE_FOLDER, RunsFolder

MIN_GPU_SHARE = 0.01  # the smallest fraction of a GPU that a run may use


@dataclass(frozen=True, kw_only=True)
class Site:
    """The settings of this site, with defaults filled in.

    home: the results directory, which contains the runs and the local MLflow database.
    data: the folder that contains the prepared datasets.
    devices: the number of processes per pretraining run; None to derive it from the run's memory and the cluster.
    threads: the number of CPU threads per worker; None to derive it from the number of cores per GPU.
    gpu_share: the fraction of a GPU for each run with one worker; None for a whole GPU.
    compiles: True to compile networks without a check, False to compile nothing, and None to follow the check.
    scratch: the folder on each node's local disk to which datasets are copied; an empty string if none is set.
    experiments: the folder that contains custom experiments, which `harness sweep` has written.
    sbatch, launcher: the options of SLURM jobs, and the prefix for each program in a job (docs/cluster.md).
    interface: the network interface on which Ray's head listens in a SLURM job; None to use the node's SLURM address.
    """

    home: Path
    data: Path
    tracking_uri: str
    ray_address: str | None = None
    devices: int | None = None
    threads: int | None = None
    gpu_share: float | None = None
    compiles: bool | None = None
    scratch: str = ""
    sbatch: str | None = None
    launcher: str | None = None
    interface: str | None = None
    experiments: Path = field(default_factory=experiments_folder)

    @property
    def store(self) -> RunsFolder:
        return RunsFolder(self.home / "runs", self.data)

    @property
    def is_local(self) -> bool:
        """Return whether runs use this machine rather than an existing Ray cluster."""
        return self.ray_address in (None, "local")

    @property
    def smoke_test(self) -> Site:
        """Return the settings for smoke tests: the same cluster and data, but another HARNESS_HOME."""
        home = self.home / SMOKE_TEST_FOLDER
        return replace(self, home=home, tracking_uri=_local_tracking_uri(home))

    @property
    def ray_folder(self) -> Path:
        """Return the folder for Ray's temporary files, which must be on storage that every node can read."""
        return self.home / "ray"


def read_site() -> Site:
    """Read each setting from the environment, from the site file, or else from the defaults."""
    values = read_site_settings()
    texts = {key: setting.text for key, setting in values.items()}
    home = home_folder()
    return Site(
        home=home,
        data=data_folder(),
        tracking_uri=texts.get("tracking_uri") or _local_tracking_uri(home),
        ray_address=texts.get("ray_address"),
        devices=_parse_count(values.get("devices")),
        threads=_parse_count(values.get("threads")),
        gpu_share=_parse_gpu_share(values.get("gpu_share")),
        compiles=requested_compilation(),
        scratch=_parse_scratch(values.get("scratch")),
        sbatch=texts.get("sbatch"),
        launcher=texts.get("launcher"),
        interface=texts.get("interface"),
    )


def check_data_writable(data: Path) -> None:
    """Raise ConfigError if no dataset can be prepared in this folder; runs only read it."""
    _check_folder_writable(data, f"HARNESS_DATA={data}", "set it to another folder")


def check_home_writable(home: Path) -> None:
    """Raise ConfigError unless the results directory accepts files and hard links, which records and imports need."""
    _check_folder_writable(home, f"HARNESS_HOME={home}", "set it to another folder")
    file = temporary_path(home / "probe")
    link = temporary_path(home / "link")
    try:
        file.touch()
        link_once(file, link)
    except OSError as error:
        problem = f"HARNESS_HOME={home} does not support hard links ({error.strerror})"
        raise ConfigError(problem, "set it to a folder on another file system") from None
    finally:
        file.unlink(missing_ok=True)
        link.unlink(missing_ok=True)


def check_tables_writable(folder: Path) -> None:
    """Raise ConfigError if tables cannot be written to this folder."""
    _check_folder_writable(folder, str(folder), "make it writable, because tables are written there")


def check_ray_writable(site: Site) -> None:
    """Raise ConfigError if Ray cannot write to the results directory, as when another user has created its folders."""
    for folder in (site.ray_folder, site.home / TUNE_FOLDER):
        _check_folder_writable(folder, str(folder), "make it writable, because Ray's files are written there")


def _check_folder_writable(folder: Path, shown_as: str, remedy: str) -> None:
    probe = temporary_path(folder / "probe")
    try:
        make_folder(folder)
        probe.touch()
        probe.unlink()
    except OSError as error:
        raise ConfigError(f"{shown_as} is not writable ({error.strerror}); {remedy}") from None


def _local_tracking_uri(home: Path) -> str:
    """Return the address of the local MLflow database."""
    if "?" in str(home):
        problem = "contains a question mark, which is not allowed in the URI of the MLflow database"
        raise ConfigError(f"{home} {problem}; set HARNESS_HOME to another folder")
    return f"sqlite:///{home / 'mlflow.db'}"


def _parse_scratch(setting: SiteSetting | None) -> str:
    if setting is None:
        return ""
    folder = os.path.expandvars(setting.text)
    if not folder.startswith(("/", "${")):  # a variable such as ${SLURM_TMPDIR} is set only inside a job
        raise setting.error("must be the absolute path of a folder that exists on every node")
    return folder


def _parse_count(setting: SiteSetting | None) -> int | None:
    if setting is None:
        return None
    if not setting.text.isdecimal() or int(setting.text) < 1:
        raise setting.error("must be an integer of at least 1")
    return int(setting.text)


def _parse_gpu_share(setting: SiteSetting | None) -> float | None:
    if setting is None:
        return None
    problem = f"must be a number from {MIN_GPU_SHARE} to 1, such as 0.5 for two runs per GPU"
    try:
        share = float(setting.text)
    except ValueError:
        raise setting.error(problem) from None
    if not MIN_GPU_SHARE <= share <= 1:
        raise setting.error(problem)
    return share
