"""Test that a study checks a custom method once, before it saves an experiment, prepares data or starts Ray."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from harness.cli import main
from harness.config.experiment.reading import saved_names
from harness.execution import method_check
from harness.planning.site import read_site
from harness.study.report import Report
from harness.tracking.records import METHOD_CHECKS_FOLDER
from tests.support.foreign_encoders import PYTHON_ENCODER, write_python_encoder
from tests.support.messages import mentions
from tests.support.runs.custom_methods import EXAMPLE_METHODS, GLOBAL_QUEUE, write_module_method
from tests.support.sweeps import declare

SWEEP = "sweep byol_r50_300ep --method mine.py"
LARGE = "--set schedule.bn_batch_size=4096 --set schedule.batch_size=4096 --set model.projector=[64,1024]"
WHITENING = """import torch
from lightly.loss.wmse_loss import WMSELoss
from harness.methods import EncoderWithProjector, Method, method

@method()
class Whitened(Method):
    def __init__(self, spec, encoder):
        super().__init__()
        self.online = EncoderWithProjector(spec.model, encoder)
        width = spec.model.projector[-1]
        self.criterion = WMSELoss(embedding_dim=width, w_size=max(64, 2 * width))

    def loss(self, view1, view2):
        (_, z1), (_, z2) = self.run_network(self.online, view1, view2)
        return self.criterion(torch.cat([self.gather(z1), self.gather(z2)]))
"""


@pytest.fixture(autouse=True)
def _start_nothing(outside_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.study.stages.execute_missing", Mock(return_value=[]))
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Report({}))
    monkeypatch.setattr("harness.study.smoke_test.run.ensure_datasets", lambda *_: pytest.fail("it went on"))


@pytest.mark.parametrize(
    "command",
    [
        f"{SWEEP} --seeds 3",
        pytest.param("run 16 --method mine.py", marks=pytest.mark.soak),
        "smoke-test 1a --method mine.py",
    ],
)
def test_a_global_queue_is_refused_in_one_sentence(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that all cells and seeds together get one refusal, and that no sweep is left behind."""
    Path("mine.py").write_text(GLOBAL_QUEUE)
    assert main(command.split()) == 2
    said = capsys.readouterr()
    assert mentions(said.out.splitlines()[-1], "mine.py"), "the check is announced"
    (line,) = said.err.splitlines()
    assert mentions(line, "QUEUE")
    assert not saved_names()


def test_a_mistake_is_located_in_the_users_file(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that the error names the file that the user edits, and not a copy."""
    write_module_method(Path(), loss="z = zz")
    assert main(SWEEP.split()) == 2
    assert mentions(capsys.readouterr().err, " mine.py", 15, "z = zz", "NameError")


def test_a_grid_is_checked_once(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that neither more cells nor a repeated command check again, and that the caller's generator is kept."""
    write_module_method(Path())
    generator = torch.get_rng_state()
    for _ in range(2):
        assert main([*SWEEP.split(), "--grid", "model.width=1,2"]) == 0
    assert capsys.readouterr().out.count("mine.py") == 1, "each check is announced"
    assert torch.equal(torch.get_rng_state(), generator)


@pytest.mark.parametrize(("options", "is_checked"), [("", True), pytest.param(LARGE, False, marks=pytest.mark.soak)])
def test_the_whitening_loss_of_lightly_is_not_refused(
    options: str, is_checked: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a loss which needs many images passes, or else that the command goes on and names its error."""
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")  # or else lightly looks for updates online
    pytest.importorskip("lightly.loss")
    Path("mine.py").write_text(WHITENING)
    assert main([*SWEEP.split(), *options.split()]) == 0
    assert len(list(Path().glob(f"{METHOD_CHECKS_FOLDER}/*"))) == 1
    assert ("w_size" in capsys.readouterr().err) != is_checked


@pytest.mark.parametrize(("gather", "code"), [pytest.param("self.gather", 0, marks=pytest.mark.soak), ("", 2)])
def test_a_whitening_loss_must_gather_on_two_workers(gather: str, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")
    pytest.importorskip("lightly.loss")
    monkeypatch.setenv("HARNESS_DEVICES", "2")
    Path("mine.py").write_text(WHITENING.replace("self.gather", gather))
    assert main(SWEEP.split()) == code


def test_a_package_may_be_installed_only_on_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a missing package ends the command only if this machine executes the runs."""
    Path("mine.py").write_text(GLOBAL_QUEUE.replace("@method(", "@method(requires=('absent==1.0',), "))
    assert main(SWEEP.split()) == 2
    monkeypatch.setattr("harness.study.resolved.read_site", lambda: replace(read_site(), ray_address="head:6379"))
    assert main(SWEEP.split()) == 0


@pytest.mark.parametrize(
    ("layer", "sizes"), [pytest.param("nn.Identity()", {64}, marks=pytest.mark.soak), ("nn.Linear(96, 96)", {64, 96})]
)
def test_a_backbone_gets_small_images_if_it_can(layer: str, sizes: set[int], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the method check stays short, and that a network for a single size is checked at that size."""
    source = PYTHON_ENCODER.replace("Sequential(", f"Sequential({layer}, ").replace("= 32", "= 96")
    write_python_encoder(Path("net.py"), source)
    write_module_method(Path())
    seen = set()
    draw = method_check.draw_noise_views
    monkeypatch.setattr(method_check, "draw_noise_views", lambda sides, *rest: seen.update(sides) or draw(sides, *rest))
    assert main([*SWEEP.split(), "--set", "model.encoder=net.py", "--set", "data.image_size=96"]) == 0
    assert seen == sizes


def test_views_that_are_too_small_are_refused(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that the error names the model as the user wrote it, and the setting of the small crops."""
    settings = ["--set", "model.encoder=timm/convnext_atto", "--set", "data.image_size=32"]
    assert main(["sweep", "byol_r50_300ep", "--method", str(EXAMPLE_METHODS["dino"]), *settings]) == 2
    assert mentions(capsys.readouterr().err, "timm/convnext_atto", 12, "data.views.further.NAME.size")


@pytest.mark.soak
def test_a_smoke_test_finds_the_given_weights() -> None:
    """Check that the method check finds the imported encoder in the smoke test's results directory."""
    write_python_encoder(Path("net.py"))
    write_module_method(Path())
    declare([*SWEEP.split(), "--set", "model.weights=net.py", "--name", "further"])
    with pytest.raises(pytest.fail.Exception, match="it went on"):
        main(["smoke-test", "further"])
    assert len(list((read_site().smoke_test.home / METHOD_CHECKS_FOLDER).iterdir())) == 1
