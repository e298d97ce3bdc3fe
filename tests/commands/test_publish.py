"""Test what `harness publish` writes: encoders that other libraries load, and tables for a web server."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
import yaml
from torch import nn

from harness.cli import main
from harness.config.expand import expand_table
from harness.execution.encoders import load_encoder
from harness.models.resnet import ResNet
from harness.models.tensor_files import save_tensors
from harness.tracking.memory_store import MemoryStore
from harness.tracking.record import Record
from harness.tracking.results_file import ResultsFile
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec
from tests.support import CHECKOUT
from tests.support.checkout import Checkout


@pytest.fixture(autouse=True)
def without_mlflow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let commands read the records of runs only, because a new MLflow database takes seconds to create."""
    monkeypatch.setattr("harness.commands.results.open_store", lambda _site: MemoryStore())


def card(folder: Path) -> tuple[dict[str, Any], str]:
    """Return the metadata and the text of a README.md."""
    _, metadata, text = (folder / "README.md").read_text().split("---\n", 2)
    return yaml.safe_load(metadata), text


def loaded(folder: Path, library: str, monkeypatch: pytest.MonkeyPatch) -> nn.Module:
    """Load a published encoder by the lines in its README.md that use the given library."""
    blocks = re.findall(r"```python\n(.*?)```", card(folder)[1], re.DOTALL)
    (code,) = (block for block in blocks if f"import {library}" in block or f"from {library}" in block)
    monkeypatch.chdir(folder)
    names: dict[str, Any] = {}
    exec(code, names)
    model: nn.Module = names["model"]
    return model.eval()


@pytest.mark.parametrize("library", ["torchvision", "timm"])
def test_a_published_encoder_needs_no_harness(
    library: str,
    own_checkout: Path,
    runs: RunsFolder,
    write: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that the lines in README.md load a ResNet-18 into torchvision and timm, which compute the same features.

    The metadata for the Hub must contain the result of the published seed, and the licence of this project.
    """
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    replicates = expand_table("5b", "imagenette", cell="byol").replicates[:2]
    for replicate in replicates:
        write_spec(runs, replicate.subject)
        write(replicate.subject, "done", flags={"collapsed": replicate.seed == 0})
        write(replicate.evaluation, "done", results={"linear_imagenet.top1": 80.0 + replicate.seed})
    torch.manual_seed(1)
    ours = ResNet("resnet18").eval()
    save_tensors(runs.attempt_folder(replicates[1].subject_key) / "encoder.safetensors", ours.state_dict())
    out = own_checkout / "out"
    assert main(["publish", "table5b:byol:1", "--profile", "imagenette", "--out", str(out)]) == 0
    theirs = loaded(out, library, monkeypatch)
    theirs.fc = nn.Identity()
    x = torch.randn(2, 3, 64, 64)
    with torch.no_grad():
        torch.testing.assert_close(theirs(x), ours(x))
    metadata, text = card(out)
    (result,) = metadata["model-index"][0]["results"]
    assert result["metrics"] == [{"type": "top1", "name": "linear_imagenet.top1", "value": 81.0}]
    assert "| linear_imagenet.top1 | 80 | 81 |  |" in text
    assert "| state | done, collapsed | done | pending |" in text
    assert metadata["license"] == yaml.safe_load((CHECKOUT / "CITATION.cff").read_text())["license"].lower()
    config = json.loads((out / "config.json").read_text())
    assert (config["architecture"], config["pretrained_cfg"]["crop_pct"]) == ("resnet18", 0.875)


def test_an_encoder_of_our_own(checkout: Checkout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that README.md shows how to load an encoder that other libraries do not have."""
    assert main(["publish", "table5b:byol", "--out", str(tmp_path / "out")]) == 0
    (replicate, *_) = expand_table("5b", "laptop", cell="byol").replicates
    ours = load_encoder(RunsFolder(checkout.home / "runs"), replicate.subject_key).eval()
    x = torch.randn(2, 3, 16, 16)
    with torch.no_grad():
        torch.testing.assert_close(loaded(tmp_path / "out", "harness", monkeypatch)(x), ours(x))
    assert not (tmp_path / "out" / "config.json").exists()


@pytest.mark.parametrize(
    ("what", "problem"),
    [
        ("table5b", "'table5b': name a cell, such as table5b:byol, or publish all `results`"),
        ("tableraft3:rand_baseline", "was not trained here, but imported or not trained at all; publish another cell"),
        ("table5b:byol:1", "runs yet; `harness status` shows the progress of all runs"),
    ],
)
def test_what_cannot_be_published(
    checkout: Checkout, tmp_path: Path, capsys: pytest.CaptureFixture[str], what: str, problem: str
) -> None:
    """Check that nothing is written if there is no encoder to publish."""
    assert main(["publish", what, "--out", str(tmp_path / "out")]) == 2
    assert problem in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


def test_published_results(checkout: Checkout, tmp_path: Path) -> None:
    """Check that published results contain everything that README.md names, and numbers that the Hub can show."""
    for path in (checkout.root / "tables").glob("*.yaml"):
        if path.name not in ("table5b.yaml", "claims.yaml"):
            path.unlink()
    out = tmp_path / "out"
    assert main(["publish", "results", "--out", str(out)]) == 0
    metadata, text = card(out)
    assert metadata["configs"][0]["data_files"] == ["table5b.csv"]
    for name in ("table5b.csv", *re.findall(r"\]\(((?!http)\S+)\)", text)):
        assert (out / name).exists(), name
    assert len(ResultsFile(out / "results.json.gz").keys()) >= 2
