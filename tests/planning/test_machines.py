"""Check experiments/machines.yaml: its assumptions, and the errors for invalid entries."""

import shutil
from pathlib import Path

import pytest

from harness.config.find_files import profile_names
from harness.config.settings.profile import Profile
from harness.core.errors import ConfigError
from harness.core.paths import project_root
from harness.planning.machines import find_machine
from tests.support.messages import mentions, raises_naming


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return machines.yaml in a private copy of the experiments."""
    shutil.copytree(project_root() / "experiments", tmp_path / "checkout" / "experiments")
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path / "checkout"))
    return tmp_path / "checkout" / "experiments" / "machines.yaml"


def test_assumed_speeds_match_published_ones() -> None:
    """Check the assumed speeds against NVIDIA's published images/s for training a ResNet-50.

    Training on an image costs three forward passes of 4,087,136,256 multiply-adds. For GPUs whose assumed speed is only
    a prediction, the test accepts a larger difference.
    """
    per_image = 2 * 3 * 4_087_136_256
    assert find_machine("a100", "here").assumed_tflops * 1e12 / per_image == pytest.approx(2470, rel=0.1)
    assert find_machine("v100", "here").predict_tflops("float32") * 1e12 / per_image == pytest.approx(367, rel=0.01)


@pytest.mark.parametrize(
    ("name", "images_s"), [("h200", 3085), ("h100", 2395), ("a100", 1178), ("l40s", 665), ("a10", 392), ("l4", 230)]
)
def test_assumed_speeds_match_the_counted_kernels(name: str, images_s: int) -> None:
    """Check the two fitted constants against the six speeds to which they are fitted, at 65.6 GFLOP an image."""
    assert find_machine(name, "here").assumed_tflops * 1e12 / 65.6e9 == pytest.approx(0.85 * images_s, rel=0.02)


def test_every_profile_names_a_machine() -> None:
    for name in profile_names():
        profile, document, _ = Profile.read(name).files[0]
        assert find_machine(profile.machine, document.where("machine")).assumed_tflops > 0


def test_an_unknown_machine_is_named_beside_the_known_ones() -> None:
    with raises_naming(ConfigError, "--gpu", "h10", "h100"):
        find_machine("h10", "--gpu")


@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        ("memory_tb_s: 2.04", "memory_tb_s: 0", ["machines.a100", "memory_tb_s", "0"]),
        ("reported: [NVIDIA H200]", "reported: [NVIDIA L4]", ["reported", "NVIDIA L4"]),
        ("{float32: 15.7,", "{tf32: 15.7,", ["machines.v100.peak_tflops", "float32"]),
        ("{float32: 15.7,", "{float16: 15.7,", ["machines.v100.peak_tflops", "float32", "tf32", "bf16"]),
    ],
)
def test_an_invalid_entry_is_refused_with_its_line(file: Path, old: str, new: str, names: list[str]) -> None:
    text = file.read_text(encoding="utf-8")
    assert text.count(old) == 1
    file.write_text(text.replace(old, new), encoding="utf-8")
    with pytest.raises(ConfigError, match=r"machines\.yaml:\d+") as raised:
        find_machine("cpu", "here")
    assert mentions(raised.value, *names)
