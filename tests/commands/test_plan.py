"""Test the text and the JSON of `harness plan` for one table and for several."""

import json
import re
import shlex
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.planning.cost import MachineSpeeds
from harness.planning.machines import GPU_MEMORY_KEY, NO_BFLOAT16_KEY, find_machine
from harness.planning.plan import make_plan
from harness.planning.site import Site
from harness.specs.run_key import to_json_value
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder
from tests.support import CHECKOUT
from tests.support.messages import mentions, raises_naming

IMAGENET = ("--profile", "imagenet")
IMAGENETTE = str(CHECKOUT / "experiments" / "accept_imagenette" / "experiment.yaml")


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give each test a separate HARNESS_HOME, and return the path."""
    monkeypatch.delenv("PROFILE", raising=False)
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    return tmp_path / "home"


@pytest.fixture
def finished_key(home: Path) -> str:
    """Write the record of Table 5b's first pretraining, which took 100 hours on an H100; return its key."""
    cell_seed = expand_table("5b", "imagenet").cell_seeds[0]
    record = Record(
        key=cell_seed.encoder_key,
        kind="pretrain",
        state="done",
        spec=to_json_value(cell_seed.encoder),
        commit="",
        environment={"device": "NVIDIA H100 80GB HBM3"},
        started_unix_s=1.0,
        cost={"worker_s": 360_000.0},
    )
    RunsFolder(home / "runs").write(record)
    return cell_seed.encoder_key


def printed(capsys: pytest.CaptureFixture[str], *arguments: str) -> list[str]:
    """Return the lines that `harness plan` prints."""
    assert main(["plan", *arguments]) == 0
    return capsys.readouterr().out.splitlines()


def told(capsys: pytest.CaptureFixture[str], *arguments: str) -> Any:
    """Return the parsed JSON of `harness plan`."""
    assert main(["plan", *arguments, "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def count_missing(lines: list[str]) -> int:
    """Return the number of lines that have a run key and the state `missing`."""
    return len(re.findall(r"[0-9a-f]{16} +missing", "\n".join(lines)))


def test_the_answer_comes_first_and_runs_are_listed_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    answer = printed(capsys, "5b", *IMAGENET, "--gpus", "64")
    assert len(answer) <= 10
    assert max(map(len, answer)) <= 100
    everything = printed(capsys, "5b", *IMAGENET, "--gpus", "64", "--runs", "--details")
    assert everything[: len(answer)] == answer
    assert count_missing(everything) == 48
    two = printed(capsys, "5b", "table5a", "5b", *IMAGENET)
    assert [line.split()[0] for line in two[-2:]] == ["5b", "5a"]
    assert two[-2].split()[1:5] == ["8", "48", "0", "48"]
    both = printed(capsys, "5b", "5a", *IMAGENET, "--runs")
    assert count_missing(both) == 72, "the two tables share 6 of their 78 runs"


def test_the_plan_says_that_checkpointing_allows_fewer_gpus(capsys: pytest.CaptureFixture[str]) -> None:
    for options in ([], ["--gpus", "4"]):
        assert main(["plan", "5b", "--cell", "byol", *IMAGENET, *options]) == 0
        assert mentions(capsys.readouterr().out, "checkpointing")


def test_the_numbers_of_the_json_add_up(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the costs of the tables add up to the total."""
    monkeypatch.setenv("HARNESS_DEVICES", "8")
    data = told(capsys, "5a", "5b", "8", "14a", *IMAGENET, "--gpus", "64")
    for unit in ("gpu_hours", "to_run"):
        assert sum(one[f"beyond_{unit}"] for one in data["tables"]) == pytest.approx(data[unit])
    assert sum(one["beyond_kept_bytes"] for one in data["tables"]) == data["disk"]["kept_bytes"]
    assert data["disk"]["kept_bytes"] < data["disk"]["peak_bytes"]
    assert sum(run["gpu_hours"] + run["compile_hours"] for run in data["runs"]) == pytest.approx(data["gpu_hours"])
    assert data["pretrainings"] + data["evaluations"] == len(data["runs"]) == data["done"] + data["to_run"]
    cluster = data["cluster"]
    assert cluster["runs"] == data["to_run"]
    assert cluster["busy_fraction"] == pytest.approx(data["gpu_hours"] / 64 / cluster["wall_hours"])


def test_the_plan_gives_runs_as_many_gpus_as_a_sweep(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a plan assigns the same number of GPUs to each run as a sweep, and refuses the same runs."""
    request = ("5b", *IMAGENET, "--gpu", "h100", "--gpus", "64", "--runs")
    data = told(capsys, *request)
    lines = printed(capsys, *request)
    pretrainings = [run for run in data["runs"] if run["kind"] == "pretrain"]
    assert {run["fits_on_gpus"] for run in pretrainings} == {8}
    assert all(40 < run["gpu_memory_gb"] < 80 for run in pretrainings)
    assert {data["cluster"]["gpus_of_runs"][run["key"]] for run in pretrainings} == {8}
    assert any(mentions(line, 8, 48) for line in lines[:10]), "8 GPUs for each of the 48 runs"
    assert any(mentions(line, pretrainings[0]["key"], 8, round(pretrainings[0]["gpu_memory_gb"])) for line in lines)
    monkeypatch.setenv("HARNESS_DEVICES", "16")
    asked = told(capsys, *request)["cluster"]["gpus_of_runs"]
    assert {asked[run["key"]] for run in pretrainings} == {16}
    monkeypatch.setenv("HARNESS_DEVICES", "1")
    assert any(mentions(note, "table5b:byol", 1, "80 GB") for note in told(capsys, *request)["notes"])


def test_the_setting_that_a_refusal_names_is_the_largest_that_fits(capsys: pytest.CaptureFixture[str]) -> None:
    request = ["plan", "5b", "--cell=byol", "--profile=imagenet", "--gpu=h100", "--gpus=2"]
    assert main(request) == 2
    ((setting, batch),) = re.findall(r"(schedule\.\w+)=(\d+)", capsys.readouterr().err)
    assert main([*request, "--set", f"{setting}={batch}"]) == 0
    assert main([*request, "--set", f"{setting}={2 * int(batch)}"]) == 2


# On two GPUs, `byol` does not fit in Table 8 but fits in RAFT's Table 1, and no cell of Table 1b fits.
PARTLY_FITTING = ("8", "1b", "raft1", *IMAGENET, "--seeds", "1")
TWO_A100 = ("--gpu", "a100", "--gpus", "2")


def test_the_printed_command_selects_exactly_the_runs_that_fit(capsys: pytest.CaptureFixture[str]) -> None:
    data = told(capsys, *PARTLY_FITTING, *TWO_A100)
    oversized = data["cluster"]["gpus_of_oversized_cells"].keys()
    fitting = {run["key"] for run in told(capsys, *PARTLY_FITTING)["runs"] if set(run["cells"]) - oversized}
    assert {"table8:byol", "table1b:byol_50x4"} <= oversized
    assert "tableraft1:byol" not in oversized
    assert {run["key"] for run in data["runs"]} == fitting

    assert any(line.endswith(data["command_for_rest"]) for line in printed(capsys, *PARTLY_FITTING, *TWO_A100))
    _, command, *words = shlex.split(data["command_for_rest"])
    assert command == "run"
    assert main([command, *words, "--dry-run", "--runs"]) == 0
    assert set(re.findall(r"([0-9a-f]{16}) +missing", capsys.readouterr().out)) == fitting
    rest = told(capsys, *words, *TWO_A100)
    assert (rest["gpu_hours"], rest["command_for_rest"]) == (data["gpu_hours"], None)


def test_a_cell_is_listed_with_the_fewest_gpus_that_it_fits_on(capsys: pytest.CaptureFixture[str]) -> None:
    request = ("9", "--cell", "byol_50x1,byol_50x2,byol_152x3", *IMAGENET, "--gpu", "a100")
    needs = told(capsys, *request, "--gpus", "4")["cluster"]["gpus_of_oversized_cells"]
    assert needs.keys() == {"table9:byol_50x2", "table9:byol_152x3"}
    lines = printed(capsys, *request, "--gpus", "4")
    for cell, need in needs.items():
        assert any(mentions(line, cell, f"{need} GPUs") for line in lines)
        assert cell in told(capsys, *request, "--gpus", str(need - 1))["cluster"]["gpus_of_oversized_cells"]
        assert cell not in told(capsys, *request, "--gpus", str(need))["cluster"]["gpus_of_oversized_cells"]


def test_the_printed_command_keeps_the_precision_of_the_plan(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    assert told(capsys, "8", *IMAGENET, *TWO_A100)["command_for_rest"].startswith("HARNESS_PRECISION=float16 ")


@pytest.mark.parametrize("cluster", [("--gpu", "h100"), TWO_A100])
def test_a_dry_run_takes_the_gpus_of_a_plan(capsys: pytest.CaptureFixture[str], cluster: tuple[str, ...]) -> None:
    lines = printed(capsys, "8", *IMAGENET, *cluster)
    assert main(["run", "8", *IMAGENET, "--dry-run", *cluster]) == 0
    assert capsys.readouterr().out.splitlines() == lines


def test_a_real_run_does_not_ignore_the_gpu_of_an_estimate(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "5b", "--gpu", "a100"]) == 2
    assert mentions(capsys.readouterr().err, "--gpu", "--dry-run")


def test_a_refused_run_or_job_names_the_option_that_runs_the_rest(capsys: pytest.CaptureFixture[str]) -> None:
    option = shlex.split(told(capsys, "8", *IMAGENET, *TWO_A100)["command_for_rest"])[-2:]
    with raises_naming(ConfigError, shlex.join(option)):
        Study("8", profile="imagenet").check(gpu="a100", gpus=2)
    job = ["run", "8", *IMAGENET, "--submit", "--dry-run", *TWO_A100]
    assert main(job) == 2
    refusal = capsys.readouterr()
    assert shlex.join(option) in refusal.err
    assert "sbatch" not in refusal.out
    assert main([*job, *option]) == 0
    assert "sbatch" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("gpu", "nodes", "names"),
    [
        ("v100", [{"CPU": 64.0, "GPU": 8.0, GPU_MEMORY_KEY: 32.0, NO_BFLOAT16_KEY: 8.0}] * 8, ["bfloat16"]),
        ("h100", [{"CPU": 64.0, "GPU": 2.0, GPU_MEMORY_KEY: 80.0}], ["92 GB", 2]),
    ],
)
def test_plan_and_sweep_refuse_alike(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    home: Path,
    gpu: str,
    nodes: list[dict[str, float]],
    names: list[object],
) -> None:
    """Check that plan and sweep give the same reason if runs cannot use the GPUs of a cluster."""
    pytest.importorskip("ray.tune")
    from harness.launch.ray_tune import sweep  # noqa: PLC0415  # imports Ray

    monkeypatch.setattr(sweep, "connect_to_ray", nullcontext)
    monkeypatch.setattr(sweep, "inspect_nodes", lambda *_: (dict(enumerate(nodes)), {}))
    monkeypatch.setattr(sweep, "list_nodes", lambda: dict(enumerate(nodes)))
    gpus = sum(int(node["GPU"]) for node in nodes)
    assert main(["plan", "5b", *IMAGENET, "--gpu", gpu, "--gpus", str(gpus)]) == 2
    refused = capsys.readouterr().err
    site = Site(home=home, data=home, tracking_uri="")
    plan = make_plan([expand_table("5b", "imagenet")], site.store, MachineSpeeds(find_machine(gpu, "here")))
    with raises_naming(ConfigError, *names) as error:
        sweep.execute_plan(plan, site, pytest.fail)
    assert str(error.value) in refused


@pytest.fixture
def bfloat16_cpu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cpuinfo").write_text("flags : fpu avx512_bf16 sse")
    monkeypatch.setattr("harness.planning.machines.CPU_INFO", tmp_path / "cpuinfo")


def test_bfloat16_is_cheap_only_on_a_cpu_that_has_it(request: pytest.FixtureRequest) -> None:
    """Check against the 7,397 steps of 3.5 s that were predicted from a short run on two cores."""

    def plan_hours(precision: str) -> float:
        study = Study(IMAGENETTE, set={"precision": precision})
        return study.plan(gpu="cpu").todo[0].cost.device_hours

    in_float32 = plan_hours("float32")
    assert plan_hours("bfloat16") == in_float32
    request.getfixturevalue("bfloat16_cpu")
    assert plan_hours("bfloat16") == pytest.approx(7397 * 3.5 * 2 / 3600, rel=0.05)
    assert plan_hours("float32") == in_float32


def test_float32_is_suggested_before_a_cpu_emulates_bfloat16(
    request: pytest.FixtureRequest, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.study.running.ensure_datasets", lambda plan, _: plan)
    monkeypatch.setattr("harness.study.running._execute_with_ray", Mock(side_effect=InterruptedError))

    def is_suggested() -> bool:
        with pytest.raises(InterruptedError):
            main(["run", IMAGENETTE])
        return "HARNESS_PRECISION=float32" in capsys.readouterr().out

    assert is_suggested()
    request.getfixturevalue("bfloat16_cpu")
    assert not is_suggested()


@pytest.mark.parametrize(
    ("target", "variable", "threads"),
    [
        (IMAGENETTE, "OMP_NUM_THREADS", ["4"]),
        (IMAGENETTE, "HARNESS_THREADS", []),
        ("5b", "OMP_NUM_THREADS", []),
    ],
    ids=["long runs", "the user's choice", "short runs"],
)
def test_more_threads_are_suggested_if_cores_would_idle_for_hours(
    target: str,
    variable: str,
    threads: list[str],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("harness.planning.estimate.usable_cores", lambda: 8)
    monkeypatch.setenv(variable, "1")
    assert main(["plan", target, "--gpu", "cpu"]) == 0
    assert re.findall(r"HARNESS_THREADS=(\d+)", capsys.readouterr().out) == threads


@pytest.mark.usefixtures("bfloat16_cpu")
def test_weeks_of_work_do_not_start_on_cpus_unless_the_user_asks_for_it(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, home: Path
) -> None:
    pytest.importorskip("ray.tune")
    from harness.launch.ray_tune import sweep  # noqa: PLC0415  # imports Ray

    monkeypatch.setattr("harness.study.running.ensure_datasets", lambda plan, _: plan)
    monkeypatch.setattr(sweep, "connect_to_ray", nullcontext)
    monkeypatch.setattr(sweep, "inspect_nodes", lambda *_: ({"login": {"CPU": 64}}, {}))
    monkeypatch.setattr(sweep, "list_nodes", lambda: {"login": {"CPU": 64}})
    monkeypatch.setattr(sweep, "write_specs", Mock(side_effect=ConfigError("would start")))
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)

    def read_refusal(*words: str) -> str:
        assert main(["run", *words, "--profile", "imagenet"]) == 2
        return capsys.readouterr().err

    assert mentions(read_refusal("5b"), "run 5b --profile imagenet --submit")
    assert "CUDA_VISIBLE_DEVICES" in read_refusal("5b", "--debug")
    monkeypatch.setenv("HARNESS_SBATCH", "--partition=gpu")
    assert "--gpus-per-node" in read_refusal("5b")
    assert "would start" in read_refusal(
        "byol", "--set", "dataset=cifar10", "image_size=32", "epochs=11", "batch_size=256"
    )
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert "would start" in read_refusal("5b")


def test_measured_hours_apply_to_the_same_machine_only(capsys: pytest.CaptureFixture[str], finished_key: str) -> None:
    """Check that the speed of a finished run is used to estimate similar runs, but only on the same kind of machine."""
    data = told(capsys, "5b", *IMAGENET, "--gpu", "h100")
    assert [(one["kind"], one["measured_runs"]) for one in data["speeds"]] == [("linear", 0), ("pretrain", 1)]
    again = [run["gpu_hours"] for run in data["runs"] if run["kind"] == "pretrain" and "table5b:byol" in run["cells"]]
    assert again == pytest.approx([100.0] * 3)
    assert [run["state"] for run in data["runs"] if run["key"] == finished_key] == ["done"]
    lines = printed(capsys, "5b", *IMAGENET, "--gpu", "h100")
    assert any(mentions(line, "H100", 1) for line in lines), "the time, which is based on one measured run"
    other = told(capsys, "5b", *IMAGENET, "--gpu", "a100")
    assert {one["measured_runs"] for one in other["speeds"]} == {0}
    assert {one["tflops"] for one in other["speeds"]} == {find_machine("a100", "here").assumed_tflops}


def test_a_finished_table_costs_nothing(capsys: pytest.CaptureFixture[str], home: Path) -> None:
    table_spec = expand_table("5b", "imagenet", 1, "byol")
    for key, spec in table_spec.runs().items():
        facts: Any = {"key": key, "kind": spec.kind, "spec": to_json_value(spec), "commit": "", "environment": {}}
        RunsFolder(home / "runs").write(Record(**facts, state="done", started_unix_s=1.0))
    request = ("5b", *IMAGENET, "--seeds", "1", "--cell", "byol", "--gpus", "1")
    data = told(capsys, *request)
    assert (data["to_run"], data["gpu_hours"], data["cluster"]["wall_hours"]) == (0, 0, 0)
    assert not any(mentions(line, "A100") for line in printed(capsys, *request)), "no time is predicted"


@pytest.mark.parametrize(("gpu", "profile"), [("rtx4090", "imagenet100"), ("h100", "imagenet-node")])
def test_runs_too_large_for_one_gpu_are_named_before_the_time_with_a_profile_that_fits(
    gpu: str, profile: str, capsys: pytest.CaptureFixture[str]
) -> None:
    request = ("byol", "simclr", "--seeds", "3", "--gpu", gpu)
    most = max(run["fits_on_gpus"] for run in told(capsys, *request, *IMAGENET)["runs"])
    before_the_time = "\n".join(printed(capsys, *request, *IMAGENET)).partition("hours")[0]
    assert mentions(before_the_time, "6 runs", f"{most} GPUs", f"--profile {profile}")

    assert main(["plan", *request, *IMAGENET, "--gpus", "1"]) == 2
    assert mentions(capsys.readouterr().err, f"--profile {profile}")
    assert told(capsys, *request, "--profile", profile, "--gpus", "1")["cluster"]["gpus_of_oversized_cells"] == {}
    assert told(capsys, *request, "--profile", profile)["fitting_profile"] is None


def test_no_profile_is_suggested_if_the_users_own_values_do_not_fit(capsys: pytest.CaptureFixture[str]) -> None:
    values = ("backbone=resnet50", "image_size=224", "batch_size=4096", "bn_batch_size=4096")
    assert told(capsys, "byol", *IMAGENET, "--gpu", "rtx4090", "--set", *values)["fitting_profile"] is None


def test_a_dataset_is_named_once_if_only_one_row_states_it(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    recipe = tmp_path / "mine.yaml"
    recipe.write_text("extends: byol\ndataset: digits\n", encoding="utf-8")
    assert main(["plan", str(recipe), "simclr"]) == 0
    (line,) = (line for line in capsys.readouterr().out.splitlines() if line.startswith("train:"))
    assert line.count("digits") == 1
