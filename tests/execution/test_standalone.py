"""Check `harness worker SPEC.json`: it needs only torch and reports errors in one sentence."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from harness.config.expand import expand_table
from harness.core.errors import ConfigError, UserError
from harness.data.augmentation import augment
from harness.execution.context import online_classifier_enabled, online_knn_enabled
from harness.execution.standalone import train_spec_file
from harness.planning.site import read_site
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.specs.untrained import UntrainedEncoderSpec
from harness.tracking.runs_folder import RunsFolder
from tests.support import CHECKOUT
from tests.support.old_driver import OLD_DRIVER_MESSAGE, install_old_driver

Tiny = tuple[PretrainSpec, LinearSpec]


def written(spec: object, folder: Path) -> Path:
    """Write a spec as SPEC.json and return its path."""
    path = folder / "spec.json"
    path.write_text(json.dumps(to_json_value(spec)))
    return path


def test_a_pretraining_and_its_evaluation(
    tiny: Tiny, data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a pretraining and its evaluation run one after the other and print their results."""
    assert train_spec_file(written(tiny[0], tmp_path), "cpu", 1, tmp_path, data) == 0
    assert train_spec_file(written(tiny[1], tmp_path), "cpu", 1, tmp_path, data) == 0
    said = capsys.readouterr().out
    assert f"done: {tmp_path / 'runs' / run_key(tiny[1])}" in said
    assert "linear_imagenet.top1: " in said
    assert RunsFolder(tmp_path / "runs").keys() == sorted(run_key(spec) for spec in tiny)


def test_errors_are_one_sentence(tiny: Tiny, data: Path, tmp_path: Path) -> None:
    """Check the errors for a missing or invalid spec file, a missing encoder or dataset, and an unknown device."""
    subject, evaluation = tiny
    untrained = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    broken = tmp_path / "broken.json"
    broken.write_text('{"kind": "pretrain"}')
    deep = tmp_path / "deep.json"
    deep.write_text("[" * 100_000)
    cases = [
        (tmp_path / "none.json", "cpu", data, "No such file"),
        (broken, "cpu", data, "is missing"),
        (deep, "cpu", data, "deep.json: is nested too deeply"),
        (untrained, "cpu", data, "an untrained encoder needs no training"),
        (evaluation, "cpu", data, f"evaluates {evaluation.subject}, which has no encoder"),
        (subject, "warp", data, "--device warp"),
        (subject, "cpu", tmp_path, "harness prepare digits"),
    ]
    for spec, device, where, problem in cases:
        path = spec if isinstance(spec, Path) else written(spec, tmp_path)
        with pytest.raises(UserError, match=problem):
            train_spec_file(path, device, 1, tmp_path / "home", where)


@pytest.mark.parametrize("device", ["cuda", "cuda:1"])
def test_a_gpu_that_torch_cannot_use_is_refused(
    tiny: Tiny, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    """Check that the error names the driver's version and the remedy, before any file of the run is written."""
    install_old_driver(tmp_path, monkeypatch)
    with pytest.raises(ConfigError, match=OLD_DRIVER_MESSAGE):
        train_spec_file(written(tiny[0], tmp_path), device, 1, tmp_path / "home", data)
    assert not (tmp_path / "home").exists()


@pytest.mark.slow
def test_uncompiled_colours_are_a_note_of_the_run(
    tiny: Tiny, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run notes once that its colour operations cannot be compiled, and that the next run does not."""
    monkeypatch.setattr(torch, "compile", lambda *_, **__: Mock(side_effect=RuntimeError("no such kernel")))
    monkeypatch.setattr(augment, "can_compile_kernels", lambda _device: True)
    monkeypatch.setattr(augment, "_numba_make_views", lambda: None)
    with pytest.warns(UserWarning, match="no such kernel"):
        train_spec_file(written(tiny[0], tmp_path), "cpu", 1, tmp_path, data)
    train_spec_file(written(tiny[1], tmp_path), "cpu", 1, tmp_path, data)
    notes = [RunsFolder(tmp_path / "runs").read(run_key(spec)).notes for spec in tiny]
    assert notes == [("colour operations run uncompiled, which is slower (no such kernel)",), ()]


def test_measurements_during_training_are_switched_by_1_or_0(
    tiny: Tiny, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that HARNESS_ONLINE_CLASSIFIER and HARNESS_ONLINE_KNN must be 1 or 0, and that other values are refused."""
    for text, wanted in (("", False), ("0", False), ("1", True)):
        monkeypatch.setenv("HARNESS_ONLINE_CLASSIFIER", text)
        monkeypatch.setenv("HARNESS_ONLINE_KNN", text)
        site = read_site()
        assert (
            online_classifier_enabled() == online_knn_enabled() == site.online_classifier == site.online_knn == wanted
        )
    for variable in ("HARNESS_ONLINE_KNN", "HARNESS_ONLINE_CLASSIFIER"):
        monkeypatch.setenv(variable, "yes")
        with pytest.raises(ConfigError, match=f"{variable}=yes: must be 1 or 0"):
            train_spec_file(written(tiny[0], tmp_path), "cpu", 1, tmp_path, data)
    assert not (tmp_path / "runs").exists()


def test_an_untrained_encoder_needs_only_its_spec(tiny: Tiny, data: Path, tmp_path: Path) -> None:
    """Check that an untrained encoder can be evaluated from its spec alone, because the seed determines its weights."""
    untrained = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    from harness.tracking.spec_file import write_spec  # noqa: PLC0415

    key = write_spec(RunsFolder(tmp_path / "runs"), untrained)
    evaluation = replace(tiny[1], subject=key, epochs=1)
    assert train_spec_file(written(evaluation, tmp_path), "cpu", 1, tmp_path, data) == 0


def test_a_fine_tuning_and_its_choice(data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that the best fine-tuning can be selected and tested only after all fine-tunings have finished."""
    from harness.tracking.spec_file import write_spec  # noqa: PLC0415

    replicate = expand_table("fractions", "laptop", seeds=1, cell="supervised_2").replicates[0]
    candidate = replace(replicate.candidates[0], epochs=3)
    choice = replace(replicate.evaluation, candidates=(run_key(candidate),))
    with pytest.raises(ConfigError, match=f"evaluates {replicate.encoder_key}, which has no encoder"):
        train_spec_file(written(candidate, tmp_path), "cpu", 1, tmp_path, data)
    write_spec(RunsFolder(tmp_path / "runs"), replicate.encoder)
    with pytest.raises(ConfigError, match=f"needs candidate {run_key(candidate)}, which has not finished"):
        train_spec_file(written(choice, tmp_path), "cpu", 1, tmp_path, data)
    assert train_spec_file(written(candidate, tmp_path), "cpu", 1, tmp_path, data) == 0
    assert train_spec_file(written(choice, tmp_path), "cpu", 1, tmp_path, data) == 0
    said = capsys.readouterr().out
    assert "finetune.valid.top1: " in said
    assert "finetune.top5: " in said


def test_only_torch_is_imported() -> None:
    """Check that training and its benchmark import no package that a GPU machine may lack, such as Ray or MLflow."""
    modules = ("harness.execution.standalone", "bench.step")
    others = ("ray", "mlflow", "yaml", "ffcv", "rich", "pandas", "sklearn", "pydantic", "timm", "huggingface_hub")
    program = (
        f"import importlib, sys\nfor module in {modules}:\n"
        "    importlib.import_module(module)\n"
        f"    print(module, [name for name in {others} if name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=CHECKOUT, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [f"{module} []" for module in modules]


def test_notes_cannot_control_the_terminal(
    tiny: Tiny, write: Callable[..., object], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that control characters in the notes of a run are printed escaped."""
    write(tiny[0], "done", notes=("\x1b[2J\ndone",))
    assert train_spec_file(written(tiny[0], tmp_path), "cpu", 1, tmp_path, None) == 0
    assert "note: \\x1b[2J\\ndone\n" in capsys.readouterr().out


def test_a_damaged_spec_in_the_folder_of_a_run(tiny: Tiny, data: Path, tmp_path: Path) -> None:
    """Check that a changed runs/KEY/spec.json is not taken for the spec of a new run, as a person's own file is."""
    folder = tmp_path / "runs" / run_key(tiny[0])
    folder.mkdir(parents=True)
    with pytest.raises(ConfigError, match=r"spec\.json is damaged"):
        train_spec_file(written(replace(tiny[0], seed=1), folder), "cpu", 1, tmp_path, data)
