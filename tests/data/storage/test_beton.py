"""Test that our reader and FFCV read the written samples from .beton files, and that damaged files are detected."""

import io
import re
import struct
import zlib
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from harness.core.errors import DataError
from harness.data.storage.beton import (
    HEADER_DTYPE,
    SAMPLE_DTYPE,
    SAMPLES_OFFSET,
    Beton,
    BetonWriter,
    DamagedDatasetError,
    Sample,
    write_beton,
)
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except


def samples(count: int, largest: int, targets: bool = True, seed: int = 0) -> list[Sample]:
    """Return samples with random sizes and bytes; every third sample has no target."""
    rng = np.random.default_rng(seed)
    return [
        Sample(
            image=rng.bytes(int(rng.integers(1, largest))),
            target=rng.bytes(int(rng.integers(0, 40))) if targets and number % 3 else b"",
            label=number % 7 - 1,
            index=3 * number + 1,
            height=int(rng.integers(1, 3000)),
            width=int(rng.integers(1, 3000)),
        )
        for number in range(count)
    ]


@settings(max_examples=30, deadline=None)
@given(seed=st.integers(0, 10**6), count=st.integers(1, 40), largest=st.integers(2, 3000), targets=st.booleans())
def test_samples_are_read_back(
    tmp_path_factory: pytest.TempPathFactory, seed: int, count: int, largest: int, targets: bool
) -> None:
    path = tmp_path_factory.mktemp("beton") / "a.beton"
    wanted = samples(count, largest, targets, seed)
    write_beton(path, "jpeg", wanted, count)
    beton = Beton(path)
    assert (len(beton), beton.encoding, beton.has_targets) == (count, "jpeg", any(one.target for one in wanted))
    for position, one in enumerate(wanted):
        assert beton.image_bytes(position).tobytes() == one.image
        assert beton.target(position) == one.target
        stored = (beton.labels, beton.indices, beton.heights, beton.widths)
        assert [int(each[position]) for each in stored] == [one.label, one.index, one.height, one.width]


def test_changed_images_are_named(tmp_path: Path) -> None:
    """Check that reading damaged images always raises an error, which names exactly these images."""
    path = tmp_path / "a.beton"
    wanted = samples(30, 500, targets=True)
    write_beton(path, "jpeg", wanted, 30)
    whole = bytearray(path.read_bytes())
    beton = Beton(path)
    beton.verify(np.arange(30))
    for position in (3, 17):
        whole[beton.starts[position] + len(wanted[position].image) - 1] ^= 4
    path.write_bytes(whole)
    damaged = Beton(path)
    named = ", ".join(str(wanted[position].index) for position in (3, 17))
    damaged.verify(np.array([0, 1, 2, 4]))
    for _ in range(2):
        with raises_naming(DamagedDatasetError, path, named) as raised:
            damaged.verify(np.arange(30))
        assert len(re.findall(r"\d+", raised.value.problem.replace(str(path), ""))) == 2


def test_raw_images_are_returned_as_pixels(tmp_path: Path) -> None:
    """Check that raw images are returned as pixels in the requested order, even if an image is requested twice."""
    images = np.random.default_rng(0).integers(0, 256, (150, 5, 7, 3), dtype=np.uint8)
    made = (Sample(image.tobytes(), b"", 0, number, 5, 7) for number, image in enumerate(images))
    write_beton(tmp_path / "a.beton", "rgb", made, 150)
    order = np.array([149, 0, 3, 3])
    np.testing.assert_array_equal(Beton(tmp_path / "a.beton").pixels(order), images[order])


def test_no_sample_crosses_the_end_of_a_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that no sample crosses the end of a page, since FFCV reads one page for each sample."""
    monkeypatch.setattr("harness.data.storage.beton.PAGE_BYTES", 4096)
    wanted = samples(300, 2000)
    write_beton(tmp_path / "a.beton", "jpeg", wanted, 300)
    beton = Beton(tmp_path / "a.beton")
    ends = beton.starts + [len(one.image) + len(one.target) for one in wanted]
    np.testing.assert_array_equal(beton.starts // 4096, (ends - 1) // 4096)
    assert [beton.image_bytes(position).tobytes() for position in range(300)] == [one.image for one in wanted]


def test_a_sample_larger_than_a_page_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.data.storage.beton.PAGE_BYTES", 4096)
    with raises_naming(DataError, 5, 4097, 4096):
        write_beton(tmp_path / "a.beton", "jpeg", [Sample(bytes(4000), bytes(97), 0, 5, 1, 1)], 1)


def test_a_file_may_have_fewer_samples_than_announced(tmp_path: Path) -> None:
    """Check that a file can get fewer samples than planned, since damaged images are skipped, but at least one."""
    write_beton(tmp_path / "a.beton", "jpeg", samples(7, 50), 9)
    assert len(Beton(tmp_path / "a.beton")) == 7
    with raises_naming(DataError, tmp_path / "b.beton"):
        write_beton(tmp_path / "b.beton", "jpeg", [], 3)


def test_samples_can_be_written_in_any_order(tmp_path: Path) -> None:
    wanted = samples(30, 50)
    shuffled = [wanted[place] for place in np.random.default_rng(1).permutation(30)]
    write_beton(tmp_path / "a.beton", "jpeg", shuffled, 30)
    beton = Beton(tmp_path / "a.beton")
    assert beton.indices.tolist() == [one.index for one in wanted]
    assert [beton.image_bytes(place).tobytes() for place in range(30)] == [one.image for one in wanted]
    assert [beton.target(place) for place in range(30)] == [one.target for one in wanted]


@pytest.mark.slow
@pytest.mark.ffcv
@pytest.mark.parametrize("in_pages", soak_except([False, True], True))
def test_ffcv_reads_our_files(in_pages: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that FFCV's own loader can read our files, both as a memory map and page by page.

    FFCV runs in a separate process, because its loader changes numba's types for all code that its process compiles.
    """
    monkeypatch.setattr("harness.data.storage.beton.PAGE_BYTES", 1 << 21)
    path = tmp_path / "a.beton"
    wanted = list(samples(60, 200_000))
    write_beton(path, "jpeg", wanted, 60)
    assert path.stat().st_size > 2 << 21
    sizes = [(len(one.image), len(one.target)) for one in wanted]
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        found = pool.submit(stock, path, in_pages, sizes).result()
    assert found == [(one.image, one.target, one.label, one.index, one.height, one.width) for one in wanted]


def stock(path: Path, in_pages: bool, sizes: list[tuple[int, int]]) -> list[tuple[object, ...]]:
    """Return the samples that FFCV reads, without their padding; FFCV does not report the real sizes."""
    from ffcv.fields.decoders import BytesDecoder, IntDecoder  # noqa: PLC0415 - not installed everywhere
    from ffcv.loader import Loader, OrderOption  # noqa: PLC0415

    loader = Loader(
        str(path),
        batch_size=10,
        num_workers=1,
        os_cache=not in_pages,
        order=OrderOption.SEQUENTIAL,
        pipelines={
            **{name: [BytesDecoder()] for name in ("jpeg", "target")},
            **{name: [IntDecoder()] for name in ("label", "index", "height", "width")},
            "image": None,
        },
    )
    found: list[tuple[object, ...]] = []
    for image, target, *numbers in loader:
        for row in range(len(image)):
            image_size, target_size = sizes[len(found)]
            content = image[row][:image_size].tobytes(), target[row][:target_size].tobytes()
            found.append((*content, *(int(each[row][0]) for each in numbers)))
    return found


@pytest.mark.slow
@pytest.mark.ffcv
@pytest.mark.parametrize("encoding", soak_except(["jpeg", "rgb"], "jpeg"))
def test_ffcvs_image_decoder_reads_our_files(encoding: str, tmp_path: Path) -> None:
    """Compare the centre crops of `CenterCropRGBImageDecoder` with Pillow's pixels, for wide and tall images."""
    written, expected = [], []
    for number, (height, width) in enumerate([(32, 48), (64, 32), (32, 32)]):
        coarse = np.random.default_rng(number).integers(0, 256, (4, 4, 3), np.uint8)
        jpeg = io.BytesIO()
        Image.fromarray(coarse).resize((width, height)).save(jpeg, "JPEG", subsampling=0)
        pixels = np.asarray(Image.open(jpeg))
        stored = jpeg.getvalue() if encoding == "jpeg" else pixels.tobytes()
        written.append(Sample(stored, b"mask" * number, 7 + number, number, height, width))
        top, left = (height - 32) // 2, (width - 32) // 2
        expected.append(pixels[top : top + 32, left : left + 32])
    write_beton(tmp_path / "a.beton", encoding, written, 3)
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        labels, crops = pool.submit(read_centre_crops, tmp_path / "a.beton", encoding).result()
    assert labels.flatten().tolist() == [7, 8, 9]
    np.testing.assert_allclose(crops.astype(int), np.stack(expected), atol=4)  # FFCV uses a faster, coarser IDCT


def read_centre_crops(path: Path, encoding: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the labels and the central 32 x 32 pixels of all images, read as in docs/data.md."""
    from ffcv import Loader  # noqa: PLC0415 - not installed everywhere
    from ffcv.fields.decoders import CenterCropRGBImageDecoder, IntDecoder  # noqa: PLC0415

    unused = dict.fromkeys([encoding, "target", "index", "height", "width"])
    pipelines = {"label": [IntDecoder()], "image": [CenterCropRGBImageDecoder((32, 32), 1.0)], **unused}
    ((labels, images),) = Loader(str(path), batch_size=64, num_workers=1, drop_last=False, pipelines=pipelines)
    return labels, images


Damage = Callable[[Path], None]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return a file of five raw images of 2 x 3 pixels, two of them with targets."""
    path = tmp_path / "digits" / "test.beton"
    path.parent.mkdir()
    images = np.arange(5 * 18, dtype=np.uint8).reshape(5, 18)
    made = [Sample(image.tobytes(), b"ab" * (n % 2), n, 10 + n, 2, 3) for n, image in enumerate(images)]
    write_beton(path, "rgb", made, 5)
    return path


def overwrite(offset: int, *words: int) -> Damage:
    """Return a function that writes 8-byte integers at `offset`."""

    def damage(path: Path) -> None:
        with path.open("r+b") as out:
            out.seek(offset)
            out.write(struct.pack(f"<{len(words)}Q", *words))

    return damage


def byte(offset: int, value: int) -> Damage:
    """Return a function that changes one byte."""

    def damage(path: Path) -> None:
        content = bytearray(path.read_bytes())
        content[offset] = value
        path.write_bytes(content)

    return damage


def truncate(size: int) -> Damage:
    """Return a function that truncates a file to `size` bytes, or by -`size` bytes if `size` is negative."""

    def damage(path: Path) -> None:
        path.write_bytes(path.read_bytes()[:size])

    return damage


LAST = SAMPLES_OFFSET + 4 * SAMPLE_DTYPE.itemsize  # the position of the last entry in the file's table of samples
DATA = SAMPLES_OFFSET + 5 * SAMPLE_DTYPE.itemsize


def overlap(start: int) -> Damage:
    """Return a function that moves the last image to `start`, so that all offsets in the file still agree."""

    def damage(path: Path) -> None:
        table = int(np.frombuffer(path.read_bytes(), HEADER_DTYPE, 1)["table"][0])
        overwrite(LAST, start)(path)
        overwrite(table + 4 * 24 + 8, start)(path)

    return damage


def refuse(file: Path, damage: Damage, *names: object) -> BaseException:
    """Return the error for a damaged file, which must give a remedy, and restore the file."""
    Beton(file)
    whole = file.read_bytes()
    damage(file)
    with raises_naming(DataError, file, "harness prepare digits", *names) as raised:
        Beton(file)
    file.write_bytes(whole)
    return raised.value


@pytest.mark.parametrize(
    ("damage", "kind", "names"),
    [
        (truncate(0), DataError, ["empty file"]),
        (truncate(10), DamagedDatasetError, [10]),
        (truncate(4000), DamagedDatasetError, [4000]),
        (truncate(SAMPLES_OFFSET + 70), DamagedDatasetError, [SAMPLES_OFFSET + 70]),
        (byte(0, 9), DataError, [9]),
        (byte(2, 3), DataError, ["rgb", "target", "label"]),
        (byte(2, 0), DataError, []),
        (byte(HEADER_DTYPE.itemsize, 5), DataError, ["rgb"]),
        (byte(HEADER_DTYPE.itemsize + 1, ord("x")), DataError, ["xgb"]),
        (overwrite(LAST + 48, 0), DamagedDatasetError, ["height", 0]),
        (overwrite(LAST + 56, 70_000), DamagedDatasetError, ["width", 70_000]),
    ],
)
def test_damaged_files_are_refused(file: Path, damage: Damage, kind: type, names: list[object]) -> None:
    """Check damaged files and those of other versions; without an error, FFCV would read arbitrary memory."""
    assert type(refuse(file, damage, *names)) is kind


def test_each_fault_of_the_layout_has_its_own_error(file: Path) -> None:
    faults = {
        "incomplete allocation table": [truncate(-24), truncate(-1), overwrite(16, 1 << 40)],
        "no samples": [overwrite(8, 0)],
        "allocation table of other samples": [overwrite(LAST, 3), overwrite(LAST + 8, 17)],
        "size of another shape": [overwrite(LAST + 48, 3)],
        "overlapping images": [overlap(DATA - 1), overlap(DATA + 1), overlap(0)],
        "changed label": [overwrite(LAST + 32, 1)],
    }
    errors = {(fault, str(refuse(file, damage))) for fault, damages in faults.items() for damage in damages}
    assert len(errors) == len({message for _, message in errors}) == len(faults)


def fingerprint(path: Path, encoding: str, image: bytes, target: bytes = b"") -> int:
    with BetonWriter(path, encoding, 1) as writer:
        writer.add(Sample(image, target, 0, 0, 1, 3))
    return int(Beton(path).fingerprints(np.arange(1))[0])


def test_a_target_does_not_hide_an_image(tmp_path: Path) -> None:
    assert fingerprint(tmp_path / "a", "jpeg", b"image") == fingerprint(tmp_path / "b", "jpeg", b"image", b"mask")


def test_raw_images_with_one_checksum_are_told_apart(tmp_path: Path) -> None:
    one, other = b"plumless.", b"buckeroo."
    assert zlib.crc32(one) == zlib.crc32(other)
    assert fingerprint(tmp_path / "a", "rgb", one) != fingerprint(tmp_path / "b", "rgb", other)
