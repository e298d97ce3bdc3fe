"""Test what `--submit` refuses, and what it hands to sbatch."""

import json
import os
import shlex
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.launch.slurm.submit import Job, choose_options, count_gpus, find_gpu_type
from harness.planning.site import read_site
from harness.study.slurm_job import open_job
from harness.study.study import Study
from tests.support import CHECKOUT, MAKE_DRY_RUN
from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.written_runs import TOP1, write_run

SITE = {"nodes": "4", "gpus-per-node": "8", "cpus-per-gpu": "12", "mem-per-gpu": "48G"}


@pytest.fixture
def sbatch_log(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the file in which sbatch leaves its arguments and its environment."""
    slurm = FakeSlurm(own_checkout / "slurm")
    (own_checkout / "site.yaml").write_text("sbatch: --account=lab --time=24:00:00\nlauncher: apptainer exec x.sif\n")
    variables = {
        "PATH": f"{slurm.folder}:{os.defpath}",
        "HARNESS_SITE": "site.yaml",
        "RAY_ADDRESS": "",
        "SLURM_JOB_ID": "",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(own_checkout)
    return slurm.folder / "queued"


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("run 5b --cell 'byol*'", ["laptop"]),
        ("sweep byol_r50_300ep --grid objective.tau_base=0.9,0.99", ["laptop", 2, 3]),
        ("search byol_r50_300ep --over optimizer.base_lr=log:0.1:1 --trials 3", ["laptop", 3, 4]),
        ("smoke-test 5b", ["laptop"]),
        ("doctor 5b --profile imagenet", ["scancel 17"]),
        (f"run {CHECKOUT / 'experiments' / 'accept.yaml'} --profile laptop", ["laptop", 1]),
        ("prepare digits", [1797]),
    ],
)
def test_the_job_gets_the_command(
    sbatch_log: Path, command: str, names: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    command_name, *words = shlex.split(command)
    assert main([command_name, "--time", "1:00:00", *words, "--subm", "--sbatch=--qos=long --exclusive"]) == 0
    arguments, environment = json.loads(sbatch_log.read_text())
    executed = arguments[arguments.index("harness") + 1 :]
    if command_name in ("run", "sweep", "search"):
        (folder,) = sbatch_log.parents[1].glob("home/jobs/*")
        assert executed == ["run", "--frozen-config", str(folder)]
    else:
        assert executed == [command_name, *words]
    assert {"--account=lab", "--time=1:00:00", "--qos=long", "--exclusive"} < set(arguments)
    assert "--time=24:00:00" not in arguments
    assert environment["HARNESS_LAUNCHER"] == "apptainer exec x.sif"
    assert (Path(environment["PATH"].split(":")[0]) / "harness").exists()
    printed = capsys.readouterr().out
    assert any(mentions(line, *names) for line in printed.splitlines()), "the size of the work"
    assert "slurm-17.out" in printed
    assert not list(sbatch_log.parents[1].glob("home/runs/*")), "nothing may run on the login node"


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("run 5x --submit", "5x"),
        ("run 5b --set optimizer.bas_lr=1 --submit", "base_lr"),
        ("run 5b --profile imagenet --submit", "harness prepare imagenet"),
        ("run --frozen-config earlier --redo-changed --yes --submit", "--redo-changed"),
        ("run 5b --nodes 2", "--nodes"),
        ("run 5b --submit --jobs 0", "--jobs"),
        ("smoke-test 5b --submit --jobs 2", "--jobs"),
        ("run 5b --submit --sbatch=-N2", "-N2"),
        ("run 5b --submit --partition mian", "invalid partition"),
        ("doctor 5b --cell byl --submit", "byl"),
        ("prepare imagenet --source nowhere --submit", "nowhere"),
        ("prepare mine --parquet nowhere.parquet --submit", "nowhere"),
        ("run byol_r50_300ep --data ./nowhere --submit", "nowhere"),
    ],
)
def test_a_mistake_is_not_queued(
    sbatch_log: Path, command: str, problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command.split()) == 2
    assert problem in capsys.readouterr().err.splitlines()[-1]
    assert not sbatch_log.exists()


@pytest.mark.parametrize(
    ("command", "is_queued"),
    [
        ("run --nodes=8", False),
        pytest.param("smoke-test", False, marks=pytest.mark.soak),
        pytest.param("run --sbatch=--gres=tmpdisk:100G", False, marks=pytest.mark.soak),
        pytest.param("run --sbatch=--gres=gpu", True, marks=pytest.mark.soak),
        ("run --gpus-per-node=8", True),
        ("run --sbatch=--exclusive", True),
        pytest.param("run --sbatch=--exclusive=user", False, marks=pytest.mark.soak),
        pytest.param("run --sbatch=--ntasks-per-gpu=1", True, marks=pytest.mark.soak),
        pytest.param("run --gpus-per-node=0", True, marks=pytest.mark.soak),
    ],
)
def test_gpu_pretraining_is_submitted_only_with_a_gpu_count(
    sbatch_log: Path, command: str, is_queued: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    profile = "profile: large\nextends: laptop\ndescription: the digits, on GPUs\nmachine: a100\n"
    Path("experiments/profiles/large.yaml").write_text(profile)
    long = ["--set", "backbone=resnet50", "image_size=224", "epochs=10000"]
    code = main([*command.split(), "5b", *long, "--cell=byol", "--profile=large", "--submit"])
    assert (code, sbatch_log.exists()) == (0 if is_queued else 2, is_queued)
    if not is_queued:
        assert "GPUS_PER_NODE=" in capsys.readouterr().err
        assert not list(Path("home").glob("jobs/*"))


@pytest.mark.parametrize(("options", "hides_gpus"), [([], False), (["--gpus-per-node=0"], True)])
def test_a_job_with_whole_nodes_uses_their_gpus_unless_it_asks_for_none(
    sbatch_log: Path, options: list[str], hides_gpus: bool
) -> None:
    assert main(["run", "5b", "--cell=byol", "--submit", "--sbatch=--exclusive", *options]) == 0
    assert ("--cpus-only" in json.loads(sbatch_log.read_text())[0]) == hides_gpus


@pytest.mark.parametrize(("cores", "warnings"), [("", 1), ("--cpus-per-gpu=12", 0), ("--exclusive", 0)])
def test_a_job_without_cores_is_pointed_out(
    sbatch_log: Path, cores: str, warnings: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["prepare", "digits", "--submit", f"--sbatch={cores}"]) == 0
    assert (len(capsys.readouterr().err.splitlines()), sbatch_log.exists()) == (warnings, True)


def test_an_array_is_submitted_and_status_misses_it(sbatch_log: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "5b", "--cell=byol", "--submit", "--jobs", "8"]) == 0
    assert "--array=1-8" in json.loads(sbatch_log.read_text())[0]
    assert "slurm-17_*.out" in capsys.readouterr().out
    for squeue, needs_submission in (("17", False), ("", True)):
        (sbatch_log.parent / "state").write_text(squeue)
        assert main(["status", "5b"]) == 0
        command, _, progress = capsys.readouterr().out.partition("\n")
        assert mentions(command, "harness run 5b")
        assert mentions(progress, "submit") == needs_submission
        assert main(["status"]) == 0
        assert mentions(capsys.readouterr().out, "queued") != needs_submission


def test_a_dry_run_needs_neither_slurm_nor_data(
    sbatch_log: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (sbatch_log.parent / "sbatch").unlink()
    monkeypatch.setenv("PATH", str(sbatch_log.parent))
    words = "run 5b --profile imagenet --submit --dry-run --gpus-per-node h100:8 --jobs 8 --sbatch=--cpus-per-gpu=12"
    assert main(words.split()) == 0
    *cost, command = capsys.readouterr().out.splitlines()
    assert {"sbatch", "--account=lab", "--gpus-per-node=h100:8", "--array=1-8"} < set(command.split())
    assert main(["plan", "5b", "--profile=imagenet", "--gpu=h100", "--gpus=64"]) == 0
    assert cost == capsys.readouterr().out.splitlines()
    assert not list(Path("home").glob("jobs/*"))


@pytest.mark.parametrize(
    "command",
    [
        "prepare cifar10 --download",
        "doctor 5b --profile imagenet",
        "smoke-test 5b --profile imagenet --gpus-per-node=8",
    ],
)
def test_every_command_that_submits_has_a_dry_run(
    command: str, sbatch_log: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    download = Mock()
    monkeypatch.setattr("harness.data.preparation.download.DownloadCommand", download)
    words = command.split()
    assert main([*words, "--submit", "--dry-run"]) == 0
    printed = capsys.readouterr().out.splitlines()[-1].split()
    assert {"sbatch", "--account=lab", *words} < set(printed)
    assert "--dry-run" not in printed
    assert (sbatch_log.exists(), download.called) == (False, False)


def test_a_dry_run_of_prepare_is_refused_without_submit(sbatch_log: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["prepare", "digits", "--dry-run"]) == 2
    assert mentions(capsys.readouterr().err, "--dry-run", "--submit")
    assert not list(sbatch_log.parents[1].rglob("manifest.json"))


@pytest.mark.usefixtures("sbatch_log")
@pytest.mark.parametrize(("option", "hours"), [("--qos=long", "82 to 160"), ("--cpus-per-task=48", "20 to 41")])
def test_the_estimate_counts_the_cores_of_the_job(option: str, hours: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "5b", "--profile=imagenet", "--submit", "--dry-run", "--nodes=16"]
    assert main([*words, f"--sbatch=--gres=gpu:h100:4 {option}"]) == 0
    printed = capsys.readouterr()
    assert hours in printed.out
    assert ("--cpus-per-gpu=12" in printed.err) == (hours != "20 to 41")


@pytest.mark.parametrize(
    ("options", "cores"),
    [
        ({"gpus": "16"}, 1),
        ({"gpus": "16", "cpus-per-gpu": "6"}, 6),
        ({"gpus": "16", "cpus-per-task": "48"}, None),
        ({"gpus-per-node": "4", "nodes": "2", "ntasks-per-node": "4", "cpus-per-task": "10"}, 10),
        ({"gpus-per-node": "4", "exclusive": ""}, None),
        ({"cpus-per-task": "4"}, None),
    ],
)
def test_the_cores_per_gpu_of_a_job(options: dict[str, str], cores: int | None) -> None:
    assert Job(options, {}, names_gpus=True, count=1).cores_per_gpu == cores


@pytest.mark.usefixtures("sbatch_log")
def test_the_time_of_an_array_omits_gpus_that_no_run_can_use(capsys: pytest.CaptureFixture[str]) -> None:
    """A run needs eight GPUs of one job, so a job with twelve GPUs is no faster than a job with eight."""
    hours = []
    for gpus in ("h100:8", "h100:12"):
        assert main(["run", "5b", "--profile=imagenet", "--submit", "--dry-run", "--jobs=4", "--gpus", gpus]) == 0
        (line,) = (line for line in capsys.readouterr().out.splitlines() if "x H100" in line)
        hours.append(line.partition(":")[2])
    assert hours[0] == hours[1]


@pytest.mark.parametrize(
    ("command", "site", "is_refused"),
    [
        ("run 5b --cell=byol --gpus-per-node=8", "", True),
        ("doctor 5b --cell=byol", "sbatch: --gres=gpu", True),
        ("run 5b --cell=byol --gpus-per-node=8", "launcher: apptainer exec x.sif", False),
        ("run 5b --cell=byol --gpus-per-node=8 --dry-run", "", False),
        ("run 5b --cell=byol --gpus-per-node=0", "sbatch: --gpus-per-node=8", False),
        ("doctor 5b --cell=byol", "sbatch: --gres=gpu:0", False),
        ("prepare digits --gpus-per-node=1", "", False),
    ],
)
def test_a_cpu_build_of_torch_is_not_sent_to_gpus(
    sbatch_log: Path,
    command: str,
    site: str,
    is_refused: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(torch.version, "cuda", None)
    Path("site.yaml").write_text(site or "{}")
    assert main([*command.split(), "--submit"]) == (2 if is_refused else 0)
    assert sbatch_log.exists() == (not is_refused and "--dry-run" not in command)
    if is_refused:
        assert mentions(capsys.readouterr().err, "HARNESS_TORCH=cuda make setup")
        assert not list(Path("home").glob("jobs/*"))


def test_an_array_is_refused_if_a_run_needs_more_gpus_than_one_job_has(
    sbatch_log: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_DEVICES", "4")
    assert (main(["run", "5b", "--cell=byol", "--submit", "--jobs=4", "--gpus=2"]), sbatch_log.exists()) == (2, False)
    assert mentions(capsys.readouterr().err, "HARNESS_DEVICES", 4, 2)


REDO = ["run", "5b", "--seeds=1", "--cell=byol", "--redo-changed"]
OTHER_CODE = "0" * 16


def finish_runs(encoder_code: str, evaluation_code: str) -> None:
    """Write the records of the two runs of REDO; a run without a code digest counts as current."""
    (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds
    write_run(read_site().store, cell_seed.encoder, code=encoder_code)
    write_run(read_site().store, cell_seed.evaluation, code=evaluation_code, results={TOP1: 90.0})


def read_states() -> dict[str, str]:
    runs = read_site().store
    return {record.kind: record.state for record in runs.read_all(runs.keys()).values()}


@pytest.fixture
def execute(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Skip the training and the report; return the mock that gets the plan in place of Ray."""
    mock = Mock(return_value=[])
    monkeypatch.setattr("harness.study.stages.execute_missing", mock)
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Mock(lines=[], tables={}))
    return mock


def test_a_job_repeats_only_the_runs_that_had_changed_at_submission(sbatch_log: Path, execute: Mock) -> None:
    finish_runs("", OTHER_CODE)
    assert main([*REDO, "--yes", "--submit"]) == 0
    arguments, _ = json.loads(sbatch_log.read_text())
    job = arguments[arguments.index("harness") + 1 :]
    assert main(job) == 0
    assert [run.kind for run in execute.call_args.args[0].missing] == ["linear"]

    finish_runs(OTHER_CODE, OTHER_CODE)  # the code changes again, and the job is requeued
    assert main(job) == 0
    assert read_states() == {"pretrain": "done", "linear": "done"}


@pytest.mark.usefixtures("sbatch_log", "execute")
@pytest.mark.parametrize(("restarts", "state"), [("0", "retired"), ("1", "done")])
def test_a_custom_job_script_redoes_runs_only_at_its_first_start(
    restarts: str, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SLURM_RESTART_COUNT", restarts)
    finish_runs(OTHER_CODE, OTHER_CODE)
    assert main([*REDO, "--yes"]) == 0
    assert read_states() == {"pretrain": state, "linear": state}


@pytest.mark.parametrize("options", [[], ["--yes", "--partition=mian"]], ids=["not confirmed", "refused by sbatch"])
def test_no_run_stays_retired_if_no_job_is_queued(sbatch_log: Path, options: list[str]) -> None:
    finish_runs(OTHER_CODE, OTHER_CODE)
    assert (main([*REDO, *options, "--submit"]), sbatch_log.exists()) == (2, False)
    assert read_states() == {"pretrain": "done", "linear": "done"}


@pytest.mark.usefixtures("execute")
def test_redoing_needs_no_job_if_no_code_has_changed(sbatch_log: Path) -> None:
    finish_runs("", "")
    assert (main([*REDO, "--yes", "--submit"]), sbatch_log.exists()) == (0, False)


@pytest.mark.usefixtures("sbatch_log")
@pytest.mark.parametrize("options", [[], ["--submit"]], ids=["local", "job"])
def test_a_dry_run_shows_what_would_be_redone(options: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    finish_runs(OTHER_CODE, "")
    assert main([*REDO, "--dry-run", *options]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert any(mentions(line, "pretrain", "linear", "hours") for line in lines)
    assert mentions(lines[-1], "sbatch") == bool(options)
    assert read_states() == {"pretrain": "done", "linear": "done"}


def test_an_incomplete_table_without_runs_is_printed_instead_of_submitted(
    sbatch_log: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert (main(["run", "table10", "--profile=imagenet", "--submit"]), sbatch_log.exists()) == (2, False)
    assert mentions(capsys.readouterr().out, "harness prepare")


def test_jobs_with_the_same_short_name_keep_their_own_names(sbatch_log: Path) -> None:
    names = []
    for values in ("0.9", "0.5", "0.9", "0.5"):
        assert main(["sweep", "byol", "--grid", f"tau={values}", "--submit"]) == 0
        arguments, _ = json.loads(sbatch_log.read_text())
        with open_job(Path(arguments[-1])) as job:
            (experiment,) = job.request.experiments
        assert experiment.grid == Study(experiment.name).experiments[0].grid == {"objective.tau_base": [float(values)]}
        names.append(experiment.name)
    assert names[:2] == names[2:]


def test_a_container_is_told_the_checkout(sbatch_log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_SITE", str(Path("site.yaml").resolve()))
    monkeypatch.delenv("HARNESS_ROOT", raising=False)
    monkeypatch.chdir(CHECKOUT / "docs")
    assert main(["prepare", "digits", "--submit"]) == 0
    assert json.loads(sbatch_log.read_text())[1]["HARNESS_ROOT"] == str(CHECKOUT)


def test_a_job_submits_no_job(sbatch_log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLURM_JOB_ID", "3")
    assert (main(["run", "5b", "--submit"]), sbatch_log.exists()) == (2, False)


def test_finished_work_needs_no_job(sbatch_log: Path, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_DATA", str(data))
    assert (main(["prepare", "digits", "--submit"]), sbatch_log.exists()) == (0, False)


@pytest.mark.parametrize(
    ("overrides", "uses_gpus", "expected", "gpus"),
    [
        ({"nodes": "2"}, True, SITE | {"nodes": "2"}, (16, None)),
        ({"gpus": "h100:3", "mem": "0"}, True, {"gpus": "h100:3", "mem": "0", "cpus-per-gpu": "12"}, (3, "h100")),
        ({}, False, {"nodes": "1", "cpus-per-task": "12", "mem": "48G"}, (None, None)),
        ({"gpus-per-node": "1"}, False, SITE | {"nodes": "1", "gpus-per-node": "1"}, (1, None)),
    ],
)
def test_options_never_contradict_each_other(
    overrides: dict[str, str], uses_gpus: bool, expected: dict[str, str], gpus: tuple[object, object]
) -> None:
    assert choose_options(SITE, overrides, uses_gpus) == expected
    assert (count_gpus(expected), find_gpu_type(expected)) == gpus


def test_make_takes_a_job_only_from_its_command_line() -> None:
    command = [*MAKE_DRY_RUN, "table5b", "SUBMIT=1", "NODES=2", "JOBS=8"]
    printed = subprocess.check_output(command, cwd=CHECKOUT, text=True, env={"PATH": os.defpath, "TIME": "%E"})
    assert shlex.split(printed)[-5:] == ["--submit", "--nodes", "2", "--jobs", "8"]
