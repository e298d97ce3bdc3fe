"""Test that every command accepts every target and option, and that custom files work alongside built-in files."""

import shutil
from collections.abc import Callable
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pandas as pd
import pytest
import torch
from PIL import Image

import harness
from harness.cli import main
from harness.config.experiment.reading import saved_names
from harness.config.find_files import profile_names
from harness.core.text import Say
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan, list_runs
from harness.planning.site import Site
from harness.reporting.formats.csv_files import render_details
from harness.reporting.formats.markdown import render_markdown
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.sharing.archive import export_results
from harness.study.stages import summarize_study
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.datasets import forget_datasets
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, finish, without_hashes
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("folder")
TOP1 = "linear_imagenet.top1"
# with the stem of the name that `--set schedule.epochs=7` gives each
TARGETS = {
    "1a": "table1a-epochs7",
    "figure3a": "table16-epochs7",
    "simclr_r50_300ep": "simclr_r50_300ep-epochs7",
    "lab/recipe.yaml": "recipe-epochs7",
    "lab/rates.yaml": "recipe-epochs7-momentum",
    "saved": "saved",
}
COMMANDS = ("run", "plan", "smoke-test", "doctor", "status", "report")
OPTIONS: dict[str, Any] = {
    "grid": {"optimizer.weight_decay": [0.1, 0.2]},
    "method": ["byol", EXAMPLE_METHODS["vicreg"]],
    "data": "cifar10",
    "evaluate": "knn_imagenet",
    "seeds": 4,
}
MODIFIED_TARGETS = [target for target in TARGETS if target != "figure3a"]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, data: Path) -> None:
    """Work in a folder that is no checkout, with a recipe, views, an evaluation and an experiment in lab/."""
    monkeypatch.delenv("HARNESS_ROOT", raising=False)
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setenv("HARNESS_DATA", str(data))
    monkeypatch.chdir(tmp_path)
    Path("lab").mkdir()
    Path("lab/views.yaml").write_text("extends: byol\nsecond: {solarize_prob: 0.7}\n")
    Path("lab/recipe.yaml").write_text(
        "extends: byol_r50_300ep\ndata: {views: views.yaml}\noptimizer: {base_lr: 0.15}\n"
    )
    Path("lab/probe.yaml").write_text("extends: linear_imagenet\nevaluation: my_probe\n")
    Path("lab/rates.yaml").write_text("recipe: recipe.yaml\ngrid:\n  optimizer.momentum: [0.5, 0.9]\n")


def pretrainings(study: Study) -> dict[str, PretrainSpec]:
    return {one.cell_id: one.pretraining for one in study.resolved.requested[0].cell_seeds if one.pretraining}


@pytest.mark.parametrize(
    ("command", "target"), soak_except(product(COMMANDS, TARGETS), *zip(COMMANDS, TARGETS, strict=True))
)
def test_every_command_takes_every_target(command: str, target: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that all commands plan the same changed runs, and that only `run` saves the experiment."""
    declare(["run", "byol_r50_300ep", "--set", "schedule.epochs=7", "--name", "saved"])
    expected = {run.key: run.spec for run in Study(target, set={"schedule.epochs": 7}, seeds=1).plan().todo}
    assert {spec.schedule.epochs for spec in expected.values() if spec.is_pretraining} == {7}
    outcome = SimpleNamespace(statuses={}, errors={}, gpus=ClusterGpus(0))
    monkeypatch.setattr("harness.launch.ray_tune.sweep.execute_plan", execute := Mock(return_value=outcome))
    monkeypatch.setattr("harness.launch.doctor.checks.check_nodes", lambda *_: [])
    listed = Mock(wraps=list_runs)
    monkeypatch.setattr("harness.planning.plan.list_runs", listed)
    monkeypatch.setattr("harness.study.stages.list_runs", listed)

    assert main([command, target, "--set", "schedule.epochs=7", "--seeds", "1"]) == 0
    (table_spec,) = listed.call_args.args[0]
    assert (without_hashes(table_spec.name), table_spec.runs()) == (TARGETS[target], expected)
    assert execute.called == (command in ("run", "smoke-test"))
    assert set(saved_names()) == ({"saved", table_spec.name} if command == "run" else {"saved"})


@pytest.mark.parametrize(
    ("option", "target"),
    soak_except(product(OPTIONS, MODIFIED_TARGETS), *zip(OPTIONS, MODIFIED_TARGETS, strict=True)),
)
def test_every_target_takes_every_option(option: str, target: str) -> None:
    """Check that an option gives new runs, and that the table has a number for each of their cells."""
    declare(["run", "byol_r50_300ep", "--name", "saved"])
    study = Study(target, replace=target == "saved", **{option: OPTIONS[option]})
    assert study.plan().plan.specs.keys() - Study(target).plan().plan.specs.keys()
    (table,) = study.report().tables.values()
    assert set(table.cell_ids) >= pretrainings(study).keys()


def test_a_changed_table_stands_beside_the_original_without_verdicts(write_record: Callable[..., Record]) -> None:
    studies = [Study("1a", profile="imagenet"), Study("1a", profile="imagenet", set={"epochs": 100}, replace=True)]
    for study in studies:
        for run in study.plan().todo:
            write_record(run.spec, "done", results={} if run.spec.is_pretraining else {TOP1: 74.3})
    original, changed = (table for study in studies for table in study.report().tables.values())
    assert (bool(original.numbers["byol", TOP1].verdict), changed.numbers["byol", TOP1].verdict) == (True, None)
    assert mentions(render_markdown(changed), "epochs", 100)
    assert not mentions(Path("tables/built/imagenet/table1a.md").read_text(), 100)


@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "imagenet"))
def test_any_number_of_epochs_works_at_any_profile(profile: str) -> None:
    for epochs in (1, 13, 123):
        overridden = pretrainings(Study("1a", profile=profile, set={"schedule.epochs": epochs}))["byol"].schedule
        Path("cell.yaml").write_text(f"recipe: byol_r50_1000ep\ncells: [{{id: a, set: {{schedule.epochs: {epochs}}}}}]")
        converted = pretrainings(Study("cell.yaml", profile=profile))["a"].schedule
        assert 4 * overridden.warmup_epochs <= overridden.epochs == epochs
        assert converted.warmup_epochs <= converted.epochs


def test_plan_and_notes_tell_what_the_profile_has_replaced() -> None:
    Path("copy.yaml").write_text("cells: [{id: a, set: {lr: 0.6, epochs: 150}}]")
    study = Study("copy.yaml", name="copy")
    spec = pretrainings(study)["a"]
    changes = ("optimizer.base_lr", 0.6, spec.optimizer.base_lr, "schedule.epochs", 150, spec.schedule.epochs)
    for notes in (study.plan().notes, study.report().tables["copy"].layout.notes):
        assert any(mentions(note, *changes) for note in notes)
    assert "base_lr" not in Study("copy.yaml", set={"optimizer.base_lr": 0.05}, name="overridden").plan().notes[0]


def test_a_plan_leaves_the_details_of_a_packaged_recipe_to_the_notes() -> None:
    Path("slow.yaml").write_text("cells: [{id: a, set: {lr: 0.05}}]")
    study = Study("slow.yaml", name="slow")
    planned = study.plan().notes[0]
    noted = " ".join(study.report().tables["slow"].layout.notes)
    assert mentions(planned, "optimizer.base_lr", 0.05)
    assert any(mentions(line, "digits*") for line in summarize_study(study.resolved, study.plan()))
    assert ("crop_scale" in planned, "crop_scale" in noted) == (False, True)


def test_a_users_files_run_and_outlive_their_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a real run, and that the results directory, a results file and MLflow each rebuild its table alone."""
    short = {"schedule.epochs": 1, "evaluate.epochs": 1}
    study = Study("lab/rates.yaml", evaluate="lab/probe.yaml", set=short, name="mine")
    assert {(one.data.views.second.solarize_prob, one.optimizer.base_lr) for one in pretrainings(study).values()} == {
        (0.7, 0.15)
    }
    table = render_details(study.run(debug=True).tables["mine"])
    scores = study.results().query("cell != 'untrained'").pivot(index="cell", columns="metric", values="value")
    assert scores["my_probe.top1"].dropna().index.tolist() == [scores["my_probe.valid.top1"].idxmax()]
    shutil.rmtree("lab")
    assert render_details(Study("mine").report().tables["mine"]) == table
    export_results(Path("results.json"))
    sources = "results.json", study.resolved.site.tracking_uri
    monkeypatch.setenv("HARNESS_HOME", "empty")
    for source in sources:
        assert render_details(Study("mine", source=source).report().tables["mine"]) == table


def test_a_results_file_brings_encoders_methods_and_datasets(
    write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HARNESS_DATA")
    for number in range(60):
        Path(f"beans/{number % 2}").mkdir(parents=True, exist_ok=True)
        Image.new("RGB", (20, 20), (number, 0, 9)).save(f"beans/{number % 2}/{number}.png")
    encoder = GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl"
    rows = [f"--encoder={encoder}", "--label=Theirs", f"--method={EXAMPLE_METHODS['vicreg']}", "--data=beans"]
    rows.append("--evaluate=linear_imagenet")  # `finish` records its metric
    declare(["run", *rows, "--set=schedule.batch_size=8", "--set=schedule.bn_batch_size=8", "--name=mine"])
    finish(write_record, "mine", {"vicreg": 50.0, "byol_tiny_checkpoint": 60.0})
    table = render_markdown(Study("mine").report().tables["mine"])
    assert mentions(table, "Theirs", "61.0", "beans")
    export_results(Path("results.json"))
    monkeypatch.setenv("HARNESS_HOME", "empty")
    forget_datasets()
    assert render_markdown(Study("mine", source="results.json").report().tables["mine"]) == table


def test_the_table_is_written_before_the_last_seed(
    write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    def execute(plan: Plan, _site: Site, _say: Say, on_result: Callable[[], None]) -> None:
        for run in plan.missing[: len(plan.missing) // 3]:
            write_record(
                run.spec, "done", results={"pretrain.spread": 0.9} if run.spec.is_pretraining else {TOP1: 50.0}
            )
        on_result()
        raise KeyboardInterrupt

    monkeypatch.setattr("harness.study.running._execute_with_ray", execute)
    said: list[str] = []
    with pytest.raises(KeyboardInterrupt):
        Study("5b", seeds=3, say=said.append).run()
    details = pd.read_csv("tables/built/laptop-3seeds/supporting/table5b.details.csv")
    assert details["seeds"].tolist() == [1] * (9 + 8), "top-1 and output std"
    assert sum("50.0" in line for line in said) == 9


def test_explain_hides_what_the_table_hides(
    write_record: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    declare(["run", "lab/rates.yaml", "--name", "rates"])
    finish(write_record, "rates", {"momentum0.5": 50.25, "momentum0.9": 60.25})
    assert [main(["explain", f"rates:momentum{value}"]) for value in (0.5, 0.9)] == [0, 0]
    said = capsys.readouterr().out
    assert ("51.25" in said, "61.25" in said) == (False, True)


def test_a_file_adds_a_row_to_a_table_of_the_paper() -> None:
    Path("more.yaml").write_text(
        "name: more\nextends: table5b\ncells:\n  - {id: slow, set: {objective.tau_base: 0.999}}\n"
    )
    declare(["run", "more.yaml"])
    assert Study("more").plan().plan.specs.keys() > Study("5b").plan().plan.specs.keys()
    table = Study("more").report().tables["more"]
    assert (*table.cell_ids[-2:], table.numbers["byol", TOP1].paper.mean) == ("slow", "untrained", 72.5)


def test_the_table_of_another_paper() -> None:
    """Check SimSiam's Table 1 against its paper: the numbers, and the settings of Section 3."""
    study = Study(CHECKOUT / "examples/simsiam/table1.yaml", profile="imagenet")
    specs = set(map(run_key, pretrainings(study).values()))
    settings = {
        (one.schedule.epochs, one.global_batch_size, one.optimizer.base_lr) for one in pretrainings(study).values()
    }
    assert (len(specs), settings) == (4, {(100, 512, 0.05)})
    (table,) = study.report().tables.values()
    assert [one.paper.mean for one in table.numbers.values() if one.at_paper_scale] == [67.7, 0.1, 1.5, 68.1]


@pytest.mark.parametrize(
    ("content", "words", "place"),
    [
        ("recipe: byol_r50_300ep\nset:\n  optimizer.bas_lr: 1\n", "bad.yaml", "bad.yaml:3"),
        ("extends: byol_r50_300ep\nschedule: {epochs: many}\n", "bad.yaml", "bad.yaml:2"),
        ("extends: table5b\ncells:\n  - {id: byol, seeds: 1}\n", "bad.yaml", "bad.yaml:3"),
        ("recipe: byol_r50_300ep\nevaluate: gone.yaml\n", "bad.yaml", "bad.yaml:2"),
        ("methods: [byol]\nsource: A\npublished: {boil: 1}\n", "bad.yaml", "bad.yaml:3"),
        ("extends: bad.yaml\n", "bad.yaml", "bad.yaml:1"),
        ("colour: red\n", "bad.yaml", "bad.yaml:1"),
        ("", "lab/probe.yaml", "probe.yaml:1"),
        ("", "lab/rates.yaml --over optimizer.base_lr=log:1:2", "rates.yaml:2"),
    ],
)
def test_bad_input_gives_one_sentence_and_saves_nothing(
    content: str, words: str, place: str, capsys: pytest.CaptureFixture[str]
) -> None:
    declare(["run", "byol_r50_300ep", "--name", "saved"])
    Path("bad.yaml").write_text(content)
    before = {path: path.is_dir() or path.read_bytes() for path in Path().rglob("*")}
    assert main(["run", *words.split()]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert place in line
    assert {path: path.is_dir() or path.read_bytes() for path in Path().rglob("*")} == before


def test_a_module_is_answered_with_the_file_to_write() -> None:
    with raises_naming(harness.ConfigError, "build_encoder()", "Sequential"):
        harness.evaluate(torch.nn.Sequential(torch.nn.Flatten()))
    with pytest.raises(harness.ConfigError, match="@method"):
        harness.experiment("table16", method=torch.nn.Flatten())


def test_the_notes_name_a_method_that_a_setting_does_not_reach() -> None:
    study = Study(method=["simclr", EXAMPLE_METHODS["vicreg"]], set={"objective.temperature": 0.5}, name="mine")
    assert [spec.objective.temperature for spec in pretrainings(study).values()] == [0.5, None]
    assert any(mentions(note, "objective.temperature", "VICReg") for note in study.plan().notes)
    legend = study.report().tables["mine"].layout.legend
    assert any(mentions(line, "Temperature", "VICReg") for line in legend)


@pytest.mark.soak
def test_every_row_of_another_papers_table_trains() -> None:
    study = Study(CHECKOUT / "examples/simsiam/table1.yaml", set={"schedule.epochs": 1}, evaluate="none")
    study.run(debug=True)
    assert study.results().query("metric == 'pretrain.loss'")["value"].nunique() == 4


def test_a_mistake_in_an_encoders_forward_is_blamed_on_its_line() -> None:
    """Check an error that the import cannot see; the driver retries no CustomCodeError."""
    Path("net.py").write_text(
        "from torch import nn\nclass Net(nn.Conv2d):\n    def forward(self, x):\n        assert len(x) < 20\n"
        "        return super().forward(x).mean((2, 3))\ndef build_encoder():\n    return Net(3, 4, 3)\n"
    )
    with raises_naming(harness.RunsFailedError, ".py:4", "AssertionError", "run.log"):
        harness.evaluate("net.py", set={"evaluate.data.image_size": 16}, debug=True)
