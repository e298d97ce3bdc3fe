"""Check a machine and the code on it: either this machine, or each node of a cluster through a small Ray task."""

from __future__ import annotations

import importlib.metadata
import importlib.util
import os
import platform
import re
import resource
import subprocess
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from harness.config.declarations import project_root
from harness.core.errors import CheckResult, fail, first_line, ok, warn
from harness.core.errors import fail as failed
from harness.doctor import feeding
from harness.doctor.feeding import Appetite
from harness.doctor.runner import Check, examine
from harness.doctor.storage import Meeting, keeps, visit
from harness.tracking.git_commit import current_commit

STORAGE_REMEDY = "check with `stat` whether the storage of the folder responds"

DISTRIBUTION = "byol-table-harness"
SETUP = "`make setup` installs the locked versions"
NAMED = 8  # the number of packages that are listed by name; all others are only counted


@dataclass(frozen=True, kw_only=True)
class Question:
    """The settings that the checks of a machine use.

    machine: the type of GPU or CPU for which the runs are planned.
    scratch: the folder on the node's own disk to which datasets are copied, if one is set.
    appetite: the number of images per second that runs will need, if it is known.
    """

    machine: str
    scratch: Path | None
    appetite: Appetite | None = None


def on_node(
    question: Question, meetings: list[Meeting], expected: dict[str, str], node: str, visitor: str
) -> list[CheckResult]:
    """Run all checks on this node of a cluster.

    `expected` has the package versions of the process that starts the sweep.
    """
    shared = [Check(one.name, partial(visit, one, visitor), STORAGE_REMEDY) for one in meetings]
    fed = Check(feeding.NAME, partial(feeding.feeding, question.appetite), STORAGE_REMEDY)
    alike = Check("versions", partial(node_versions, expected), SETUP)
    return [replace(one, node=node) for one in examine([*shared, *own_checks(question, cluster=True), fed, alike])]


def own_checks(question: Question, cluster: bool) -> list[Check]:
    """Return the checks that do not depend on other machines."""
    checks = [
        Check("open files", partial(open_files, cluster), "check the limit with `ulimit -n`"),
        Check("shared memory", shared_memory, "check whether `df /dev/shm` responds"),
        Check("memory", memory, "check the memory with `free`"),
        Check("gpus", lambda: gpus(question.machine, probe_gpus()), "check whether `nvidia-smi` responds"),
    ]
    if question.scratch is not None:
        checks.append(Check("HARNESS_SCRATCH", partial(keeps, "HARNESS_SCRATCH", question.scratch), STORAGE_REMEDY))
    return checks


def node_versions(expected: dict[str, str]) -> CheckResult:
    """Compare the package versions of this process with those of the process that starts the sweep."""
    from harness.scheduling.ray_cluster import SAME_VERSIONS, differences, versions  # noqa: PLC0415  # imports Ray

    own = versions()
    if differing := differences(own, expected):
        return fail("versions", differing, SAME_VERSIONS)
    return ok("versions", ", ".join(f"{name} {version}" for name, version in own.items()))


# a process must be allowed to open this many files; a single run opens hundreds: libraries, data, connections to Ray
FEWEST_FILES = 1024
CLUSTER_FILES = 65536  # Ray recommends this limit, because each process of a cluster needs a connection
# shared memory in bytes, for buffers through which GPUs exchange data, and objects that Ray shares between processes
SHARED_BYTES = 2 * 10**9
MEMORY_BYTES = 4 * 10**9  # Ray needs 0.6 GB of memory, and each concurrent run up to 0.9 GB
SHARED = Path("/dev/shm")  # noqa: S108  # only read
CGROUP = Path("/sys/fs/cgroup")


def open_files(cluster: bool) -> CheckResult:
    """Check how many files a process may open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    remedy = "run `ulimit -n 65536` before Ray starts; start a container with --ulimit nofile=65536"
    found = f"{_count(soft)} open files per process, hard limit {_count(hard)}"
    if soft == resource.RLIM_INFINITY or soft >= CLUSTER_FILES:
        return ok("open files", found)
    if soft < FEWEST_FILES:
        return fail("open files", f"{found}; a run needs {FEWEST_FILES}", remedy)
    if cluster:
        return warn("open files", f"{found}; each process of a cluster needs a connection", remedy)
    return ok("open files", found)


def shared_memory() -> CheckResult:
    """Check the free space in /dev/shm, which is only 64 MB in a container by default."""
    try:
        room = os.statvfs(SHARED)
    except OSError as error:
        return warn("shared memory", f"{SHARED} cannot be checked ({error.strerror})", f"mount a tmpfs at {SHARED}")
    free, size = room.f_bavail * room.f_frsize, room.f_blocks * room.f_frsize
    found = f"{free / 1e9:.1f} of {size / 1e9:.1f} GB free at {SHARED}"
    if free < SHARED_BYTES:
        why = f"{found}; NCCL and Ray keep buffers there"
        return warn("shared memory", why, f"provide {SHARED_BYTES / 1e9:g} GB; start a container with --shm-size=8g")
    return ok("shared memory", found)


def memory() -> CheckResult:
    """Check how much memory this process can still use, given the limits of the system and of its container."""
    bounds = [_available(), *_left_in_cgroup()]
    found = f"{min(bounds) / 1e9:.1f} GB of memory free"
    if min(bounds) < MEMORY_BYTES:
        remedy = "stop other processes, or give the container more memory"
        return warn("memory", f"{found}; Ray and two runs need {MEMORY_BYTES / 1e9:g} GB", remedy)
    return ok("memory", found)


def _available() -> int:
    lines = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    return int(lines["MemAvailable"].split()[0]) * 1024


def _left_in_cgroup() -> list[int]:
    """Return the memory left under each cgroup limit of this process; cached files count as free memory."""
    own = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    left = []
    for folder in (CGROUP / own, *(CGROUP / own).parents):
        limit = folder / "memory.max"
        if folder.is_relative_to(CGROUP) and limit.exists() and (most := limit.read_text().strip()) != "max":
            held = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            used = int((folder / "memory.current").read_text()) - int(held["inactive_file"])
            left.append(max(0, int(most) - used))
    return left


def _count(number: int) -> str:
    return "unlimited" if number == resource.RLIM_INFINITY else str(number)


DRIVER = Path("/proc/driver/nvidia/version")
BUSY = 0.8  # if less than this fraction of a GPU's memory is free, another process is using the GPU
ASK_SECONDS = 5.0


@dataclass(frozen=True, kw_only=True)
class Gpu:
    """A GPU on which a small test computation has succeeded."""

    name: str
    memory_bytes: int
    free_bytes: int


@dataclass(frozen=True, kw_only=True)
class GpuReport:
    """The facts that torch and the NVIDIA driver report about the GPUs of a machine.

    driver: version of the NVIDIA driver; None if there is no driver.
    build: the CUDA version for which torch was built.
    modes: compute modes of the GPUs.
    problem: the reason why torch finds no GPU, or cannot compute on one.
    kernels: the reason why torch cannot compile kernels for the GPUs.
    """

    driver: str | None
    build: str | None
    gpus: tuple[Gpu, ...] = ()
    nccl: str | None = None
    modes: tuple[str, ...] = ()
    problem: str | None = None
    kernels: str | None = None


def probe_gpus() -> GpuReport:
    """Return a report on the GPUs of this machine, after a small test computation on each."""
    import torch  # noqa: PLC0415  # importing torch takes seconds

    from harness.core.devices import compile_problem  # noqa: PLC0415  # imports torch

    driver, build = _driver(), torch.version.cuda
    try:
        torch.cuda.init()
        gpus = tuple(_tried(number) for number in range(torch.cuda.device_count()))
    except (RuntimeError, AssertionError) as error:  # torch raises an AssertionError if it was built without CUDA
        return GpuReport(driver=driver, build=build, problem=first_line(error))
    nccl = ".".join(map(str, torch.cuda.nccl.version())) if torch.distributed.is_nccl_available() else None
    kernels = compile_problem(torch.device("cuda", 0)) if gpus else None
    return GpuReport(driver=driver, build=build, gpus=gpus, nccl=nccl, modes=_modes(), kernels=kernels)


def gpus(machine: str, seen: GpuReport) -> CheckResult:
    """Return the result of the GPU check.

    `machine` is the type of GPU or CPU for which the runs are planned.
    """
    if not seen.gpus:
        return _without(machine, seen)
    each = ", ".join(f"{one.name} ({one.memory_bytes / 1e9:.0f} GB)" for one in seen.gpus)
    found = f"{each}; driver {seen.driver}, CUDA {seen.build}, NCCL {seen.nccl}"
    if seen.kernels is not None:
        from harness.core.devices import COMPILER_REMEDY  # noqa: PLC0415  # torch is imported by now

        slower = f"{found}; training is slower because kernels cannot be compiled: {seen.kernels}"
        return warn("gpus", slower, COMPILER_REMEDY)
    for number, one in enumerate(seen.gpus):
        if one.free_bytes < BUSY * one.memory_bytes:
            used = f"{found}; GPU {number} has only {one.free_bytes / 1e9:.0f} GB of free memory"
            return warn("gpus", used, "`nvidia-smi` lists the processes that use the rest")
    if any(mode != "Default" for mode in seen.modes):
        remedy = "`nvidia-smi --compute-mode=DEFAULT`, or HARNESS_GPU_SHARE=1"
        return warn("gpus", f"{found}; compute mode {', '.join(seen.modes)}: runs cannot share a GPU", remedy)
    if seen.nccl is None and len(seen.gpus) > 1:
        return warn("gpus", f"{found}: one run cannot use several GPUs", "install the locked torch, which has NCCL")
    return ok("gpus", found)


def _without(machine: str, seen: GpuReport) -> CheckResult:
    if seen.driver is not None:
        found = f"driver {seen.driver} is installed, but torch for CUDA {seen.build} cannot use it: {seen.problem}"
        remedy = f"install a driver for CUDA {seen.build}" if seen.build else "`make setup` installs torch with CUDA"
        return fail("gpus", found, f"{remedy}, or set CUDA_VISIBLE_DEVICES='' to train on the CPU")
    if machine == "cpu":
        return ok("gpus", "none found and none required: runs train on the CPU")
    remedy = "set RAY_ADDRESS to a cluster with GPUs; `harness plan` estimates how long the runs take"
    return warn("gpus", f"none found, but the profile is planned for {machine} GPUs: runs train on the CPU", remedy)


def _tried(number: int) -> Gpu:
    import torch  # noqa: PLC0415

    free, memory = torch.cuda.mem_get_info(number)
    if torch.ones(2, device=f"cuda:{number}").sum().item() != 2:
        raise RuntimeError(f"GPU {number} computed 1 + 1 incorrectly")
    return Gpu(name=torch.cuda.get_device_name(number), memory_bytes=memory, free_bytes=free)


def _driver() -> str | None:
    """Return the version of the NVIDIA driver; None if there is no driver, or if this process may not see the GPUs."""
    if not DRIVER.exists() or os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return None
    version = re.search(r"\s(\d+\.\d+(\.\d+)?)\s", DRIVER.read_text())
    return version.group(1) if version else "unknown"


def _modes() -> tuple[str, ...]:
    """Return the compute modes of the GPUs; empty if nvidia-smi is not installed."""
    command = ["nvidia-smi", "--query-gpu=compute_mode", "--format=csv,noheader"]
    try:
        printed = subprocess.run(command, capture_output=True, text=True, timeout=ASK_SECONDS, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        return ()
    return tuple(sorted({line.strip() for line in printed.splitlines() if line.strip()}))


def python_version() -> CheckResult:
    """Check whether the project supports this version of Python."""
    wanted = importlib.metadata.metadata(DISTRIBUTION)["Requires-Python"]
    found = platform.python_version()
    if not SpecifierSet(wanted).contains(found, prereleases=True):
        remedy = "set HARNESS_PYTHON=/path/to/python3.12, remove .venv and run `make setup`"
        return failed("python", f"{found} is not supported ({wanted})", remedy)
    return ok("python", found)


def packages() -> CheckResult:
    """Compare the installed packages with requirements.lock, except FFCV, which is optional and checked separately."""
    lock = project_root() / "requirements.lock"
    if not lock.exists():
        found = "not compared with requirements.lock, which is not part of the installed package"
        return warn("packages", found, "run this command in a checkout to compare them")
    pinned = locked(lock)
    differing = [said for name, pin in pinned.items() if name != "ffcv" and (said := _difference(name, pin))]
    if not differing:
        return ok("packages", f"{len(pinned)} match requirements.lock")
    more = f" and {len(differing) - NAMED} more" if len(differing) > NAMED else ""
    found = f"{len(differing)} of {len(pinned)} differ from requirements.lock: {', '.join(differing[:NAMED])}{more}"
    return warn("packages", found, SETUP)


def locked(lock: Path) -> dict[str, SpecifierSet]:
    """Return the package versions in the lock file that apply to this platform."""
    lines = (line for line in lock.read_text().splitlines() if line[:1].isalnum())
    wanted = [Requirement(line.rstrip(" \\")) for line in lines]
    return {one.name: one.specifier for one in wanted if one.marker is None or one.marker.evaluate()}


def _difference(name: str, pin: SpecifierSet) -> str:
    try:
        found = importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return f"{name} is missing"
    return "" if pin.contains(found, prereleases=True) else f"{name} {found}, not {str(pin).removeprefix('==')}"


def decoder() -> CheckResult:
    """Check that images can be decoded: with FFCV if it can be imported, and otherwise with torchvision."""
    import torch  # noqa: PLC0415  # importing torch takes seconds
    from torchvision.io import decode_jpeg, encode_jpeg  # noqa: PLC0415

    from harness.data.loading.loader import torch_threads_kept  # noqa: PLC0415

    if decode_jpeg(encode_jpeg(torch.zeros(3, 8, 8, dtype=torch.uint8))).shape != (3, 8, 8):
        return failed("images", "torchvision cannot decode a JPEG that it wrote", SETUP)
    if importlib.util.find_spec("ffcv") is None:
        return warn("images", "FFCV is not installed: torchvision decodes instead (same views, but slower)", SETUP)
    try:
        with torch_threads_kept():
            import harness.data.loading.ffcv_reader  # noqa: F401, PLC0415
    except ImportError as error:
        found = f"FFCV does not work ({error}): torchvision decodes instead (same views, but slower)"
        remedy = "`.venv/bin/python -c 'import ffcv'` shows more; FFCV needs libopencv-dev and libturbojpeg0-dev"
        return warn("images", found, remedy)
    return ok("images", f"FFCV {importlib.metadata.version('ffcv')} with OpenCV and libjpeg-turbo")


def checkout() -> CheckResult:
    """Report the commit that is checked out, and whether any files were changed since."""
    found, plus, _ = current_commit().partition("+")
    if found == "unknown":
        remedy = "run from a clone of the repository, with git installed"
        return warn("checkout", "the commit is unknown, so results cannot be traced to it", remedy)
    if plus:
        return warn("checkout", f"{found[:12]} with changes, so results cannot be traced to a commit", "commit them")
    return ok("checkout", f"commit {found[:12]}, unchanged")
