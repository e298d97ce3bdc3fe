"""Test what `harness doctor` finds without asking a node; tests/end_to_end/test_doctor.py has real nodes."""

import json
import os
import shutil
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.cli import main
from harness.launch.doctor import checks

Doctor = Callable[..., tuple[int, list[dict[str, str]]]]


def replace_nodes(monkeypatch: pytest.MonkeyPatch, program: str) -> None:
    monkeypatch.setattr(checks, "NODES_COMMAND", (sys.executable, "-S", "-c", program))


@pytest.fixture
def doctor(outside_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Doctor:
    """Return a function that gives the exit code of the command, and its findings that are not `ok`."""
    monkeypatch.setenv("HARNESS_DATA", str(outside_checkout / "data"))
    replace_nodes(monkeypatch, "")

    def run(*words: str) -> tuple[int, list[dict[str, str]]]:
        code = main(["doctor", *words, "--seeds", "1", "--json"])
        problems = [finding for finding in json.loads(capsys.readouterr().out) if finding["state"] != "ok"]
        assert all(problem["remedy"] for problem in problems)
        return code, problems

    return run


@pytest.fixture
def hang() -> Iterator[Callable[..., object]]:
    ended = threading.Event()
    yield lambda *_, **__: ended.wait()
    ended.set()


def test_data_without_which_nothing_starts_is_a_failure(doctor: Doctor) -> None:
    code, (problem,) = doctor("5b", "--cell", "byol", "--profile", "cifar10")
    assert (code, problem["state"], problem["check"]) == (1, "fail", "data")
    assert "harness prepare cifar10" in problem["remedy"]


def test_data_that_only_some_cells_need_is_a_warning(doctor: Doctor) -> None:
    code, (problem,) = doctor("byol_r50_300ep", "--grid", "data.dataset=digits,cifar100")
    assert (code, problem["state"]) == (0, "warn")
    assert "harness prepare cifar100" in problem["remedy"]


def test_a_full_disk(doctor: Doctor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1000))
    code, (problem,) = doctor("5b")
    assert (code, problem["check"], problem["where"]) == (1, "storage", "HARNESS_HOME")


def test_a_closed_port_of_mlflow_is_a_warning_without_the_password(
    doctor: Doctor, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        uri = f"http://user:secret@127.0.0.1:{server.getsockname()[1]}/mlflow"
        monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
        assert doctor("5b") == (0, [])
    code, (problem,) = doctor("5b")
    assert (code, problem["check"]) == (0, "mlflow")
    assert "secret" not in str(problem)


def test_a_database_server_in_place_of_mlflow_is_a_warning(doctor: Doctor, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        monkeypatch.setenv("MLFLOW_TRACKING_URI", f"postgresql://127.0.0.1:{server.getsockname()[1]}/mlflow")
        code, (problem,) = doctor("5b")
    assert (code, problem["check"]) == (0, "mlflow")


def test_checks_of_nodes_that_crash_give_a_line_without_passwords(
    doctor: Doctor, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_nodes(monkeypatch, "raise OSError('lost https://user:secret@head/')")
    code, (problem,) = doctor("5b")
    assert (code, problem["check"]) == (1, "ray")
    assert "lost https://***@head/" in problem["found"]


def test_a_ray_that_hangs_gives_a_line(doctor: Doctor, monkeypatch: pytest.MonkeyPatch) -> None:
    replace_nodes(monkeypatch, "import signal; signal.pause()")
    monkeypatch.setattr(checks, "SILENCE_LIMIT_S", 0.0)
    monkeypatch.setattr(checks, "EXIT_LIMIT_S", 0.0)
    code, (problem,) = doctor("5b")
    assert (code, problem["check"]) == (1, "ray")


def test_hanging_storage_during_planning_is_reported(
    doctor: Doctor, hang: Callable[..., object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.study.stages.plan_runs", hang)
    monkeypatch.setattr(checks, "WORKER_LIMIT_S", 0.0)
    code, (problem,) = doctor("5b")
    assert (code, problem["where"]) == (1, "HARNESS_HOME")


@pytest.mark.usefixtures("outside_checkout")
def test_a_file_system_that_hangs_from_the_start_gives_a_line(
    hang: Callable[..., object], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "statvfs", hang)
    monkeypatch.setattr(checks, "STORAGE_LIMIT_S", 0.0)
    assert main(["doctor", "5b"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "HARNESS_HOME" in line
