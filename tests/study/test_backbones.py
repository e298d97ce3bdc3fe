"""Check that pretraining accepts any backbone, from scratch or with given weights, and that its result can be used."""

import importlib
import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.data.storage.prepared_dataset import Dataset
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.planning.site import read_site
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import write_spec
from harness.training.batches import draw_noise_views
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import Pretraining, build_pretraining_state, load_calibration_views
from harness.training.step import train_step
from tests.support.foreign_encoders import (
    PYTHON_ENCODER,
    TINY_VIT,
    write_python_encoder,
    write_timm_folder,
    write_transformers_folder,
)
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import mentions
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.runs.task_checks import bitwise_equal
from tests.support.sweeps import declare

SHORT = ("schedule.epochs=1", "schedule.warmup_epochs=0", "schedule.batch_size=256", "schedule.bn_batch_size=256")
pytestmark = pytest.mark.usefixtures("outside_checkout", "without_mlflow")


def sweep_command(*settings: str) -> list[str]:
    return ["sweep", "byol_r50_300ep", *(word for setting in settings for word in ("--set", setting))]


def expand(*settings: str, name: str = "mine", options: tuple[str, ...] = ()) -> TableSpec:
    declare([*sweep_command(*settings), "--name", name, *options])
    return expand_table(name, "laptop")


def pretraining(*settings: str, name: str = "mine") -> PretrainSpec:
    spec = expand(*SHORT, *settings, name=name).cell_seeds[0].pretraining
    assert spec is not None
    return spec


def begin(spec: PretrainSpec, digits: Dataset) -> Pretraining:
    return Pretraining(spec, digits, Ranks.join(256, 256), store=read_site().store)


def save_resnet(path: str) -> dict[str, torch.Tensor]:
    """Save a ResNet in which no tensor has the value that an initialisation gives it."""
    tensors = {name: x + 0.1 * torch.rand_like(x) for name, x in ResNet("resnet_tiny").state_dict().items()}
    torch.save(tensors, path)
    return tensors


def test_a_continued_training_starts_with_the_weights(digits: Dataset) -> None:
    tensors = save_resnet("start.pth")
    with closing(begin(pretraining("model.weights=start.pth", "model.calibrate_norms=false"), digits)) as task:
        for name in ("online.encoder", "target.network.encoder"):
            assert bitwise_equal(dict(task.state.method.get_submodule(name).state_dict()), tensors)


@pytest.mark.gpu
def test_both_networks_start_with_calibrated_norms(digits: Dataset) -> None:
    """Check on a device that training mode gives the file's features, and that random weights ignore the setting."""
    given = ResNet("resnet_tiny").eval()
    given.load_state_dict(save_resnet("start.pth"))
    spec = pretraining("model.weights=start.pth")
    ranks = Ranks.join(256, 256, GPU)
    views = load_calibration_views(spec, digits, ranks)
    with closing(Pretraining(spec, digits, ranks, store=read_site().store)) as task, torch.no_grad():
        for name in ("online.encoder", "target.network.encoder"):
            features = task.state.method.get_submodule(name)(views).cpu()
            torch.testing.assert_close(features, given(views.cpu()), rtol=1e-3, atol=1e-3)
    both = expand(*SHORT, "model.calibrate_norms=true", name="both", options=("--grid", "model.weights=null,start.pth"))
    assert both.cell_seeds[0].encoder_key == run_key(pretraining(name="plain"))


def test_weights_are_identified_by_their_content() -> None:
    """Check that a copy of a file gives the same run, and that new content under the old name gives another."""
    save_resnet("start.pth")
    Path("copy.pth").write_bytes(Path("start.pth").read_bytes())
    first = run_key(pretraining("model.weights=start.pth"))
    assert run_key(pretraining("model.weights=copy.pth", name="copied")) == first
    save_resnet("start.pth")
    assert run_key(pretraining("model.weights=start.pth", name="changed")) != first
    assert expand_table("mine", "laptop").cell_seeds[0].encoder_key == first


def test_a_file_trains_from_scratch_even_under_the_name_of_a_resnet(digits: Dataset) -> None:
    """Check that the file's weights are not loaded, and that the untrained row is where the training starts."""
    loads = "\n\ndef load_weights(encoder):\n    encoder[0].weight.data.fill_(0.5)\n"
    write_python_encoder(Path("resnet18.py"), PYTHON_ENCODER + loads)
    trained, untrained = expand(*SHORT, "model.encoder=resnet18.py").cell_seeds
    assert trained.pretraining is not None
    runs = read_site().store
    with closing(begin(trained.pretraining, digits)) as task:
        first = dict(task.state.method.encoder.state_dict())
    assert first["network.0.weight"].std() > 0.01
    assert bitwise_equal(first, dict(load_encoder(runs, write_spec(runs, untrained.encoder)).state_dict()))


def test_a_profile_keeps_a_named_backbone() -> None:
    """Check that values at the paper's scale do not turn a backbone into the profile's ResNet."""
    write_python_encoder(Path("net.py"))
    Path("cell.yaml").write_text("cells: [{id: own, set: {model.encoder: net.py}}]")
    declare(["run", "cell.yaml", "--name", "cell"])
    spec = expand_table("cell", "laptop").cell_seeds[0].encoder
    assert spec.architecture[0] == "Sequential"


def test_a_grid_of_backbones_has_no_row_of_an_untrained_resnet() -> None:
    """Check that the rows are named by their files, and are not compared with a network that none of them has."""
    write_python_encoder(Path("one.py"))
    write_python_encoder(Path("two.py"), PYTHON_ENCODER.replace("12", "16"))
    table_spec = expand(options=("--grid", "model.encoder=one.py,two.py"))
    first, second = (cell.labels.custom for cell in table_spec.cells)
    assert mentions(first, "one")
    assert mentions(second, "two")


def test_a_trained_vit_is_evaluated_exported_and_continued(data: Path, digits: Dataset) -> None:
    """Check a pretrained encoder against timm's own model with the exported tensors."""
    cell_seed = expand(
        *SHORT, *TINY_VIT, "evaluate.epochs=1", "model.projector=16,8", "model.predictor=16,8"
    ).cell_seeds[0]
    runs = read_site().store
    context = RunContext(runs=str(runs.path), data=str(data), commit="test")
    for spec in (cell_seed.encoder, cell_seed.evaluation):
        assert execute_run(write_spec(runs, spec), context).state == "done"
    assert main(["export", "mine", "--out", "vit.safetensors"]) == 0
    with safe_open("vit.safetensors", "pt") as file:
        settings = json.loads(file.metadata()["definition"])
    theirs = importlib.import_module("timm").create_model(
        settings["architecture"], num_classes=0, **settings["arguments"]
    )
    theirs.load_state_dict(load_file("vit.safetensors"))
    assert theirs.pos_embed.shape == (1, 1 + (16 // 4) ** 2, 12)  # built for the run's 16 px, and not for 224
    images = torch.randn(2, 3, 16, 16)
    torch.testing.assert_close(load_encoder(runs, cell_seed.encoder_key).eval()(images), theirs.eval()(images))
    assert importlib.import_module("harness").load_encoder("mine").features == 12
    with closing(begin(pretraining("model.weights=mine", name="further"), digits)) as task:
        torch.testing.assert_close(task.state.method.encoder.eval()(images), theirs(images))


@pytest.mark.parametrize(("patch", "notes"), [pytest.param(8, 0, marks=pytest.mark.soak), (16, 1)])
def test_a_run_says_if_an_image_is_a_single_patch(data: Path, patch: int, notes: int) -> None:
    spec = pretraining(*(setting.replace("patch_size=4", f"patch_size={patch}") for setting in TINY_VIT))
    runs = read_site().store
    record = execute_run(write_spec(runs, spec), RunContext(runs=str(runs.path), data=str(data), commit="test"))
    assert sum("model.arguments.patch_size" in note for note in record.notes) == notes


def test_the_masks_of_a_step_do_not_depend_on_earlier_rng_state(digits: Dataset) -> None:
    """Check what makes a resume exact on a GPU and in further processes, whose generators no checkpoint holds."""
    spec = pretraining(*TINY_VIT)
    ends = []
    for disturbance in (1, 2):
        with closing(begin(spec, digits)) as task:
            torch.manual_seed(disturbance)
            task.update(0, next(task.feed(0)))
            ends.append(task.state.method.state_dict())
    assert bitwise_equal(*ends)


def test_each_view_has_its_own_statistics_in_a_foreign_batch_norm(digits: Dataset) -> None:
    """Check that a view's features do not depend on the view that it is joined with, as with torch's batch norm."""
    write_python_encoder(Path("net.py"))
    with closing(begin(pretraining("model.encoder=net.py"), digits)) as task:
        method = task.state.method
        first, second = torch.randn(2, 8, 3, 16, 16)
        assert method.joins_views
        torch.testing.assert_close(*(method.loss(first, other)[1]["representations"] for other in (second, second + 3)))


@pytest.mark.parametrize(
    ("settings", "names"),
    [
        (("model.weights=start.pth", "model.encoder=resnet50"), ["model.encoder", "resnet50", "resnet_tiny"]),
        (("model.weights=start.pth", "model.width=2"), ["model.width", 2, "start", 1]),
        (("model.weights=start.pth", "model.residual_scale=0"), ["model.residual_scale", 1.0]),
        (("model.weights=nothing.pth",), ["nothing.pth"]),
        (("model.weights=vit", "model.arguments.depth=3"), ["model.weights", "model.arguments", "blocks.2"]),
        (("model.arguments.depth=3",), ["model.arguments.depth", "timm"]),
        (("model.encoder=timm/vit_tiny_patch16_225",), ["vit_tiny_patch16_225", "vit_tiny_patch16_224"]),
        (("model.encoder=vit_tiny_patch16_224",), ["timm/vit_tiny_patch16_224"]),
        ((*TINY_VIT, "model.arguments.depht=1"), ["depht"]),
        ((*TINY_VIT, "model.arguments.pretrained=true"), ["model_args", "pretrained"]),
        ((*TINY_VIT, "model.arguments.global_pool=''"), ["model.arguments", 12]),
    ],
)
def test_a_wrong_backbone_is_refused_before_anything_trains(
    settings: tuple[str, ...], names: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a plan ends with one sentence."""
    save_resnet("start.pth")
    if "model.weights=vit" in settings:
        write_timm_folder(Path("vit"), "vit")
    assert main(["plan", *sweep_command(*settings)[1:]]) == 2
    assert mentions(capsys.readouterr().err.splitlines()[-1], *names)


@pytest.mark.parametrize(
    ("write", "family"),
    [
        (write_timm_folder, "vit"),
        pytest.param(write_timm_folder, "convnext", marks=pytest.mark.soak),
        pytest.param(write_transformers_folder, "dinov2", marks=pytest.mark.soak),
    ],
)
@pytest.mark.gpu
def test_dino_continues_a_foreign_model_on_a_gpu(write: Callable[[Path, str], object], family: str) -> None:
    """Check crops that are no multiple of a patch, in float16, against the CPU's loss; only float16 may synchronise."""
    write(Path("model"), family)
    settings = ("model.weights=model", "data.image_size=48", "data.views.further.local.count=1")
    settings += ("data.views.further.local.size=0.75",)
    spec = expand(*settings, options=("--method", str(EXAMPLE_METHODS["dino"]))).cell_seeds[0].pretraining
    assert spec is not None
    views = draw_noise_views([48, 48, 36], 4, 0, CPU, torch.float32)
    losses = []
    for device, precision in ((CPU, "float32"), (GPU, "float16"), (GPU, "float32")):
        rounded = replace(spec, precision=precision)
        ranks = Ranks.join(4, 4, device)
        state = build_pretraining_state(rounded, spec.images, 10, ranks, EXAMPLE_METHODS["dino"], read_site().store)
        groups = [tuple(view.to(device) for view in views)]
        losses.append(float(train_step(state, groups)[0]))  # the first step also copies constants to the device
    with forbid_host_waits():
        train_step(state, groups)
    assert losses[1] == pytest.approx(losses[0], rel=5e-3)


@pytest.mark.parametrize(
    ("more", "named"),
    [
        ("def build_encoder(build=build_encoder): return build().requires_grad_(False)", "requires_grad_(False)"),
        (
            "import torch\nclass Still(nn.Sequential):\n    forward = torch.no_grad()(nn.Sequential.forward)\n"
            "def build_encoder(build=build_encoder): return Still(build())",
            "torch.no_grad",
        ),
    ],
)
def test_a_backbone_that_pretraining_would_not_change_is_refused(
    more: str, named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    write_python_encoder(Path("net.py"), PYTHON_ENCODER + more)
    assert main([*sweep_command(*SHORT, "model.encoder=net.py"), "--seeds", "1", "--debug"]) != 0
    assert mentions("".join(capsys.readouterr()), named)
