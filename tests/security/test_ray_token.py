"""Check that other users cannot learn the token with which Ray accepts code."""

import errno
import os
import stat
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
import ray

from harness.core.errors import ConfigError
from harness.launch import ray_cluster
from tests.support import CHECKOUT, python_path
from tests.support.messages import raises_naming

LEAKED_TOKEN = "0123456789abcdef" * 4
# `ray.init` would retry for many minutes.
CONNECT = """
import sys, ray
try:
    ray._raylet.GcsClient(sys.argv[1], cluster_id=sys.argv[2]).internal_kv_keys(b"", None)
    print("accepted")
except ray.exceptions.AuthenticationError:
    print("refused")
"""
# Prints whether a local Ray accepts this process, and then whether it accepts a process with the leaked token.
TRY_TOKENS = f"""
import os, subprocess, sys, ray
from harness.launch.ray_cluster import connect_to_ray

ray._raylet.AuthenticationTokenLoader.instance().has_token(ignore_auth_mode=True)  # a notebook has used Ray before
with connect_to_ray(None):
    print(ray.get(ray.remote(lambda: "accepted").remote()), flush=True)
    gcs = ray._private.worker.global_worker.gcs_client
    intruder = [sys.executable, "-c", {CONNECT!r}, gcs.address, gcs.cluster_id.hex()]
    subprocess.run(intruder, env=dict(os.environ, RAY_AUTH_TOKEN="{LEAKED_TOKEN}"))
"""
JOIN_AFTER_LOCAL_RAY = f"""
import os, ray
from unittest.mock import Mock
from harness.launch.ray_cluster import connect_to_ray

def init(address, **options):
    tokens.append(ray._raylet.AuthenticationTokenLoader.instance().get_raw_token())
    return Mock()

def read_variables():
    return {{name: value for name, value in os.environ.items() if name.startswith("RAY_AUTH")}}

ray.init = init
tokens = []
before = read_variables()
with connect_to_ray(None):
    pass
assert read_variables() == before
with connect_to_ray("auto"):
    assert [token == "{LEAKED_TOKEN}" for token in tokens] == [False, True]
"""


@pytest.fixture
def token_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the token file of a temporary home; everyone can read it, as when Ray has created it."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("RAY_AUTH_TOKEN", raising=False)
    monkeypatch.delenv("RAY_AUTH_MODE", raising=False)
    file = tmp_path / ".ray" / "auth_token"
    file.parent.mkdir()
    file.write_text(LEAKED_TOKEN)
    file.chmod(0o644)
    return file


@pytest.mark.ray
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("token_file")
@pytest.mark.parametrize("has_home", [True, False])
def test_a_local_ray_has_its_own_token(has_home: bool) -> None:
    variables = os.environ | python_path(CHECKOUT) | ({} if has_home else {"HOME": os.devnull})
    command = [sys.executable, "-c", TRY_TOKENS]
    done = subprocess.run(command, env=variables, stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout.split() == ["accepted", "refused"]


def test_the_token_file_of_a_cluster_is_made_private(
    token_file: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(ray_cluster, "ray", Mock())
    for is_repaired in (True, False):
        with ray_cluster.connect_to_ray("auto"):
            assert (stat.S_IMODE(token_file.stat().st_mode), token_file.read_text()) == (0o600, LEAKED_TOKEN)
        assert (str(token_file) in capsys.readouterr().err) == is_repaired


def test_a_public_token_file_in_a_read_only_home_is_refused(token_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray_cluster, "ray", Mock())
    monkeypatch.setattr(Path, "chmod", Mock(side_effect=OSError(errno.EROFS, "Read-only file system")))
    with raises_naming(ConfigError, str(token_file)), ray_cluster.connect_to_ray("auto"):
        pytest.fail("it has joined the cluster")


@pytest.mark.parametrize("mode", [{}, {"RAY_AUTH_MODE": "token"}])
@pytest.mark.usefixtures("token_file")
def test_a_cluster_gets_its_own_token_after_a_local_ray(mode: dict[str, str]) -> None:
    """In a notebook, the same process or its children may join a cluster later."""
    command = [sys.executable, "-c", JOIN_AFTER_LOCAL_RAY]
    subprocess.run(command, env=os.environ | python_path(CHECKOUT) | mode, check=True)


def test_a_missing_token_gives_one_sentence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray, "init", Mock(side_effect=ray.exceptions.AuthenticationError("no token was found")))
    with raises_naming(ConfigError, "RAY_ADDRESS", "RAY_AUTH_TOKEN_PATH"), ray_cluster.connect_to_ray("auto"):
        pytest.fail("it has joined the cluster")
