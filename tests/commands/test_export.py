"""Test what `harness export` writes: encoders that other libraries load, results, and tables for a web server."""

from __future__ import annotations

import itertools
import json
import multiprocessing
import os
import re
import signal
import sys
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
from harness.tracking.record import Record
from harness.tracking.results_file import ResultsFile
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec
from tests.support import CHECKOUT
from tests.support.checkout import Checkout
from tests.support.memory_store import MemoryStore


@pytest.fixture(autouse=True)
def without_mlflow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let commands read the records of runs only, because a new MLflow database takes seconds to create."""
    monkeypatch.setattr("harness.study.plans.open_tracking_store", lambda _uri: MemoryStore())
    monkeypatch.setattr("harness.study.export.open_tracking_store", lambda _uri: MemoryStore())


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


@pytest.mark.variants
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
        write_spec(runs, replicate.encoder)
        write(replicate.encoder, "done", flags={"collapsed": replicate.seed == 0})
        write(replicate.evaluation, "done", results={"linear_imagenet.top1": 80.0 + replicate.seed})
    torch.manual_seed(1)
    ours = ResNet("resnet18").eval()
    save_tensors(runs.attempt_folder(replicates[1].encoder_key) / "encoder.safetensors", ours.state_dict())
    out = own_checkout / "out"
    assert main(["export", "--publish", "table5b:byol:1", "--profile", "imagenette", "--out", str(out)]) == 0
    theirs = loaded(out, library, monkeypatch)
    theirs.fc = nn.Identity()
    x = torch.randn(2, 3, 64, 64)
    with torch.no_grad():
        torch.testing.assert_close(theirs(x), ours(x))
    metadata, text = card(out)
    (result,) = metadata["model-index"][0]["results"]
    assert result["metrics"] == [{"type": "top1", "name": "linear_imagenet.top1", "value": 81.0}]
    assert "| linear_imagenet.top1 | 80 † | 81 |  |" in text
    assert "| state | done, collapsed | done | pending |" in text
    assert metadata["license"] == yaml.safe_load((CHECKOUT / "CITATION.cff").read_text())["license"].lower()
    config = json.loads((out / "config.json").read_text())
    assert (config["architecture"], config["pretrained_cfg"]["crop_pct"]) == ("resnet18", 0.875)


def test_an_encoder_of_our_own(checkout: Checkout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that README.md shows how to load an encoder that other libraries do not have."""
    assert main(["export", "--publish", "table5b:byol", "--out", str(tmp_path / "out")]) == 0
    (replicate, *_) = expand_table("5b", "laptop", cell="byol").replicates
    ours = load_encoder(RunsFolder(checkout.home / "runs"), replicate.encoder_key).eval()
    x = torch.randn(2, 3, 16, 16)
    with torch.no_grad():
        torch.testing.assert_close(loaded(tmp_path / "out", "harness", monkeypatch)(x), ours(x))
    assert not (tmp_path / "out" / "config.json").exists()


@pytest.mark.parametrize(
    ("what", "problem"),
    [
        ("table5b", "'table5b': name a cell, such as table5b:byol, or publish all `results`"),
        ("tableraft3:rand_baseline", "was not trained here, but imported or not trained at all; publish another cell"),
        ("table5b:byol:1", "runs yet; `harness status` shows what is running"),
    ],
)
def test_what_cannot_be_published(
    checkout: Checkout, tmp_path: Path, capsys: pytest.CaptureFixture[str], what: str, problem: str
) -> None:
    """Check that nothing is written if there is no encoder to publish."""
    assert main(["export", "--publish", what, "--out", str(tmp_path / "out")]) == 2
    assert problem in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


def test_published_results(checkout: Checkout, tmp_path: Path) -> None:
    """Check that published results contain everything that README.md names, and numbers that the Hub can show."""
    for path in (checkout.root / "tables").glob("*.yaml"):
        if path.name not in ("table5b.yaml", "claims.yaml"):
            path.unlink()
    out = tmp_path / "out"
    assert main(["export", "--publish", "results", "--out", str(out)]) == 0
    metadata, text = card(out)
    assert metadata["configs"][0]["data_files"] == ["table5b.csv"]
    for name in ("table5b.csv", *re.findall(r"\]\(((?!http)\S+)\)", text)):
        assert (out / name).exists(), name
    assert len(ResultsFile(out / "results.json.gz").keys()) >= 2


def publish_until_killed(arguments: list[str], step: int) -> None:
    """Run a command, and kill this process with SIGKILL just before it renames, links or removes for the nth time."""
    count = itertools.count(1)

    def kill(event: str, _arguments: tuple[Any, ...]) -> None:
        if event in ("os.rename", "os.link", "os.rmdir") and next(count) == step:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(kill)
    sys.exit(main(arguments))


@pytest.mark.slow
@pytest.mark.parametrize("is_clone", [False, pytest.param(True, id="with a subfolder")])
def test_a_killed_publication(
    is_clone: bool,
    own_checkout: Path,
    runs: RunsFolder,
    write: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that `kill -9` at any step leaves the old or the new publication, and the other files of the folder.

    A folder that cannot be replaced as a whole may be left without a card, but never with the wrong one.
    """
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    replicate = expand_table("5b", "laptop", cell="byol").replicates[0]
    write_spec(runs, replicate.encoder)
    write(replicate.encoder, "done")
    save_tensors(runs.attempt_folder(replicate.encoder_key) / "encoder.safetensors", ResNet("resnet_tiny").state_dict())
    out = own_checkout / "published" / "out"
    command = ["export", "--publish", "table5b:byol", "--out", str(out)]
    assert main(command) == 0
    old = dict.fromkeys(("README.md", "config.json", "model.safetensors", "LICENSE"), True)
    new = {"README.md": False, "model.safetensors": False, "LICENSE": True}
    for step in itertools.count(1):
        for name in old:
            (out / name).write_text("old")
        if is_clone:
            (out / ".git").mkdir(exist_ok=True)
        child = multiprocessing.get_context("fork").Process(target=publish_until_killed, args=(command, step))
        child.start()
        child.join()
        is_old = {path.name: path.read_bytes() == b"old" for path in out.glob("[!.]*")}
        if child.exitcode == 0:
            break
        assert child.exitcode == -signal.SIGKILL
        cannot_swap = is_clone or sys.platform != "linux"
        assert is_old in (old, new) or (cannot_swap and "README.md" not in is_old and is_old["LICENSE"])
    assert step > 3
    assert is_old == new
    assert [path.name for path in out.parent.rglob(".*")] == [".git"] * is_clone


def test_export_of_a_seed(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that `harness export` needs no format, and takes the encoder of the given seed."""
    monkeypatch.chdir(checkout.elsewhere)
    trained, missing, _ = (replicate.encoder_key for replicate in expand_table("5b", "laptop", cell="byol").replicates)
    assert main(["export", "table5b:byol", "--seed", "0"]) == 0
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "table5b:byol", "--seed", "1"]) == 2
    assert missing in capsys.readouterr().err
    assert main(["export", "table5b:byol:0", "--seed", "1"]) == 2
    assert "already names a seed" in capsys.readouterr().err


def test_results_to_an_unwritable_folder(
    elsewhere: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a results file that cannot be written gives one line and exit code 2."""
    assert main(["export", "results"]) == 2
    assert "no runs" in capsys.readouterr().err
    monkeypatch.setattr(RunsFolder, "keys", lambda _: ["0" * 16])
    (elsewhere / "file").touch()
    assert main(["export", "results", "--out", "file/results.json"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("harness: file/results.json cannot be written")
