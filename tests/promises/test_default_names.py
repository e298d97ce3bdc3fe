"""A default name follows from the content and the inputs of an experiment, so no other experiment gets it."""

import re
import shutil
from pathlib import Path
from typing import Any

import pytest
import torch

import harness
from harness.cli import main
from harness.config.experiment.reading import saved_names
from harness.core.errors import ConfigError
from harness.models.resnet import ResNet
from harness.study.study import Study
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, saved_file

pytestmark = pytest.mark.slow
FIRST = "byol --grid tau=0.9,0.99"
SECOND = "byol --grid tau=0.5,0.9"


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, without_ray: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)


def read_definitions() -> dict[str, str]:
    return {name: saved_file(name).read_text() for name in saved_names()}


def save(command: str) -> set[str]:
    """Save a sweep, and return the names of the experiments that this has created or changed."""
    before = read_definitions()
    declare(["sweep", *command.split()])
    return {name for name, _ in read_definitions().items() - before.items()}


def name_command(targets: str | list[str], **options: Any) -> str:
    (experiment,) = Study(targets, **options).experiments
    return experiment.name


@pytest.mark.parametrize(
    ("targets", "options", "stem"),
    [
        ("byol", {"grid": {"tau": [0.9, 0.99]}}, "byol-tau"),
        ("byol", {"grid": {"lr": [0.5, 1], "epochs": [1, 3]}, "evaluate": ["linear", "knn"]}, "byol-epochs-lr"),
        (["simclr", "byol"], {}, "byol-simclr"),
        ("byol", {"set": {"predictor_lr_multiplier": 2, "weight_decay": 0.001}, "grid": {"lr": [1]}}, "byol-lr"),
        ("1a", {"set": {"epochs": 100}}, "table1a-epochs100"),
        ("1a", {"set": {"evaluate.epochs": 100}}, "table1a-evaluate_epochs100"),
    ],
)
def test_a_default_name_is_a_short_stem_and_a_short_hash(targets: str, options: dict, stem: str) -> None:
    assert re.fullmatch(rf"{stem}-[0-9a-f]{{4}}", name_command(targets, **options))


def test_a_table_of_the_papers_keeps_its_name_until_its_runs_change() -> None:
    assert name_command("1a", first_seed=0, seeds=2, labels={"byol": "Ours"}, caption="Mine") == "table1a"
    changes: list[dict[str, Any]] = [{"first_seed": 100}, {"evaluate": "knn"}, {"evaluate": "logistic"}]
    assert len({"table1a", *(name_command("1a", **options) for options in changes)}) == 4


def test_a_method_file_may_have_a_name_that_is_reserved_for_tables() -> None:
    shutil.copy(EXAMPLE_METHODS["vicreg"], "table_loss.py")
    assert len(Study("table_loss.py").experiments) == 1


@pytest.mark.parametrize(
    "other",
    [
        SECOND,
        f"{FIRST} --evaluate knn",
        f"{FIRST} --first-seed 100",
        f"{FIRST} --seeds 2",
        f"{FIRST} --profile imagenet",
    ],
)
def test_a_different_sweep_gets_another_name(other: str) -> None:
    assert len(save(FIRST) | save(other)) == 2
    assert save(FIRST) == save(other) == set()


def test_table_options_spelling_and_the_order_of_overrides_do_not_change_a_name() -> None:
    assert save(f"{FIRST} --set epochs=3 --set lr=0.1")
    assert not save(f"{FIRST} --set lr=0.1 --set epochs=3 --seeds 1 --label tau=EMA --caption Mine --test all --wide")
    assert not save("byol --grid objective.tau_base=0.9,0.99 epochs=3 lr=0.1 --cell untrained --snapshot-every 1")


def test_options_give_an_experiment_with_a_default_name_another_name() -> None:
    (name,) = save(FIRST)
    assert save(f"{name} --seeds 2") - {name}
    assert not save(f"{FIRST} --seeds 2")


def test_a_method_counts_by_its_code_and_an_edit_is_mentioned(capsys: pytest.CaptureFixture[str]) -> None:
    for folder in ("one", "other"):
        Path(folder).mkdir()
        shutil.copy(EXAMPLE_METHODS["vicreg"], Path(folder, "loss.py"))
    (name,) = save("one/loss.py")
    assert not save("other/loss.py")
    shutil.copy(EXAMPLE_METHODS["barlow_twins"], "one/loss.py")
    assert save("one/loss.py") - {name}
    assert mentions(capsys.readouterr().err, "one/loss.py", name)


def test_checkpoints_count_by_their_weights() -> None:
    names: set[str] = set()
    for _ in range(2):
        torch.save(ResNet("resnet_tiny").state_dict(), "last.pth")
        names |= save("--encoder last.pth")
        assert not save("--encoder last.pth")
    assert len(names) == 2


def test_a_name_depends_on_nothing_that_was_run_before(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = save(FIRST), save(SECOND)
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "another"))
    assert (save(SECOND), save(FIRST)) == (second, first)


def test_a_default_name_never_replaces_the_experiment_of_another_command(capsys: pytest.CaptureFixture[str]) -> None:
    (name,) = save(FIRST)
    assert name in save(f"simclr --name {name} --replace")
    named = read_definitions()
    assert main(["sweep", *FIRST.split()]) == 2
    assert mentions(capsys.readouterr().err, name, "--name")
    assert read_definitions() == named


def test_a_name_that_is_taken_during_planning_is_not_overwritten(monkeypatch: pytest.MonkeyPatch) -> None:
    name = name_command("byol", grid={"tau": [0.9, 0.99]})
    waiting = [f"simclr --name {name}"]

    def save_the_other_sweep(*_: object, **_options: bool) -> None:
        if waiting:
            save(waiting.pop())

    monkeypatch.setattr("harness.study.stages.warn_of_plan", save_the_other_sweep)
    assert main(["sweep", *FIRST.split()]) == 2
    assert Study(name).experiments[0].methods == ("simclr",)


def test_a_stem_names_one_experiment_but_deletes_none(capsys: pytest.CaptureFixture[str]) -> None:
    (first,) = save(FIRST)
    assert name_command("byol-tau") == first
    assert main(["explain", "byol-tau:byol-tau_base0.9"]) == 0
    assert main(["clean", "byol-tau", "--yes"]) == 2
    assert mentions(capsys.readouterr().err, first)
    assert main(["clean", "byol-tau:byol-tau_base0.9", "--yes"]) == 2
    (second,) = save(SECOND)
    with raises_naming(ConfigError, first, second):
        Study("byol-tau")
    save("simclr --name byol-tau")
    assert name_command("byol-tau") == "byol-tau"


def test_a_name_that_the_user_chose_has_no_stem() -> None:
    save("byol --name my-batch-1024")
    with raises_naming(ConfigError, "my-batch"):
        Study("my-batch")


def test_two_sweeps_of_one_study_get_different_names() -> None:
    sweeps = [harness.experiment("byol", grid={"tau": [tau]}) for tau in (0.5, 0.9)]
    assert len({one.name for one in Study(sweeps).experiments}) == 2


def test_listing_the_usual_seeds_does_not_change_a_name() -> None:
    save(f"{FIRST} --seeds 3")
    assert save(f"{FIRST} seed=0,1,2") == set()
