"""Check that no encoder is selected on validation images whose labels it has seen, itself or through its weights."""

from collections.abc import Callable

import pytest

from harness.cli import main
from harness.reporting.formats.notes import VALIDATION_LEAK
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.messages import mentions
from tests.support.sweeps import declare, expand_named, finish

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_ray", "without_mlflow", "outside_checkout")]
Capture = pytest.CaptureFixture[str]
GRID = "sweep supervised_r50 byol --grid lr=0.1,0.4"


def is_refused(command: str, capsys: Capture) -> bool:
    capsys.readouterr()
    code = main([*command.split(), "--dry-run"])
    assert mentions(capsys.readouterr().err, "data.split=train") == (code != 0)
    return code == 2


@pytest.mark.parametrize(
    "command",
    [GRID, "search supervised_r50 --over lr=log:0.1:1 --trials 2", "sweep supervised_r50 byol --baseline best"],
)
def test_supervised_runs_compete_only_without_the_validation_split(command: str, capsys: Capture) -> None:
    assert is_refused(command, capsys)
    assert not is_refused(f"{command} --set data.split=train", capsys)


def test_cross_validation_on_the_training_labels_selects_nothing(capsys: Capture) -> None:
    command = f"{GRID} --evaluate logistic --evaluate-on digits --set data.split=train"
    assert is_refused(command, capsys)
    assert not is_refused(f"{command} --set evaluate.cross_validate_below=0", capsys)


@pytest.mark.parametrize(
    ("options", "is_leaky"),
    [
        ("--evaluate-on pets", False),
        ("--evaluate-on imagenet-500px", True),
        ("--evaluate-on imagenet100 --set data.split=train", True),
    ],
)
def test_other_versions_of_a_dataset_have_its_labels(options: str, is_leaky: bool) -> None:
    code = main(["plan", *GRID.split()[1:], "--profile", "imagenet", *options.split()])
    assert code == (2 if is_leaky else 0)


def test_a_table_shows_no_validation_score_of_seen_labels_and_warns(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "supervised_r50", "byol", "--seeds", "1", "--name", "mine"])
    table_spec = expand_named("mine")
    finish(write_record, "mine", dict.fromkeys(table_spec.cell_ids, 90.0))
    assert {cell.id for cell in table_spec.cells if not cell.validation_metric} == {"supervised_r50"}
    (warning,) = [line for line in Study("mine").report().warnings if VALIDATION_LEAK in line]
    assert mentions(warning, "Supervised")
    assert not mentions(warning, "BYOL")


def test_snapshots_and_continuations_of_a_supervised_run_have_seen_its_labels(capsys: Capture) -> None:
    short = "--set epochs=2 --set warmup_epochs=0 --evaluate none --seeds 1 --debug"
    assert main(f"run supervised_r50 {short} --snapshot-every 1 --name first".split()) == 0
    assert is_refused("evaluate first@1 first", capsys)
    assert is_refused("sweep byol --set weights=first --grid lr=0.1,0.4", capsys)
    assert main(f"run byol --set weights=first {short} --name second".split()) == 0
    assert is_refused("sweep byol --set weights=second --grid lr=0.1,0.4", capsys)
