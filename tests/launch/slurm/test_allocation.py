"""Check what a command does inside a job that the user has started; test_real_slurm.py has real jobs."""

import json
import os
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest

from harness.cli import main
from harness.core.errors import ConfigError
from harness.core.lease import hold_lease
from harness.launch.slurm.allocation import attach_to_job
from tests.support.messages import mentions
from tests.support.programs.slurm import write_program

COMMAND = ["run", "table5b", "--profile", "imagenet"]


@pytest.fixture(autouse=True)
def batch_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the variables of a batch script on eight nodes, and replace bash by a program that notes its arguments."""
    write_program(tmp_path / "srun", "")
    note = f"import json, sys; json.dump(sys.argv[1:], open('{tmp_path}/started', 'w')); sys.exit(7)"
    write_program(tmp_path / "bash", note)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("SLURM_SUBMIT_DIR", str(tmp_path))
    for name, value in {"SLURM_JOB_ID": "17", "SLURM_JOB_NODELIST": "node[1-8]", "SLURMD_NODENAME": "node1"}.items():
        monkeypatch.setenv(name, value)


def test_a_batch_script_runs_the_command_on_all_nodes(tmp_path: Path) -> None:
    assert main(COMMAND) == 7
    script, *words = json.loads((tmp_path / "started").read_text())
    assert script.endswith("cluster/slurm/job.sbatch")
    assert words == ["--attach", "harness", *COMMAND]


def test_commands_of_one_job_take_turns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other command ends as soon as this one says that it waits."""
    other = ExitStack()
    other.enter_context(hold_lease(tmp_path / "slurm-17.lock"))
    had_started = []

    def end_other(_: str) -> None:
        had_started.append((tmp_path / "started").exists())
        other.close()

    monkeypatch.setattr("harness.launch.slurm.allocation.print_notice", end_other)
    assert main(COMMAND) == 7
    assert had_started == [False]


def test_a_dry_run_starts_nothing(tmp_path: Path) -> None:
    assert main([*COMMAND, "--dry-run"]) == 0
    assert not (tmp_path / "started").exists()


ONE_NODE = {"SLURM_JOB_NODELIST": "node1", "CUDA_VISIBLE_DEVICES": "0"}


@pytest.mark.parametrize(
    ("variables", "attaches"),
    [
        pytest.param({"RAY_ADDRESS": "local"}, False, id="chosen Ray"),
        pytest.param(ONE_NODE, False, id="batch script"),
        pytest.param(ONE_NODE | {"SLURM_STEP_NUM_TASKS": "1", "SLURM_PTY_PORT": "1"}, False, id="interactive shell"),
        pytest.param(ONE_NODE | {"SLURM_STEP_NUM_TASKS": "1"}, True, id="one task of several"),
        pytest.param(ONE_NODE | {"SLURM_STEP_NUM_TASKS": "4", "SLURM_PROCID": "0"}, True, id="first task"),
        pytest.param({"SLURM_JOB_NODELIST": "node1"}, True, id="GPUs may belong to other jobs"),
    ],
)
def test_only_a_process_with_all_resources_of_its_job_does_without_the_job_script(
    variables: dict[str, str], attaches: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert attach_to_job(COMMAND) == (7 if attaches else None)


@pytest.mark.parametrize("command", [COMMAND, ["prepare", "digits"]])
def test_the_other_tasks_of_srun_end_quietly(
    command: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SLURM_PROCID", "3")
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    assert main(command) == 0
    assert capsys.readouterr() == ("", "")
    assert not (tmp_path / "started").exists()
    assert not (tmp_path / "data").exists()


def test_only_the_first_task_says_that_the_others_do_nothing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The user may have given each task another command."""
    monkeypatch.setenv("SLURM_STEP_NUM_TASKS", "32")
    for task in "01":
        monkeypatch.setenv("SLURM_PROCID", task)
        main(COMMAND)
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "32")


def test_a_command_that_is_typed_in_another_task_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLURM_PROCID", "3")
    monkeypatch.setattr(os, "isatty", lambda descriptor: descriptor == 0)
    assert main(COMMAND) == 7


@pytest.mark.parametrize("tasks", ["1", "4"])
def test_a_container_is_not_left_with_the_gpus_of_one_task_among_several(
    tasks: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "srun").unlink()
    for name, value in (ONE_NODE | {"SLURM_STEP_NUM_TASKS": tasks, "PATH": str(tmp_path)}).items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ConfigError, match="--ntasks=1") if tasks == "4" else nullcontext():
        assert attach_to_job(COMMAND) is None


def test_on_the_login_node_the_command_stops_with_a_command_that_works(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("SLURMD_NODENAME")
    assert main(COMMAND) == 2
    assert mentions(capsys.readouterr().err, "srun", " ".join(COMMAND))
