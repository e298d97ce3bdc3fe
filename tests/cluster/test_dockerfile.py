"""Test the Dockerfile: hadolint's rules, package hashes, no root user, no secret and no package index in an image."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from importlib.metadata import requires
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.support import CHECKOUT
from tests.support.cluster_files import DOCKER_FOLDER, dockerfile_stages, locked_version

IMAGES = ("cpu", "cuda", "mlflow")
PIN = re.compile(r"^([\w.-]+)==(\S+)", re.MULTILINE)


def _pins(path: Path) -> dict[str, str]:
    return dict(PIN.findall(path.read_text()))


def _chain(stage: str) -> list[tuple[str, str]]:
    """Return all instructions of a build stage in the Dockerfile, beginning with those of its base stages."""
    known = dockerfile_stages()
    base = known[stage][0][1]
    return (_chain(base) if base in known else []) + known[stage]


def test_hadolint() -> None:
    """Check that hadolint reports no problem, and that only its rule DL3008 (pinned Debian versions) is disabled."""
    hadolint = Path(sys.executable).with_name("hadolint")
    said = subprocess.run(
        [hadolint, "--failure-threshold", "info", DOCKER_FOLDER / "Dockerfile"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert said.returncode == 0, said.stdout + said.stderr
    assert set(re.findall(r"hadolint ignore=(\S+)", (DOCKER_FOLDER / "Dockerfile").read_text())) == {"DL3008"}


@pytest.mark.parametrize("image", IMAGES)
def test_images_run_as_a_user_without_privileges(image: str) -> None:
    """Check that a container image runs as the user 10001, as in the Kubernetes manifests, and not as root."""
    assert [rest for word, rest in _chain(image) if word == "USER"][-1] == "10001:10001"
    (entry,) = (rest for word, rest in _chain(image) if word == "ENTRYPOINT")
    assert entry.startswith('["tini", "--"'), "tini must start the command and pass signals on to it"


def test_packages_are_installed_by_hash() -> None:
    """Check that each `pip install` verifies package hashes, except the one that installs our own code."""
    installs = re.findall(
        r"pip install[^&]*", " ".join(f"{word} {rest}" for each in dockerfile_stages().values() for word, rest in each)
    )
    assert len(installs) == 5
    for install in installs:
        assert "--require-hashes" in install or "--no-deps --no-build-isolation --editable ." in install, install


def test_images_contain_no_compiler_and_no_installer() -> None:
    """Check that the CPU and MLflow images contain neither a compiler nor an installer."""
    for image in ("cpu", "mlflow"):
        text = " ".join(rest for word, rest in _chain(image) if word == "RUN")
        assert not re.search(r"g\+\+|-dev\b|venv\b|pip|\buv\b", text), text


def test_images_contain_no_secret_and_no_package_index() -> None:
    """Check that passwords and package indexes are given as build secrets, which leave no trace in the image."""
    text = (DOCKER_FOLDER / "Dockerfile").read_text()
    assert not re.search(r"https?://(?!127\.0\.0\.1)|--(extra-)?index|find-links|PASSWORD|TOKEN", text)
    assert {"id=pip", "id=uv"} == set(re.findall(r"type=secret,(id=\w+)", text))
    told = (CHECKOUT / ".dockerignore").read_text().splitlines()
    rules = [line for line in told if line and not line.startswith("#")]
    assert rules[0] == "*", "only listed files may be copied into the image"
    for allowed in (rule[1:] for rule in rules if rule.startswith("!")):
        assert (CHECKOUT / allowed).exists(), allowed


def test_dockerignore_allows_exactly_the_copied_files() -> None:
    """Check that .dockerignore allows exactly the files that the Dockerfile copies, because no test builds an image."""
    allowed = {line[1:] for line in (CHECKOUT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    copied = {
        source
        for instructions in dockerfile_stages().values()
        for word, rest in instructions
        if word == "COPY" and "--from" not in rest
        for source in rest.split()[:-1]
    }
    assert copied <= allowed
    assert allowed <= copied, "a file is allowed but not copied"


def test_ray_txt_agrees_with_the_lock_file() -> None:
    """Check that ray.txt and the lock file together satisfy `ray[default]` and have no package in common."""
    added = _pins(DOCKER_FOLDER / "ray.txt")
    known = _pins(CHECKOUT / "requirements.lock")
    assert not added.keys() & known.keys(), "two versions of a package would be installed over each other"
    have = {name.replace("_", "-").lower(): version for name, version in {**known, **added}.items()}
    asked = [Requirement(line) for line in requires("ray") or ()]
    wanted = [
        one for one in asked if one.marker and one.marker.evaluate({"extra": "default"}) and not one.marker.evaluate()
    ]
    assert len(wanted) >= 10
    for one in wanted:
        version = have[one.name.replace("_", "-").lower()]
        assert one.specifier.contains(version), f"{version} does not satisfy {one}"


def test_the_image_has_every_optional_feature() -> None:
    """Check that the image has all extras but the tools for development, because it has no installer to add one."""
    extras = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    commands = " ".join(rest for word, rest in dockerfile_stages()["build"] if word == "RUN")
    assert set(re.findall(r"--extra (\S+)", commands)) == extras.keys() - {"all", "dev"}


def test_the_server_image_has_the_packages_for_accounts() -> None:
    """Check that the server's image installs MLflow, Flask-WTF (for accounts) and PostgreSQL's client, all locked."""
    (install,) = (rest for word, rest in dockerfile_stages()["mlflow-build"] if word == "RUN" and "grep" in rest)
    names = re.search(r"\^\(([\w|-]+)\)==", install)
    assert names
    assert names[1].split("|") == ["mlflow", "flask-wtf", "psycopg2-binary"]
    assert all(locked_version(name) for name in names[1].split("|"))


def test_the_gpu_image_can_compile_kernels() -> None:
    """Check that the GPU image has the C compiler and the Python headers that Triton needs at run time."""
    installed = " ".join(rest for word, rest in dockerfile_stages()["cuda"] if word == "RUN")
    assert {"gcc", "libc6-dev", "libpython3-dev"} <= set(installed.split())


def test_no_image_imports_from_the_working_folder() -> None:
    """Check the variables that keep the working folder off the path of Python, and of MLflow's server uvicorn."""
    runtime, mlflow = (dict(dockerfile_stages()[stage])["ENV"].split() for stage in ("runtime", "mlflow"))
    assert "PYTHONSAFEPATH=1" in runtime
    assert {"PYTHONSAFEPATH=1", "UVICORN_APP_DIR=/dev/null"} <= set(mlflow)
