"""Test the summary that begins a run and a dry run."""

import re
import shlex
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.planning.plan import run_title
from harness.planning.summary import PROFILE_MARK
from harness.study.stages import summarize_study
from harness.study.study import Study
from tests.support import CHECKOUT
from tests.support.messages import mentions

RUN_KEY = r"\b[0-9a-f]{16}\b"


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, without_ray: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)


def read_values(study: Study) -> dict[str, str]:
    """Return the values that a study's summary shows, by the name of their setting."""
    return dict(re.findall(r"([\w.]+)=(\S+)", "\n".join(summarize_study(study.resolved, study.plan()))))


def test_the_readmes_dry_runs_have_at_most_12_lines_and_no_keys(capsys: pytest.CaptureFixture[str]) -> None:
    readme = (CHECKOUT / "README.md").read_text()
    Path("my_loss.py").write_text(readme.partition("# my_loss.py\n")[2].partition("```")[0])
    commands = re.findall(r"^harness (sweep .+)", readme, re.MULTILINE)
    assert commands
    for command in commands:
        assert main([*shlex.split(command, comments=True), "--dry-run"]) == 0
        printed = "".join(capsys.readouterr())
        assert len(printed.splitlines()) <= 12, printed
        assert not re.search(RUN_KEY, printed)


@pytest.mark.parametrize("command", ["sweep byol simclr --grid tau=0,0.9", "run table5b"])
def test_a_run_begins_with_the_lines_of_its_dry_run(
    command: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    assert main([*command.split(), "--dry-run"]) == 0
    planned = capsys.readouterr().out
    monkeypatch.setattr("harness.study.running.ensure_datasets", interrupt)
    assert main(command.split()) == 130
    assert capsys.readouterr().out == planned


def test_the_summary_has_the_values_of_the_runs_and_marks_those_of_the_profile() -> None:
    study = Study("byol", set={"wd": 0.002, "evaluate.epochs": 3}, grid={"tau": [0, 0.9]})
    shown = read_values(study)
    spec = study.resolved.table_specs[0].cell_seeds[0].pretraining
    assert spec is not None
    assert shown["epochs"] == f"{spec.schedule.epochs}{PROFILE_MARK}"
    assert (shown["wd"], shown["evaluate.epochs"], shown["tau"], shown["optimizer"]) == ("0.002", "3", "0,0.9", "lars")


def test_a_built_in_table_is_marked_only_if_it_is_scaled_down() -> None:
    spec = expand_table("5b", "laptop", cell_id="byol").cell_seeds[0].pretraining
    assert spec is not None
    assert read_values(Study("5b", cell="byol"))["batch_size"] == f"{spec.schedule.batch_size}{PROFILE_MARK}"
    assert read_values(Study("5b", cell="byol", profile="imagenet"))["batch_size"] == "4096"


def test_a_sweep_calls_its_rows_in_the_users_words() -> None:
    first, second, *_ = map(run_title, Study("byol", grid={"ema_decay": [0, 0.9]}).plan().todo)
    assert mentions(first, "BYOL", "ema_decay=0")
    assert mentions(second, "BYOL", "ema_decay=0.9")


@pytest.mark.parametrize("precision", ["float16", "float32"])
def test_bfloat16_is_never_shown_if_the_runs_use_another_precision(
    precision: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_PRECISION", precision)
    fixed = Study("byol", set={"precision": "bfloat16", "evaluate.precision": "bfloat16"})
    swept = Study("byol", grid={"precision": ["bfloat16"]})
    table = Study("5b", set={"precision": "bfloat16"}, name="mine")
    assert read_values(fixed)["precision"] == read_values(fixed)["evaluate.precision"] == precision
    assert read_values(swept)["precision"] == precision
    assert set(swept.results().query("cell != 'untrained'")["precision"]) == {precision}
    for study in (fixed, table):
        (layout,) = study.resolved.layouts.values()
        assert mentions(layout.caption, precision)
        assert "bfloat16" not in layout.caption
