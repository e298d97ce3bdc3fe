"""Submit a command as a SLURM job, and work with the job script, cluster/slurm/job.sbatch, once the job runs."""

import os
import re
import shlex
import shutil
import subprocess
import sysconfig
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import ConfigError
from harness.core.paths import display_path, output_root, project_root, refuse_links
from harness.planning.machines import read_machines
from harness.planning.site import Site

JOB_SCRIPT = "cluster/slurm/job.sbatch"
REQUEUE_VARIABLE = "HARNESS_REQUEUE_FILE"  # set by the job script, which requeues the job once this file exists

# the options within each group are mutually exclusive in sbatch
GPU_OPTIONS = ("gpus", "gpus-per-node", "gres")
CORE_OPTIONS = ("cpus-per-task", "cpus-per-gpu")
MEMORY_OPTIONS = ("mem", "mem-per-gpu", "mem-per-cpu")
OPTIONS_WITHOUT_GPUS = {"cpus-per-gpu": "cpus-per-task", "mem-per-gpu": "mem"}


@dataclass(frozen=True)
class Job:
    """A job that has not been submitted yet.

    Attributes:
        options: The sbatch options, by name without the leading dashes; flags have an empty value.
        environment: The environment variables of the job.
        names_gpus: Whether the site or the command says how many GPUs the job gets, even if the number is 0.
        count: The number of jobs that `--jobs` asks for.

    """

    options: Mapping[str, str]
    environment: Mapping[str, str]
    names_gpus: bool
    count: int

    @property
    def gpus(self) -> dict[str, Any]:
        """Return the GPUs of one job, as the arguments of `Study.plan`."""
        return {"gpus": count_gpus(self.options), "gpu": find_gpu_type(self.options)}

    @property
    def gets_gpus(self) -> bool:
        return _names_gpus(self.options) and _read_gpu_request(self.options).rpartition(":")[2] != "0"

    @property
    def has_whole_nodes(self) -> bool:
        """Return whether the job gets everything on its nodes, including GPUs that it does not ask for."""
        return self.options.get("exclusive") == ""

    @property
    def flags(self) -> list[str]:
        return [f"--{name}={value}" if value else f"--{name}" for name, value in self.options.items()]

    @property
    def asks_for_cores(self) -> bool:
        return any(name in self.options for name in (*CORE_OPTIONS, "exclusive"))

    @property
    def cores_per_gpu(self) -> int | None:
        """Return the cores that each GPU is sure to get, counting at least one; None if the options do not tell."""
        options = self.options
        if not self.gets_gpus or self.has_whole_nodes or "ntasks" in options:
            return None
        names = ("cpus-per-gpu", "cpus-per-task", "ntasks-per-gpu", "ntasks-per-node")
        numbers = {name: int(options[name]) for name in names if options.get(name, "").isdecimal()}
        if not numbers:
            return 1
        if "cpus-per-gpu" in numbers:
            return max(1, numbers["cpus-per-gpu"])
        per_task = numbers.get("cpus-per-task", 1)
        if "ntasks-per-gpu" in numbers:
            return max(1, per_task * numbers["ntasks-per-gpu"])
        gpus_per_node = None if "gpus" in options else count_gpus({**options, "nodes": "1"})
        return max(1, per_task * numbers.get("ntasks-per-node", 1) // gpus_per_node) if gpus_per_node else None

    def sends_cpu_build_to_gpus(self) -> bool:
        """Return whether the job gets GPUs that this torch cannot use; a launcher's container has its own torch."""
        if not self.gets_gpus or self.environment[SITE_VARIABLES["launcher"]]:
            return False
        import torch  # noqa: PLC0415  # takes seconds

        return torch.version.cuda is None

    def log_file(self, number: str) -> str:
        """Return the path of the job's log; for an array, a pattern that matches all its logs."""
        if "array" not in self.options:
            return self.options.get("output", "slurm-%j.out").replace("%j", number)
        return re.sub("%[aj]", "*", self.options.get("output", "slurm-%A_%a.out").replace("%A", number))

    def sbatch_command(self, words: Sequence[str]) -> list[str]:
        script = str(project_root() / JOB_SCRIPT)
        program = ["harness"]
        if self.names_gpus and not self.gets_gpus:
            program = ["--cpus-only", *program]
        return ["sbatch", "--parsable", "--export=ALL", *self.flags, script, *program, *words]

    def submit(self, words: Sequence[str]) -> str:
        """Queue `harness` with these arguments, and return the job id; raise ConfigError if SLURM refuses."""
        command = self.sbatch_command(words)
        answer = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        if answer.returncode:
            reasons = re.sub(r"sbatch: (error: )?", "", answer.stderr).splitlines()
            problem = f"sbatch {shlex.join(self.flags)}: {', '.join(reasons)}"
            raise ConfigError(problem, "change these options or the site file")
        number_and_cluster = answer.stdout.split()[-1]
        return number_and_cluster.partition(";")[0]


def require_login_node() -> None:
    """Raise ConfigError if no job can be submitted from here."""
    if number := os.environ.get("SLURM_JOB_ID"):
        raise ConfigError(f"--submit: already running inside SLURM job {number}", "submit from a login node")
    if shutil.which("sbatch") is None:
        raise ConfigError("--submit: sbatch was not found", "use a login node of a SLURM cluster")


def prepare_job(site: Site, overrides: Mapping[str, str], uses_gpus: bool) -> Job:
    """Return a job with the site's options and the overrides; the override `sbatch` holds additional options."""
    of_site = _parse_options(site.sbatch or "", "`sbatch` in the site settings")
    named = dict(overrides)
    further = _parse_options(named.pop("sbatch", ""), "--sbatch")
    count = int(named.pop("jobs", "1"))
    if count > 1:
        named["array"] = f"1-{count}"
    options = choose_options(of_site, further | named, uses_gpus)
    if "output" not in options:  # SLURM appends to its log, even through a link that a download has brought
        refuse_links(Path().glob("slurm-*.out"))

    environment = put_harness_on_path(os.environ)
    environment[SITE_VARIABLES["launcher"]] = site.launcher or ""
    if site.launcher and output_root() == project_root():  # a container has its own code, and trusts no checkout
        environment["HARNESS_ROOT"] = str(project_root())
    return Job(options, environment, _names_gpus(of_site | further | named), count)


def put_harness_on_path(environment: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which `harness` and `ray` are those of this Python."""
    return {**environment, "PATH": sysconfig.get_path("scripts") + os.pathsep + environment["PATH"]}


def name_program() -> str:
    """Return how the user's shell can call `harness`; `make` does not put it on the PATH."""
    return "harness" if shutil.which("harness") else display_path(Path(sysconfig.get_path("scripts"), "harness"))


def _names_gpus(options: Mapping[str, str]) -> bool:
    resources = options.get("gres", "") + options.get("tres-per-task", "")
    return "gpu" in resources or "ntasks-per-gpu" in options or any(name.startswith("gpus") for name in options)


def _parse_options(text: str, origin: str) -> dict[str, str]:
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise ConfigError(f"{origin}: {error}") from None
    options = {}
    for word in words:
        if not word.startswith("--"):
            raise ConfigError(f"{origin}: {word} is not a long sbatch option", "use the form --nodes=2")
        name, _, value = word.removeprefix("--").partition("=")
        options[name] = value
    return options


def choose_options(of_site: Mapping[str, str], overrides: Mapping[str, str], uses_gpus: bool) -> dict[str, str]:
    """Return the options for sbatch. A job without GPUs gets the cores and the memory that the site gives one GPU."""
    options = dict(of_site)
    if not uses_gpus:
        options["nodes"] = "1"
        if count_gpus(of_site):
            options = _override_options(options, {"gpus-per-node": "0"})
    options = _override_options(options, overrides)
    if not any(options.get(name) == "0" for name in GPU_OPTIONS):
        return options

    without_gpus = {}
    for name, value in options.items():
        if name not in GPU_OPTIONS:
            without_gpus[OPTIONS_WITHOUT_GPUS.get(name, name)] = value
    return without_gpus


def _override_options(options: Mapping[str, str], changes: Mapping[str, str]) -> dict[str, str]:
    """Apply changes, and drop earlier options that conflict with them."""
    contradicted: set[str] = set()
    for group in (GPU_OPTIONS, CORE_OPTIONS, MEMORY_OPTIONS):
        if any(name in changes for name in group):
            contradicted.update(group)
    if "gpus" in changes:  # SLURM then chooses the number of nodes
        contradicted.add("nodes")
    kept = {name: value for name, value in options.items() if name not in contradicted}
    return kept | dict(changes)


def count_gpus(options: Mapping[str, str]) -> int | None:
    """Return the number of GPUs that a job gets at least; None if it asks for none."""
    number = _read_gpu_request(options).rpartition(":")[2]
    nodes = "1"
    if "gpus" not in options:
        nodes = options.get("nodes", "1").partition("-")[0]  # the lower end of a range such as 2-4
    if not (number.isdecimal() and nodes.isdecimal()):
        return None
    return int(number) * int(nodes) or None


def find_gpu_type(options: Mapping[str, str]) -> str | None:
    """Return a job's GPU type; None if it is unspecified or not listed in machines.yaml."""
    name = _read_gpu_request(options).rpartition(":")[0].lower()
    return name if name in read_machines() else None


def _read_gpu_request(options: Mapping[str, str]) -> str:
    """Return the `[TYPE:]N` of whichever option asks for GPUs; empty if none does."""
    if request := options.get("gpus") or options.get("gpus-per-node"):
        return request
    gres = re.search(r"\bgpu:([^,]+)", options.get("gres", ""))
    return gres[1] if gres else ""


def list_job_ids() -> set[str] | None:
    """Return the ids of all queued and running jobs; None if SLURM is not installed here, or does not answer."""
    command = ["squeue", "--all", "--noheader", "--format=%F"]
    try:
        answer = subprocess.run(command, capture_output=True, text=True, check=True)
    except OSError, subprocess.CalledProcessError:
        return None
    return set(answer.stdout.split())


def request_requeue() -> bool:
    """Request that this SLURM job be requeued, because new nodes cannot join it; return False outside a job."""
    file = os.environ.get(REQUEUE_VARIABLE)
    if not file:
        return False
    Path(file).touch()
    return True


def request_other_node() -> bool:
    """Request that a one-node job of an array be requeued on another node; return False for any other job."""
    if not (is_in_job() and "SLURM_ARRAY_JOB_ID" in os.environ and os.environ["SLURM_NNODES"] == "1"):
        return False
    Path(os.environ[REQUEUE_VARIABLE]).write_text("on another node")
    return True


def is_in_job() -> bool:
    """Return whether the job script has started this process."""
    return REQUEUE_VARIABLE in os.environ


def is_job_short_of_nodes(alive: int) -> bool:
    """Return whether this is a SLURM job that was given more nodes than are alive."""
    return is_in_job() and alive < int(os.environ["SLURM_NNODES"])
