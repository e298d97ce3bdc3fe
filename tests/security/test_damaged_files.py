"""Damage files of every format, and check that each file is either read or refused with a clear message.

The corpus is a fixed set of damaged files. Hypothesis adds thousands more, which are new each time with
`pytest --hypothesis-profile=search`.
"""

import contextlib
import gzip
import io
import json
import os
import random
import re
import resource
import shutil
import struct
import tarfile
import tempfile
import zipfile
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from PIL import Image

from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.reading import read_experiment
from harness.core.errors import UserError
from harness.data.preparation.convert import ImageConverter
from harness.data.preparation.prepare import prepare_custom_dataset
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.images import ALLOWED_FORMATS, encode_image
from harness.data.storage.source import check_source
from harness.data.storage.splits import read_image_list
from harness.specs.datasets import SYNTHETIC_SUFFIX, dataset_facts, find_reader
from harness.study.study import Study
from harness.tracking.results_file import ResultsFile, _digest, write_results_file
from tests.support import GOLDEN_FOLDER, copy_declarations
from tests.support.datasets import READ_FROM_FILES
from tests.support.imagenet_parquet import write_synthetic_parquet
from tests.support.recorded_runs import RECORDED
from tests.support.tiers import soak_except

Write = Read = Callable[[Path], object]

CHILD_BYTES = 4_000_000_000 + 100_000_000 * (os.cpu_count() or 1)  # libraries reserve memory for each core
FEW = 3  # how many images are read from each dataset; damaged images are tested separately


def prepared(name: str, folder: Path) -> None:
    """Read a dataset as `harness prepare` does, but encode only the first images."""
    facts = dataset_facts(name)
    source = find_reader(name).read(folder, facts)
    check_source(name, source, facts)
    converter = ImageConverter(name, source, facts, False, lambda _done, _total: None)
    for _ in converter.samples(source.splits["train"][:FEW]):
        pass


def picture(folder: Path) -> None:
    """Write one image in each of the accepted formats."""
    pixels = Image.fromarray(np.arange(1200, dtype=np.uint8).reshape(20, 20, 3))
    for form in ALLOWED_FORMATS:
        pixels.save(folder / f"image.{form}", form)


def encoded(folder: Path) -> None:
    for path in folder.iterdir():
        encode_image(path.read_bytes(), "jpeg")


def pack(folder: Path) -> None:
    with tarfile.open(folder / "set.tar", "w") as tar, zipfile.ZipFile(folder / "set.zip", "w") as zipped:
        for name in ("a.txt", "b/c.txt"):
            info = tarfile.TarInfo(f"set/{name}")
            info.size = 1000
            tar.addfile(info, io.BytesIO(bytes(1000)))
            zipped.writestr(f"set/{name}", bytes(1000), zipfile.ZIP_DEFLATED)
    (folder / "set.tar.gz").write_bytes(gzip.compress((folder / "set.tar").read_bytes(), mtime=0))


def shards(folder: Path) -> None:
    write_synthetic_parquet(folder, dataset_facts("imagenet-synthetic"))


def unpack(folder: Path) -> None:
    for archive in ("set.tar", "set.tar.gz", "set.zip"):
        find_or_unpack(folder, "set", archive, "the owner's page")
        shutil.rmtree(folder / "set")


def encoder(file: str, folder: Path) -> None:
    """Write a small encoder into the folder, in the format that the file name `file` implies."""
    import torch  # noqa: PLC0415  # slow to import, and few of these tests need it
    from safetensors.torch import save_file  # noqa: PLC0415

    from harness.models.resnet import ResNet  # noqa: PLC0415

    golden, path = GOLDEN_FOLDER / "checkpoints", folder / file
    if path.suffix == ".pkl":
        shutil.copy(golden / "byol_tiny_checkpoint.pkl", path)
    else:
        state = {name: tensor.contiguous() for name, tensor in ResNet("resnet_tiny").state_dict().items()}
        if path.suffix == ".pth":
            torch.save(state, path, _use_new_zipfile_serialization=file == "new.pth")
        else:
            save_file(state, path)


def imported(file: str, folder: Path) -> None:
    from harness.planning.site import Site  # noqa: PLC0415
    from harness.study.encoders.importing import import_encoder  # noqa: PLC0415  # imports torch

    with tempfile.TemporaryDirectory() as checkout:
        (Path(checkout) / "experiments" / "recipes").mkdir(parents=True)
        os.environ["HARNESS_ROOT"] = checkout
        site = Site(home=Path(checkout), data=folder, tracking_uri="")
        import_encoder(folder / file, "x", site.store, "unknown", lambda _: None)


def results(file: str, folder: Path) -> None:
    """Write a results file into the folder, and create a checkout that defines the table of these results."""
    known = ResultsFile(RECORDED)
    write_results_file(folder / file, known, expand_table("5b", "laptop", seeds=1).runs(), "c0ffee")
    os.environ["HARNESS_ROOT"] = str(folder.parent / "checkout")
    if not (folder.parent / "checkout").exists():
        copy_declarations(folder.parent / "checkout")


def reported(file: str, folder: Path) -> None:
    Study("5b", seeds=1, source=folder / file).report()


def own_folders(folder: Path) -> None:
    """Write one image for each split and each of two classes."""
    for number, split in enumerate(2 * ("train", "valid", "test")):
        path = folder / split / str(number % 2) / ("image.png" if number % 3 else "image.jpg")
        path.parent.mkdir(parents=True)
        Image.new("RGB", (20, 20), (40 * number, 0, 0)).save(path)


def own_parquet(folder: Path) -> None:
    """Write the images of `own_folders` to a parquet file for each split."""
    own_folders(folder)
    for split in list(folder.iterdir()):
        rows = [{"image": {"bytes": one.read_bytes()}, "label": one.parent.name} for one in sorted(split.glob("*/*"))]
        pq.write_table(pa.Table.from_pylist(rows), split.with_suffix(".parquet"))
        shutil.rmtree(split)


def prepared_own(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as data:
        prepare_custom_dataset(
            "mine", Path(data), lambda _: None, [str(one) for one in folder.glob("*.parquet")] or folder
        )


def image_list(folder: Path) -> None:
    (folder / "list.txt").write_text("0.JPEG\n2.JPEG\n")


def read_list(folder: Path) -> None:
    read_image_list(folder / "list.txt", [f"{number}.JPEG" for number in range(FEW)], np.arange(FEW))


def declared(folder: Path) -> None:
    (folder / "mine.yaml").write_text(
        "name: mine\nrecipe: byol_r50_300ep\nseeds: 2\ngrid: {objective.tau_base: [0.9, 0.99]}\n"
        "paired:\n  optimizer.base_lr: log:0.1:1:2\nset: {model.projector: [64, 32], model.predictor: [64, 32]}\n"
    )


def read_declared(folder: Path) -> None:
    expand_experiment(read_experiment(folder / "mine.yaml"), "laptop")


def write_dataset(name: str, folder: Path) -> None:
    find_reader(name).write_synthetic(folder, dataset_facts(name))


SETS = [f"{name}{SYNTHETIC_SUFFIX}" for name in READ_FROM_FILES]
RESULTS = ("forged.json", "results.json", "results.json.gz")
ENCODERS = ("byol.pkl", "new.pth", "old.pth", "ours.safetensors")
# For each kind of file: a function that writes valid files into a folder, a function that reads these files, and the
# number of times that the files are damaged and read.
KINDS: dict[str, list[tuple[Write, Read, int]]] = {
    "archives": [(pack, unpack, 750)],
    "images": [(picture, encoded, 1000)],
    "results": [(partial(results, file), partial(reported, file), 100) for file in RESULTS],
    "own": [(own_folders, prepared_own, 100), (own_parquet, prepared_own, 200)],
    "yaml": [(declared, read_declared, 300)],
    "lists": [(image_list, read_list, 300)],
    "datasets": [(partial(write_dataset, name), partial(prepared, name), 30) for name in SETS],
    "parquet": [(shards, partial(prepared, "imagenet-synthetic"), 100)],
    "encoders": [(partial(encoder, file), partial(imported, file), 50) for file in ENCODERS],
}


ODD_VALUES = [None, True, -1, 1 << 70, 1e300, "", "\x1b[2J\n", [], {}, [[]], {"not_finite": "nan"}]
ODD_BYTES = [b"\xff" * 4, b"\xff" * 8, b"\xff\xff\xff\x7f", b"\0" * 8, b"\x1b[2J\n", b"-1", b"1e999"]
# Damage that once caused a traceback or a crash: for each suffix of a file, bytes and what replaces them.
KNOWN_DAMAGE = {
    ".parquet": [
        (b"label", b"\x9fabel"),  # names of columns that are not UTF-8
        (b"bytes", b"\x9fytes"),
        (b"\x16\x04", b"\x16\x06"),  # a file of two rows that declares three
    ],
    ".yaml": [(b"0.1:1:2", b"0.1:1e999:2")],  # a range without an end
    ".mat": [
        (struct.pack("<II", 5, 8), struct.pack("<II", 5, 1)),  # an array without dimensions
        (b"labels\0\0", b"labels\0\0" + struct.pack("<II", 14, 0)),  # an array in the place of the numbers
    ],
}


def forge(content: bytes, draw: random.Random) -> bytes:
    """Return a results file in which one value is replaced by an unexpected one, but whose digest is correct."""
    document = json.loads(content)
    place = run = document["runs"][draw.choice(sorted(document["runs"]))]
    while True:
        name = draw.choice(sorted(place) if isinstance(place, dict) else range(len(place)))
        if not (isinstance(place[name], dict | list) and place[name] and draw.choice([False, True])):
            break
        place = place[name]
    place[name] = draw.choice(ODD_VALUES)
    run["digest"] = _digest(run)
    return json.dumps(document).encode()


def damage(path: Path, draw: random.Random) -> bytes:
    """Return the content of a file after one to three random parts were removed, repeated or overwritten."""
    content = path.read_bytes()
    if path.name == "forged.json":
        return forge(content, draw)
    for _ in range(draw.randint(1, 3)):
        start = draw.randint(0, len(content))
        end = start + draw.choice([0, 1, 2, 4, 8, 100, len(content)])
        noise = bytes(draw.randint(0, 255) for _ in range(draw.randint(0, 8)))
        content = content[:start] + draw.choice([noise, draw.choice(ODD_BYTES), content[start:end] * 2]) + content[end:]
    return content


def read_corpus(kinds: list[str], root: Path, share: float) -> tuple[Counter[str], set[bytes]]:
    """Read the fixed corpus; return the number of refused files of each kind, and the known damage that was refused.

    `share` is the size of the corpus, as a fraction of the numbers in KINDS.
    """
    refused = Counter[str]()
    known = set[bytes]()
    for kind in kinds:
        (root / kind).mkdir()
        for read, folder, files, examples in originals(kind, root / kind):
            for seed in range(round(share * examples)):
                path = files[seed % len(files)]
                refused[kind] += is_refused(read, folder, path, damage(path, random.Random(f"{folder.name} {seed}")))
            for path in files:
                content = path.read_bytes()
                for old, new in KNOWN_DAMAGE.get(path.suffix, ()):
                    if old in content and is_refused(read, folder, path, content.replace(old, new)):
                        known.add(new)
    return refused, known


def read_damaged(kind: str, root: Path, search: bool) -> int:
    """Write valid files of one kind, and read them many times, each time after damaging one file in a new way.

    Return how often a damaged file was refused.
    """
    return sum(_read_damaged(*one, search) for one in originals(kind, root))


def originals(kind: str, root: Path) -> Iterator[tuple[Read, Path, list[Path], int]]:
    """Write valid files of one kind; yield each reader with its folder, the files to damage, and how often to do so."""
    for number, (write, read, examples) in enumerate(KINDS[kind]):
        folder = root / str(number)
        folder.mkdir()
        write(folder)
        read(folder)
        # If several file names differ only in their digits, like those of images, only one of these files is damaged.
        alike = {re.sub(r"\d+", "", str(path)): path for path in sorted(folder.rglob("*")) if path.is_file()}
        yield read, folder, list(alike.values()), examples


def is_refused(read: Read, folder: Path, path: Path, content: bytes) -> bool:
    """Read a folder while one of its files has another content; return whether the user gets an error message."""
    whole = path.read_bytes()
    path.write_bytes(content)
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            read(folder)
    except UserError, MemoryError:
        return True
    finally:
        path.write_bytes(whole)
    return False


def _read_damaged(read: Read, folder: Path, files: list[Path], examples: int, search: bool) -> int:
    refused = 0
    unhurried = settings(deadline=None, suppress_health_check=list(HealthCheck))

    @settings(unhurried, max_examples=examples, derandomize=not search, database=None)
    @given(st.sampled_from(files), st.randoms(use_true_random=False))
    def attempt(path: Path, draw: random.Random) -> None:
        nonlocal refused
        refused += is_refused(read, folder, path, damage(path, draw))

    attempt()
    return refused


def call_in_child(work: Callable[..., Any], *arguments: Any) -> Any:
    """Return what `work` returns in a process with limited memory, because a damaged length can ask for all of it."""
    limit = (resource.RLIMIT_DATA, (CHILD_BYTES, CHILD_BYTES))
    with ProcessPoolExecutor(1, get_context("spawn"), resource.setrlimit, limit) as pool:
        return pool.submit(work, *arguments).result()


@pytest.mark.parametrize("share", soak_except([0.04, 0.1], 0.04))
def test_the_corpus_causes_no_traceback(share: float, tmp_path: Path) -> None:
    refused, known = call_in_child(read_corpus, list(KINDS), tmp_path, share)
    assert [kind for kind in KINDS if not refused[kind]] == [], "the damage was never noticed"
    assert known == {new for changes in KNOWN_DAMAGE.values() for _, new in changes}


@pytest.mark.soak
@pytest.mark.parametrize("kind", list(KINDS))
def test_damaged_files_cause_no_traceback(kind: str, tmp_path: Path) -> None:
    """Check that damaged files cause only errors with a message for the user, and never a traceback or a crash.

    The test fails if reading a damaged file ends the child process, or raises an error other than UserError or
    MemoryError.
    """
    search = not settings.default.derandomize
    assert call_in_child(read_damaged, kind, tmp_path, search) > 0, "the damage was never noticed"
