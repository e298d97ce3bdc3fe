"""Test the checks of a node by `harness doctor` with faults and hardware that this machine does not have."""

import errno
import os
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

pytest.importorskip("ray")

from ray.exceptions import RayTaskError

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.core.text import format_bytes
from harness.data.augmentation.random_params import crop_flip_view
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.execution.run_dataset import LocalCopies
from harness.launch.doctor.check_result import CheckResult
from harness.launch.doctor.loader import LoaderSpeed, Reading, check_loader, judge_loader, prepare_cold_read
from harness.launch.doctor.network import NetworkSpeed, judge_network
from harness.launch.doctor.nodes import check_compiler, check_ray
from harness.launch.doctor.scratch import check_scratch, try_scratch
from harness.launch.doctor.storage import create_probe, try_leases, try_writing
from harness.launch.doctor.workers import Worker, merge_nodes
from harness.planning.machines import find_machine
from harness.planning.plan import Plan
from harness.planning.site import Site
from tests.support.messages import mentions, raises_naming


def test_a_node_with_a_folder_of_its_own_is_noticed(tmp_path: Path) -> None:
    try_writing(create_probe(tmp_path))
    with pytest.raises(ConfigError):
        try_writing(tmp_path)  # this folder lacks the file that the driver has written


@pytest.mark.parametrize(
    ("operation", "faulty"),
    [
        pytest.param("link", Mock(side_effect=OSError(errno.EPERM, "not permitted")), id="no links"),
        pytest.param("link", shutil.copy, id="links replace"),
        pytest.param("rename", lambda _, target: shutil.rmtree(target), id="folders replace"),
    ],
)
def test_storage_that_could_give_a_run_to_two_processes_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, operation: str, faulty: object
) -> None:
    probe = create_probe(tmp_path)
    try_leases(probe)
    monkeypatch.setattr(os, operation, faulty)
    with pytest.raises(ConfigError) as raised:
        try_leases(probe)
    assert mentions(raised.value, "not permitted") == isinstance(faulty, Mock)


@pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="macOS lacks posix_fadvise")
def test_the_file_leaves_the_page_cache_before_the_loader_is_timed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare_dataset("pets-synthetic", tmp_path, lambda _: None)
    dataset = open_dataset("pets-synthetic", tmp_path)
    reading = Reading(dataset.beton_path("train"), dataset.positions("train"), [(crop_flip_view((0.1, 1), 0.5), 8)], 1)
    monkeypatch.setattr(os, "posix_fadvise", advise := Mock(wraps=os.posix_fadvise))
    prepare_cold_read(reading)
    assert advise.call_args.args[1:] == (0, 0, os.POSIX_FADV_DONTNEED), "nothing may be read ahead after this"


@pytest.mark.parametrize(
    ("cold", "warm", "has_scratch", "state", "remedy"),
    [
        (2100, 3000, False, "ok", ""),
        (400, 3000, False, "warn", "HARNESS_SCRATCH"),
        (400, 3000, True, "ok", ""),
        (400, 500, True, "warn", "16"),
    ],
)
def test_a_slow_loader_is_blamed_on_storage_or_cores(
    cold: float, warm: float, has_scratch: bool, state: str, remedy: str
) -> None:
    result = judge_loader(LoaderSpeed(cold, warm, ""), needed=2000, threads=4, has_scratch=has_scratch)
    assert result.state == state
    assert remedy in result.remedy


@pytest.mark.parametrize(("machine", "state"), [("cpu", "ok"), ("h100", "warn")])
def test_only_a_profile_for_gpus_is_advised_to_use_more_cores(
    machine: str, state: str, plan_tables: Callable[..., Plan], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare_dataset("places365-synthetic", tmp_path, lambda _: None)
    plan = plan_tables(expand_table("13", "laptop"))
    plan = replace(plan, speeds=replace(plan.speeds, machine=find_machine(machine, "here")))
    worker = Worker("node1", gpu=0, threads=8, actor=None)
    speed = LoaderSpeed(cold=300, warm=400, gpu_name="NVIDIA H100 80GB HBM3")
    monkeypatch.setattr("harness.launch.doctor.loader.ask_workers", lambda *_: ({worker: speed}, []))
    (result,) = check_loader([worker], plan, Site(home=tmp_path, data=tmp_path, tracking_uri=""), copying_hosts=())
    assert result.state == state, result
    assert mentions(result.found, 400)


@pytest.mark.parametrize(
    ("gb_s", "transport", "nodes", "state"),
    [(40.0, "IB", 2, "ok"), (3.0, "IB", 2, "warn"), (12.0, "Socket", 2, "warn"), (3.0, "Socket", 1, "ok")],
)
def test_one_slow_gpu_decides_about_the_network(gb_s: float, transport: str, nodes: int, state: str) -> None:
    speeds = [NetworkSpeed(45.0, "IB"), NetworkSpeed(gb_s, transport)]
    assert judge_network(speeds, nodes, on_gpus=True).state == state


def test_a_host_that_ray_has_given_up_is_named_unless_it_is_back(monkeypatch: pytest.MonkeyPatch) -> None:
    states = [("rebooted1", False), ("rebooted1", True), ("frozen1", False)]
    monkeypatch.setattr("ray.nodes", lambda: [{"NodeManagerHostname": host, "Alive": alive} for host, alive in states])
    monkeypatch.setattr("ray.cluster_resources", lambda: {"CPU": 8.0})
    result = check_ray()
    assert (result.state, "frozen1" in result.found, "rebooted1" in result.found) == ("warn", True, False)


def test_one_faulty_node_stands_out_among_many() -> None:
    healthy = [CheckResult("ok", "gpus", f"node{number // 8}", "H100") for number in range(56)]
    faulty = [CheckResult("fail", "gpus", "node7", "no driver", "install one")] * 8
    many, one = merge_nodes(healthy + faulty)
    assert mentions(many.where, "node0", 6)
    assert one.where == "node7"


@pytest.fixture
def worker(monkeypatch: pytest.MonkeyPatch) -> Worker:
    """Return a worker with a GPU, whose calls run in this process."""

    def get(call: Callable[[], object]) -> object:
        try:
            return call()
        except ConfigError as error:
            raise RayTaskError("task", "", error) from None

    monkeypatch.setattr("ray.wait", lambda calls, **_: (calls, []))
    monkeypatch.setattr("ray.get", get)
    return Worker("node1", gpu=0, threads=8, actor=SimpleNamespace(call=SimpleNamespace(remote=lambda call: call)))


@pytest.mark.parametrize(
    ("compiler", "missing", "profile", "state"),
    [("", "C compiler", "imagenet", "fail"), ("cc", "headers", "laptop", "warn")],
)
def test_a_node_that_cannot_compile_is_named_unless_compilation_is_off(
    compiler: str,
    missing: str,
    profile: str,
    state: str,
    worker: Worker,
    plan_tables: Callable[..., Plan],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plan = plan_tables(expand_table("5b", profile, seeds=1))
    site = Site(home=tmp_path, data=tmp_path, tracking_uri="")
    if compiler:
        monkeypatch.setenv("CC", compiler)
    else:
        monkeypatch.delenv("CC", raising=False)
        monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sysconfig.get_path", lambda *_, **__: str(tmp_path))
    (result,) = check_compiler([worker], plan, site)
    assert (result.state, result.where) == (state, "node1")
    assert mentions(result.found, missing)
    assert check_compiler([worker], plan, replace(site, compiles=False)) == []


@pytest.mark.parametrize("file_system", ["tmpfs", "lustre", "nfs4"])
def test_scratch_that_is_no_local_disk_does_not_hide_slow_storage(
    file_system: str,
    worker: Worker,
    plan_tables: Callable[..., Plan],
    data: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("harness.launch.doctor.scratch.name_file_system", lambda _: file_system)
    site = Site(home=tmp_path, data=data, tracking_uri="", scratch=str(tmp_path))
    (result,), copying_hosts = check_scratch([worker], plan_tables(expand_table("5b", "laptop", seeds=1)), site)
    assert (result.state, copying_hosts) == ("warn", set())
    assert mentions(result.found, file_system)


@pytest.mark.skipif(not Path("/dev/shm").is_dir(), reason="needs a second file system")
def test_scratch_needs_another_disk_with_room_for_the_copies_that_it_lacks(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.launch.doctor.scratch.name_file_system", lambda _: "ext4")
    with raises_naming(ConfigError, "HARNESS_DATA"):
        try_scratch(tmp_path, data, ["digits"])

    digits = open_dataset("digits", data)
    train_bytes = digits.beton_path("train").stat().st_size
    with tempfile.TemporaryDirectory(dir="/dev/shm") as disk:
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=0, free=train_bytes))
        with raises_naming(ConfigError, format_bytes(train_bytes)):
            try_scratch(Path(disk), data, ["digits", "imagenet"])
        LocalCopies(digits.manifest, Path(disk), Mock(stopping=lambda: False)).nearest(digits.beton_path("train"))
        try_scratch(Path(disk), data, ["digits", "imagenet"])
