"""An untrusted file cannot run code or write to other paths. Only its owner can access the MLflow UI.

Results files are attacked through `Study` in security/test_foreign_definitions.py, downloaded folders through the
command line in security/test_foreign_homes.py and security/test_working_folder.py, and MLflow's page in
commands/test_mlflow.py. The other files of security/ have many more attacks on each reader.
"""

import io
import os
import pickle
import tarfile
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.cli import main

pytestmark = pytest.mark.usefixtures("project")
ARCHIVE = "cifar-10-python.tar.gz"


class Attack:
    """An object whose pickle creates a file when it is loaded."""

    def __init__(self, evidence: Path) -> None:
        self.evidence = evidence

    def __reduce__(self) -> Any:
        return os.system, (f"touch {self.evidence}",)


@pytest.fixture
def evidence(project: Path) -> Path:
    """Return the file that an attack creates, after checking that it does so against Python's own reader."""
    path = project / "attacked"
    pickle.loads(pickle.dumps(Attack(path)))
    path.unlink()
    return path


def test_a_checkpoint_executes_nothing(evidence: Path, capsys: pytest.CaptureFixture[str]) -> None:
    torch.save({"conv1.weight": torch.ones(1), "settings": Attack(evidence)}, "theirs.pth")
    assert main(["import", "theirs.pth", "--as", "theirs"]) == 2
    assert "theirs.pth" in capsys.readouterr().err
    assert not evidence.exists()


def test_a_pickled_encoder_executes_nothing(evidence: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Path("theirs.pkl").write_bytes(pickle.dumps({"experiment_state": Attack(evidence)}))
    assert main(["import", "theirs.pkl", "--as", "theirs"]) == 2
    assert "theirs.pkl" in capsys.readouterr().err
    assert not evidence.exists()


def test_a_pickled_dataset_executes_nothing(evidence: Path, capsys: pytest.CaptureFixture[str]) -> None:
    folder = Path("download/cifar-10-batches-py")
    folder.mkdir(parents=True)
    for name in ("batches.meta", "test_batch", *(f"data_batch_{number}" for number in range(1, 6))):
        (folder / name).write_bytes(pickle.dumps({"data": Attack(evidence)}))
    assert main(["prepare", "cifar10", "--source", "download"]) == 2
    assert folder.name in capsys.readouterr().err
    assert not evidence.exists()


@pytest.mark.parametrize("name", ["../../attacked", "{project}/attacked", "link/attacked"])
def test_an_archive_writes_nowhere_else(name: str, project: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Path("download").mkdir()
    with tarfile.open(Path("download", ARCHIVE), "w:gz") as archive:
        if name.startswith("link"):
            link = tarfile.TarInfo("link")
            link.type = tarfile.SYMTYPE
            link.linkname = str(project)
            archive.addfile(link)
        archive.addfile(tarfile.TarInfo(name.format(project=project)), io.BytesIO())
    assert main(["prepare", "cifar10", "--source", "download"]) == 2
    assert ARCHIVE in capsys.readouterr().err
    assert not list(project.parent.rglob("attacked"))


def test_an_experiments_yaml_executes_nothing(evidence: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Path("theirs.yaml").write_text(f"recipe: !!python/object/apply:os.system [touch {evidence}]\n")
    assert main(["plan", "theirs.yaml"]) == 2
    assert "theirs.yaml" in capsys.readouterr().err
    assert not evidence.exists()
