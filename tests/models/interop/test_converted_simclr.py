"""Check encoders that were converted from SimCLR against TensorFlow's outputs.

TensorFlow 2.15 built a tiny ResNet with the layers, the padding and the range of pixels of SimCLR's resnet.py and
data_util.py, and computed simclr_tiny_io.npz. Its variables were then put into the modules of tonylins/simclr-converter
(simclr_tiny_v1.pth) and of Separius/SimCLRv2-Pytorch (simclr_tiny_v2.pth), and saved as these converters save them.
"""

from collections.abc import Callable
from copy import deepcopy
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import Tensor
from torchvision.transforms.v2 import functional as F

from harness.cli import main
from harness.config.experiment.encoders import read_description
from harness.core.errors import ConfigError
from harness.execution.encoders import load_encoder
from harness.models.interop.resnets import EncoderConventions, Padding, build_imported_encoder, match_resnet
from harness.models.interop.torch_files import read_checkpoint
from harness.planning.site import Site
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.run_key import run_key
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming

CHECKPOINTS = GOLDEN_FOLDER / "checkpoints"
V1, V2 = CHECKPOINTS / "simclr_tiny_v1.pth", CHECKPOINTS / "simclr_tiny_v2.pth"
TINY = "bottleneck-2-2x2-1x4-2x8-1x16"
KEY = "6d6015820b8bee4b"  # which version 0.2.0 gave to TensorFlow's own checkpoint of this network
Import = Callable[..., tuple[str, list[str]]]


def normalise(images: Tensor) -> Tensor:
    normalised: Tensor = F.normalize(images, IMAGENET_MEAN, IMAGENET_STD)
    return normalised


def measure_distance_to_tensorflow(site: Site, key: str) -> float:
    truth = np.load(CHECKPOINTS / "simclr_tiny_io.npz")
    images = torch.from_numpy(truth["inputs_nhwc_uint8"]).permute(0, 3, 1, 2) / 255
    with torch.no_grad():
        features = load_encoder(site.store, key).eval()(normalise(images))
    return float((features - torch.from_numpy(truth["embedding"])).abs().max())


@pytest.mark.parametrize(
    "arguments", [[str(V1), "--simclr"], [str(V2), "--simclr"], [str(V2)]], ids=["v1", "v2", "v2 unasked"]
)
def test_a_converted_file_gives_tensorflows_outputs(
    arguments: list[str], site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(site.home))
    assert main(["import", *arguments, "--as", "theirs"]) == 0
    assert run_key(read_description("theirs").spec) == KEY
    assert measure_distance_to_tensorflow(site, KEY) < 1e-4


def test_mean_and_deviation_alone_do_not_give_tensorflows_outputs(site: Site, import_file: Import) -> None:
    key, _ = import_file(V1, mean=(0.0,), std=(1.0,))
    assert measure_distance_to_tensorflow(site, key) > 0.1


def test_an_export_keeps_the_conventions_or_is_refused(
    import_file: Import, export_to_file: Callable[..., Path], tmp_path: Path
) -> None:
    key, _ = import_file(V1, simclr=True)
    assert import_file(export_to_file(key, "safetensors", tmp_path / "out.safetensors"), "back")[0] == key
    with raises_naming(ConfigError, "torchvision", "--format"):
        export_to_file(key, "torchvision", tmp_path / "out.pth")


def test_the_option_is_refused_for_a_network_of_another_library(import_file: Import, tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text("import torch\n\ndef build_encoder():\n    return torch.nn.Flatten()\n")
    with pytest.raises(ConfigError, match="--simclr"):
        import_file(file, simclr=True)


@pytest.mark.parametrize("padding", ["torch", "same", "same_pool"])
def test_images_from_0_to_1_are_padded_with_black(padding: Padding) -> None:
    plain = build_imported_encoder(TINY, 1, EncoderConventions(padding, "normalised")).double().eval()
    unit = build_imported_encoder(TINY, 1, EncoderConventions(padding, "unit")).double().eval()
    _, _, state = match_resnet(read_checkpoint(V1)["state_dict"])
    plain.load_state_dict(state)
    unit.load_state_dict(state)
    images = torch.rand(2, 3, 40, 40, dtype=torch.float64)
    with torch.no_grad():
        want = plain(images)
        torch.testing.assert_close(unit(normalise(images)), want, rtol=1e-9, atol=1e-9)
        torch.testing.assert_close(deepcopy(unit)(normalise(images)), want, rtol=1e-9, atol=1e-9)
