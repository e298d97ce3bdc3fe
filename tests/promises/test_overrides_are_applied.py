"""Overrides are applied exactly as given, and a name refers to the experiment that is saved under it."""

import gzip
import json
import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.reading import saved_names
from harness.planning.cost import read_network_costs
from harness.reporting.winners import describe_edges
from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.public_commands import (
    SHORT,
    TEST_SCORE,
    VALIDATION_SCORE,
    read_plan,
    read_scores,
    read_weights,
    run_here,
    watch_updates,
    write_jpeg_digits,
)
from tests.support.sweeps import expand_named, saved_file
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("project")
Capture = pytest.CaptureFixture[str]
RECIPE = "byol_r50_300ep"
METHOD = """from harness.methods import method
import settings

@method(predictor=True, target="ema")
def mine(batch):
    (p1, p2), (t1, t2) = batch.predictions, batch.targets
    return settings.WEIGHT * ((p1 - t2).square().mean() + (p2 - t1).square().mean())
"""
LOCAL_NEGATIVES = """import torch
from torch.nn import functional as F
from harness.methods import EncoderWithProjector, Method, method

@method()
class Local(Method):
    def __init__(self, spec, encoder):
        super().__init__()
        self.online = EncoderWithProjector(spec.model, encoder)

    def loss(self, view1, view2):
        (y1, z1), (_, z2) = self.run_network(self.online, view1, view2)
        return F.cross_entropy(z1 @ z2.T, torch.arange(len(z1))), {"representations": y1, "projections": z1}
"""
ENCODER = """from pathlib import Path
from torch import nn
import activation

Path("executed").touch()
IMAGE_SIZE = 8

class Network(nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = nn.Linear(3 * 8 * 8, 16)

    def forward(self, images):
        return activation.apply(self.layer(images.flatten(1)))

def build_encoder():
    return Network()
"""


def write_method(weight: float = 1.0, comment: str = "") -> None:
    Path("mine.py").write_text(METHOD)
    Path("settings.py").write_text(f'WEIGHT = {weight}{comment}\nAPI_KEY = "hunter2"\n')


def list_pretrainings(*targets: str, **options: Any) -> dict[str, Any]:
    """Return the spec of each cell's pretraining."""
    runs = harness.Study(targets, **options).plan().plan.runs
    return {run.cells[0].partition(":")[2]: run.spec for run in runs if run.kind == "pretrain"}


def read_macros(name: str) -> dict[str, str]:
    """Return the test score that LaTeX prints for each name of a cell."""
    text = Path("home", "experiments", name, "supporting", f"{name}.numbers.tex").read_text()
    return dict(re.findall(rf"\\harnessdefine{{{name}}}{{([^}}]+)}}{{top1}}{{([^}}]+)}}", text))


def refuse(capsys: Capture, *words: str) -> str:
    """Return the one line with which a command is refused."""
    capsys.readouterr()
    assert main(list(words)) == 2
    (line,) = capsys.readouterr().err.splitlines()
    return line


@pytest.fixture
def submit(project: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[str]]:
    """Return a function that submits a command, and returns the command that the job will run."""
    slurm = FakeSlurm(project / "slurm")
    monkeypatch.setenv("PATH", f"{slurm.folder}{os.pathsep}{os.environ['PATH']}")

    def queue(*words: str) -> list[str]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("RAY_ADDRESS", "")  # so that the one which `--submit` sets ends here
            if main(["run", *words, "--submit"]):
                return []
        arguments, _ = json.loads((slurm.folder / "queued").read_text())
        return [*arguments[arguments.index("harness") + 1 :], "--debug"]

    return queue


@pytest.fixture
def install_activation(project: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Write net.py, and return a function that installs a version of the package that it imports."""
    packages = project / "site-packages"
    packages.mkdir()
    monkeypatch.syspath_prepend(packages)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    Path("net.py").write_text(ENCODER)

    def install(function: str) -> None:
        (packages / "activation.py").write_text(f"from torch import {function} as apply\n")
        sys.modules.pop("activation", None)

    return install


@pytest.mark.slow
def test_a_mended_method_replaces_the_old_one_under_the_same_name(capsys: Capture) -> None:
    command = ["--method", "mine.py", "--method", "simclr", *SHORT, "--name", "study"]
    write_method(weight=-1.0)
    run_here(*command)
    faulty = read_weights("study:mine")
    simclr = read_weights("study:simclr")
    write_method()
    assert mentions(refuse(capsys, "run", *command), "study", "methods", "--replace")
    run_here(*command, "--replace")
    (former,) = set(saved_names()) - {"study"}
    assert former in capsys.readouterr().out
    assert read_weights("study:mine") != faulty
    assert read_weights("study:simclr") == simclr

    with watch_updates() as updates:
        run_here(former)
    assert not updates
    assert read_weights(f"{former}:mine") == faulty


@pytest.mark.soak
def test_a_grid_changes_that_setting_of_a_saved_experiment() -> None:
    run_here(RECIPE, *SHORT, "--set", "optimizer.base_lr=0.5", "--name", "study")
    run_here("study", "--grid", "optimizer.base_lr=0.5,2", "--replace")
    assert list(list_pretrainings("study")) == ["base_lr0.5", "base_lr2"]
    assert list(list_pretrainings("study", grid={"optimizer.base_lr": [3, 4]}, name="other")) == [
        "base_lr3",
        "base_lr4",
    ]
    (spec,) = list_pretrainings("study", set={"optimizer.base_lr": 7}, name="other").values()
    assert (spec.optimizer.base_lr, spec.schedule.epochs) == (7, 1)


@pytest.mark.soak
def test_a_report_of_other_settings_leaves_the_tables_of_a_name() -> None:
    run_here(RECIPE, *SHORT, "--name", "study")
    table = Path("home/experiments/study/supporting/study.details.csv")
    before = table.read_text()
    assert main(["report", "study", "--grid", "optimizer.base_lr=0.5,1.0"]) == 2
    assert table.read_text() == before


@pytest.mark.soak
def test_a_search_tests_the_method_that_it_has_tried_and_withdraws_old_winners() -> None:
    write_method()
    command = ["--method", "mine.py", *SHORT, "--over", "optimizer.base_lr=0.5,2", "--seeds", "1", "--name", "study"]
    tried = list_pretrainings(method="mine.py")["mine"].objective.method

    def edit_during_the_trials(_update: int) -> None:
        if saved_names():  # the method check also takes optimizer steps
            write_method(weight=2.0)

    with watch_updates(edit_during_the_trials):
        run_here(*command)
    assert expand_named("study.best").cell_seeds[0].pretraining.objective.method == tried

    def interrupt(_update: int) -> None:
        if len(saved_names()) > 1:
            raise KeyboardInterrupt

    with watch_updates(interrupt):
        assert main(["run", *command, "--replace", "--debug"]) == 130
    assert not list(saved_file("study").parent.rglob("study.best.*"))


@pytest.mark.soak
def test_a_mended_encoder_replaces_its_row(install_activation: Callable[[str], None], capsys: Capture) -> None:
    install_activation("relu")
    run_here("--encoder", "net.py", "--evaluate", "knn_imagenet", "--name", "study")
    before = harness.results("study")
    Path("net.py").write_text(ENCODER.replace("8, 16", "8, 4"))
    assert main(["report", "study"]) == 0
    assert "net.py" in capsys.readouterr().err
    run_here("study", "--encoder", "net.py", "--replace")
    after = harness.results("study")
    assert set(before["cell"]) == set(after["cell"]) == {"net"}
    assert set(before["encoder_key"]) != set(after["encoder_key"])


@pytest.mark.soak
def test_neither_a_plan_nor_an_unnamed_debug_run_saves_an_experiment() -> None:
    read_plan(RECIPE, *SHORT, "--name", "study")
    run_here(RECIPE, *SHORT)
    assert saved_names() == []
    assert read_plan(RECIPE, *SHORT)["to_run"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("grid", [{}, {"optimizer.base_lr": [0.5, 2]}])
def test_the_name_of_a_cell_depends_on_no_other_row(grid: dict[str, list[float]]) -> None:
    write_method()
    alone = list_pretrainings(method="byol", grid=grid)
    assert all(name.partition("-")[0] == "byol" for name in alone)
    for methods in (["mine.py", "byol"], ["byol", "simclr"], ["simclr", "mine.py", "byol"]):
        assert alone.items() <= list_pretrainings(method=methods, grid=grid).items()
    more = {"schedule.epochs": [1, 2]}
    assert list_pretrainings(RECIPE, grid=grid | more) == list_pretrainings(RECIPE, grid=more | grid)


@pytest.mark.slow
def test_the_name_of_a_method_stands_for_its_winner(capsys: Capture) -> None:
    grid = ["--grid", "optimizer.base_lr=0.5,4", "--test", "all"]
    run_here("--method", "byol", "--method", "simclr", *SHORT, *grid, "--name", "study")
    said = capsys.readouterr().out
    scores = read_scores("study")
    validation = {cell: value for (cell, _, metric), value in scores.items() if metric == VALIDATION_SCORE}
    del validation["untrained"]
    macros = read_macros("study")
    table_spec = expand_table("study", "laptop")
    for name in ("byol", "simclr"):
        cell = max((one for one in validation if one.startswith(name)), key=validation.__getitem__)
        assert read_weights(f"study:{name}") == read_weights(f"study:{cell}")
        assert macros[name] == f"{scores[cell, 0, TEST_SCORE]:.1f}"
        assert main(["explain", f"study:{name}"]) == 0
    best = max(validation, key=validation.__getitem__)
    assert list(list_pretrainings("study", cell="best")) == [best]
    assert set(harness.results("study", baseline="best")["baseline"].dropna()) == {best}

    assert not describe_edges(table_spec, validation), "one of two values is always at an edge"
    assert "predictor" in said.rpartition("**Sweep")[2], "SimCLR has none"


@pytest.mark.slow
def test_a_requeued_job_runs_what_was_submitted(submit: Callable[..., list[str]]) -> None:
    write_method()
    job = submit("--method", "mine.py", *SHORT, "--name", "study")
    assert saved_names() == ["study"]
    assert main(job) == 0
    submitted = read_weights("study:mine")

    write_method(weight=2.0)
    run_here("--method", "mine.py", *SHORT, "--name", "study", "--replace")
    table = Path("home/experiments/study/supporting/study.details.csv").read_text()
    recipe = Path("experiments/recipes", f"{RECIPE}.yaml")
    text = recipe.read_text()
    recipe.write_text(text.replace("momentum: 0.9", "momentum: 0.8"))
    with watch_updates() as updates:
        assert main(job) == 0
    assert not updates
    recipe.write_text(text)
    assert read_weights("study:mine") != submitted
    assert Path("home/experiments/study/supporting/study.details.csv").read_text() == table


@pytest.mark.soak
def test_a_submitted_search_tests_its_winner(submit: Callable[..., list[str]]) -> None:
    job = submit(
        RECIPE, *SHORT, "--over", "optimizer.base_lr=log:0.1:4", "--trials", "2", "--seeds", "1", "--name", "s"
    )
    assert main(job) == 0
    assert (RECIPE, 1, TEST_SCORE) in read_scores("s")
    assert Path("home/experiments/s/s.best.md").exists()


@pytest.mark.slow
def test_a_missing_gather_is_found_before_the_queue(
    submit: Callable[..., list[str]], monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    Path("local.py").write_text(LOCAL_NEGATIVES)
    monkeypatch.setenv("HARNESS_DEVICES", "2")
    assert submit("--method", "local.py", *SHORT) == []
    assert "self.gather" in capsys.readouterr().err
    assert saved_names() == []


def test_comments_and_formatting_are_no_part_of_a_method() -> None:
    write_method()
    before = list_pretrainings(method="mine.py")
    write_method(comment="  # a remark")
    Path("mine.py").write_text('"""A docstring."""\n' + METHOD.replace("(p1 - z2)", "( p1-z2 )"))
    assert list_pretrainings(method="mine.py") == before
    write_method(weight=2.0)
    assert list_pretrainings(method="mine.py") != before


@pytest.mark.slow
@pytest.mark.parametrize("edited", soak_except(["mine.py", "study.yaml"], "mine.py"))
def test_a_name_tells_of_a_file_that_has_changed_since(edited: str, capsys: Capture) -> None:
    write_method()
    Path("study.yaml").write_text("methods: [mine.py]\nevaluate: none\nset: {schedule.epochs: 1, data.image_size: 8}\n")
    run_here("study.yaml", "--name", "study")
    run_here("study")
    assert edited not in capsys.readouterr().err
    Path(edited).write_text(Path(edited).read_text().replace("square", "abs").replace("epochs: 1", "epochs: 2"))
    run_here("study")
    assert edited in capsys.readouterr().err


def test_values_in_a_custom_views_file_are_not_scaled() -> None:
    Path("bigcrop.yaml").write_text("extends: byol\nfirst: {crop_scale: [0.9, 1.0]}\n")
    usual, big = (
        spec.data.views for spec in list_pretrainings(RECIPE, grid={"data.views": ["byol", "bigcrop.yaml"]}).values()
    )
    assert (usual.first.crop_scale, big.first.crop_scale) == ((0.4, 1.0), (0.9, 1.0))
    assert (big.second, big.first.flip_prob) == (usual.second, 0.0), "what the file takes over is converted"


def test_another_optimizer_needs_no_word_on_the_trust() -> None:
    (spec,) = list_pretrainings(RECIPE, set={"optimizer.name": "adamw", "optimizer.base_lr": 0.001}).values()
    assert (spec.optimizer.name, spec.optimizer.trust_coefficient) == ("adamw", None)


def test_a_setting_without_effect_on_a_method_does_not_repeat_its_runs() -> None:
    grid = {"objective.tau_base": [0.5, 0.9], "optimizer.base_lr": [1, 2]}
    cells = list_pretrainings(method=["byol", "simclr"], grid=grid)
    assert [name for name in cells if name.startswith("simclr")] == ["simclr-base_lr1", "simclr-base_lr2"]
    assert len(cells) == 6


@pytest.mark.parametrize(
    ("lines", "line"),
    [
        (f"recipe: {RECIPE}\ngrid:\n  data.views: [byol, same.yaml]", 3),
        (f"recipe: {RECIPE}\nset:\n  optimizer.bas_lr: 1", 3),
        (f"recipe: {RECIPE}\nsearch:\n  over: {{optimizer.base_lr: 'log:0.1:1'}}\n  trials: 0", 4),
        ("colour: red", 1),
    ],
    ids=["no effect", "a wrong setting", "no trials", "no experiment"],
)
def test_a_faulty_sweep_is_refused_with_its_line_and_replaces_nothing(lines: str, line: int, capsys: Capture) -> None:
    saved = Path("home/experiments/study/experiment.yaml")
    saved.parent.mkdir(parents=True)
    saved.write_text(f"name: study\nrecipe: {RECIPE}\n")
    Path("same.yaml").write_text("extends: byol\n")
    Path("study.yaml").write_text(lines)
    assert f"study.yaml:{line}" in refuse(capsys, "run", "study.yaml")
    assert list(saved.parent.iterdir()) == [saved]
    assert saved.read_text() == f"name: study\nrecipe: {RECIPE}\n"


def test_rows_of_a_sweep_that_are_one_run_at_this_profile_get_a_warning(capsys: Capture) -> None:
    assert main(["report", RECIPE, "--grid", "data.views=byol,remove_flip,crop_only"]) == 0
    assert re.search(r"byol = .*remove.flip", capsys.readouterr().out.partition("|")[0])


def test_rows_of_a_papers_table_that_are_one_run_get_a_warning(capsys: Capture) -> None:
    assert main(["report", "table16"]) == 0
    assert re.search(r"128 = .*64", capsys.readouterr().out.partition("|")[0])


@pytest.mark.soak
def test_a_word_for_both_a_folder_and_a_dataset_is_refused_with_both_spellings(capsys: Capture) -> None:
    write_jpeg_digits(Path("old"), most_per_split=130)
    write_jpeg_digits(Path("birds"), most_per_split=150)
    assert main(["prepare", "birds", "--imagefolder", "old"]) == 0
    Path("study.yaml").write_text(f"recipe: {RECIPE}\ndata: birds\n")
    for words in ([RECIPE, "--data", "birds"], ["study.yaml"]):
        line = refuse(capsys, "plan", *words)
        assert "./birds" in line
        assert "dataset:birds" in line
    assert "study.yaml:2" in line

    images = {}
    for word in ("dataset:birds", "./birds"):
        Path("study.yaml").write_text(f"recipe: {RECIPE}\ndata: {word}\n")
        (spec,) = list_pretrainings("study.yaml").values()
        assert list(list_pretrainings(RECIPE, data=word).values()) == [spec]
        images[word] = spec.images
    assert images["dataset:birds"] < images["./birds"]


@pytest.mark.soak
def test_the_copy_of_a_folder_does_not_make_its_name_ambiguous() -> None:
    write_jpeg_digits(Path("birds"), most_per_split=150)
    assert list_pretrainings(RECIPE, data="birds") == list_pretrainings(RECIPE, data="birds")


def test_a_word_for_both_a_file_and_an_import_is_refused_with_both_spellings(
    install_activation: Callable[[str], None], capsys: Capture
) -> None:
    install_activation("relu")
    assert main(["import", "net.py", "--as", "model"]) == 0
    Path("model").mkdir()
    line = refuse(capsys, "plan", "--encoder", "model")
    assert "./model" in line
    assert "imported/model" in line
    assert read_plan("--encoder", "imported/model")["to_run"] == 1


@pytest.mark.soak
def test_an_encoder_whose_output_has_changed_is_another_encoder(install_activation: Callable[[str], None]) -> None:
    command = ["--encoder", "net.py", "--evaluate", "knn_imagenet"]
    install_activation("relu")
    run_here(*command, "--name", "study")
    assert read_plan(*command)["to_run"] == 0
    install_activation("sin")
    assert read_plan(*command)["to_run"] == 1
    assert main(["run", "study", "--evaluate", "linear_imagenet", "--replace", "--debug"]) == 1, (
        "the old encoder is gone"
    )


@pytest.mark.parametrize("command", ["status", "report", "prepare", "plan", "doctor"])
def test_read_only_commands_run_no_code_of_an_untrusted_experiment(
    command: str, install_activation: Callable[[str], None], capsys: Capture
) -> None:
    install_activation("relu")
    Path("elsewhere").mkdir()
    for file, encoder in (("theirs.yaml", "net.py"), ("elsewhere/theirs.yaml", "net.py/")):
        Path(file).write_text(f"encoders: [{encoder}]\nevaluate: knn_imagenet\n")
        assert "net.py" in refuse(capsys, command, file)
    assert not Path("executed").exists()


@pytest.mark.slow
def test_the_results_of_an_encoder_are_read_without_executing_it(install_activation: Callable[[str], None]) -> None:
    install_activation("relu")
    Path("study.yaml").write_text("encoders: [net.py]\nevaluate: knn_imagenet\n")
    read_network_costs.cache_clear()  # an earlier test of this process may have counted the same encoder
    run_here("study.yaml", "--name", "study")
    Path("executed").unlink()
    shutil.rmtree("home/costs")  # with these counts, an estimate would not need the encoder either
    read_network_costs.cache_clear()
    for command in ("status", "report"):
        assert main([command, "study"]) == 0
    assert read_scores("study.yaml") == read_scores("study") != {}
    assert not Path("executed").exists()


@pytest.mark.slow
def test_results_need_neither_their_images_nor_their_code_and_hold_no_source() -> None:
    write_jpeg_digits(Path("birds"), most_per_split=150)
    write_method()
    run_here("--method", "mine.py", *SHORT, "--data", "birds", "--name", "study")
    table = Path("home/experiments/study/supporting/study.details.csv")
    numbers = table.read_text()
    for path in ("birds", "home/data/birds"):
        shutil.rmtree(path)
    for path in (table, "mine.py", "settings.py"):
        os.remove(path)

    # in a process of its own, which has never seen the dataset
    script = "from harness.cli import main; exit(any(main(words.split()) for words in COMMANDS))"
    commands = ["report study", "export results", "clean --yes", "report study --from results.json.gz"]
    assert os.spawnl(os.P_WAIT, sys.executable, sys.executable, "-c", f"COMMANDS = {commands}; {script}") == 0
    assert table.read_text() == numbers
    assert Path("tables/built/laptop-from-results/supporting/study.details.csv").read_text() == numbers
    in_mlflow = [path.read_bytes() for path in (Path("home/mlflow.db"), *Path("home/artifacts").rglob("*.*"))]
    for content in (gzip.decompress(Path("results.json.gz").read_bytes()), *in_mlflow):
        assert b"hunter2" not in content
        assert b"square()" not in content
