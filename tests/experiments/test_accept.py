"""Test the acceptance experiments, their make targets, and the similar example on CIFAR-10."""

import csv
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness import Study
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.find_files import ACCEPTANCE_FILES
from harness.reporting.formats.markdown import render_markdown, render_notes
from harness.reporting.formats.text_table import find_best_numbers
from harness.specs.optimizers import peak_learning_rate
from harness.specs.style import ViewStyle
from harness.tracking.records import Record, RunsFolder
from tests.support import CHECKOUT, MAKE_DRY_RUN
from tests.support.messages import mentions

IMAGENETTE = CHECKOUT / "experiments" / "accept_imagenette" / "experiment.yaml"
ARCHIVE = CHECKOUT / "docs" / "results" / "imagenette.json.gz"


@pytest.mark.parametrize(("top1", "delta"), [(61.0, -0.5), (55.0, -6.5)])
def test_byol_of_the_short_profile_is_compared_without_assuming_the_papers_noise(
    top1: float,
    delta: float,
    runs: RunsFolder,
    write_record: Callable[..., Record],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    without_mlflow: None,
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    monkeypatch.setenv("HARNESS_EXPERIMENTS", str(tmp_path / "experiments"))
    (cell_seed,) = expand_table("5b", "imagenet-short", seeds=1, cell_id="byol").cell_seeds
    write_record(cell_seed.encoder, "done", results={"pretrain.online_top1": 62.25})
    write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": top1})

    Study(CHECKOUT / "experiments" / "accept.yaml", profile="imagenet", replace=True).report()

    table = tmp_path / "experiments" / "accept" / "supporting" / "accept.details.csv"
    row, online = csv.DictReader(table.read_text().splitlines())
    assert (float(row["ours"]), float(row["paper"]), float(row["delta"])) == (top1, 61.5, delta)
    assert (float(online["ours"]), float(online["paper"]), float(online["delta"])) == (62.25, 62.0, 0.25)
    assert (row["verdict"], row["delta_low"], row["delta_high"]) == ("", "", "")
    assert mentions(table.with_name("accept.notes.md").read_text(), f"{delta:+.1f}")


@pytest.mark.usefixtures("own_checkout")
def test_the_check_on_imagenette_keeps_its_protocol(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the keys that were fixed before the first run, and lightly's kNN classifier."""
    monkeypatch.setenv("PROFILE", "cifar10")
    study = Study(IMAGENETTE)
    (table_spec,) = study.resolved.table_specs
    byol, simclr, untrained = table_spec.cell_seeds
    assert (byol.encoder_key, simclr.encoder_key) == ("dab673c78911b766", "27c5667a0c34d79e")
    assert (untrained.pretraining, untrained.encoder.architecture) == (None, byol.encoder.architecture)
    for cell_seed in table_spec.cell_seeds:
        knn = cell_seed.evaluation
        assert (knn.neighbours, knn.temperature, knn.crop) == ((200,), 0.1, "largest")
        assert (knn.data.dataset, knn.data.train, knn.data.image_size) == ("imagenette", "train+valid", 128)
        assert knn.data.style == ViewStyle("torchvision", "bilinear")


def test_the_table_on_imagenette_has_the_published_numbers_and_the_untrained_encoder(
    runs: RunsFolder,
    write_record: Callable[..., Record],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    without_mlflow: None,
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    monkeypatch.setenv("HARNESS_EXPERIMENTS", str(tmp_path / "experiments"))
    study = Study(IMAGENETTE, replace=True)
    for cell_seed, top1 in zip(study.resolved.table_specs[0].cell_seeds, (69.1, 83.2, 33.3), strict=True):
        if cell_seed.pretraining:
            write_record(cell_seed.pretraining, "done")
        write_record(cell_seed.evaluation, "done", results={"knn_imagenet.top1": top1})

    study.report()

    folder = tmp_path / "experiments" / "accept-imagenette"
    table = (folder / "accept-imagenette.md").read_text()
    rows = [line for line in table.splitlines() if line.startswith("|")]
    for expected in (("BYOL", 69.1, 70.5), ("SimCLR", 83.2, 83.5), ("Untrained", 33.3)):
        assert any(mentions(row, *expected) for row in rows)
    assert any(mentions(line, "lightly", "2.0") for line in table.splitlines()), "the protocol's margin is shown"
    for file in ("accept-imagenette.csv", "supporting/accept-imagenette.notes.md"):
        assert "laptop" not in (folder / file).read_text(), "no profile has scaled these runs"


@pytest.mark.usefixtures("own_checkout", "drawn_figures")
def test_the_published_archive_shows_the_current_texts_and_no_paper() -> None:
    (table,) = Study("accept-imagenette", source=ARCHIVE).report().tables.values()
    (experiment,) = Study(IMAGENETTE).resolved.request.experiments
    assert set(experiment.display.legend) <= set(table.layout.legend)
    assert set(experiment.display.notes) <= set(table.layout.notes)
    assert "paper" not in render_markdown(table) + render_notes(table)
    assert find_best_numbers(table) == set(), "one run of each method is too little for bold"
    assert [number.verdict for number in table.numbers.values()] == [None, None, None]


@pytest.mark.usefixtures("own_checkout", "drawn_figures")
def test_lightlys_difference_between_the_methods_is_not_the_papers() -> None:
    text = str(Study("accept-imagenette", source=ARCHIVE, baseline="simclr").report())
    assert ("-13.0" in text, "paper" in text) == (True, False)


@pytest.mark.usefixtures("own_checkout", "drawn_figures")
def test_no_output_names_a_profile_that_affects_no_run() -> None:
    report = Study("accept-imagenette", source=ARCHIVE).report()
    (table,) = report.tables.values()
    assert "profile" not in (render_markdown(table) + render_notes(table)).lower()
    (page,) = (file for file in report.files if file.suffix == ".html")
    assert page.parent.name == "from-imagenette"
    assert [file.name for file in report.files if b"laptop" in file.read_bytes()] == []


@pytest.mark.usefixtures("own_checkout")
def test_deepminds_run_keeps_the_keys_of_its_protocol(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PROFILE", "cifar10")
    (table_spec,) = Study("accept-deepmind").resolved.table_specs
    byol, untrained = table_spec.cell_seeds
    assert byol.encoder_key == "2549b0c0cc035d0c"
    assert (byol.evaluation_key, untrained.evaluation_key) == ("7d63bec129540801", "33df0baa0806c5a6")


@pytest.mark.usefixtures("own_checkout", "without_mlflow")
@pytest.mark.parametrize("saved_name", ["accept-deepmind", "other"])
def test_deepminds_run_is_reported_from_an_archive_that_saved_it_under_any_name(
    saved_name: str,
    runs: RunsFolder,
    write_record: Callable[..., Record],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    study = Study("accept-deepmind", name=saved_name, replace=True)
    byol, _untrained = study.resolved.table_specs[0].cell_seeds
    write_record(byol.pretraining, "done", results={"pretrain.online_top1": 91.4})
    write_record(byol.evaluation, "done", results={"knn_imagenet.top1": 90.1})
    study.report()
    archive = str(tmp_path / "results.json")
    assert main(["export", "results", "--out", archive]) == 0

    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "empty"))
    capsys.readouterr()
    assert main(["report", "accept-deepmind", "--from", archive]) == 0

    lines = capsys.readouterr().out.splitlines()
    assert any(mentions(line, "BYOL", 90.1, 91.4, 92.3) for line in lines)
    assert any(mentions(line, "DeepMind", 1.5) for line in lines), "the protocol's margin is shown"
    (notes,) = tmp_path.glob("tables/built/*-from-results/supporting/*.notes.md")
    assert mentions(notes.read_text(), "-0.9"), "the notes have the difference to compare with the margin"


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize("name", ACCEPTANCE_FILES)
def test_an_acceptance_experiment_is_a_listed_target_before_it_is_saved(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["list"]) == 0
    assert any(line.startswith(f"{name} ") for line in capsys.readouterr().out.splitlines())
    (experiment,) = Study(name).resolved.request.experiments
    assert experiment.name == name
    assert main(["plan", name, "--gpu", "h100"]) == 0


@pytest.mark.usefixtures("own_checkout")
def test_prepare_asks_for_the_dataset_of_the_experiments_profile(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["prepare", "accept-deepmind", "--check"]) == 1
    assert capsys.readouterr().out.startswith("imagenette:")


@pytest.mark.usefixtures("own_checkout", "without_mlflow")
def test_the_name_of_an_acceptance_experiment_means_the_saved_seeds() -> None:
    Study("accept-deepmind", seeds=3, replace=True).report()
    (table_spec,) = Study("accept-deepmind").resolved.table_specs
    assert table_spec.seeds == (0, 1, 2)


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize("name", ACCEPTANCE_FILES)
def test_only_the_published_recipe_has_the_name_and_caption_of_an_acceptance_experiment(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolve(**options: Any) -> tuple[str, str]:
        (table_spec,) = Study(name, **options).resolved.table_specs
        return table_spec.name, table_spec.experiment.display.caption

    _, caption = resolve()
    for options in ({"set": {"epochs": 50}}, {"grid": {"epochs": [50, 60]}}):
        variant, variants_caption = resolve(**options)
        assert variant != name
        assert not variants_caption
    assert resolve(set={"epochs": 50}, name="mine", caption="Mine") == ("mine", "Mine")
    monkeypatch.setenv("HARNESS_PRECISION", "float32")
    assert resolve(seeds=2) == (name, caption)


@pytest.mark.usefixtures("own_checkout")
def test_only_lightlys_benchmark_may_start_without_a_gpu() -> None:
    assert {name for name in ACCEPTANCE_FILES if not Study(name).plan().needs_gpus} == {"accept-imagenette"}


@pytest.mark.usefixtures("own_checkout")
def test_a_cell_of_an_acceptance_experiment_names_the_command_that_runs_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "accept-deepmind:byol"]) == 2
    assert "make accept-deepmind" in capsys.readouterr().err


@pytest.mark.parametrize("name", ACCEPTANCE_FILES)
def test_make_runs_the_file_of_an_acceptance_experiment_instead_of_a_saved_copy(name: str) -> None:
    printed = subprocess.check_output([*MAKE_DRY_RUN, name], cwd=CHECKOUT, text=True)
    assert f"run experiments/{ACCEPTANCE_FILES[name]} --replace" in printed


@pytest.mark.usefixtures("own_checkout")
def test_the_example_on_cifar10_has_the_settings_of_its_source() -> None:
    """Check against the arguments in run_byol_cifar10.slurm of ADevillers/BYOL, whose learning rates are unscaled."""
    study = Study(CHECKOUT / "examples" / "byol_cifar10.yaml", profile="imagenet")
    (table_spec,) = study.resolved.table_specs
    (cell_seed,) = table_spec.cell_seeds
    run, probe = cell_seed.pretraining, cell_seed.evaluation
    schedule, optimizer = run.schedule, run.optimizer
    assert (schedule.epochs, schedule.warmup_epochs, schedule.batch_size) == (800, 10, 512)
    assert peak_learning_rate(optimizer.base_lr, schedule.batch_size) == 2.0
    assert (optimizer.momentum, optimizer.weight_decay, optimizer.trust_coefficient) == (0.9, 1e-6, 1e-3)
    assert (run.model.projector, run.objective.tau_base) == ((4096, 256), 0.996)
    assert (probe.epochs, probe.batch_size, probe.learning_rates, probe.weight_decay) == (90, 256, (0.2,), 0.0)
    assert (run.model.init, run.model.head_bias, run.model.residual_scale) == ("torchvision", True, 0.0)
    assert run.style == probe.data.style == ViewStyle("torchvision", "bicubic")
    assert run.normalisation == ((0.4914, 0.4822, 0.4465), (0.247, 0.243, 0.261))
    assert run.data.views.first.brightness == run.data.views.second.brightness == 0.4
    assert (run.data.split, probe.data.train) == ("train+valid", "train+valid")
    assert (run.images, probe.data.dataset, probe.data.image_size) == (50_000, "cifar10", 32)
    assert study.resolved.table_specs[0].find_cell("byol").at_paper_scale, "otherwise the table gives no verdict"
    (layout,) = study.resolved.layouts.values()
    assert layout.paper["byol"][cell_seed.test_metric].mean == 91.92


@pytest.mark.parametrize(
    ("words", "options"),
    [
        ("", ""),
        ("PROFILE=laptop", "--profile laptop"),
        ("SEEDS=3 SUBMIT=1", "--seeds 3 --submit"),
    ],
)
def test_make_passes_on_command_line_variables_but_no_exported_profile(
    words: str, options: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PROFILE", "cifar10")
    for inherited in ("MAKEFLAGS", "SEEDS"):
        monkeypatch.delenv(inherited, raising=False)
    command = [*MAKE_DRY_RUN, "accept", *words.split()]
    printed = subprocess.check_output(command, cwd=CHECKOUT, text=True)
    assert printed.split() == f"exec .venv/bin/harness run experiments/accept.yaml --replace {options}".split()
