"""Check `harness prepare --download`, with torchvision and huggingface_hub, against a local server."""

import errno
import hashlib
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest
import torchvision

from harness.cli import main
from harness.data.preparation import download
from harness.data.readers import birdsnap, cars, pets
from harness.data.storage.dataset_names import is_downloadable
from harness.specs.datasets import dataset_facts, find_reader
from tests.support.datasets import READ_FROM_FILES
from tests.support.messages import mentions
from tests.support.parquet_copies import shrink_dataset, write_copy
from tests.support.programs.dataset_server import DatasetServer
from tests.support.programs.slurm import FakeSlurm
from tests.support.small_disk import mount_small_disk
from tests.support.tiers import soak_except

Captured = pytest.CaptureFixture[str]
IN_TORCHVISION = [
    *("aircraft", "cifar10", "cifar100", "dtd", "flowers", "food101", "imagenette", "pets"),
    *("places365", "places365-small", "voc2007", "voc2007-boxes", "voc2012"),
]
# the two files of a dataset from its owner, and of one from Hugging Face
FILES = {
    "pets": ("images.tar.gz", "annotations.tar.gz"),
    "cars": ("test-00000-of-00001.parquet", "train-00000-of-00001.parquet"),
}


@pytest.fixture(scope="module")
def published(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with small archives in the layout of Pets, and with parquet files in `data`."""
    folder = write_copy(tmp_path_factory.mktemp("published"), {"train": 25, "test": 10})
    pets.write_synthetic(folder, dataset_facts("pets-synthetic"))
    for part in ("images", "annotations"):
        shutil.make_archive(str(folder / part), "gztar", folder / "oxford-iiit-pet", part)
    return folder


def read_shards(folder: Path) -> dict[str, bytes]:
    return {f"data/{file}": (folder / "data" / file).read_bytes() for file in FILES["cars"]}


@pytest.fixture
def server(published: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DatasetServer]:
    """Take the place of all owners and of Hugging Face, but serve only Pets and Cars."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with DatasetServer() as server:
        for name in READ_FROM_FILES:
            if hasattr(find_reader(name), "OWNER_FILES"):
                monkeypatch.setattr(find_reader(name), "OWNER_FILES", {f"{server.url}/{name}.tar": ""})
        server.files |= {f"/{file}": (published / file).read_bytes() for file in FILES["pets"]}
        pets.OWNER_FILES = {server.url + path: hashlib.md5(one).hexdigest() for path, one in server.files.items()}
        server.add_repository(*cars.HUB_COPY, read_shards(published) | {"train.py": b"", "../test.tar": b""})
        template = server.url + "/{repo_id}/resolve/{revision}/{filename}"
        hub = {"ENDPOINT": server.url, "HUGGINGFACE_CO_URL_TEMPLATE": template, "HF_HUB_OFFLINE": False}
        for constant, value in hub.items():  # the library has already read its environment variables
            monkeypatch.setattr(f"huggingface_hub.constants.{constant}", value)
        monkeypatch.setattr("huggingface_hub.file_download.time", SimpleNamespace(**vars(time) | {"sleep": id}))
        for name in FILES:
            shrink_dataset(name, monkeypatch)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    yield from mount_small_disk(tmp_path / "data", 8)


def read_complaint(capsys: Captured) -> str:
    """Return the only line of the error output that is not a progress bar."""
    (line,) = [line for line in capsys.readouterr().err.splitlines() if line.strip() and "B/s" not in line]
    return line


def test_files_and_checksums_are_those_of_torchvision() -> None:
    code = "".join(file.read_text() for file in Path(torchvision.datasets.__file__).parent.glob("*.py"))
    names = [*IN_TORCHVISION, "caltech101"] if "caltech-101.zip" in code else IN_TORCHVISION
    for name in names:
        for url, md5 in vars(find_reader(name))["OWNER_FILES"].items():
            folder, _, file = url.removeprefix("https://thor").rpartition("/")
            assert f"{folder}/" in code
            assert f'{file}"' in code
            assert md5 in code or name == "aircraft"


def test_hints_offer_a_download_only_if_there_is_an_address() -> None:
    assert all(map(is_downloadable, ["flowers", "cars", "pets-256px"]))
    assert not any(map(is_downloadable, ["imagenet", "imagenet100", "digits", "pets-synthetic", "mine"]))


def test_one_command_prepares_what_a_table_can_get(server: DatasetServer, tmp_path: Path, capsys: Captured) -> None:
    server.add_repository(*birdsnap.HUB_COPY, {"train.parquet": b"damaged", "test.parquet": b"damaged"})
    assert main(["prepare", "table3", "--download"]) == 1
    lines = capsys.readouterr().out.splitlines()
    size_of_cars, size_of_pets, start_of_cars = [line for line in lines if line.startswith(("cars:", "pets:"))][:3]
    assert mentions(size_of_cars, "mteb/StanfordCars")
    assert mentions(size_of_pets, "127.0.0.1")
    assert mentions(start_of_cars, "cars")
    summary, *left = lines[-12:]
    assert mentions(summary, 2, 13)
    assert mentions(left, "`harness prepare imagenet --source FOLDER`")
    assert {file.read_bytes() for file in (tmp_path / "data/.downloads").glob("[!.]*/*/[!.]*")} == {b"damaged"}
    assert not server.asked.keys() & {"train.py", "test.tar"}
    assert [dataset_facts(name).split_id.partition("-")[0] for name in FILES] == ["balanced", "copy"]
    server.asked.clear()
    assert main(["prepare", *FILES, "--check"]) == main(["prepare", *FILES, "--download"]) == 0
    assert not server.asked


def test_a_copy_replaces_a_dead_owner_but_no_mirror(server: DatasetServer, published: Path) -> None:
    server.add_repository(*pets.HUB_COPY, read_shards(published))
    assert main(["prepare", "pets", "--download", f"{server.url}/mistyped"]) == 2
    server.faults["images.tar.gz"] = "page"
    assert main(["prepare", "pets", "--download"]) == 0
    assert dataset_facts("pets").split_id.startswith("copy-")


@pytest.mark.parametrize(
    ("dataset", "fault", "sign"),
    [
        ("pets", "changed", "MD5"),
        ("pets", "dropped", "{size}"),
        ("pets", "page", "/annotations.tar.gz"),
        ("pets", "gone", "404"),
        ("pets", "silent", "timed out"),
        ("pets", "endless", "too large"),
        ("cars", "changed", "SHA-256"),
        ("cars", "dropped", "closed connection"),
        pytest.param("cars", "page", "SHA-256", marks=pytest.mark.soak),
        pytest.param("cars", "gone", "404", marks=pytest.mark.soak),
    ],
)
def test_a_wrong_download_is_refused(
    server: DatasetServer, dataset: str, fault: str, sign: str, tmp_path: Path, capsys: Captured
) -> None:
    (whole, faulty), command = FILES[dataset], ["prepare", dataset, "--download", server.url]
    server.faults[faulty] = fault
    with pytest.MonkeyPatch.context() as patch:
        if fault == "silent":
            patch.setattr(download, "SILENT_SERVER_S", 2.0)
        assert main(command) == 2
    assert mentions(read_complaint(capsys), sign.format(size=len(server.files["/annotations.tar.gz"])))
    assert not (tmp_path / "data" / dataset).exists()
    assert not list((tmp_path / "data").rglob(faulty))
    has_begun = dataset == "cars" or fault not in ("page", "gone")
    server.faults = {whole: "changed"} if has_begun else {}  # fetching the complete file again would fail
    assert main(command) == main(["prepare", dataset, "--check"]) == 0


@pytest.mark.parametrize(
    ("dataset", "is_foreseen"), soak_except(product(FILES, [True, False]), ("pets", True), ("cars", False))
)
@pytest.mark.usefixtures("server")
def test_a_full_disk_ends_a_download_in_one_sentence(
    dataset: str, is_foreseen: bool, small_disk: Path, monkeypatch: pytest.MonkeyPatch, capsys: Captured
) -> None:
    """Check a disk that is too small, and one that seems large enough, as it does under a quota."""
    empty = shutil.disk_usage(small_disk)
    (small_disk / "ballast").write_bytes(bytes(empty.free - 24_000))
    if not is_foreseen:
        monkeypatch.setattr(shutil, "disk_usage", lambda _: empty)
    assert main(["prepare", dataset, "--download"]) == 2
    complaint = read_complaint(capsys)
    assert download.SPACE_REMEDY in complaint
    assert (os.strerror(errno.ENOSPC) in complaint) != is_foreseen
    assert not (small_disk / dataset).exists()
    (small_disk / "ballast").unlink()
    assert main(["prepare", dataset, "--download"]) == 0


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        ("pets --download file:///etc/passwd", "http://"),
        ("pets --download https://me:hunter2@example.org/file", "https://"),
        ("imagenet --download", "harness prepare imagenet --source FOLDER"),
        ("pest --download", "pets"),
        ("pets cars --source .", "pets, cars"),
        ("--download", "`harness prepare`"),
    ],
)
def test_a_wrong_command_asks_no_server(server: DatasetServer, arguments: str, name: str, capsys: Captured) -> None:
    assert main(["prepare", *arguments.split()]) == 2
    assert mentions(complaint := read_complaint(capsys), name)
    assert "hunter2" not in complaint
    assert not server.asked


def test_a_submitted_job_needs_no_network(
    server: DatasetServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slurm = FakeSlurm(tmp_path / "slurm")
    for name, value in {"PATH": f"{slurm.folder}:{os.defpath}", "RAY_ADDRESS": "", "SLURM_JOB_ID": ""}.items():
        monkeypatch.setenv(name, value)
    assert main(["prepare", "imagenet", "flowers", "--download", "--submit"]) == 2
    assert main(["prepare", *FILES, "--download", "--submit"]) == 0
    assert not list((tmp_path / "data").glob("[!.]*")), "the login node converts nothing"
    server.asked.clear()
    job, _ = json.loads((slurm.folder / "queued").read_text())
    assert main(job[job.index("harness") + 1 :]) == main(["prepare", *FILES, "--check"]) == 0
    assert not server.asked


@pytest.mark.soak
def test_hf_endpoint_names_a_mirror(server: DatasetServer, tmp_path: Path) -> None:
    """Check the command with nothing patched, on a copy with all 196 classes of Cars."""
    rows = iter(range(1000))
    copy = write_copy(tmp_path / "copy", {"train": 392, "test": 10}, to_label=lambda _: next(rows) % 196)
    server.add_repository(*cars.HUB_COPY, read_shards(copy))
    environment = os.environ | {"HF_ENDPOINT": server.url, "HF_HUB_OFFLINE": "0"}
    subprocess.run([sys.executable, "-m", "harness", "prepare", "cars", "--download"], env=environment, check=True)
    assert len(json.loads((tmp_path / "data/cars/manifest.json").read_text())["classes"]) == 196
