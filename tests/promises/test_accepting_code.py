"""`accept-code` keeps results after a harmless edit, says so wherever they are shown, and hides no other change."""

import json
import shutil
from dataclasses import replace
from importlib import metadata
from pathlib import Path

import pytest

from harness.specs.datasets import original_facts
from harness.tracking.code_version import CODE_FOLDER
from harness.tracking.records import ACCEPTED_CODE_FILE
from tests.support.messages import mentions
from tests.support.stress.cheap_runs import SHARED_CODE, TRAINING_CODE, CheapRuns
from tests.support.stress.workspace import IMAGES, METHOD, Workspace, write_version

pytestmark = pytest.mark.slow
TRAINING = "run byol --name mine"
REASON = "harmless"
ACCEPT = f"accept-code mine --reason {REASON} --yes"


def read_pretraining(workspace: Workspace) -> dict[str, str]:
    explained = json.loads(workspace.do("explain mine:byol --json").output)
    return dict(explained["seeds"][0]["runs"]["encoder"])


def read_notes(workspace: Workspace, variant: str = "mine") -> str:
    (file,) = workspace.root.glob(f"**/{variant}/supporting/mine.notes.md")
    return file.read_text()


def read_records(workspace: Workspace) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in workspace.home.glob("runs/**/record.json")}


def test_accepted_results_stay_unchanged_until_the_next_edit(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    workspace.do(TRAINING)
    workspace.do("evaluate mine --evaluate knn --name later")
    workspace.do(ACCEPT, code=2)
    before = workspace.show("mine").numbers, read_records(workspace), cheap_runs.work
    write_version(TRAINING_CODE, 1)
    assert mentions(workspace.show("mine").warnings, TRAINING_CODE, "accept-code")
    assert mentions(workspace.show("later").warnings, TRAINING_CODE, "accept-code")

    assert TRAINING_CODE in workspace.do(ACCEPT).output
    workspace.do("run mine")
    assert (workspace.show("mine").numbers, read_records(workspace), cheap_runs.work) == before
    assert workspace.show("mine").warnings == workspace.show("later").warnings == ""

    write_version(TRAINING_CODE, 2)
    assert TRAINING_CODE in workspace.show("mine").warnings
    workspace.do("accept-code mine --reason again --yes")
    workspace.do("report mine")
    assert mentions(read_notes(workspace), REASON, "again")

    write_version(TRAINING_CODE, 3)
    workspace.do("run mine --redo-changed --yes")
    assert REASON not in read_notes(workspace), "a repeated run has no acceptance"


def test_every_accepted_file_is_named_and_redo_changed_overrides_the_acceptance(
    workspace: Workspace, cheap_runs: CheapRuns
) -> None:
    workspace.do(TRAINING)
    before = workspace.show("mine").numbers
    for file in (TRAINING_CODE, SHARED_CODE):
        write_version(file, 1)
    assert mentions(workspace.do(ACCEPT.removesuffix(" --yes"), code=2).output, TRAINING_CODE, SHARED_CODE)
    assert workspace.show("mine").warnings, "nothing is accepted without an answer"
    workspace.do(ACCEPT)
    workspace.do("report mine")
    assert mentions(read_notes(workspace), TRAINING_CODE, SHARED_CODE, REASON)

    workspace.do("run mine --redo-changed --yes")
    assert workspace.show("mine").numbers != before
    assert REASON not in read_notes(workspace)
    work = cheap_runs.work
    workspace.do("run mine --redo-changed --yes")
    assert cheap_runs.work == work


@pytest.mark.usefixtures("cheap_runs", "drawn_figures")
def test_both_digests_and_the_reason_are_shown_from_every_source(tmp_path: Path, data: Path) -> None:
    workspace = Workspace(tmp_path / "checkout", data / "digits")  # the fixture would turn off MLflow
    workspace.do(TRAINING)
    run = read_pretraining(workspace)
    write_version(SHARED_CODE, 1)
    workspace.do(ACCEPT)
    new = Workspace(tmp_path / "new", data / "digits")
    new.do(TRAINING)
    facts = run["code"], read_pretraining(new)["code"], REASON

    workspace.do("export results --out shared.json")
    for source, variant in ((f"sqlite:///{workspace.home}/mlflow.db", "mlflow"), ("shared.json", "shared")):
        answer = workspace.do(f"report mine --from {source}")
        notes = read_notes(workspace, f"laptop-from-{variant}*")
        assert mentions(notes, *facts)
        assert "has changed" not in notes + answer.output + answer.warnings
        write_version(SHARED_CODE, 2)
        assert "has changed" in workspace.do(f"report mine --from {source}").output
        write_version(SHARED_CODE, 1)
    workspace.do("report mine")
    assert mentions(read_notes(workspace), *facts)
    for address in ("mine:byol", run["key"]):
        for option in ("", "--details", "--json"):
            output = workspace.do(f"explain {address} {option}").output
            assert all(fact in output for fact in facts)


def test_only_the_named_runs_are_accepted(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    workspace.do("run simclr --name other")
    write_version(TRAINING_CODE, 1)
    workspace.do(f"accept-code --reason {REASON}", code=2)
    assert workspace.run("accept-code", "mine", "--reason", " ").code == 2
    workspace.do(ACCEPT)
    assert TRAINING_CODE in workspace.show("other").warnings


@pytest.mark.parametrize(
    ("file", "training"), [(METHOD, f"run {METHOD}"), (IMAGES, f"run byol --data {IMAGES} --set batch_size=32")]
)
def test_an_edited_method_or_dataset_cannot_be_accepted(workspace: Workspace, file: str, training: str) -> None:
    workspace.do(f"{training} --name mine")
    write_version(file, 1)
    warnings = workspace.show("mine").warnings
    assert Path(file).name in warnings
    workspace.do(ACCEPT, code=2)
    write_version(SHARED_CODE, 1)
    workspace.do(ACCEPT)
    assert workspace.show("mine").warnings == warnings


def test_changed_metadata_of_a_dataset_cannot_be_accepted(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    workspace.do(TRAINING)
    monkeypatch.setattr(
        "harness.tracking.code_version.original_facts", lambda name: replace(original_facts(name), classes=11)
    )
    assert mentions(workspace.do(ACCEPT, code=2).warnings, "digits")
    shutil.rmtree(workspace.home / CODE_FOLDER)
    workspace.do(ACCEPT, code=2)
    assert not list(workspace.home.rglob(ACCEPTED_CODE_FILE))


def test_an_accepted_package_warns_again_at_its_next_version(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.execution.active_run.list_package_versions", lambda *_: ["einops==1"])
    workspace.do(TRAINING)
    installed = {"einops": "2"}
    find_version = metadata.version
    monkeypatch.setattr(metadata, "version", lambda name: installed.get(name) or find_version(name))
    assert "einops" in workspace.do(ACCEPT).output
    assert not workspace.show("mine").warnings
    installed["einops"] = "3"
    assert "einops" in workspace.show("mine").warnings


def test_an_acceptance_survives_resuming_and_retiring(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    cheap_runs.interrupt_at = 1
    workspace.do(TRAINING, code=130)
    cheap_runs.interrupt_at = None
    write_version(TRAINING_CODE, 1)
    workspace.do(ACCEPT)
    workspace.do("run mine")
    key = read_pretraining(workspace)["key"]
    workspace.do(f"clean --retire {key} --reason test")
    workspace.do(f"clean --restore {key}")
    assert not workspace.do("report mine").warnings
    assert REASON in read_notes(workspace)


def test_a_damaged_acceptance_costs_no_result(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    before = workspace.show("mine").numbers
    write_version(TRAINING_CODE, 1)
    workspace.do(ACCEPT)
    (file,) = workspace.home.rglob(ACCEPTED_CODE_FILE)
    file.write_text("[{")
    shown = workspace.show("mine")
    assert shown.numbers == before
    assert TRAINING_CODE in shown.warnings
    workspace.do(ACCEPT)
    assert not workspace.show("mine").warnings


@pytest.mark.parametrize("checkpoints", [0, 1])
def test_code_counts_only_if_the_run_resumes_from_its_work(
    workspace: Workspace, cheap_runs: CheapRuns, checkpoints: int
) -> None:
    cheap_runs.interrupt_at = checkpoints
    workspace.do(TRAINING, code=130)
    cheap_runs.interrupt_at = None
    write_version(TRAINING_CODE, 1)
    assert (TRAINING_CODE in workspace.do("run mine").warnings) == bool(checkpoints)
    assert (TRAINING_CODE in workspace.show("mine").warnings) == bool(checkpoints)


def test_a_package_that_crashed_before_the_first_checkpoint_is_forgotten(
    workspace: Workspace, cheap_runs: CheapRuns, monkeypatch: pytest.MonkeyPatch
) -> None:
    pins = ["numpy==0"]
    monkeypatch.setattr("harness.execution.active_run.list_package_versions", lambda *_: pins)
    cheap_runs.interrupt_at = 0
    workspace.do(TRAINING, code=130)
    cheap_runs.interrupt_at = None
    pins[0] = f"numpy=={metadata.version('numpy')}"
    workspace.do("run mine")
    assert not workspace.show("mine").warnings
