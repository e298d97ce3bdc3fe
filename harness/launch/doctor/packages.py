"""Check the versions of Python and of the installed packages."""

from __future__ import annotations

import importlib.metadata
import importlib.util
import platform
import re
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.core.paths import project_root

DISTRIBUTION = "byol-table-harness"
SETUP_REMEDY = "`make setup` installs the locked versions"
TORCH_PACKAGES = re.compile(r"torch|torchvision|triton|nvidia-.*|cuda-.*")  # what a file in tools/torch/ replaces
MAX_NAMED_PACKAGES = 8  # the number of packages that are listed by name; all others are only counted


def check_node_versions(expected: dict[str, str]) -> CheckResult:
    """Compare the package versions of this process with those of the process that starts the sweep."""
    from harness.launch.versions import VERSIONS_REMEDY, describe_version_mismatch, package_versions  # noqa: PLC0415  # imports Ray

    own = package_versions()
    if differing := describe_version_mismatch(own, expected):
        return fail_result("versions", differing, VERSIONS_REMEDY)
    return ok_result("versions", ", ".join(f"{name} {version}" for name, version in own.items()))


def check_python_version() -> CheckResult:
    """Check whether the project supports this version of Python."""
    wanted = importlib.metadata.metadata(DISTRIBUTION)["Requires-Python"]
    version = platform.python_version()
    if not SpecifierSet(wanted).contains(version, prereleases=True):
        remedy = "set HARNESS_PYTHON=/path/to/python3.12, remove .venv and run `make setup`"
        return fail_result("python", f"{version} is not supported ({wanted})", remedy)
    return ok_result("python", version)


def check_packages() -> CheckResult:
    """Compare the installed packages with requirements.lock, except FFCV, which is optional and checked separately."""
    lock = project_root() / "requirements.lock"
    if not lock.exists():
        summary = "not compared with requirements.lock, which is not part of the installed package"
        return warn_result("packages", summary, "run this command in a checkout to compare them")
    pinned, source = read_lock_file(lock), lock.name
    for other_lock in sorted((project_root() / "tools" / "torch").glob("*.txt")):
        other = read_lock_file(other_lock)
        if _describe_difference("torch", pinned["torch"]) and not _describe_difference("torch", other["torch"]):
            pinned = {name: pin for name, pin in pinned.items() if not TORCH_PACKAGES.fullmatch(name)} | other
            source = f"{lock.name} with tools/torch/{other_lock.name}"
    differing = [
        difference for name, pin in pinned.items() if name != "ffcv" and (difference := _describe_difference(name, pin))
    ]
    if not differing:
        return ok_result("packages", f"{len(pinned)} match {source}")
    more = f" and {len(differing) - MAX_NAMED_PACKAGES} more" if len(differing) > MAX_NAMED_PACKAGES else ""
    named = ", ".join(differing[:MAX_NAMED_PACKAGES])
    summary = f"{len(differing)} of {len(pinned)} differ from {source}: {named}{more}"
    return warn_result("packages", summary, SETUP_REMEDY)


def read_lock_file(lock: Path) -> dict[str, SpecifierSet]:
    """Return the package versions in the lock file that apply to this platform."""
    lines = (line for line in lock.read_text().splitlines() if line[:1].isalnum())
    wanted = [Requirement(line.rstrip(" \\")) for line in lines]
    return {
        requirement.name: requirement.specifier
        for requirement in wanted
        if requirement.marker is None or requirement.marker.evaluate()
    }


def _describe_difference(name: str, pin: SpecifierSet) -> str:
    try:
        version = importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return f"{name} is missing"
    return "" if pin.contains(version, prereleases=True) else f"{name} {version}, not {str(pin).removeprefix('==')}"
