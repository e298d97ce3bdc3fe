"""Test the losses of custom methods, and compare those in examples/methods/ with the formulas of their papers."""

from __future__ import annotations

import math
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path

import pytest
import torch
from torch import Tensor

from harness.core.errors import ConfigError
from harness.methods.catalogue import build_method
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

pytestmark = pytest.mark.usefixtures("float64")
HEAD = "import torch\nfrom harness.methods import method\n@method(predictor=False, target='online')\n"


def loss_of(path: Path, first: Tensor, second: Tensor) -> Tensor:
    """Return the loss of a method for the projections of two views."""
    views = first.requires_grad_(), second
    return build_method(custom_method_spec(path), 0, path).compare(*views, *views)


def columns(view: Tensor) -> list[list[float]]:
    """Return the values of each feature, minus their mean."""
    return [[value - sum(column) / len(column) for value in column] for column in view.T.tolist()]


def inner(a: list[float], b: list[float]) -> float:
    """Return the inner product of two vectors."""
    return sum(x * y for x, y in zip(a, b, strict=True))


def test_barlow_twins_equals_its_formula() -> None:
    """Compare the example with Equations 1 and 2 of the Barlow Twins paper, computed in loops."""
    first, second = torch.randn(2, 7, 4, generator=torch.Generator().manual_seed(0))
    expected = 0.0
    for i, a in enumerate(columns(first)):
        for j, b in enumerate(columns(second)):
            correlation = inner(a, b) / math.sqrt(inner(a, a) * inner(b, b))
            expected += (1 - correlation) ** 2 if i == j else 0.0051 * correlation**2
    assert loss_of(EXAMPLE_METHODS["barlow_twins"], first, second).item() == pytest.approx(0.024 * expected, rel=1e-12)


def test_the_documented_method_equals_the_example(tmp_path: Path) -> None:
    """Check that the file in docs/methods.md is a valid method with the example's loss, before its scale."""
    path = tmp_path / "barlow_twins.py"
    path.write_text((CHECKOUT / "docs" / "methods.md").read_text().partition("```python\n")[2].partition("```")[0])
    first, second = torch.randn(2, 7, 4, generator=torch.Generator().manual_seed(0))
    losses = [loss_of(one, first, second) for one in (path, EXAMPLE_METHODS["barlow_twins"])]
    torch.testing.assert_close(0.024 * losses[0], losses[1])


def test_vicreg_equals_its_formula() -> None:
    """Compare the example with Equations 1 to 4 of the VICReg paper, computed in loops.

    As in the release, the squared distance is a mean over images and features, and the variance term one over views.
    """
    first, second = 0.8 * torch.randn(2, 7, 4, generator=torch.Generator().manual_seed(0))
    pairs = zip(first.flatten().tolist(), second.flatten().tolist(), strict=True)
    expected = 25 * sum((a - b) ** 2 for a, b in pairs) / (7 * 4)
    for view in (columns(first), columns(second)):
        for i, a in enumerate(view):
            expected += 25 / 2 * max(0.0, 1 - math.sqrt(inner(a, a) / 6 + 1e-4)) / 4
            expected += sum((inner(a, b) / 6) ** 2 for j, b in enumerate(view) if i != j) / 4
    assert loss_of(EXAMPLE_METHODS["vicreg"], first, second).item() == pytest.approx(expected, rel=1e-12)


def test_byol_as_a_custom_method_makes_the_same_updates(tmp_path: Path) -> None:
    """Check that BYOL's loss in a file gives the same losses and weights as the built-in loss."""
    path = tmp_path / "byol.py"
    path.write_text(
        "from torch.nn.functional import cosine_similarity\n"
        "from harness.methods import method\n"
        "@method(predictor=True, target='ema')\n"
        "def byol(p1, p2, z1, z2, scale: float = 2.0):\n"
        "    return scale * (2 - cosine_similarity(p1, z2).mean() - cosine_similarity(p2, z1).mean())\n"
    )
    results = []
    for spec in (pretrain_spec(BYOL), custom_method_spec(path)):
        state = initial_state(spec, method_file=path)
        losses = [train_step(state, [noise_views(8, step)])[0] for step in range(3)]
        results.append(torch.cat([torch.stack(losses), *(weights.flatten() for weights in state.trained_parameters())]))
    torch.testing.assert_close(*results, rtol=1e-9, atol=1e-12)


@pytest.mark.parametrize(
    ("result", "problem"),
    [
        (
            "first",
            r"mine.py: the loss must be a scalar on cpu with a gradient, not a tensor of shape \(4, 3\) on cpu "
            "with a gradient",
        ),
        ("first.detach().sum()", r"not a tensor of shape \(\) on cpu with no gradient$"),
        (
            "first.sum().to('meta')",
            r"the loss must be a scalar on cpu .* not a tensor of shape \(\) on meta with a gradient$",
        ),
        ("1.0", r"mine.py: the loss must be a scalar on cpu with a gradient, not float$"),
        (
            "helper(first)",
            r"mine.py: line 5 \(return helper\(first\)\), line 7 \(.*\): RuntimeError: (mm: )?mat1 and mat2",
        ),
    ],
)
def test_mistakes_at_run_time_name_the_file(result: str, problem: str, tmp_path: Path) -> None:
    """Check that an error in a method names only the lines of its file, and that a wrong result is one sentence."""
    path = tmp_path / "mine.py"
    path.write_text(f"{HEAD}def mine(first, second):\n    return {result}\ndef helper(x):\n    return torch.mm(x, x)\n")
    spec = custom_method_spec(path)
    method = build_method(replace(spec, model=replace(spec.model, projector=(8, 3))), 0, path)
    with pytest.raises(ConfigError, match=problem):
        method.loss(*torch.randn(2, 4, 3, 16, 16))


def test_an_error_at_import_names_its_line(tmp_path: Path) -> None:
    """Check that an error outside the loss function names the line of the method's file, and none of torch."""
    path = tmp_path / "mine.py"
    path.write_text(f"{HEAD}def mine(first, second): ...\ntorch.nn.Dropout(2)\n")
    with pytest.raises(ConfigError, match=r"^\S+mine.py: line 5 \(torch.nn.Dropout\(2\)\): ValueError: dropout .*$"):
        build_method(custom_method_spec(path), 0, path)


def importing_yaml(folder: Path, pin: str) -> Path:
    """Write a method that imports a module whose package has another name, PyYAML."""
    head = HEAD.replace("'online'", f"'online', requires=({pin!r},)")
    (folder / "mine.py").write_text(f"import yaml\n{head}def mine(a, b):\n    return a.sum() * yaml.safe_load('2')\n")
    return folder / "mine.py"


def test_a_pinned_package_can_be_imported(tmp_path: Path) -> None:
    """Check that a method can use a package whose installed version it names."""
    path = importing_yaml(tmp_path, f"pyyaml=={version('pyyaml')}")
    assert loss_of(path, torch.ones(4, 3), torch.ones(4, 3)) == 24


@pytest.mark.parametrize(
    ("pin", "problem"),
    [
        ("pyyaml==1.0", r"mine.py: requires pyyaml==1.0, but version \S+ is installed; `pip install pyyaml==1.0`"),
        ("absent==1.0", r"mine.py: requires absent==1.0, but it is not installed"),
    ],
)
def test_other_packages_are_refused(pin: str, problem: str, tmp_path: Path) -> None:
    """Check that a method is planned without its packages, but not executed with other code than its key names."""
    path = importing_yaml(tmp_path, pin)
    planned = custom_method_spec(path)
    with pytest.raises(ConfigError, match=problem):
        build_method(planned, 0, path)
