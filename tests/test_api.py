"""Test the functions for notebooks on finished runs that an earlier version wrote, and run the documented examples."""

from __future__ import annotations

import io
import re
import runpy
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from torchvision.transforms.functional import to_tensor

import harness
from harness.config.expand import expand_table
from harness.core.errors import ConfigError
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.execution import encoders
from harness.specs.run_key import to_json_value
from harness.tracking.runs_folder import RunsFolder
from harness.training.distributed import Ranks
from tests.support import CHECKOUT
from tests.support.checkout import checkout_with_golden_home

ENCODER, EVALUATION, INTERRUPTED = "7dca3ae631a2603c", "26f3701c493e0b5c", "a50d25a451259054"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a HARNESS_HOME in which only seed 0 of the cell `byol` in Table 5b has finished."""
    made = checkout_with_golden_home(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(made.root))
    monkeypatch.setenv("HARNESS_HOME", str(made.home))
    return made.home


LAZY = """
import sys, harness
print(sorted(sys.modules.keys() & {"torch", "pandas", "numpy", "yaml", "ray", "mlflow"}))
assert callable(harness.results) and "results" in dir(harness)
print(sorted(sys.modules.keys() & {"torch", "ray", "mlflow"}))
"""


def test_imports_are_lazy() -> None:
    """Check that `import harness` loads no library, and that torch is loaded only for encoders."""
    done = subprocess.run([sys.executable, "-c", LAZY], capture_output=True, text=True, check=True, cwd=CHECKOUT)
    assert done.stdout.split() == ["[]", "[]"]


def test_results_are_those_of_the_table(home: Path) -> None:
    """Check that `results` has the number that the earlier version wrote into Table 5b, and a row for missing runs."""
    before = {path: path.stat().st_mtime_ns for path in home.rglob("*")}
    found = harness.results("table5b").set_index(["table", "cell", "seed"])
    assert list(found.index) == [
        ("table5b", cell, seed) for cell in ("byol", "simclr", "untrained") for seed in range(3)
    ]
    done = found.loc["table5b", "byol", 0]
    printed = pd.read_csv(home / "table5b.csv").set_index("cell")["ours"]
    assert done["linear_imagenet.top1"] == printed["byol"]
    assert (done["state"], done["encoder_key"], done["evaluation_key"]) == ("done", ENCODER, EVALUATION)
    assert done["pretrain.align"] > 0
    assert (done["schedule.epochs"], done["evaluate.epochs"]) == (2, 2)
    assert found["state"].value_counts().to_dict() == {"pending": 7, "done": 1, "failed": 1}
    assert found["linear_imagenet.top1"].count() == 1
    assert {"objective.beta", "objective.target"} < set(found.columns[found.nunique() > 1])
    assert {path: path.stat().st_mtime_ns for path in home.rglob("*")} == before, "no file may be written"


def test_curves_contain_every_report(home: Path) -> None:
    """Check that `curves` returns the reports of the pretraining, then those of its evaluation, or those of one run."""
    both, alone = harness.curves("table5b:byol", seed=0), harness.curves(ENCODER[:6])
    assert list(both["step"]) == [*range(1, 21), *range(1, 18)]
    assert both["pretrain.loss"].count() == len(alone) == 20
    assert both["linear.loss"].count() == 17
    assert both["time"].is_monotonic_increasing
    assert len(harness.curves(INTERRUPTED)) == 12, "the curves of an unfinished run must be available"


def test_features_are_those_of_evaluations(home: Path, tmp_path: Path) -> None:
    """Check that `embed` and the transfer evaluations compute the same features of photos with different shapes."""
    prepare_dataset("flowers-stand-in", tmp_path, lambda _: None)
    flowers = open_dataset("flowers-stand-in", tmp_path)
    network = encoders.load_encoder(RunsFolder(home / "runs"), ENCODER)
    store = FeatureCache(tmp_path / "features", network, flowers, 32, Ranks.split(1), pytest.fail)
    store.prepare("valid")
    beton = Beton(flowers.beton_path("valid"))
    photos = [
        Image.open(io.BytesIO(beton.image_bytes(int(position)).tobytes())) for position in flowers.positions("valid")
    ]
    assert len({photo.size for photo in photos}) > 1
    found = harness.load_encoder("table5b:byol", image_size=32).embed(photos)
    # the libraries that decode JPEG files may differ by 1 in the value of a pixel
    torch.testing.assert_close(found, store.read("valid").values, rtol=1e-2, atol=1e-2)


def test_every_form_of_images_gives_the_same_features(request: pytest.FixtureRequest, home: Path) -> None:
    """Check that arrays, tensors and PIL images give the same features, also on a GPU, unless they are normalised."""
    encoder = harness.load_encoder(EVALUATION)
    pixels = np.random.default_rng(0).integers(0, 256, (300, 20, 24, 3), np.uint8)
    found = encoder.embed(pixels)
    assert (encoder.image_size, encoder.training, found.requires_grad) == (16, False, False)
    assert found.shape == (300, encoder.features)
    torch.testing.assert_close(encoder.embed(torch.from_numpy(pixels).permute(0, 3, 1, 2)), found)
    torch.testing.assert_close(encoder.embed([Image.fromarray(one) for one in pixels[:3]]), found[:3])
    torch.testing.assert_close(encoder.embed(Image.fromarray(pixels[0])), found[:1])
    torch.testing.assert_close(encoder(encoder.preprocess(pixels[:3])), found[:3])
    torch.testing.assert_close(encoder.embed([pixels[0], torch.from_numpy(pixels[1]).permute(2, 0, 1)]), found[:2])
    torch.testing.assert_close(encoder.embed(pixels[0, ..., ::-1].copy()[..., ::-1]), found[:1])
    assert encoder.embed([]).shape == (0, encoder.features)
    device = "cuda" if torch.cuda.is_available() else request.getfixturevalue("accelerator").NAME
    torch.testing.assert_close(encoder.to(device).embed(pixels[:3]).cpu(), found[:3], rtol=1e-4, atol=1e-4)
    floats = torch.stack([to_tensor(one) for one in pixels[:3]]).requires_grad_()
    assert torch.equal(encoder.preprocess(floats), encoder.preprocess(pixels[:3]))
    torch.testing.assert_close(encoder.embed(floats[0]), found[:1], rtol=1e-4, atol=1e-4)
    for wrong in (encoder.preprocess(floats), floats * 255, floats * torch.nan):
        with pytest.raises(ValueError, match="must be from 0 to 1"):
            encoder.embed(wrong)
    with pytest.raises(ValueError, match=r"not int64 of shape \(2, 3, 16, 16\)"):
        encoder.embed(torch.zeros(2, 3, 16, 16, dtype=torch.int64))


@pytest.mark.parametrize(
    ("call", "said"),
    [
        (lambda: harness.results("tabel5b"), "unknown table 'tabel5b'; did you mean 'table5b'?"),
        (lambda: harness.curves("5b:simclear"), "unknown cell 'simclear'; did you mean 'simclr'?"),
        (lambda: harness.curves("5b:byol", seed=1), "no metrics yet; `harness run 5b --cell byol --seeds 2 --profile"),
        (lambda: harness.load_encoder("5b:simclr"), "no encoder yet; `harness run 5b --cell simclr --profile laptop`"),
        (lambda: harness.load_encoder(INTERRUPTED), "no encoder yet; `harness status` shows its progress"),
        (lambda: harness.load_encoder(ENCODER, seed=0), "is not a cell, such as table5b:byol; leave out the seed"),
        (lambda: harness.load_encoder("extras:random_encoder"), "give the size of its images, such as image_size=224"),
    ],
)
def test_errors_say_what_to_do(home: Path, call: Callable[[], object], said: str) -> None:
    """Check the error for each mistake: it suggests a similar name, or the command that executes the missing run."""
    with pytest.raises(ConfigError, match=re.escape(said)):
        call()


def test_a_diverged_pretraining_has_no_encoder(home: Path) -> None:
    """Check that no command is suggested for a diverged pretraining, because a sweep would not repeat it."""
    runs = RunsFolder(home / "runs")
    record = runs.read(INTERRUPTED)
    assert record is not None
    runs.write(replace(record, state="diverged"))
    with pytest.raises(ConfigError, match="simclr:0 has no encoder, because its pretraining diverged"):
        harness.load_encoder("table5b:simclr", seed=0)
    assert harness.results("table5b")["state"].value_counts()["diverged"] == 1


def finish_runs(home: Path, names: Sequence[str], profile: str) -> int:
    """Record results for all runs of a sweep, in place of `harness run`; the held-out score of a run is its tau."""
    runs = RunsFolder(home / "runs")
    known = runs.read(EVALUATION)
    assert known is not None
    expansion = expand_table(names[0], profile)
    for replicate in expansion.replicates:
        tau = replicate.pretraining.objective.tau_base if replicate.pretraining else 0.0
        selection = {**known.selection, "scores": [tau] * len(known.selection["scores"])}
        # an untrained encoder is no run, and has no record
        for key, spec in (run for run in expansion.runs().items() if run[0] in replicate.keys):
            runs.write(replace(known, key=key, kind=spec.kind, spec=to_json_value(spec), selection=selection))
    return 0


def test_a_sweep_from_python(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `sweep` accepts NumPy's numbers, runs all combinations, and returns their held-out scores."""
    monkeypatch.setattr("harness.api.run", lambda names, profile, *_: finish_runs(home, names, profile))
    found = harness.sweep("byol_r50_300ep", {"objective.tau_base": np.linspace(0.5, 0.75, 2)}, seeds=2, name="mine")
    trained = found[found["cell"] != "untrained"]
    assert set(found["table"]) == {"mine"}
    assert sorted(trained["objective.tau_base"]) == [0.5, 0.5, 0.75, 0.75]
    assert list(trained["linear_imagenet.valid.top1"]) == list(trained["objective.tau_base"])


@pytest.mark.parametrize(
    ("test", "tested"), [("chosen", {"tau_base0.75"}), ("all", {"tau_base0.5", "tau_base0.75", "untrained"})]
)
def test_a_sweep_hides_test_results(test: str, tested: set[str], home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that only the best cell of a sweep has test results, unless the user wants all."""
    monkeypatch.setattr("harness.api.run", lambda names, profile, *_: finish_runs(home, names, profile))
    found = harness.sweep("byol_r50_300ep", {"objective.tau_base": [0.5, 0.75]}, test=test).set_index("cell")
    for metric in ("linear_imagenet.top1", "linear_imagenet.top5"):
        assert set(found[metric].dropna().index) == tested
    assert found["linear_imagenet.valid.top1"].count() == 3


def test_a_sweep_with_other_values(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a notebook's cell can be edited and run again, and always returns the results of its own values."""
    monkeypatch.setattr("harness.api.run", lambda names, profile, *_: finish_runs(home, names, profile))
    for values, table in (([0.5], "mine"), ([0.5, 0.75], "mine"), ([0.25], "mine-2")):
        found = harness.sweep("byol_r50_300ep", {"objective.tau_base": values}, name="mine")
        assert (list(found["objective.tau_base"].dropna()), set(found["table"])) == (values, {table})


def test_a_failed_sweep_raises(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a script cannot mistake a sweep with failed runs for a complete one."""
    monkeypatch.setattr("harness.api.run", lambda *_: 1)
    with pytest.raises(ConfigError, match=r"has failed .* harness.results\('mine', profile='laptop'\)"):
        harness.sweep("byol_r50_300ep", name="mine")


def test_the_examples_work(home: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the examples in docs/python.md and examples/ run as they are written."""
    monkeypatch.setenv("MPLBACKEND", "agg")
    monkeypatch.setattr("harness.api.run", lambda names, profile, *_: finish_runs(home, names, profile))
    examples = re.findall(r"```python\n(.+?)```", (CHECKOUT / "docs" / "python.md").read_text(), re.DOTALL)
    assert len(examples) == 4
    for example in examples:
        exec(example, {})
    assert "torch.Size([2, 64])" in capsys.readouterr().out
    runpy.run_path(str(CHECKOUT / "examples" / "embeddings.py"), run_name="__main__")
    said = re.fullmatch(r"1797 images, 64 features, nearest neighbour: (.+) % correct\n", capsys.readouterr().out)
    assert said is not None
    assert float(said[1]) > 70
