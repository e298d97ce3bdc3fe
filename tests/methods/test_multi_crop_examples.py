"""Check the examples DINO and LeJEPA against the formulas of their papers and against lightly, in float64."""

import copy
from dataclasses import asdict, replace
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest
import torch
from scipy.special import log_softmax, softmax
from torch import Tensor
from torch.nn import functional as F

from harness.specs.views import FurtherViews
from harness.training.batches import draw_noise_views
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import CPU, VIEW, initial_state

pytestmark = pytest.mark.usefixtures("float64")
IMAGES = 8


def start(name: str) -> tuple[TrainingState, tuple[Tensor, ...]]:
    """Return the initial state of an example with three small views, and the views of an update."""
    spec = custom_method_spec(EXAMPLE_METHODS[name], update=IMAGES, statistics=IMAGES)
    views = replace(spec.data.views, further={"local": FurtherViews(**asdict(VIEW), count=3, size=0.5)})
    spec = replace(spec, data=replace(spec.data, views=views))
    noise = draw_noise_views([size for _, size in spec.sized_views()], IMAGES, 0, CPU, torch.float64)
    return initial_state(spec, images=1000, method_file=EXAMPLE_METHODS[name]), noise


@torch.no_grad()
def scores(network: Any, views: tuple[Tensor, ...]) -> list[Tensor]:
    """Return the outputs of DINO's last layer, view by view."""
    return [F.cosine_similarity(network(view)[:, None], network.prototypes[None], dim=-1) for view in views]


def test_dino_is_its_algorithm_1() -> None:
    """Check loss, centre and teacher of two updates, the second with a centre and a teacher of their own."""
    state, views = start("dino")
    dino: Any = state.method
    dino.teacher_temperature = 0.07  # the default needs no warm-up
    assert dino.encoder is dino.teacher.network.encoder
    for step, temperature in ((0, 0.04), (state.total // 2, 0.07)):
        state.step = step
        before = copy.deepcopy(dino.state_dict())
        student, teacher = (np.stack(x) for x in (scores(dino.student, views), scores(dino.teacher.network, views[:2])))
        targets = softmax((teacher - before["centre"].numpy()) / temperature, -1)
        pairs = [(t, s) for t in range(2) for s in range(5) if s != t]
        expected = np.mean([-(targets[t] * log_softmax(student[s] / 0.1, -1)).sum(-1) for t, s in pairs])
        assert float(train_step(state, [views])[0]) == pytest.approx(expected, rel=1e-10)
        centre = 0.9 * before["centre"].numpy() + 0.1 * teacher.mean((0, 1))
        np.testing.assert_allclose(dino.centre, centre, rtol=1e-9, atol=1e-13)
        assert bool(dino.student.prototypes.grad.any()) == (step > 0)
        tau = 0.95 if step else 0.9
        followed = tau * before["teacher.network.prototypes"] + (1 - tau) * dino.student.prototypes
        torch.testing.assert_close(dino.teacher.network.prototypes, followed, rtol=1e-10, atol=1e-13)


def project(lejepa: Any, views: tuple[Tensor, ...]) -> Tensor:
    return torch.stack([lejepa.online(view)[1].detach() for view in views])


def compute_lejepa(lejepa: Any, views: tuple[Tensor, ...]) -> tuple[Tensor, Tensor]:
    """Return the loss, and the unit vectors along the random directions that it has drawn."""
    drawn = []
    randn = torch.randn
    with patch("torch.randn", lambda *size, **how: drawn.append(randn(*size, **how)) or drawn[-1]):
        loss = lejepa.loss(*views)[0].detach()
    (noise,) = drawn
    return loss, noise / noise.norm(dim=0)


def test_lejepa_is_its_algorithm_2() -> None:
    """Check both terms, with the characteristic function in complex numbers and the integral over both signs."""
    state, views = start("lejepa")
    lejepa: Any = state.method
    projections = project(lejepa, views)
    z = projections.numpy()
    loss, directions = compute_lejepa(lejepa, views)
    t = np.linspace(-3, 3, 33)
    phi = np.exp(-(t**2) / 2)
    errors = abs(np.exp(1j * (z @ directions.numpy())[..., None] * t).mean(1) - phi) ** 2 * phi
    sigreg = IMAGES * ((errors[..., 1:] + errors[..., :-1]) / 2 * np.diff(t)).sum(-1).mean()
    expected = 0.95 * ((z - z[:2].mean(0)) ** 2).mean() + 0.05 * sigreg
    assert float(loss) == pytest.approx(expected, rel=1e-10)
    lejepa.step += 1
    assert not np.allclose(compute_lejepa(lejepa, views)[1], directions)


@pytest.mark.slow
def test_losses_are_those_of_lightly(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check both losses and DINO's centre against another implementation, whose SIGReg has float32 constants."""
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")
    lightly = pytest.importorskip("lightly.loss")
    state, views = start("dino")
    dino: Any = state.method
    theirs = lightly.DINOLoss(len(dino.centre))
    state.step = state.total // 2
    for _ in range(2):
        expected = theirs(scores(dino.teacher.network, views[:2]), scores(dino.student, views), teacher_temp=0.04)
        torch.testing.assert_close(train_step(state, [views])[0], expected, rtol=1e-10, atol=0)
        torch.testing.assert_close(dino.centre, theirs.center[0, 0], rtol=1e-9, atol=1e-13)
    state, views = start("lejepa")
    lejepa: Any = state.method
    projections = project(lejepa, views)
    loss, directions = compute_lejepa(lejepa, views)
    theirs = lightly.LeJEPALoss()
    monkeypatch.setattr(theirs.sigreg, "_generate_unit_vectors", lambda *_: directions)
    expected = theirs(global_proj=projections[:2], local_proj=projections[2:])
    torch.testing.assert_close(loss, expected, rtol=1e-6, atol=0)
