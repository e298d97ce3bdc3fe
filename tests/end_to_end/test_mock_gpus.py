"""Run commands with the mock CUDA runtime (tests/support/mock_cuda), and compare the results with CPU runs."""

import json
import socket
import subprocess
from pathlib import Path

import pytest
import torch

from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.launch.native_output import NCCL_TIMEOUT
from harness.tracking.records import Record, RunsFolder, read_spec
from tests.support.checkout import Checkout
from tests.support.foreign_encoders import write_timm_folder
from tests.support.gpu import check_against_cpu, read_losses
from tests.support.messages import mentions
from tests.support.mock_cuda import MODELS, describe_gpus
from tests.support.processes import Child
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.yaml_files import edit_yaml

pytestmark = [pytest.mark.ray, pytest.mark.timeout(2400)]
TABLE = ("table5b", "--seeds", "1")


def prepare_jpeg_table(folder: Path, pause_s: float = 0.0) -> Checkout:
    """Return a checkout whose table has one pretraining run on a folder of JPEGs, and its linear evaluation."""
    settings = {"data.dataset": "mine", "schedule.batch_size": 1024, "schedule.bn_batch_size": 1024}
    checkout = Checkout(folder, epochs=2, cells={"byol": settings}, pause_s=pause_s)
    with edit_yaml(checkout.root / "experiments" / "tables" / "table5b.yaml") as table:
        table["cells"][0]["evaluate"] = {"data.dataset": "mine"}
    for number in range(240):
        picture = generate_picture(number % 3, number)
        write_file(checkout.elsewhere / "images" / f"class{number % 3}" / f"{number}.jpg", encode_jpeg(picture))
    succeed(checkout, "prepare", "mine", "--imagefolder", "images")
    return checkout


def set_precision(checkout: Checkout, precision: str) -> None:
    with edit_yaml(checkout.root / "experiments" / "profiles" / "laptop.yaml") as profile:
        profile["precision"] = precision


def make_bfloat16_checkout(folder: Path) -> Checkout:
    """Return a checkout whose profile has the precision of the profiles for GPUs."""
    checkout = Checkout(folder, epochs=1, cells={"byol": {}})
    set_precision(checkout, "bfloat16")
    return checkout


def succeed(checkout: Checkout, *words: str, **variables: str) -> str:
    """Execute a command, check its exit code, and return what it has printed."""
    done = checkout.harness(*words, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def read_records(home: Path) -> dict[str, Record]:
    """Return the records of the pretraining and evaluation runs by kind; there is one run of each kind."""
    runs = RunsFolder(home / "runs")
    records = filter(None, map(runs.read, runs.keys()))
    return {record.kind: record for record in records if record.kind in ("pretrain", "linear", "knn")}


def compute_on_cpu(checkout: Checkout, *words: str, **variables: str) -> RunsFolder:
    home = checkout.home.with_name("cpu")
    variables |= {"HARNESS_HOME": str(home), "HARNESS_DATA": str(checkout.home / "data"), "CUDA_VISIBLE_DEVICES": ""}
    succeed(checkout, *words, "--debug", **variables)
    return RunsFolder(home / "runs")


def describe_machines(records: dict[str, Record]) -> dict[str, tuple[str, int]]:
    return {kind: (record.environment["device"], record.environment["world"]) for kind, record in records.items()}


def crash_after_first_checkpoint(checkout: Checkout) -> None:
    """Let rank 0 read an invalid address once, inside the training loop, and end the pauses before steps.

    A signal from outside could arrive while the thread is deep in the compiler, where a traceback is cut off.
    """
    fault = f"""\
        import ctypes, pathlib
        has_saved = any(pathlib.Path('{checkout.home}').glob('runs/*/*/checkpoints/checkpoint-*.pt'))
        hurry = pathlib.Path('{checkout.root}/hurry')
        if self._is_rank0 and has_saved and not hurry.exists():
            hurry.touch()
            ctypes.c_int.from_address(0).value
"""
    checkout.plant("training/loop.py", "        task = self.task\n", fault)


@pytest.mark.parametrize(
    ("precision", "compiles", "within"),
    [
        pytest.param("bfloat16", True, 3e-3, id="as in the paper's tables"),
        pytest.param("float32", False, 1e-4, id="float32", marks=pytest.mark.soak),
    ],
)
def test_a_table_from_jpegs_on_two_gpus_survives_a_crash(
    precision: str, compiles: bool, within: float, mock_cuda: Path, tmp_path: Path
) -> None:
    checkout = prepare_jpeg_table(tmp_path, pause_s=5.0)
    set_precision(checkout, precision)
    variables = describe_gpus(mock_cuda) | {"HARNESS_DEVICES": "2", "HARNESS_COMPILE": str(int(compiles))}
    crash_after_first_checkpoint(checkout)  # the other rank then waits in a collective
    done = checkout.harness("run", *TABLE, **variables)
    printed = done.stdout + done.stderr
    assert done.returncode == 0, printed
    found = read_records(checkout.home)
    log = checkout.home / "runs" / found["pretrain"].key / "run.log"
    assert mentions(printed, socket.gethostname(), "Segmentation fault", log)
    assert mentions(log.read_text(), "Segmentation fault", "loop.py"), "faulthandler's traceback"
    assert not list(log.parent.glob("output-*"))

    assert describe_machines(found) == {"pretrain": (MODELS["h100"].name, 2), "linear": (MODELS["h100"].name, 1)}
    assert (log.parent / "attempt-2").exists()
    on_cpu = compute_on_cpu(checkout, "run", *TABLE)
    runs = RunsFolder(checkout.home / "runs")
    for record in found.values():
        assert (read_spec(runs, record.key).precision, record.environment["compiled"]) == (precision, compiles)
        assert len(read_losses(on_cpu, record.key)) > 1
        check_against_cpu(record.key, runs, on_cpu, within)


@pytest.mark.soak
def test_a_run_that_spans_two_gpu_models_is_compiled(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    checkout.change("planning/gpus.py", "COMPILED_FROM_MINUTES = 2", "COMPILED_FROM_MINUTES = 0")
    variables = describe_gpus(mock_cuda) | {"HARNESS_DEVICES": "2", "MOCK_SECOND_GPU_NAME": "NVIDIA H100 PCIe"}
    printed = succeed(checkout, "run", *TABLE, **variables)
    environment = read_records(checkout.home)["pretrain"].environment
    assert (environment["world"], environment["compiled"]) == (2, True), printed


def plant_once(checkout: Checkout, marker: Path, fault: str) -> None:
    """Let rank 1 create the file `marker` and execute a line of code, before the third step of the first attempt."""
    lines = [
        "if self.done == 2 and self._ranks.plan.rank == 1 and 'attempt-1' in str(self._checkpoints.folder):",
        f"    open('{marker}', 'w').close()",
        f"    {fault}",
    ]
    checkout.plant("training/loop.py", "        task = self.task\n", "".join(f"        {line}\n" for line in lines))


@pytest.mark.soak
def test_a_gpu_that_begins_to_compute_nan_changes_no_result(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    marker = tmp_path / "nan"
    plant_once(checkout, marker, "pass")
    variables = describe_gpus(mock_cuda) | {"HARNESS_DEVICES": "2", "MOCK_GPU_NAN": str(marker)}
    with Child(
        **checkout.command("run", *TABLE, **variables), stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as driver:
        # the first failure follows the divergence, and the second comes before the next attempt begins
        driver.until(
            lambda: any(log.read_text().count("attempt failed") == 2 for log in checkout.home.glob("runs/*/run.log"))
        )
        marker.unlink()
        printed, _ = driver.communicate()
    assert driver.returncode == 0, printed
    assert sum(mentions(line, socket.gethostname(), "cuda:1") for line in printed.splitlines()) == 2, printed
    runs = RunsFolder(checkout.home / "runs")
    key = read_records(checkout.home)["pretrain"].key
    assert runs.attempt_folder(key).name == "attempt-2"
    check_against_cpu(key, runs, compute_on_cpu(checkout, "run", *TABLE))


@pytest.mark.soak
@pytest.mark.skipif(torch.__version__ >= "2.16", reason="on the mock, this torch's timeout does not end the hang")
def test_a_hanging_rank_leaves_a_timeout_and_a_flight_record(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    marker = tmp_path / "hang"
    plant_once(checkout, marker, f"time.sleep(5); __import__('os').unlink('{marker}'); time.sleep(3600)")
    checkout.change("execution/context.py", "silent_rank_s: float = 900.0", "silent_rank_s: float = 60.0")
    variables = {"HARNESS_DEVICES": "2", "MOCK_NCCL_HANG": str(marker), "TORCH_NCCL_WAIT_TIMEOUT_DUMP_MILSEC": "3000"}
    printed = succeed(checkout, "run", *TABLE, **describe_gpus(mock_cuda), **variables)
    folder = checkout.home / "runs" / read_records(checkout.home)["pretrain"].key
    assert any("[rank 0] " in line for line in printed.splitlines() if NCCL_TIMEOUT.search(line)), printed
    assert sorted(file.name for file in folder.glob("nccl_trace_*")) == ["nccl_trace_rank_0", "nccl_trace_rank_1"]


@pytest.mark.soak
def test_a_hang_in_the_setup_of_nccl_is_retried_and_leaves_the_stack_of_each_rank(
    mock_cuda: Path, tmp_path: Path
) -> None:
    """The time limit is 0 once both ranks hang, so that a slow start is never taken for a hang."""
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    hung = tmp_path / "hung"
    hung.mkdir()
    checkout.change("launch/ray_tune/watchdog.py", "POLL_INTERVAL_S = 60.0", "POLL_INTERVAL_S = 1.0")
    limit = f"(0 if len(list(Path('{hung}').glob('*'))) == 2 else 1e9)"
    checkout.change("launch/ray_tune/watchdog.py", ">= START_TIMEOUT_S", f">= {limit}")
    checkout.plant(
        "launch/ray_tune/searcher.py",
        '            trial.error = f"the run hung',
        f"            import os; os.rename('{hung}', '{hung}.')\n",
    )
    variables = describe_gpus(mock_cuda) | {"HARNESS_DEVICES": "2", "MOCK_NCCL_SETUP_HANG": str(hung)}
    printed = succeed(checkout, "run", *TABLE, **variables)
    log = checkout.home / "runs" / read_records(checkout.home)["pretrain"].key / "run.log"
    assert mentions(printed, socket.gethostname(), log)
    frames = [line for line in log.read_text().splitlines() if "_join_workers" in line]
    assert [frame.partition("]")[0] for frame in frames] == ["[rank 0", "[rank 1"]


@pytest.mark.soak
def test_a_command_stops_if_the_setup_of_nccl_hangs_in_the_test_too(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    hung = tmp_path / "hung"
    hung.mkdir()
    checkout.change("launch/ray_tune/watchdog.py", "POLL_INTERVAL_S = 60.0", "POLL_INTERVAL_S = 1.0")
    limit = f"(0 if len(list(Path('{hung}').glob('*'))) == 2 else 1e9)"
    checkout.change("launch/ray_tune/watchdog.py", ">= START_TIMEOUT_S", f">= {limit}")
    shorten = '    __import__("harness.launch.doctor.workers").launch.doctor.workers.WORKER_LIMIT_S = 20.0\n'
    checkout.plant("launch/doctor/network.py", "    speeds, failures = ask_workers(calls", shorten)
    variables = describe_gpus(mock_cuda) | {"HARNESS_DEVICES": "2", "MOCK_NCCL_SETUP_HANG": str(hung)}
    stopped = checkout.harness("run", *TABLE, **variables)
    assert stopped.returncode == 2
    assert mentions(stopped.stderr, socket.gethostname(), "make doctor", "NCCL_SOCKET_IFNAME")


@pytest.mark.soak
def test_the_doctor_checks_gpus_loader_and_nccl(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = prepare_jpeg_table(tmp_path)
    findings = json.loads(succeed(checkout, "doctor", *TABLE, "--json", **describe_gpus(mock_cuda)))
    states = {finding["check"]: finding["state"] for finding in findings}
    assert (states["gpus"], states["network"]) == ("ok", "ok")
    assert "loader" in states


@pytest.mark.soak
def test_an_older_cudnn_fails_the_doctor_and_the_start_of_a_command(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    variables = describe_gpus(mock_cuda, count=1) | {"MOCK_CUDNN_MINOR": "1"}
    findings = json.loads(checkout.harness("doctor", *TABLE, "--json", **variables).stdout)
    (failure,) = (finding for finding in findings if finding["state"] == "fail")
    assert mentions(failure["remedy"], "LD_LIBRARY_PATH")
    refused = checkout.harness("run", *TABLE, **variables)
    assert refused.returncode == 2
    assert mentions(refused.stderr, failure["found"], failure["remedy"])
    assert not list(checkout.home.glob("runs/*/run.log"))


@pytest.mark.soak
def test_a_smoke_test_in_bfloat16(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = make_bfloat16_checkout(tmp_path)
    succeed(checkout, "smoke-test", *TABLE, **describe_gpus(mock_cuda, count=1))
    found = read_records(checkout.home / "smoke-test")
    assert describe_machines(found) == {"pretrain": (MODELS["h100"].name, 1), "linear": (MODELS["h100"].name, 1)}
    assert {(record.state, record.spec["precision"]) for record in found.values()} == {("done", "bfloat16")}


@pytest.mark.soak
def test_a_custom_method_with_a_timm_backbone_compiled_in_float16(mock_cuda: Path, tmp_path: Path) -> None:
    """Check the advice for a T4, which has no bfloat16; the CPU's run is not compiled."""
    checkout = make_bfloat16_checkout(tmp_path)
    write_timm_folder(checkout.elsewhere / "model", "vit")
    sweep = ["sweep", "byol_r50_300ep", "--method", str(EXAMPLE_METHODS["moco"]), "--evaluate", "knn_imagenet"]
    sweep += ["--set", "model.weights=model", "--name", "mine"]
    sweep += ["--set", "schedule.batch_size=256", "--set", "schedule.bn_batch_size=256"]
    t4 = describe_gpus(mock_cuda, "t4", count=1)
    refused = checkout.harness("run", *TABLE, "--debug", **t4)
    assert refused.returncode == 2
    assert "HARNESS_PRECISION=float16" in refused.stderr

    succeed(checkout, *sweep, "--debug", HARNESS_PRECISION="float16", HARNESS_COMPILE="1", **t4)
    found = read_records(checkout.home)
    assert describe_machines(found) == {"pretrain": (MODELS["t4"].name, 1), "knn": (MODELS["t4"].name, 1)}
    on_cpu = compute_on_cpu(checkout, *sweep, HARNESS_PRECISION="float16")
    for record in found.values():
        assert record.spec["precision"] == "float16"
        check_against_cpu(record.key, RunsFolder(checkout.home / "runs"), on_cpu, within=0.02)
