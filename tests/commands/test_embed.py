"""Test `harness embed` and `encoder.embed` on folders: the vectors, the files, bad images and interruptions."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, BinaryIO

import numpy as np
import pandas as pd
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import Tensor

import harness
from harness.cli import main
from harness.core.atomic_write import write_durably
from harness.core.errors import ConfigError, DataError
from harness.core.lease import hold_lease
from harness.data.raw_files.custom_images import show_image
from harness.evaluation import embedding, folder_embedding
from harness.evaluation.embedding import Embedder
from harness.evaluation.embedding_file import WRITERS, Embeddings
from harness.evaluation.folder_embedding import FolderEmbedding
from harness.models.encoder import Encoder
from tests.support.checkout import Checkout, checkout_with_golden_home
from tests.support.foreign_encoders import IMAGE_SIZE, TIMM_MODELS, write_timm_folder
from tests.support.processes import Child

CELL, KEY = "table5b:byol", "7dca3ae631a2603c"
NAMES = ["a.png", *(f"deep/er/{number}.png" for number in range(8)), "z.png"]
# the command, which waits for a signal after it has saved its second part
WAITING_COMMAND = """
import pathlib, sys, threading, signal
from harness.cli import main
from harness.evaluation import folder_embedding

def write_and_wait(path, write, write_durably=folder_embedding.write_durably):
    write_durably(path, write)
    if path.name.startswith("part-1-"):
        pathlib.Path("waiting").touch()
        while True:
            threading.Event().wait(0.1)

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore Ctrl-C
folder_embedding.IMAGES_PER_PART, folder_embedding.write_durably = 4, write_and_wait
sys.exit(main(sys.argv[1:]))
"""


class MeanColour(Encoder):
    """An encoder whose features are the mean of each colour, times a weight."""

    features = 3

    def __init__(self, weight: float = 1.0, on_forward: Callable[[], object] = lambda: None) -> None:
        super().__init__()
        self.weight, self.on_forward = torch.nn.Parameter(torch.tensor(weight)), on_forward

    def forward(self, x: Tensor) -> Tensor:
        self.on_forward()
        return self.weight * x.mean((2, 3))


def draw_pixels(seed: int, height: int = IMAGE_SIZE, width: int = IMAGE_SIZE + 10) -> np.ndarray:
    return np.random.default_rng(seed).integers(0, 256, (height, width, 3), np.uint8)


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    """Return a home with one trained encoder; the working folder has `photos`, whose ten images make three parts."""
    made = checkout_with_golden_home(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(made.root))
    monkeypatch.setenv("HARNESS_HOME", str(made.home))
    monkeypatch.chdir(made.elsewhere)
    monkeypatch.setattr(folder_embedding, "IMAGES_PER_PART", 4)
    Path("photos/deep/er").mkdir(parents=True)
    for seed, name in enumerate(NAMES):
        Image.fromarray(draw_pixels(seed)).save(f"photos/{name}")
    return made


def embed(encoder: str, out: str, *options: str) -> int:
    return main(["embed", encoder, "photos", "--out", out, "--device", "cpu", *options])


def read_npz(path: str) -> tuple[list[str], Tensor, dict[str, Any]]:
    with np.load(path) as arrays:
        return arrays["names"].tolist(), torch.from_numpy(arrays["vectors"]), json.loads(arrays["description"].item())


def write_folder(network: Encoder, out: str, key: str = KEY, size: int = 8) -> list[str]:
    """Embed `photos` with a network, and return what was said."""
    said: list[str] = []
    FolderEmbedding(Embedder(network, key, size), Path("photos"), Path(out), said.append).write(NAMES, "mine")
    return said


def interrupt_before_the_file(network: Encoder, monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave all parts of `out.npz`, but not the file itself."""

    def write_only_parts(path: Path, write: Callable[[BinaryIO], object]) -> None:
        if not path.name.startswith("part-"):
            raise KeyboardInterrupt
        write_durably(path, write)

    with monkeypatch.context() as patch:
        patch.setattr(folder_embedding, "write_durably", write_only_parts)
        with pytest.raises(KeyboardInterrupt):
            write_folder(network, "out.npz")


@pytest.mark.parametrize(
    "family", ["vit", *(pytest.param(name, marks=pytest.mark.slow) for name in ("resnet", "convnext"))]
)
def test_vectors_are_those_of_timm(family: str, checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check command and function against timm's own forward, with the model's own size, mean and deviation."""
    model: Any = write_timm_folder(Path("theirs"), family)
    mean, std = (torch.tensor(TIMM_MODELS[family][2][name]) for name in ("mean", "std"))
    centres = torch.from_numpy(np.stack([draw_pixels(seed)[:, 5:-5] for seed in range(len(NAMES))]))
    with torch.no_grad():
        maps = model.forward_features(((centres / 255 - mean) / std).permute(0, 3, 1, 2))
        truth = model.forward_head(maps, pre_logits=True)
    assert embed("theirs", "out.npz") == 0
    names, vectors, description = read_npz("out.npz")
    assert (names, description["encoder"], description["image_size"]) == (NAMES, "theirs", IMAGE_SIZE)
    torch.testing.assert_close(vectors, truth, rtol=0, atol=1e-4)
    torch.testing.assert_close(harness.load_encoder(Path("theirs")).embed("photos"), truth, rtol=0, atol=1e-4)


def test_both_formats_and_python_agree(checkout: Checkout) -> None:
    """Check that pandas and numpy read the same names, vectors and description, which Python gives too."""
    assert (embed(CELL, "new/out.parquet"), embed(KEY[:6], "new/out.npz")) == (0, 0)
    assert sorted(os.listdir("new")) == ["out.npz", "out.parquet"]
    (names, vectors, description), table = read_npz("new/out.npz"), pd.read_parquet("new/out.parquet")
    assert names == list(table["name"]) == NAMES
    assert np.array_equal(np.stack(list(table["vector"])), vectors)
    assert json.loads(pq.read_schema("new/out.parquet").metadata[b"description"]) == description | {"encoder": CELL}
    assert (description["encoder_key"], description["image_size"]) == (KEY, 16)
    encoder, paths = harness.load_encoder(CELL), harness.list_images("photos")
    assert paths == [Path("photos", name) for name in NAMES]
    for images in ("photos", Path("photos"), iter(paths), [draw_pixels(seed) for seed in range(len(NAMES))]):
        torch.testing.assert_close(encoder.embed(images), vectors)
    torch.testing.assert_close(encoder.embed("photos/z.png"), vectors[-1:])
    with pytest.raises(DataError, match="fotos does not exist"):
        encoder.embed("fotos")


def test_embedding_does_not_disturb_fine_tuning(checkout: Checkout) -> None:
    """Check that `embed` uses the present weights in eval mode, and leaves the encoder trainable and in its mode."""
    encoder = harness.load_encoder(CELL)
    before = encoder.embed("photos")
    torch.testing.assert_close(encoder.train().embed("photos"), before)
    assert all(module.training for module in encoder.modules())
    encoder(encoder.preprocess("photos")).sum().backward()
    torch.optim.SGD(encoder.parameters(), 1e-4).step()
    after = encoder.embed("photos")
    assert not torch.allclose(after, before)
    torch.testing.assert_close(after, encoder.eval()(encoder.preprocess("photos")), rtol=1e-4, atol=1e-4)


def test_every_kind_of_image_is_read_as_by_prepare(tmp_path: Path) -> None:
    """Check grey, 16-bit, palette, transparent and turned images against the pixels that they were made from."""
    rgb = draw_pixels(0)
    grey, palette, turned = rgb[..., 0], Image.fromarray(rgb).quantize(), Image.Exif()
    turned[0x0112] = 6
    colours = np.array(palette.getpalette(), np.uint8).reshape(-1, 3)
    pictures = [
        (Image.fromarray(grey), np.dstack([grey] * 3)),
        (Image.fromarray(grey.astype(np.uint16) * 257), np.dstack([grey] * 3)),
        (palette, colours[np.asarray(palette)]),
        (Image.fromarray(np.dstack([rgb, grey // 128 * 255])), np.where(grey[..., None] < 128, 255, rgb)),
        (Image.fromarray(rgb), rgb),
    ]
    embedder = Embedder(MeanColour(), KEY, 16)
    for picture, truth in pictures:
        picture.save(tmp_path / "image.png", exif=turned)
        expected = embedder.preprocess([np.rot90(truth, -1), truth])  # only the file has the orientation
        assert torch.equal(embedder.preprocess([tmp_path / "image.png", picture]), expected)


def test_unreadable_images_are_named(checkout: Checkout, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that bad files, which fill a whole part, cost no other image its vector or its row."""
    truth = harness.load_encoder(CELL).embed("photos")
    Path("photos/0 cut\x1b.png").write_bytes(Path("photos/a.png").read_bytes()[:200])
    Path("photos/1 bomb.pgm").write_bytes(b"P5 60000 60000 255 ")
    Path("photos/2 gone.jpg").symlink_to("nowhere")
    os.mkfifo("photos/3 pipe.jpg")
    Path("photos/b empty.jpg").touch()
    Path("photos/notes.txt").touch()
    assert embed(CELL, "out.parquet") == 0
    said, table = capsys.readouterr().out, pd.read_parquet("out.parquet")
    for name in ("0 cut\\x1b.png", "1 bomb.pgm", "2 gone.jpg", "3 pipe.jpg", "b empty.jpg"):
        assert f"left out: {name}: it " in said
    assert "such as notes.txt" in said
    assert "10 vectors of 64 features; 5 unreadable images left out" in said
    assert list(table["name"]) == NAMES
    assert len(json.loads(pq.read_schema("out.parquet").metadata[b"description"])["unreadable"]) == 5
    torch.testing.assert_close(torch.from_numpy(np.stack(list(table["vector"]))), truth)
    with_gaps = harness.load_encoder(CELL).embed("photos")
    assert "photos/b empty.jpg has no features" in capsys.readouterr().err
    assert with_gaps.isnan().all(1).nonzero().flatten().tolist() == [0, 1, 2, 3, 5]
    torch.testing.assert_close(with_gaps[~with_gaps.isnan().any(1)], truth)


def test_links_and_strange_names(checkout: Checkout) -> None:
    """Check that linked classes are followed as by `prepare`, circles are not, and a name in Latin-1 is no crash."""
    Path("photos/deep").rename("outside")
    Path("photos/deep").symlink_to("../outside")
    Path("photos/circle").symlink_to(".")
    Image.fromarray(draw_pixels(0)).save(os.fsdecode(b"photos/caf\xe9.png"))
    assert embed(CELL, "out.npz") == 0
    names, _, description = read_npz("out.npz")
    assert (names, list(description["unreadable"])) == (NAMES, ["caf\\xe9.png"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stop", "code"), [(signal.SIGKILL, -signal.SIGKILL), pytest.param(signal.SIGINT, 130, marks=pytest.mark.slow)]
)
def test_a_killed_command_continues(
    stop: signal.Signals, code: int, checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that after a real signal the saved parts are used, and the file has the bytes of an undisturbed one."""
    words = ["embed", CELL, "photos", "--out", "out.npz", "--device", "cpu"]
    options = checkout.command() | {"args": [sys.executable, "-c", WAITING_COMMAND, *words]}
    with Child(**options, stderr=subprocess.PIPE) as process:
        process.until(Path("waiting").exists)
        process.send_signal(stop)
        assert "Traceback" not in process.communicate()[1]
    assert (process.returncode, Path("out.npz").exists()) == (code, False)
    assert (main(words), embed(CELL, "undisturbed.npz")) == (0, 0)
    assert "continuing: 8 images are done already" in capsys.readouterr().out
    assert Path("out.npz").read_bytes() == Path("undisturbed.npz").read_bytes()
    assert not Path("out.npz.unfinished").exists()


@pytest.mark.parametrize(
    ("change", "kept"), [("nothing", 10), ("weights", 0), ("key", 0), ("size", 0), ("image", 6), ("part", 6)]
)
def test_stale_vectors_are_never_used(
    change: str, kept: int, checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check each change between interruption and continuation, also of an image that keeps its size and its date."""
    image = Path("photos/a.png")
    Image.fromarray(draw_pixels(0)).save(image, "BMP")
    interrupt_before_the_file(MeanColour(), monkeypatch)
    if change == "image":
        before = image.stat()
        Image.fromarray(draw_pixels(99)).save(image, "BMP")
        os.utime(image, ns=(before.st_atime_ns, before.st_mtime_ns))
    if change == "part":
        (part,) = Path("out.npz.unfinished").glob("part-0-*")
        content = bytearray(part.read_bytes())
        content[content.index(b"\n", content.index(b"shape")) + 2] ^= 1  # a bit of the first vector
        part.write_bytes(content)
    now = (MeanColour(2.0 if change == "weights" else 1.0), "0" * 16 if change == "key" else KEY)
    size = 12 if change == "size" else 8
    said = write_folder(now[0], "out.npz", now[1], size)
    write_folder(now[0], "undisturbed.npz", now[1], size)
    assert [int(line.split()[1]) for line in said if line.startswith("continuing")] == [kept][:kept]
    assert Path("out.npz").read_bytes() == Path("undisturbed.npz").read_bytes()


def test_a_typing_mistake_keeps_the_parts(checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that starting with a wrong encoder, or one that gives NaN, does not destroy the work of the right one."""
    interrupt_before_the_file(MeanColour(), monkeypatch)
    interrupt_before_the_file(MeanColour(2.0), monkeypatch)
    with pytest.raises(ConfigError, match=r"gives a\.png features that are not finite"):
        write_folder(MeanColour(torch.nan), "out.npz")
    write_folder(MeanColour(on_forward=lambda: pytest.fail("a saved vector is computed again")), "out.npz")


def test_progress_counts_images(checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.core.progress_bar.LINE_INTERVAL_S", 0.0)
    assert any("9 of 10 images" in line and line.endswith("left") for line in write_folder(MeanColour(), "out.npz"))


def test_decoding_overlaps_the_network(checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the last image is decoded while the network has the first batch; otherwise both wait in vain."""
    computing, decoded = threading.Event(), threading.Event()

    def decode_last_late(file: Any, survey: Any) -> Any:
        if file.name.endswith(NAMES[-1]):
            assert computing.wait(120)
            decoded.set()
        return show_image(file, survey)

    def wait_for_decoder() -> None:
        computing.set()
        assert decoded.wait(120)

    monkeypatch.setattr(embedding, "show_image", decode_last_late)
    write_folder(MeanColour(on_forward=wait_for_decoder), "out.npz")


def test_on_an_accelerator(checkout: Checkout, accelerator: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    assert (embed(CELL, "here.npz"), embed(CELL, "there.npz", "--device", accelerator.NAME)) == (0, 0)
    assert f"at 16 px on {accelerator.NAME}" in capsys.readouterr().out
    torch.testing.assert_close(read_npz("there.npz")[1], read_npz("here.npz")[1], rtol=1e-4, atol=1e-4)


def test_a_gpu_is_the_default(checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the command turns to the GPU without being told."""

    def refuse(device: str) -> None:
        raise LookupError(device)

    monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
    monkeypatch.setattr("harness.core.devices.require_gpu", refuse)
    with pytest.raises(LookupError, match="cuda"):
        main(["embed", CELL, "photos", "--out", "out.npz"])


@pytest.mark.parametrize("suffix", WRITERS)
def test_vectors_are_never_all_in_memory(suffix: str, tmp_path: Path) -> None:
    """Check that 26 MB of vectors are written with a fraction of this memory."""

    def generate_blocks() -> Iterator[np.ndarray]:
        for _ in range(100):
            yield np.ones((256, 256), np.float32)

    embeddings = Embeddings(["image.jpg"] * 25_600, 256, generate_blocks(), "{}")
    tracemalloc.start()
    try:
        write_durably(tmp_path / "out", lambda file: WRITERS[suffix](file, embeddings))
        assert tracemalloc.get_traced_memory()[1] < 5e6
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (f"{CELL} photos --out out.csv", "ends in .parquet or .npz"),
        (f"{CELL} fotos --out out.npz", "fotos cannot be read (No such file or directory)"),
        (f"{CELL} busy.npz.unfinished --out out.npz", "contains no images"),
        (f"{CELL} broken --out out.npz", "no image in broken can be read"),
        (f"{CELL} photos --out photos/a.png/out.npz", "cannot be written (Not a directory)"),
        (f"{CELL} photos --out busy.npz", "another command is writing busy.npz"),
        (f"{CELL} photos --out out.npz --device gpu", "there is no device 'gpu'"),
        ("table5b:simclr photos --out out.npz", "has no encoder yet"),
        ("extras:random_encoder photos --out out.npz", "such as --image-size 224"),
    ],
)
def test_mistakes_get_one_sentence(
    words: str, said: str, checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    for folder in ("busy.npz.unfinished", "broken"):
        Path(folder).mkdir()
    Path("broken/empty.jpg").touch()
    with hold_lease(Path(".busy.npz.lease")):
        assert main(["embed", *words.split()]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert said in line
    assert not Path("out.npz").exists()
