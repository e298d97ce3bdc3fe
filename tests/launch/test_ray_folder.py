"""Check where a local Ray keeps its sockets, whose paths must be short."""

import shutil
import socket
import stat
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest
from ray.exceptions import RaySystemError

from harness.core.errors import ConfigError
from harness.launch import ray_cluster
from tests.support.messages import raises_naming

LONGEST_SOCKET = "ray/session_2027-01-01_00-00-00_000000_4194304/sockets/plasma_store"


@pytest.fixture
def folders(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Collect the folders in which Ray would start, and create Ray's longest socket in each."""
    used = []

    def start(folder: str) -> None:
        path = Path(folder, LONGEST_SOCKET)
        path.parent.mkdir(parents=True)
        with socket.socket(socket.AF_UNIX) as server:
            server.bind(str(path))
        assert stat.S_IMODE(Path(folder).stat().st_mode) == 0o700
        used.append(Path(folder))

    monkeypatch.setattr(ray_cluster, "_start_local_ray", start)
    monkeypatch.delenv("RAY_TMPDIR", raising=False)
    return used


@pytest.mark.parametrize("excess", [0, 1, 60])
def test_tmpdir_is_used_unless_it_is_too_long(
    excess: int, folders: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    padding = "x" * (ray_cluster.MAX_TEMP_DIR_BYTES + excess - len("/tmp/12345678"))
    with tempfile.TemporaryDirectory(prefix=padding, dir="/tmp") as tmpdir:
        monkeypatch.setattr(tempfile, "tempdir", tmpdir)
        with ray_cluster.connect_to_ray(None), ray_cluster.connect_to_ray(None):
            first, second = folders
    assert first.parent == Path("/tmp" if excess else tmpdir)
    assert first != second
    assert not first.exists()


@pytest.mark.parametrize(
    ("error", "is_kept"),
    [(RaySystemError("no raylet"), True), (ConfigError("a typo"), False), (KeyboardInterrupt(), False)],
)
def test_the_logs_of_ray_are_kept_if_it_fails(
    error: BaseException, is_kept: bool, folders: list[Path], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(type(error)), ray_cluster.connect_to_ray(None):
        raise error
    (folder,) = folders
    assert (folder.exists(), str(folder) in capsys.readouterr().err) == (is_kept, is_kept)
    shutil.rmtree(folder, ignore_errors=True)


def test_the_logs_of_a_ray_that_has_died_survive_ctrl_c(folders: list[Path], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray_cluster, "ray", Mock(nodes=lambda: [{"Alive": False}]))
    with pytest.raises(KeyboardInterrupt), ray_cluster.connect_to_ray(None):
        raise KeyboardInterrupt
    assert folders[0].exists()
    shutil.rmtree(folders[0])


@pytest.mark.usefixtures("folders")
@pytest.mark.parametrize("directory", ["/tmp/" + "x" * 40, "/no/such"])
def test_an_unusable_ray_tmpdir_is_refused(directory: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAY_TMPDIR", directory)
    with raises_naming(ConfigError, "RAY_TMPDIR", directory), ray_cluster.connect_to_ray(None):
        pytest.fail("Ray has started")
