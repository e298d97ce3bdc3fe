"""Test the settings read from a method's file, and how its recipe interacts with profiles and overrides."""

from contextlib import chdir
from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.find_files import experiment_file_names
from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError
from harness.specs.code_file import read_code_copy
from harness.specs.custom_method import MethodSource
from harness.specs.method_file import read_method
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.study.study import Study
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare
from tests.support.tiers import soak_except

HEAD = "from harness.methods import method\n"
ONLINE = f"{HEAD}@method(predictor=False, target='online')\n"
WITH = HEAD + "@method(predictor=False, target='online', {})\ndef f(batch, weight: float = 1): ...\n"


def read(tmp_path: Path, text: str) -> dict[str, object]:
    """Return the settings of a method file with this text."""
    path = tmp_path / "mine.py"
    path.write_text(text)
    with chdir(tmp_path):
        return read_method(path).fixed


def test_a_file_is_read_without_executing_it(tmp_path: Path) -> None:
    """Check the settings read from a file that would end this process if it were run."""
    text = (
        f"import os\nimport torch.nn.functional as F\n{HEAD}os._exit(1)\n"
        "@method(target='ema', predictor=True)\n"
        "def mine(batch, a: float = 1, *, b: int = -2, c: bool = True, d: str = 'x'): ...\n"
    )
    found = read(tmp_path, text)
    assert found["objective.settings"] == {"a": 1.0, "b": -2, "c": True, "d": "x"}
    assert isinstance(found["objective.settings"]["a"], float)
    sha256 = hash_code(text.encode())
    assert to_json_value(MethodSource(**found["objective.method"])) == {
        "interface": 1,
        "name": "mine",
        "sha256": sha256,
    }
    assert (found["objective.predictor"], found["objective.target"]) == (True, "ema")


@pytest.mark.parametrize(
    ("text", "line", "names"),
    [
        ("def f(:", 1, ["invalid syntax"]),
        ("x = 1", 1, ["@method", 0]),
        (f"{HEAD}@method(False, 'online')\ndef f(batch): ...", 2, ["@method", "predictor=", "target="]),
        (f"{HEAD}@method(predictor=False)\ndef f(batch): ...", 2, ["target"]),
        (f"{HEAD}@method(predictor=maybe, target='ema')\ndef f(batch): ...", 2, ["maybe"]),
        (f"{HEAD}@method(predictor=False, target='none')\ndef f(batch): ...", 2, ["target", "none", "ema"]),
        (f"{HEAD}@method(predictor=True, target='ema')\ndef f(p1, p2, z1, z2): ...", 3, ["f", "batch"]),
        (f"{HEAD}@method(predictor=True)\nclass M(Siamese): ...", 2, ["target"]),
        (f"{ONLINE}def f(batch, **rest): ...", 3, ["f", "batch"]),
        (f"{ONLINE}def f(batch, weight=1.0): ...", 3, ["weight", "bool", "int", "float", "str"]),
        (f"{ONLINE}def f(batch, n: int = 1.5): ...", 3, ["n", 1.5]),
        (f"{ONLINE}def f(batch, x: float = 2 ** 3): ...", 3, ["2 ** 3"]),
        (WITH.format("bounds={'weigth': (0, 1)}"), 3, ["weigth", "weight"]),
        (WITH.format("loss_range=(1, 0)"), 3, ["(1.0, 0.0)"]),
        (WITH.format("requires=('einops>=0.8',)"), 3, ["einops>=0.8"]),
        (f"{HEAD}@method()\nclass M(Method): ...", 3, ["M", "def __init__(self, spec, encoder"]),
        (f"{HEAD}@method()\nclass M(Method):\n def __init__(self): ...", 4, ["__init__"]),
        (f"{HEAD}@method(extra_values=-1)\nclass M(Method): ...", 2, ["extra_values", -1]),
        (WITH.format("symmetric=False"), 2, ["symmetric"]),
    ],
)
def test_a_mistake_is_reported_with_its_line(text: str, line: int, names: list[object], tmp_path: Path) -> None:
    """Check the error for each kind of mistake in a file."""
    with raises_naming(ConfigError, f"mine.py:{line}", *names):
        read(tmp_path, text)


def test_an_edited_copy_is_refused(tmp_path: Path) -> None:
    """Check that the copy in the folder of a run is used only if it is the file with which the run was planned."""
    (tmp_path / "method.py").write_text("x = 1")
    sha256 = hash_code(b"x = 1")
    assert read_code_copy(tmp_path / "method.py", sha256) == b"x = 1"
    (tmp_path / "method.py").write_text("x = 2")
    with raises_naming(ConfigError, tmp_path / "method.py"):
        read_code_copy(tmp_path / "method.py", sha256)
    with raises_naming(ConfigError, tmp_path / "none.py", "No such file"):
        read_code_copy(tmp_path / "none.py", sha256)


def test_a_recipe_cannot_name_a_file(tmp_path: Path) -> None:
    """Check that views are not taken from whichever folder a later command works in."""
    with raises_naming(ConfigError, "mine.py:2", "--set data.views=views.yaml"):
        read(tmp_path, WITH.format("recipe={'data.views': 'views.yaml'}"))


@pytest.fixture(autouse=True)
def _here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)


def pretrainings(method: str, profile: str, *options: str) -> list[PretrainSpec]:
    """Return the pretraining specs of a sweep with an example method."""
    path = str(EXAMPLE_METHODS[method])
    declare(["sweep", "byol_r50_300ep", "--method", path, "--name", profile, "--profile", profile, *options])
    return [one.pretraining for one in expand_table(profile, profile).cell_seeds if one.pretraining]


def test_the_recipe_matches_the_paper_at_full_scale() -> None:
    """Compare MoCo's run with the settings that its paper gives."""
    (spec,) = pretrainings("moco", "imagenet")
    optimizer, view = spec.optimizer, spec.data.views.second
    assert (optimizer.name, optimizer.base_lr, optimizer.weight_decay, spec.global_batch_size) == (
        "sgd",
        0.03,
        1e-4,
        256,
    )
    assert (spec.model.projector, spec.model.predictor, spec.objective.tau_base) == ((2048, 128), None, 0.999)
    assert (view.crop_scale, view.blur_prob, view.solarize_prob) == ((0.2, 1.0), 0.5, 0.0)


@pytest.mark.parametrize(("profile", "large", "small", "flip"), [("imagenet", 224, 96, 0.5), ("laptop", 16, 8, 0.0)])
def test_further_views_follow_the_profile(profile: str, large: int, small: int, flip: float) -> None:
    """Check DINO's crops at both scales, and that the user can change their number."""
    (spec,) = pretrainings("dino", profile, "--set", "data.views.further.local.count=3")
    assert [(size, view.flip_prob) for view, size in spec.sized_views()] == 2 * [(large, flip)] + 3 * [(small, flip)]


@pytest.mark.slow
def test_a_profile_scales_batch_size_and_heads_but_not_weight_decay_without_lars() -> None:
    (spec,) = pretrainings("moco", "laptop")
    assert spec.optimizer.weight_decay == 1e-4
    assert (spec.global_batch_size, spec.bn_batch_size, spec.model.projector) == (128, 128, (128, 128))
    assert pretrainings("lejepa", "cifar10")[0].optimizer.weight_decay == 5e-4
    assert pretrainings("moco", "cifar10", "--replace")[0].global_batch_size == 256  # BYOL has 512


def test_a_profile_scales_the_lars_learning_rate_and_unknown_widths() -> None:
    """Check that the learning rate keeps its ratio to BYOL's, and that 8192 is scaled like 4096."""
    (spec,) = pretrainings("barlow_twins", "laptop")
    assert spec.optimizer.base_lr == pytest.approx(0.2 / 0.3)
    assert spec.model.projector == (256, 256, 256)


def test_overrides_beat_a_method_recipe_which_does_not_affect_other_rows() -> None:
    """Check `--set` and `--grid` against the recipe, and that the row beside the method keeps its own recipe."""
    options = ["--set", "data.views=crop_only", "--set", "optimizer.base_lr=0.5", "--method", "byol"]
    short, long, byol = pretrainings("moco", "laptop", *options, "--grid", "objective.settings.queue=8,16")
    assert [one.objective.settings["queue"] for one in (short, long)] == [8, 16]
    assert (short.optimizer.name, short.optimizer.base_lr, short.data.views.first.color_jitter_prob) == (
        "sgd",
        0.5,
        0.0,
    )
    assert byol.optimizer.name == "lars"


@pytest.mark.slow
def test_the_untrained_row_follows_the_recipe() -> None:
    """Check that the untrained row has the method's encoder, and that BYOL's predictor allows another projector."""
    source = EXAMPLE_METHODS["dino"].read_text().replace("recipe={", 'recipe={"model.width": 2,')
    Path("wide.py").write_text(source)
    declare(["sweep", "byol_r50_300ep", "--method", "wide.py", "--set", "model.projector=8,8", "--name", "wide"])
    trained, untrained = expand_table("wide", "laptop").cell_seeds
    assert trained.encoder.architecture == untrained.encoder.architecture == ("resnet_tiny", 2, "batch")


def probes(method: str, profile: str, **options: Any) -> list[Any]:
    """Return the evaluations of an example method, of BYOL and, with a small profile, of the untrained encoder."""
    study = Study(method=[EXAMPLE_METHODS[method], "byol"], profile=profile, seeds=1, **options)
    return [one.evaluation_config for one in study.resolved.table_specs[0].cell_seeds]


@pytest.mark.parametrize(
    ("name", "rate", "released"),
    [
        ("moco", 30, ("sgd", 0, 100, 256)),
        ("simsiam", 0.1, ("lars", 0, 90, 4096)),
        ("barlow_twins", 0.3, ("sgd", 1e-6, 100, 256)),
        ("vicreg", 0.02, ("sgd", 1e-6, 100, 256)),
    ],
)
def test_an_example_has_the_probe_of_its_release(name: str, rate: float, released: tuple[object, ...]) -> None:
    """Check the released probe settings, that the probe has no more candidates than BYOL's, and that BYOL's stays."""
    own, byol = probes(name, "imagenet")
    assert (own.optimizer, own.weight_decay, own.epochs, own.batch_size) == released
    assert rate in sorted(own.learning_rates)[1:-1]
    assert len(own.learning_rates) == len(byol.learning_rates)
    assert byol == expand_table("5b", "imagenet", 1, "byol").cell_seeds[0].evaluation_config


def test_a_profile_shortens_a_probe_but_keeps_its_learning_rates() -> None:
    own, byol, untrained = probes("simsiam", "laptop")
    assert (own.optimizer, own.epochs, own.batch_size) == ("lars", byol.epochs, byol.batch_size)
    assert own.learning_rates == (*byol.learning_rates, 0.05)
    assert untrained == byol
    own, byol = probes("moco", "imagenet-short")
    assert (30 in own.learning_rates, own.batch_size, byol.learning_rates) == (True, 256, (0.2,))


def test_user_evaluation_settings_override_the_method_probe() -> None:
    own, _ = probes("moco", "imagenet", set={"evaluate.epochs": 3})
    assert (own.epochs, own.batch_size) == (3, 256)
    Path("same.yaml").write_text("extends: linear_imagenet\n")
    same_style = {"data.augmentation_style": "torchvision", "data.interpolation": "bilinear"}  # evaluations follow it
    for evaluation in ("same.yaml", "linear_raft", "knn_imagenet"):
        own, byol = probes("moco", "imagenet", evaluate=evaluation, set=same_style)
        assert own == byol


def test_the_multi_crop_examples_follow_their_releases() -> None:
    """Compare with DINO's command for ResNet-50 and LeJEPA's table of views, both in the README of the release."""
    study = Study(method=[EXAMPLE_METHODS["dino"], EXAMPLE_METHODS["lejepa"]], profile="imagenet", seeds=1)
    dino, lejepa = (one.pretraining for one in study.resolved.table_specs[0].cell_seeds if one.pretraining)
    assert (dino.optimizer.name, dino.optimizer.base_lr, dino.optimizer.weight_decay) == ("sgd", 0.03, 1e-4)
    assert [view.crop_scale for view, _ in dino.sized_views()] == 2 * [(0.14, 1)] + 8 * [(0.05, 0.14)]
    assert [(view.blur_prob, view.solarize_prob) for view, _ in lejepa.sized_views()] == 8 * [(0.5, 0.2)]


@pytest.mark.parametrize(
    ("name", "interpolation", "head_bias"),
    [
        ("barlow_twins", "bicubic", False),
        ("vicreg", "bicubic", False),
        ("simsiam", "bilinear", True),
        ("lejepa", "bilinear", True),
        ("moco", "bilinear", False),  # MoCo and DINO build their own heads, with biases
        ("dino", "bicubic", False),
    ],
)
def test_an_example_has_the_pytorch_conventions_of_its_release(name: str, interpolation: str, head_bias: bool) -> None:
    (spec,) = pretrainings(name, "imagenet")
    assert (spec.data.augmentation_style, spec.data.interpolation) == ("torchvision", interpolation)
    assert (spec.model.init, spec.model.head_bias) == ("torchvision", head_bias)


def test_a_class_keeps_a_decay_rate_of_one() -> None:
    """Check that a sweep up to a constant teacher leaves the number that the class reads."""
    assert pretrainings("moco", "laptop", "--set", "objective.tau_base=1")[0].objective.tau_base == 1


def test_a_function_gets_further_views_unless_its_predictor_is_solved(capsys: pytest.CaptureFixture[str]) -> None:
    Path("mine.py").write_text(f"{HEAD}@method(predictor=True, target='ema')\ndef mine(batch): ...")
    command = ["plan", "mine.py", "--set", "data.views=dino"]
    assert main(command) == 0
    assert main([*command, "--set", "predictor_fit=least_squares"]) == 2
    assert mentions(capsys.readouterr().err, "data.views.further.local")


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(EXAMPLE_METHODS, "dino"))
def test_every_profile_can_scale_the_examples(name: str) -> None:
    """Check that no profile lacks a rule for a value in the recipe of an example."""
    for profile in experiment_file_names("profiles"):
        assert pretrainings(name, profile)[0].objective.name == "own"


@pytest.mark.parametrize(
    ("key", "value", "name"),
    [
        ("optimizer.base_rl", 1, "optimizer.base_rl"),
        ("optimizer.base_lr", -1, "optimizer.base_lr"),
        ("objective.target", "ema", "objective.target"),
        ("linear.data.flip_prob", 0, "linear.data.flip_prob"),
        ("linear.learning_rates", -30, "evaluate.learning_rates"),
        ("data.dataset", "cifar10", "data.dataset"),
    ],
)
def test_a_mistake_names_the_methods_file(
    key: str, value: object, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that an invalid recipe gives a one-line error with its location."""
    recipe = {key: value}
    definition = "class Mine(Method):\n    def __init__(self, spec, encoder): ...\n"
    Path("mine.py").write_text(f"from harness.methods import Method, method\n@method(recipe={recipe})\n{definition}")
    assert main(["plan", "byol_r50_300ep", "--method", "mine.py"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "mine.py:2", name)
