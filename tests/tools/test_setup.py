"""Test what `make` installs and when, with programs in the place of uv and Python that install nothing."""

import os
import re
import shutil
import socket
import subprocess
import sys
import sysconfig
import tomllib
import venv
import zipfile
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from harness import Study
from harness.core.lease import hold_packages
from harness.study.run_warnings import warn_of_plan
from tests.support import CHECKOUT
from tests.support.messages import mentions

pytestmark = pytest.mark.usefixtures("outside_checkout")

# In place of uv: name some installed packages, and note which packages are requested and which are removed.
UV = """case $2 in
  install)
    [ "${*: -2:1}" = -r ] || exit 0
    packages=$(cat "${*: -1}")
    [[ "$*" != *"${UNREACHABLE:-nothing}"* ]] || exit 1
    [[ "$*" != *--target* ]] || exit 0
    if [[ "$*" = *--require-hashes* ]]; then echo "$packages" >>requested; else echo "$packages" >>unhashed; fi ;;
  freeze) printf '%s\\n' numpy==2 nvidia-nccl-cu12==2 torch==2 ;;
  uninstall) echo "${*:6}" >removed ;;
esac"""
UNAME = 'if [ "$1" = -s ]; then echo "${SYSTEM% *}"; else echo "$SYSTEM"; fi'
PC, ARM_SERVER, MAC = "Linux x86_64", "Linux aarch64", "Darwin arm64"
# In place of uv: the real uv for torch's CPU build and for what is installed, and the program above for the rest.
UV_WITH_REAL_CPU_BUILD = f"""case $* in
  *--torch-backend* | *freeze* | *uninstall*) exec {sysconfig.get_path("scripts")}/uv "$@" ;;
esac
{UV}"""
SCHEDULERS = ("sbatch", "qsub", "bsub", "condor_submit", "flux", "oarsub")
needs_laptop = pytest.mark.skipif(
    Path("/proc/driver/nvidia").exists() or any(map(shutil.which, ("nvidia-smi", *SCHEDULERS))),
    reason="this machine has an NVIDIA driver or a batch scheduler",
)
PLATFORMS = {
    PC: {"sys_platform": "linux", "platform_machine": "x86_64"},
    ARM_SERVER: {"sys_platform": "linux", "platform_machine": "aarch64"},
    MAC: {"sys_platform": "darwin", "platform_machine": "arm64"},
}


def read_lock_file(lock: Path, system: str = PC) -> dict[str, SpecifierSet]:
    """Return the versions in a lock file that apply to a platform."""
    versions = {}
    for line in lock.read_text().splitlines():
        if line[:1].isalnum():
            requirement = Requirement(line.rstrip(" \\"))
            if requirement.marker is None or requirement.marker.evaluate(PLATFORMS[system]):
                versions[requirement.name] = requirement.specifier
    return versions


def write_program(path: Path, body: str) -> None:
    """Write a shell script, unless the test has provided this program."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/usr/bin/env bash\n{body}\n")
        path.chmod(0o755)


def run_make(folder: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run make in a copy of the files that it needs to install."""
    if not (folder / "Makefile").exists():
        shutil.copytree(CHECKOUT / "tools", folder / "tools")
        shutil.copytree(CHECKOUT / "experiments" / "profiles", folder / "experiments" / "profiles")
        for name in ("Makefile", ".python-version", "requirements.lock", "pyproject.toml"):
            shutil.copy(CHECKOUT / name, folder)
    for log in ("requested", "unhashed", "removed"):
        (folder / log).write_text("")
    programs = folder / ".venv" / "bin"
    for name, body in {"python": "", "harness": "", "uv": UV, "uname": UNAME}.items():
        write_program(programs / name, body)
    # A conda that fails keeps the scripts from calling apt-get.
    environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HARNESS_CONDA": "false"}
    environment["SYSTEM"] = PC
    command = ["make", *words]
    return subprocess.run(command, cwd=folder, env=environment | variables, capture_output=True, text=True, check=False)


def installs_ffcv(folder: Path, *words: str) -> bool:
    ended = run_make(folder, "--dry-run", *words)
    assert ended.returncode == 0, ended.stderr
    return "tools/ffcv.sh" in ended.stdout


def requested_cuda(folder: Path, system: str = PC) -> list[str]:
    """Return the major versions of CUDA for which the script has asked uv to install cuDNN."""
    return re.findall(r"nvidia-cudnn-cu(\d+)", " ".join(read_lock_file(folder / "requested", system)))


@pytest.mark.parametrize(
    ("system", "choice", "cuda"),
    [
        (PC, "cuda", ["13"]),
        (PC, "cuda12", ["12"]),
        (ARM_SERVER, "cuda", ["13"]),
        (MAC, "", []),
    ],
)
def test_each_platform_gets_its_torch_with_hashes(tmp_path: Path, system: str, choice: str, cuda: list[str]) -> None:
    ended = run_make(tmp_path, "setup", SYSTEM=system, HARNESS_TORCH=choice)
    assert ended.returncode == 0, ended.stderr
    assert requested_cuda(tmp_path, system) == cuda
    names = re.findall(r"^(torch|torchvision|ray|ffcv)==", (tmp_path / "requested").read_text(), re.MULTILINE)
    assert sorted(names) == ["ray", "torch", "torchvision"]
    assert not (tmp_path / "unhashed").read_text()


@pytest.mark.parametrize("system", [PC, ARM_SERVER])
def test_the_cpu_build_leaves_out_cuda_and_only_its_two_packages_lack_hashes(tmp_path: Path, system: str) -> None:
    assert run_make(tmp_path, "setup", SYSTEM=system, HARNESS_TORCH="cpu").returncode == 0
    locked = read_lock_file(CHECKOUT / "requirements.lock", system)
    unhashed = (tmp_path / "unhashed").read_text().split()
    assert unhashed == [f"{name}{locked[name]}+cpu" for name in ("torch", "torchvision")]
    left_out = locked.keys() - read_lock_file(tmp_path / "requested", system).keys()
    cuda = {name for name in locked if name.startswith(("nvidia-", "cuda-"))}
    assert left_out == {"torch", "torchvision", "triton", "ffcv"} | cuda


def installed_build(folder: Path) -> str:
    return (folder / ".venv" / "torch").read_text().strip()


@needs_laptop
@pytest.mark.parametrize(
    ("words", "program", "build"),
    [
        ("setup", "", "cpu"),
        ("table5b PROFILE=cpu-evening RAY_ADDRESS=local", "", "cpu"),
        ("setup", "nvidia-smi", "cuda13"),
        ("setup", "sbatch", "cuda13"),
        ("setup", "qsub", "cuda13"),
        ("table5b RAY_ADDRESS=head:6379", "", "cuda13"),
        (f"setup HARNESS_SITE={CHECKOUT}/cluster/sites/onprem.yaml", "", "cuda13"),
        ("table5b PROFILE=imagenet", "", "cuda13"),
        ("table5b PROFILE=mine.yaml", "", "cuda13"),
        ("accept", "", "cuda13"),
        ("accept-deepmind", "", "cuda13"),
        ("accept-imagenette", "", "cpu"),
    ],
)
def test_cuda_is_downloaded_only_if_gpus_may_be_used(tmp_path: Path, words: str, program: str, build: str) -> None:
    if program:
        write_program(tmp_path / ".venv" / "bin" / program, "")
    ended = run_make(tmp_path, *words.split())
    assert ended.returncode == 0, ended.stderr
    assert installed_build(tmp_path) == build
    assert requested_cuda(tmp_path) == ([] if build == "cpu" else ["13"])


def set_up_with_real_uv(folder: Path, **variables: str) -> list[str]:
    """Set up a new .venv, in which uv really installs the CPU build; return the packages of torch that it contains."""
    venv.create(folder / ".venv", symlinks=True)
    (packages,) = folder.glob(".venv/lib/python*/site-packages")
    (packages / "pip.py").touch()  # pip would install uv
    write_program(folder / ".venv" / "bin" / "uv", UV_WITH_REAL_CPU_BUILD)
    ended = run_make(folder, "setup", UV_CACHE_DIR=str(folder / "cache"), HARNESS_WITHOUT_FFCV="1", **variables)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert (folder / ".venv" / "ready").exists()
    return sorted(module.stem for module in packages.glob("torch*.py"))


def write_cpu_index(folder: Path, code: str) -> str:
    """Write wheels in place of the locked CPU builds, and return a settings file with which uv finds only these."""
    folder.mkdir()
    locked = read_lock_file(CHECKOUT / "requirements.lock")
    for name in ("torch", "torchvision"):
        version = str(locked[name]).removeprefix("==") + "+cpu"
        facts = f"{name}-{version}.dist-info"
        files = {
            f"{name}.py": code,
            f"{facts}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
            f"{facts}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        }
        files[f"{facts}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{facts}/RECORD"])
        with zipfile.ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
            for path, text in files.items():
                wheel.writestr(path, text)
    (folder / "uv.toml").write_text(f"no-index = true\nfind-links = ['{folder}']\n")
    return str(folder / "uv.toml")


@needs_laptop
def test_a_laptop_gets_the_cpu_build_from_an_index(tmp_path: Path) -> None:
    settings = write_cpu_index(tmp_path / "index", code="")
    assert set_up_with_real_uv(tmp_path, UV_CONFIG_FILE=settings) == ["torch", "torchvision"]
    assert (installed_build(tmp_path), requested_cuda(tmp_path)) == ("cpu", [])


@needs_laptop
def test_a_cpu_build_that_cannot_be_imported_is_replaced(tmp_path: Path) -> None:
    settings = write_cpu_index(tmp_path / "index", code="raise ImportError('libgomp')")
    assert set_up_with_real_uv(tmp_path, UV_CONFIG_FILE=settings) == []
    assert (installed_build(tmp_path), requested_cuda(tmp_path)) == ("cuda13", ["13"])
    assert "libgomp" in (tmp_path / ".venv" / "torch.log").read_text()


@needs_laptop
@pytest.mark.parametrize("index", ["refuses", "never answers"])
def test_a_laptop_that_reaches_only_pypi_gets_the_cuda_build(tmp_path: Path, index: str) -> None:
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        if index == "never answers":
            proxy.listen()
        assert set_up_with_real_uv(tmp_path, HTTPS_PROXY=f"http://127.0.0.1:{proxy.getsockname()[1]}") == []
    assert (installed_build(tmp_path), requested_cuda(tmp_path)) == ("cuda13", ["13"])


@pytest.mark.parametrize(("before", "after"), [("cpu", "cuda13"), ("cuda12", "cuda12")])
def test_asking_for_cuda_replaces_only_the_cpu_build(tmp_path: Path, before: str, after: str) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH=before)
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda")
    assert installed_build(tmp_path) == after
    assert bool((tmp_path / "removed").read_text()) == (before != after)


def test_a_mac_gets_neither_ffcv_nor_opencv(tmp_path: Path) -> None:
    assert run_make(tmp_path, "setup", SYSTEM=MAC).returncode == 0
    assert "opencv-python-headless" not in read_lock_file(tmp_path / "requested", MAC)
    assert not (tmp_path / ".venv" / "conda.log").exists()


def test_a_chosen_torch_is_kept_until_another_is_chosen(tmp_path: Path) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda12")
    run_make(tmp_path, "setup")
    assert requested_cuda(tmp_path) == ["12"]
    assert not (tmp_path / "removed").read_text()
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda13")
    assert requested_cuda(tmp_path) == ["13"]
    assert (tmp_path / "removed").read_text().split() == ["nvidia-nccl-cu12", "torch"]


@pytest.mark.parametrize(
    ("choice", "variables"),
    [("cpu", {"UNREACHABLE": "--torch-backend"}), ("cuda11", {}), ("cuda12", {"SYSTEM": ARM_SERVER})],
    ids=["failed download", "unknown", "not built for ARM"],
)
def test_an_unavailable_torch_leaves_the_environment_intact(
    tmp_path: Path, choice: str, variables: dict[str, str]
) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda13")
    ended = run_make(tmp_path, "setup", HARNESS_TORCH=choice, **variables)
    assert ended.returncode == 2
    assert mentions(ended.stderr, f"HARNESS_TORCH={choice}")
    assert not (tmp_path / "removed").read_text()
    assert (tmp_path / ".venv" / "ready").exists()
    assert installed_build(tmp_path) == "cuda13"


def test_the_torch_for_cuda_12_is_allowed_and_has_hashes(tmp_path: Path) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda12")
    own = (CHECKOUT / "tools" / "torch" / "cuda12.txt").read_text()
    _, found, shared = (tmp_path / "requested").read_text().partition(own)
    assert found
    assert not set(re.findall(r"^\S+==", own, re.MULTILINE)) & set(re.findall(r"^\S+==", shared, re.MULTILINE))
    assert not re.search(r"^\S.*\n(?!    --hash=sha256:)|://", own, re.MULTILINE)
    pinned = read_lock_file(tmp_path / "requested")
    for line in tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["dependencies"]:
        wanted = Requirement(line)
        assert wanted.specifier.contains(str(pinned[wanted.name]).removeprefix("==")), line


def test_an_environment_of_another_python_version_is_refused(tmp_path: Path) -> None:
    run_make(tmp_path, "help")  # copies the files
    (tmp_path / ".venv/bin/python").unlink()
    (tmp_path / ".venv/bin/python").symlink_to(sys.executable)
    (tmp_path / ".python-version").write_text("3.1\n")
    ended = run_make(tmp_path, "setup")
    assert ended.returncode == 2
    assert mentions(ended.stderr, ".venv", "3.1")
    assert not (tmp_path / "requested").read_text()


def test_no_package_is_replaced_under_a_running_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_make(tmp_path, "setup")
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    with hold_packages():
        assert run_make(tmp_path, "setup").returncode == 0
        assert not (tmp_path / "requested").read_text()
    run_make(tmp_path, "setup")
    assert (tmp_path / "requested").read_text()


def test_a_sites_python_paths_do_not_reach_the_installation(tmp_path: Path) -> None:
    write_program(tmp_path / ".venv/bin/python", 'echo "$* $PYTHONPATH $PIP_PREFIX" >>calls')
    ended = run_make(tmp_path, "setup", HARNESS_TORCH="cuda", PYTHONPATH="/cvmfs/python", PIP_PREFIX="/cvmfs/prefix")
    assert ended.returncode == 0, ended.stderr
    calls = (tmp_path / "calls").read_text()
    assert "/cvmfs/python" not in calls
    (call_of_pip,) = (line for line in calls.splitlines() if "pip install" in line)
    assert "/cvmfs/prefix" not in call_of_pip


@pytest.mark.parametrize(("task", "sets_up"), [("0", True), ("1", False)])
def test_only_the_first_task_of_srun_sets_up(tmp_path: Path, task: str, sets_up: bool) -> None:
    ended = run_make(tmp_path, "table5b", SLURM_PROCID=task, HARNESS_TORCH="cuda")
    assert ended.returncode == 0, ended.stderr
    assert (tmp_path / ".venv/ready").exists() == sets_up
    assert bool(ended.stdout + ended.stderr) == sets_up


def test_make_works_in_a_terminal_of_any_task(tmp_path: Path) -> None:
    run_make(tmp_path, "help")  # copies the files
    keyboard, terminal = os.openpty()
    environment = {"PATH": os.environ["PATH"], "SLURM_PROCID": "1"}
    with open(keyboard), open(terminal) as stdin:
        assert b"table5b" in subprocess.check_output(["make", "help"], cwd=tmp_path, env=environment, stdin=stdin)


def test_tables_do_not_install_the_packages_for_tests() -> None:
    tables, tests = (read_lock_file(CHECKOUT / name).keys() for name in ("requirements.lock", "tests/requirements.txt"))
    assert {"pytest", "mypy", "kubernetes-validate"} <= tests
    assert not tables & tests
    assert "opencv-python" not in tables | tests, "it cannot be imported on a node without libGL"


def test_every_other_package_is_installed_by_its_hash() -> None:
    for name in ("Makefile", "tools/setup.sh", "tools/ffcv.sh", "tools/conda_ffcv.sh", "cluster/docker/Dockerfile"):
        installs = re.findall(r"pip install.*", (CHECKOUT / name).read_text())
        assert installs, name
        for command in installs:
            assert "--require-hashes" in command or "--editable ." in command or "--torch-backend" in command, name


@pytest.mark.ffcv
def test_uv_knows_the_requirements_of_ffcv_without_building_it() -> None:
    settings = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["tool"]["uv"]
    (declared,) = settings["dependency-metadata"]
    assert declared["version"] == metadata.version("ffcv")
    required = {canonicalize_name(Requirement(line).name) for line in metadata.requires("ffcv")}
    assert {*declared["requires-dist"], *settings["exclude-dependencies"]} == required


def test_ffcv_is_tried_once_when_it_is_first_needed_and_again_only_on_request(tmp_path: Path) -> None:
    tried = []
    for words in ("table5b", "table3 PROFILE=cifar10", "table3 PROFILE=cifar10", "setup"):
        ended = run_make(tmp_path, *words.split())
        assert ended.returncode == 0, ended.stderr
        tried.append(".venv/conda.log" in ended.stderr)
    assert tried == [False, True, False, True]


@pytest.mark.parametrize(
    "words",
    ["table5b PROFILE=imagenet", "table5b SUBMIT=1", "smoke-test-table3 PROFILE=cifar10", "accept"],
)
def test_ffcv_is_installed_before_jpeg_files_may_be_read(tmp_path: Path, words: str) -> None:
    assert installs_ffcv(tmp_path, *words.split())


def test_the_laptop_profile_does_not_wait_for_ffcv(tmp_path: Path) -> None:
    assert not installs_ffcv(tmp_path, "all")


def test_an_estimate_does_not_wait_for_ffcv(tmp_path: Path) -> None:
    assert not installs_ffcv(tmp_path, "plan", "plan-table5b", "PROFILE=imagenet")


def test_a_table_is_not_made_with_one_seed_when_seeds_was_misspelt(tmp_path: Path) -> None:
    ended = run_make(tmp_path, "--dry-run", "table5b", "SEED=3")
    assert ended.returncode == 2
    assert "SEEDS" in ended.stderr


def test_a_run_that_reads_many_jpeg_files_without_ffcv_says_so(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("harness.planning.estimate.find_spec", lambda _name: None)
    for target, profile, is_said in (
        ("table5b", "laptop", False),
        ("table4a", "laptop", False),  # its few small files load fast enough
        ("table5b", "imagenette", True),
    ):
        study = Study(target, profile=profile, seeds=1)
        plan = study.plan().plan
        capsys.readouterr()
        warn_of_plan(plan, study.resolved.site, starts_now=True)
        assert ("FFCV" in capsys.readouterr().err) == is_said


def test_the_walkthrough_installs_ffcv_before_it_uses_a_gpu(tmp_path: Path) -> None:
    before_the_gpu = (CHECKOUT / "docs" / "walkthrough.md").read_text().partition("--gpu")[0]
    (target,) = re.findall(r"`make (\w+)`", before_the_gpu)
    assert installs_ffcv(tmp_path, target)
