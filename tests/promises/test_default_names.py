"""A command always gives its experiment the same default name, and never the name of a different experiment."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier

import pytest
import torch

import harness
from harness.cli import main
from harness.config.experiment import saved_names
from harness.models.resnet import ResNet
from harness.study.study import Study
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, saved_file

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


@pytest.mark.parametrize(
    ("targets", "options", "name"),
    [
        ("byol", {"grid": {"tau": [0.9, 0.99]}}, "byol-tau"),
        ("byol", {"grid": {"beta": [0.5, 1], "alpha": [0.1, 0.3]}, "evaluate": ["linear", "knn"]}, "byol-beta-alpha"),
        (["byol", "simclr"], {}, "byol-simclr"),
        ("byol", {"set": {"predictor_lr_multiplier": 2, "weight_decay": 0.001}, "grid": {"lr": [1]}}, "byol-lr"),
    ],
)
def test_a_default_name_is_short_and_has_the_users_words(targets: str, options: dict, name: str) -> None:
    assert [one.name for one in Study(targets, **options).experiments] == [name]


def test_a_method_file_may_have_a_name_that_is_reserved_for_tables() -> None:
    shutil.copy(EXAMPLE_METHODS["vicreg"], "table_loss.py")
    assert len(Study("table_loss.py").experiments) == 1


@pytest.mark.slow
@pytest.mark.parametrize("other", [SECOND, f"{FIRST} --evaluate knn", f"{FIRST} --first-seed 100"])
def test_a_different_sweep_gets_a_suffix(other: str) -> None:
    assert save(FIRST) == {"byol-tau"}
    (name,) = save(other)
    assert name.startswith("byol-tau-")
    assert save(FIRST) == save(other) == set()


@pytest.mark.slow
def test_seeds_labels_and_spelling_do_not_change_a_name() -> None:
    for command in (FIRST, SECOND):
        name = save(command)
        assert save(f"{command} --seeds 2 --label tau=EMA --caption Mine --test all --wide") == name
        assert main(["report", *name, "--caption", "Other"]) == 0
        assert save(command.replace("tau", "objective.tau_base")) == name


@pytest.mark.slow
def test_an_edited_method_keeps_its_name_and_a_namesake_gets_another() -> None:
    for folder in ("one", "other"):
        Path(folder).mkdir()
        shutil.copy(EXAMPLE_METHODS["vicreg"], Path(folder, "loss.py"))
    one, other = save("one/loss.py"), save("other/loss.py")
    assert len(one | other) == 2
    for folder, name in (("other", other), ("one", one)):
        shutil.copy(EXAMPLE_METHODS["barlow_twins"], Path(folder, "loss.py"))
        assert save(f"{folder}/loss.py") == name


@pytest.mark.slow
def test_checkpoints_count_by_their_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    names = []
    for folder in ("one", "other", "one"):
        Path(folder).mkdir(exist_ok=True)
        with monkeypatch.context() as inside:
            inside.chdir(folder)
            torch.save(ResNet("resnet_tiny").state_dict(), "last.pth")
            names.append(save("--encoder last.pth").pop())
    assert names[0] == names[2] != names[1]


@pytest.mark.slow
def test_names_outlast_the_deletion_of_experiments() -> None:
    first, second = save(FIRST), save(SECOND)
    assert main(["clean", *first, "--yes"]) == 0
    assert save(f"{SECOND} --seeds 2") == second
    assert main(["clean", *second, "--yes"]) == 0
    assert save("byol --grid tau=0,1").isdisjoint(first | second)
    assert (save(SECOND), save(FIRST)) == (second, first)


@pytest.mark.slow
def test_a_default_name_never_replaces_what_the_user_has_named() -> None:
    save(FIRST)
    assert save("simclr --name byol-tau") == {"byol-tau"}
    shutil.copytree(saved_file("byol-tau").parent, saved_file("byol-lr").parent)
    named = read_definitions()
    assert save(FIRST)
    assert save("byol --grid lr=1,2")
    assert named.items() < read_definitions().items()


@pytest.mark.slow
def test_a_debugged_sweep_keeps_its_name_although_it_is_not_saved() -> None:
    assert save(f"{FIRST} --debug") == set()
    assert save(SECOND) != {"byol-tau"}
    assert save(FIRST) == {"byol-tau"}


@pytest.mark.slow
def test_dry_runs_and_mistakes_reserve_no_name() -> None:
    assert main(["sweep", *SECOND.split(), "--dry-run"]) == 0
    assert main(["sweep", *SECOND.split(), "--baseline", "nobody"]) == 2
    assert save(FIRST) == {"byol-tau"}


@pytest.mark.slow
def test_a_sweep_that_loses_its_name_during_planning_takes_another(monkeypatch: pytest.MonkeyPatch) -> None:
    waiting = [FIRST]

    def save_the_other_sweep(*_: object) -> None:
        if waiting:
            save(waiting.pop())

    monkeypatch.setattr("harness.study.study.warn_of_other_results", save_the_other_sweep)
    assert len(save(SECOND)) == 2
    assert Study("byol-tau").experiments[0].grid == {"objective.tau_base": [0.9, 0.99]}
    assert save(FIRST) == save(SECOND) == set()


@pytest.mark.slow
def test_only_one_of_several_simultaneous_sweeps_gets_the_short_name() -> None:
    studies = [Study("byol", grid={"tau": [tau]}) for tau in (0.5, 0.6, 0.7, 0.8)]
    start = Barrier(len(studies))

    def reserve(study: Study) -> bool:
        start.wait()
        return study.reserve_names()

    with ThreadPoolExecutor(len(studies)) as pool:
        assert sum(pool.map(reserve, studies)) == 1
    assert len({study.experiments[0].name for study in studies}) == len(studies)


def test_two_sweeps_of_one_study_get_different_names() -> None:
    sweeps = [harness.experiment("byol", grid={"tau": [tau]}) for tau in (0.5, 0.9)]
    assert len({one.name for one in Study(sweeps).experiments}) == 2


def test_listing_the_usual_seeds_does_not_change_a_name() -> None:
    assert save(FIRST) == save(f"{FIRST} seed=0,1,2") == {"byol-tau"}
    (table,) = Study("table5b", first_seed=0, seeds=2).experiments
    assert table.is_packaged


def test_restoring_an_earlier_definition_keeps_the_name_with_its_command() -> None:
    save(FIRST)
    save("byol-tau --grid tau=0,1")
    assert save(str(saved_file("byol-tau").with_name("earlier-1.yaml"))) == {"byol-tau"}
    assert save(FIRST) == set()
