"""A command is refused, or it has the same runs as its saved file, its printed file and its job."""

import io
import json
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

import harness
from harness.cli import main
from harness.config.experiment import copies
from harness.config.experiment.reading import saved_names
from harness.config.experiment.writing import to_file_content
from harness.core.errors import UserError
from harness.study.names import save_study
from harness.study.resolved import ResolvedStudy
from harness.study.slurm_job import open_job, write_job
from tests.support.messages import raises_naming
from tests.support.stress.workspace import IMAGES, METHOD, TRANSFORM, write_version
from tests.support.sweeps import saved_file

pytestmark = pytest.mark.usefixtures("without_ray", "without_mlflow")
RECIPE = "recipe.yaml"
EXPERIMENT = "cells.yaml"
TARGETS = [
    ["byol"],
    ["byol", "simclr"],
    ["byol_r50_1000ep", "byol", "simclr"],
    ["raft_r18_300ep"],
    ["dino"],
    [RECIPE],
    [RECIPE, "simclr"],
    [RECIPE, METHOD],
    [EXPERIMENT],
    ["5a"],
    ["1a", "vicreg"],
    ["17"],
]
# some values for each setting, and a range for some
VALUES: dict[str, list[Any]] = {
    "tau": [0.9, 0.9995],
    "lr": [0.3, 0.1],
    "wd": [1e-5, 0],
    "epochs": [50, 20],
    "batch_size": [16, 32],
    "augmentations": ["crop_only", "simclr", TRANSFORM],
    "blur_prob": [0.3, 0],
    "first.blur_prob": [0.5, 0.2],
    "projector": [[64, 8], [32, 8]],
    "evaluate.batch_size": [16, 32],
}
RANGES = {"tau": "linear:0.99:0.9999", "lr": "log:0.05:1", "wd": "log:1e-6:1e-4", "batch_size": "linear:16:32"}
OPTIONS: dict[str, list[Any]] = {
    "profile": ["imagenet", "cifar10", "cpu-evening"],
    "seeds": [1, 2],
    "first_seed": [3],
    "data": [IMAGES, "cifar10"],
    "evaluate_on": [IMAGES, "pets"],
    "evaluate": [["linear"], ["knn"], ["linear", "knn"], ["none"]],
}
SETTINGS = st.lists(st.sampled_from(list(VALUES)), max_size=2, unique=True)


@pytest.fixture(autouse=True)
def files(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(project)
    for file in (METHOD, TRANSFORM, IMAGES):
        write_version(file, 0)


def draw_values(draw: st.DrawFn) -> dict[str, Any]:
    return {name: draw(st.sampled_from(VALUES[name])) for name in draw(SETTINGS)}


def draw_sweep(draw: st.DrawFn) -> dict[str, Any]:
    """Draw a grid, paired values or a search, with its settings in any order."""
    kind = draw(st.sampled_from(["grid", "paired", "over"]))
    swept = {}
    for name in draw(SETTINGS):
        swept[name] = VALUES[name]
        if name in RANGES and draw(st.booleans()):
            swept[name] = RANGES[name] if kind == "over" else f"{RANGES[name]}:2"
    return {kind: swept, "trials": 2} if kind == "over" and swept else {kind: swept}


@st.composite
def draw_commands(draw: st.DrawFn) -> tuple[dict[str, Any], dict[str, Any]]:
    """Draw the options, and the content of the user's files."""
    cells = [{"id": "plain"}, {"id": "changed", "set": draw_values(draw)}]
    base = draw(st.sampled_from([{"recipe": RECIPE}, {"recipe": "simclr"}, {"extends": "table5a"}]))
    contents = {
        RECIPE: {"extends": draw(st.sampled_from(["byol", "simclr"])), **draw_values(draw)},
        EXPERIMENT: {**base, "cells": cells, "set": draw_values(draw)},
    }
    options = {"set": draw_values(draw), **draw_sweep(draw)}
    for name in draw(st.lists(st.sampled_from(list(OPTIONS)), max_size=3, unique=True)):
        options[name] = draw(st.sampled_from(OPTIONS[name]))
    if options.get("data") == IMAGES:  # there are few images
        options["set"].setdefault("batch_size", 16)
    return options, contents


def write_flags(options: Mapping[str, Any]) -> list[str]:
    words = []
    for name, value in options.items():
        flag = f"--{name.replace('_', '-')}"
        if not isinstance(value, dict):
            words += [f"{flag}={item}" for item in (value if isinstance(value, list) else [value])]
            continue
        for setting, values in value.items():
            is_swept = name != "set" and isinstance(values, list)
            words.append(f"{flag}={setting}={','.join(map(str, values)) if is_swept else values}")
    return words


def list_keys(study: ResolvedStudy) -> list[tuple[str, int, Any]]:
    (table,) = study.table_specs
    return [(cell_seed.cell_id, cell_seed.seed, cell_seed.keys) for cell_seed in table.cell_seeds]


def check_forms(targets: Sequence[str], options: Mapping[str, Any], typed: ResolvedStudy) -> None:
    with redirect_stdout(io.StringIO()) as printed:
        assert main(["plan", *targets, *write_flags(options), "--yaml"]) == 0
    Path("printed.yaml").write_text(printed.getvalue())
    assert list_keys(harness.Study("printed.yaml").resolved) == list_keys(typed)

    with open_job(write_job(typed, typed.site.home)) as job:
        assert list_keys(job) == list_keys(typed)

    (experiment,) = typed.request.experiments
    if not experiment.is_packaged:
        save_study(typed, print)
        assert list_keys(harness.Study(experiment.name).resolved) == list_keys(typed)


def check_command(targets: Sequence[str], options: Mapping[str, Any], contents: Mapping[str, Any]) -> None:
    for file, content in contents.items():
        Path(file).write_text(json.dumps(content))
    try:
        typed = harness.Study(targets, **options).resolved
    except UserError:
        return
    check_forms(targets, options, typed)


@pytest.mark.slow
@pytest.mark.parametrize("targets", TARGETS, ids=" ".join)
@pytest.mark.parametrize("examples", [6, pytest.param(100, marks=pytest.mark.soak)])
def test_all_forms_of_a_random_command_have_the_same_runs(targets: list[str], examples: int) -> None:
    options = settings(max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck))
    check = given(draw_commands())(lambda command: check_command(targets, *command))
    options(seed(" ".join(targets))(check))()  # other commands for each target


@pytest.mark.parametrize(
    ("target", "options"),
    [
        pytest.param("byol", {"over": {"lr": "log:0.05:1", "tau": "1-log:0.001:0.1"}, "trials": 2}, id="search"),
        pytest.param("5b", {"profile": "imagenet", "seeds": 1}, id="scale of a table"),
        pytest.param("byol", {"data": IMAGES, "evaluate": "linear", "set": {"batch_size": 16}}, id="usual probe"),
    ],
)
def test_all_forms_of_a_command_have_the_same_runs(target: str, options: dict[str, Any]) -> None:
    check_forms([target], options, harness.Study(target, **options).resolved)


@pytest.mark.slow
@pytest.mark.parametrize("values", [{"blur_prob": 0.3}, {"crop_scale": [0.5, 1.0]}])
def test_the_presets_of_a_table_mean_the_same_in_a_file_that_lists_its_cells(values: dict[str, Any]) -> None:
    check_command(["17"], {"evaluate": "knn", "set": values}, {})


def test_the_saved_the_printed_and_the_submitted_file_are_the_same(capsys: pytest.CaptureFixture[str]) -> None:
    options: dict[str, Any] = {"over": {"tau": "1-log:0.001:0.1", "lr": "log:0.05:1"}, "trials": 2}
    typed = harness.Study("byol", **options).resolved
    (submitted,) = write_job(typed, typed.site.home).glob("saved/*/experiment.yaml")
    save_study(typed, print)
    assert main(["plan", "byol", *write_flags(options), "--yaml"]) == 0
    assert capsys.readouterr().out == submitted.read_text() == saved_file(submitted.parent.name).read_text()


@pytest.mark.slow
@pytest.mark.parametrize(("seeds", "folder"), [(None, "laptop"), (2, "laptop-2seeds")])
def test_a_job_reports_the_papers_tables_as_the_command_would(seeds: int | None, folder: str) -> None:
    typed = harness.Study(["5b", "6", "figure3a"], seeds=seeds, wide=True).resolved
    with open_job(write_job(typed, typed.site.home)) as job:
        assert (job.request, job.figures, job.variant) == (typed.request, typed.figures, folder)


def test_a_file_with_other_runs_is_neither_saved_nor_submitted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copies, "to_file_content", lambda experiment: to_file_content(experiment) | {"set": {}})
    typed = harness.Study("simclr", set={"epochs": 7}, name="mine").resolved
    with raises_naming(harness.ConfigError, "mine", "simclr"):
        save_study(typed, print)
    with raises_naming(harness.ConfigError, "mine", "simclr"):
        write_job(typed, typed.site.home)
    assert (saved_names(), list(typed.site.home.glob("jobs/*"))) == ([], [])
