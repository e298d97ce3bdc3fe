"""Test which encoder `harness export` takes, and its errors."""

from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import title_method
from harness.config.saving import save_experiment
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder, write_spec
from tests.support.checkout import Checkout
from tests.support.messages import mentions


def test_the_encoder_of_the_given_seed_is_exported(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(checkout.elsewhere)
    trained, missing, _ = (
        cell_seed.encoder_key for cell_seed in expand_table("5b", "laptop", cell_id="byol").cell_seeds
    )
    assert main(["export", "table5b:byol", "--seed", "0"]) == 0
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "table5b:byol", "--seed", "1"]) == 2
    assert missing in capsys.readouterr().err
    assert main(["export", "table5b:byol:0", "--seed", "1"]) == 2
    assert mentions(capsys.readouterr().err, "table5b:byol:0", 1)


def test_an_experiment_names_its_only_trained_encoder(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(checkout.elsewhere)
    for name, grid in (("one", {"evaluate.epochs": [1, 2]}), ("two", {"tau": [0.5, 0.9]})):
        study = Study("byol", evaluate=["linear", "knn"], grid=grid, name=name)
        save_experiment(study.experiments[0], study.resolved.table_specs[0])
    assert main(["export", "one", "--seed", "0"]) == 0
    trained = expand_table("5b", "laptop", cell_id="byol").cell_seeds[0].encoder_key
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "one", "--profile", "cifar10"]) == 2
    assert mentions(capsys.readouterr().err, "cifar10", "--profile")
    assert main(["export", "two"]) == 2
    assert mentions(capsys.readouterr().err, "two:best", 2)


@pytest.mark.usefixtures("outside_checkout")
def test_the_untrained_encoder_is_exported_with_the_weights_that_were_evaluated(runs: RunsFolder) -> None:
    study = Study("byol", name="mine")
    (table_spec,) = study.resolved.table_specs
    save_experiment(study.experiments[0], table_spec)
    write_spec(runs, table_spec.with_cells(["untrained"]).cell_seeds[0].encoder)
    assert main(["export", "mine:untrained", "--out", "untrained.safetensors"]) == 0
    evaluated = harness.load_encoder("mine:untrained").state_dict()
    exported = load_file("untrained.safetensors")
    assert exported.keys() >= {name for name in evaluated if name.endswith("weight")}
    assert all(torch.equal(tensor, evaluated[name]) for name, tensor in exported.items())


@pytest.mark.usefixtures("outside_checkout")
def test_an_export_says_that_its_run_has_diverged(
    runs: RunsFolder, write_record: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    spec = expand_table("5b", "laptop", cell_id="byol").cell_seeds[0].encoder
    write_spec(runs, spec)
    write_record(spec, "diverged")
    assert main(["export", "table5b:byol"]) == 2
    assert mentions(capsys.readouterr().err, "diverged")


def test_an_export_names_its_method(checkout: Checkout, capsys: pytest.CaptureFixture[str]) -> None:
    file = checkout.elsewhere / "encoder.safetensors"
    assert main(["export", "table5b:byol", "--out", str(file)]) == 0
    assert mentions(capsys.readouterr().out, "BYOL")
    with safe_open(file, "pt") as exported:
        assert exported.metadata()["method"] == "BYOL"


@pytest.mark.usefixtures("outside_checkout")
@pytest.mark.parametrize(
    ("target", "cell", "method"),
    [
        ("simclr", "simclr", "SimCLR"),
        ("barlow_twins", "barlow_twins", "Barlow Twins"),
        ("raft", "raft", "RAFT"),
        ("supervised_r50", "supervised_r50", "Supervised"),
        ("5b", "simclr", "SimCLR"),
        ("5b", "pred_ema_beta1", "SimCLR variant"),
        ("5b", "nopred_ema_beta0", "BYOL variant"),
    ],
)
def test_the_method_of_a_run_follows_from_its_objective(target: str, cell: str, method: str) -> None:
    (table_spec,) = Study(target).resolved.table_specs
    spec = table_spec.with_cells([cell]).cell_seeds[0].pretraining
    assert spec is not None
    assert title_method(spec.objective) == method


def test_an_unwritable_results_file_gives_one_sentence(
    outside_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["export", "results"]) == 2
    assert mentions(capsys.readouterr().err, outside_checkout, "HARNESS_HOME")
    monkeypatch.setattr(RunsFolder, "keys", lambda _: ["0" * 16])
    (outside_checkout / "file").touch()
    assert main(["export", "results", "--out", "file/results.json"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "file/results.json")


def test_safetensors_are_not_written_under_the_name_of_a_torch_file(
    outside_checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["export", "table5b:byol", "--out", "encoder.pth"]) == 2
    assert mentions(capsys.readouterr().err, "encoder.pth", "--format")
    assert not (outside_checkout / "encoder.pth").exists()
