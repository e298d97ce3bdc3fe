"""Test `harness pretrain`, and sweeps that evaluate on other images or on none."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

import harness
from harness.cli import main
from harness.config.expand import expand_experiment, expand_table
from harness.config.experiment import numbered_names, saved_names
from harness.config.site_settings import experiments_folder
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.prepared_dataset import Dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.machines import find_machine
from harness.planning.plan import Plan
from harness.planning.site import Site, read_site
from harness.scheduling.driver_base import DriverOutcome, find_labelled_datasets
from harness.specs.pretraining import PretrainSpec
from harness.study.plans import plan_all_tables
from harness.study.pretrain import choose_image_size, choose_optimizer, judge_training
from harness.tracking.metric_log import MetricLog
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec
from harness.training.loop import Stopped
from tests.data.test_custom_images import FILES, by_hash
from tests.support import CHECKOUT
from tests.support.sweeps import declare

pytestmark = pytest.mark.usefixtures("elsewhere", "only_public_datasets", "photos")
TINY = ["--encoder", "resnet_tiny", "--image-size", "16", "--batch", "30", "--epochs", "2"]
Declare = Callable[..., PretrainSpec]


@pytest.fixture
def photos(elsewhere: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write 60 images to a flat folder and to one with classes, on a machine without a GPU."""
    for name, content in FILES.items():
        write_file(elsewhere / "photos" / name.replace("/", "-"), content)
        write_file(elsewhere / "garden" / name, content)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.delenv("HARNESS_DATA", raising=False)


@pytest.fixture
def declared() -> Declare:
    """Return a function that saves `mine`, then `mine-2` ... by `harness pretrain`, and returns the pretraining."""

    def save(*arguments: str) -> PretrainSpec:
        *_, name = numbered_names("mine")
        declare(["pretrain", *arguments, "--name", name])
        spec = expand_table(name, "laptop").replicates[0].pretraining
        assert spec is not None
        return spec

    return save


@pytest.mark.slow
@pytest.mark.usefixtures("without_ray")
def test_from_a_flat_folder_to_an_encoder(capsys: pytest.CaptureFixture[str]) -> None:
    """Check the whole way without labels: every file that the end names exists, and Python finds the same run."""
    write_file(Path("photos/broken.jpg"), b"text")
    assert main(["pretrain", "photos", *TINY]) == 0
    said = capsys.readouterr().out
    assert "left out of train: broken.jpg" in said
    assert re.search(r"\| BYOL +(\|[ *]+[\d.]+[^|]*){3}\|", said), "effective rank, spread and loss"
    assert re.search(r"^collapse check: (learning(, but .+)?|collapsed): spread", said, re.MULTILINE)
    assert "verdict: unknown" in said
    for word in ("curves", "encoder"):
        assert Path(re.findall(rf"^{word}: (\S+)$", said, re.MULTILINE)[0]).is_file()
    encoder = harness.pretrain(Path("photos"), encoder="resnet_tiny", image_size=16, batch=30, epochs=2)
    assert "1 of 1 runs are finished" in capsys.readouterr().out
    image = Path("photos/rose-1.jpg")
    assert encoder.embed(image).equal(harness.load_encoder("pretrain-photos").embed(image))


@pytest.mark.slow
@pytest.mark.usefixtures("without_ray")
def test_the_end_compares_before_and_after(capsys: pytest.CaptureFixture[str]) -> None:
    """Check the last lines and the head of the page against the table, in which given weights may stay the best."""
    checkpoint = str(CHECKOUT / "tests/golden/checkpoints/byol_tiny_checkpoint.pkl")
    assert main(["pretrain", "garden", *TINY[2:], "--encoder", checkpoint, "--evaluate-on", "garden"]) == 0
    said = capsys.readouterr().out
    settings = "calibrate norms, base learning rate 0.2, warm-up epochs 0, batch size 30, precision"
    assert f"on garden, logistic regression, {settings}" in said
    after, before = (re.findall(rf"^\| {row}[^|]*\|[ *]+([\d.]+)", said, re.MULTILINE)[0] for row in ("BYOL", "Before"))
    assert f"accuracy {before} % before, {after} % after" in said
    assert (f"harness embed {checkpoint}" in said) == (float(after) <= float(before))
    page = Path(re.findall(r"^curves: (\S+)$", said, re.MULTILINE)[0]).read_text()
    assert f"Best on validation images</dt><dd><strong>{max(after, before, key=float)}</strong>" in page
    assert "is an imported encoder" not in page


@pytest.mark.slow
def test_knn_follows_a_training_without_labels(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check kNN on the images of `--evaluate-on`: from update 0, once despite a resume, and without any effect."""
    planned, splits, positions = list[tuple[Plan, Site]](), set[tuple[str, str]](), Dataset.positions

    def interrupt(plan: Plan, site: Site, *_: object) -> DriverOutcome:
        planned.append((plan, site))
        raise Stopped(0)

    def note_split(dataset: Dataset, split: str) -> object:
        splits.add((dataset.manifest.dataset, split))
        return positions(dataset, split)

    monkeypatch.setattr("harness.study.running._execute_with_ray", interrupt)
    with pytest.raises(Stopped):
        harness.pretrain("photos", encoder="resnet_tiny", image_size=16, batch=30, epochs=2, evaluate_on="garden")
    ((plan, site),) = planned
    ((key, labelled),) = find_labelled_datasets(plan).items()
    assert labelled == "garden"
    monkeypatch.setattr(Dataset, "positions", note_split)
    watched, lacking = RunsFolder(tmp_path / "watched"), RunsFolder(tmp_path / "lacking")
    for runs in (watched, lacking):
        write_spec(runs, plan.specs[key])
    context = RunContext(runs=str(watched.path), data=str(site.data), commit="test", evaluated_on={key: labelled})
    with pytest.raises(Stopped):
        execute_run(key, context, stop_requested=lambda: True)
    record = execute_run(key, context)
    points = MetricLog(watched.attempt_folder(key) / "spool.jsonl").read()
    assert [point.step for point in points if "pretrain.knn_valid" in point.metrics] == [0, 2, 4]
    assert {split for name, split in splits if name == labelled} == {"train", "valid"}

    (site.data / labelled / "train.beton").unlink()
    alone = execute_run(key, replace(context, runs=str(lacking.path)))
    assert (alone.state, alone.output, alone.results) == ("done", record.output, record.results)
    assert [note.partition(":")[0] for note in alone.notes] == ["the training goes on without kNN accuracy on garden"]


def test_no_profile_shrinks_the_recipe(declared: Declare, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the documented recipe on a GPU without bfloat16, and that it is the same run at every profile."""
    monkeypatch.setattr("harness.study.plans.find_local_machine", lambda: find_machine("t4", "here"))
    spec = declared("photos", "--batch", "32", "--image-size", "224")
    assert (spec.model.encoder, spec.model.projector, spec.data.image_size) == ("resnet18", (4096, 256), 224)
    assert (spec.schedule.epochs, spec.optimizer.base_lr, spec.precision) == (300, 2.0, "float16")
    assert expand_table("mine", "imagenet").runs() == expand_table("mine", "laptop").runs()
    assert [choose_image_size(side) for side in (8, 32, 127, 3000)] == [32, 32, 96, 224]


def test_methods_and_settings_of_the_user(declared: Declare) -> None:
    """Check that a built-in name and a file give their methods, and that `--set` wins over the recipe."""
    simclr = declared("photos", *TINY, "--method", "simclr", "--set", "optimizer.base_lr=0.7")
    assert (simclr.objective.beta, simclr.optimizer.base_lr) == (1.0, 0.7)
    lejepa = declared("photos", *TINY, "--batch", "32", "--method", str(CHECKOUT / "examples/methods/lejepa.py"))
    assert (lejepa.objective.name, lejepa.optimizer.name) == ("own", "adamw")
    assert lejepa.optimizer.base_lr == 5e-4 * 32 / 512, "the rate follows the batch"


def test_weights_are_continued_at_a_lower_rate(declared: Declare, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that given weights are used unless `--from-scratch` is given, and that the user is told which."""
    checkpoint = str(CHECKOUT / "tests/golden/checkpoints/byol_tiny_checkpoint.pkl")
    arguments = ["photos", *TINY[2:], "--encoder", checkpoint]
    continued = declared(*arguments)
    assert f"continued from {checkpoint}" in capsys.readouterr().out
    scratch = declared(*arguments, "--from-scratch")
    assert "from random weights" in capsys.readouterr().out
    assert (continued.model.weights is not None, continued.optimizer.base_lr) == (True, 0.2)
    assert (scratch.model.weights, scratch.optimizer.base_lr) == (None, 2.0)
    assert continued.model.calibrate_norms


def test_test_images_are_left_out_or_named(declared: Declare, capsys: pytest.CaptureFixture[str]) -> None:
    """Check the evaluation on other images, before and after, and what becomes of test images in the pretraining."""
    assert declared("photos", *TINY, "--evaluate-on", "garden").data.dataset == "photos"
    tested = sum(by_hash(name) == "test" for name in FILES)
    said = capsys.readouterr()
    assert f"{tested} test images of garden are also in photos" in said.err
    assert f"logistic regression on garden ({tested} test images)" in said.out
    evaluations = {one.cell: one.evaluation.data.dataset for one in expand_table("mine", "imagenet").replicates}
    assert evaluations == {"byol_r50_300ep": "garden", "untrained": "garden"}
    assert declared("garden", *TINY, "--evaluate-on", "./garden").data.dataset == "garden"
    assert f"2 epochs of {len(FILES) - tested} images" in capsys.readouterr().out


def test_a_namesake_in_the_working_folder_is_not_trained_on(declared: Declare) -> None:
    for name, content in list(FILES.items())[:40]:
        write_file(Path("other/photos", name.replace("/", "-")), content)
    assert declared("other/photos", *TINY).images == 40


def test_data_follows_a_folder_unless_a_dataset_has_its_name() -> None:
    """Check that `--data` notices a change of its folder, and that a folder does not hide a public dataset."""
    before = harness.experiment("byol_r50_300ep", data="photos", evaluate="none").data
    Path("photos/rose-1.jpg").unlink()
    Path("garden").rename("digits")
    after = harness.experiment("byol_r50_300ep", data="photos", evaluate_on="digits")
    assert (before, after.data != before, after.evaluate_on) == ("photos", True, "digits")
    Path("digits").rename("imagenet")
    assert harness.experiment("byol_r50_300ep", data="imagenet").data == "imagenet"


def test_other_options_spare_an_earlier_pretraining() -> None:
    for epochs in ("2", "3", "2"):
        declare(["pretrain", "photos", *TINY, "--epochs", epochs])
    assert saved_names() == ["pretrain-photos", "pretrain-photos-2"]


def test_a_failed_pretraining_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.study.study.execute_missing", lambda *_, **__: ["a run has failed"])
    assert main(["pretrain", "photos", *TINY]) == 1


def test_a_cpu_is_told_what_is_feasible(declared: Declare, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a long training is neither started nor shrunk, and that the suggested options are accepted."""
    long = ["photos", "--encoder", "resnet50", "--image-size", "224", "--batch", "32", "--epochs", "3000"]
    assert main(["pretrain", *long]) == 2
    (suggested,) = re.findall(
        r"without a GPU, this takes .*; (--image-size .*) is predicted to fit into an hour", capsys.readouterr().err
    )
    assert main(["pretrain", *long, "--plan"]) == 0
    assert saved_names() == []
    assert declared(*long, *suggested.split()).schedule.epochs < 3000
    assert declared(*long, "--anyway").schedule.epochs == 3000


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (
            "pretrain photos",
            "60 images to train on, fewer than a batch of 256; add images, or use a batch of at most 60",
        ),
        ("sweep byol_r50_300ep --data bare --evaluate none", "bare has 60 images to train on, fewer than a batch"),
        ("pretrain fotos", "there is no folder and no dataset fotos"),
        ("pretrain photos --method moco", "there is no method moco; name byol, simclr, or a .py file"),
        ("pretrain garden --evaluate-on photos", "photos: these images have no labels"),
        ("sweep byol_r50_300ep --data bare", "bare has no labels to evaluate on; name a dataset with labels by"),
        ("sweep byol_r50_300ep --evaluate none --evaluate-on digits", "none leaves no score"),
        (
            "search byol_r50_300ep --data bare --evaluate-on digits --over optimizer.base_lr=log:0.1:1",
            "a search compares trainings by their nearest neighbours on a validation split",
        ),
    ],
)
def test_bad_input(arguments: str, words: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that bad input ends in one sentence before a sweep is saved."""
    assert main(["prepare", "bare", "--imagefolder", "garden", "--no-labels"]) == 0
    assert main(arguments.split()) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert words in line
    assert saved_names() == []


def test_a_sweep_on_images_without_labels() -> None:
    """Check that a sweep pretrains on one dataset and evaluates on another, or on none, with the same pretraining."""
    assert main(["prepare", "photos", "--imagefolder", "photos"]) == 0
    sweep = "sweep byol_r50_300ep --data photos --set schedule.update_batch=30 --set schedule.statistics_batch=30"
    declare([*sweep.split(), "--evaluate-on", "digits", "--name", "other"])
    declare([*sweep.split(), "--evaluate", "none", "--name", "alone"])
    other, (alone,) = expand_table("other", "laptop").replicates[0], expand_table("alone", "laptop").replicates
    assert (other.evaluation.data.dataset, alone.evaluation.data.dataset) == ("digits", "photos")
    assert alone.keys == (other.encoder_key,)


def test_other_encoders_than_resnets_get_adamw() -> None:
    """Check the documented optimizer of a transformer, and that the settings of its recipe are accepted together."""
    changes: dict[str, object] = {"model.encoder": "timm/vit_small_patch16_224"}

    def build() -> PretrainSpec | None:
        return expand_experiment(harness.experiment("5b", set=changes), "imagenet", "byol").replicates[0].pretraining

    before = build()
    assert before is not None
    changes |= choose_optimizer(before, 256, is_the_methods=False)
    spec = build()
    assert spec is not None
    assert (spec.optimizer.name, spec.optimizer.base_lr, spec.optimizer.clip_norm) == ("adamw", 5e-4, 3.0)


def test_the_report_is_not_named_after_a_profile(declared: Callable[..., PretrainSpec]) -> None:
    """Check that every profile finds the same folder, and that `harness clean` still counts the run as needed."""
    spec = declared("photos", *TINY)
    for profile in ("laptop", "imagenet"):
        assert main(["report", "mine", "--profile", profile]) == 0
    assert [path.name for path in (experiments_folder() / "mine").iterdir() if path.is_dir()] == ["report"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.study.plans.table_ids", list)  # planning the papers' tables takes seconds
        assert any(spec in plan.specs.values() for plan in plan_all_tables(read_site()))


def test_a_finished_plan_takes_no_time(
    declared: Declare, write: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that --plan predicts no time, not even for starting Ray, if nothing is left to do."""
    write(declared("photos", *TINY), "done")
    capsys.readouterr()
    assert main(["pretrain", "photos", *TINY, "--name", "mine", "--plan"]) == 0
    said = capsys.readouterr().out
    assert "to do: 0 pretrainings and 0 evaluations" in said
    assert "time:" not in said


@pytest.mark.parametrize("flag", ["avx512_bf16", "avx512f"])
def test_bfloat16_is_suggested_and_not_chosen(
    flag: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_file(Path("cpuinfo"), f"flags : fpu {flag} sse")
    monkeypatch.setattr("harness.planning.gpus.CPU_INFO", Path("cpuinfo"))
    assert main(["pretrain", "photos", *TINY, "--plan"]) == 0
    said = capsys.readouterr().out
    assert "in float32" in said
    assert ("--set precision=bfloat16" in said) == flag.endswith("bf16")


@pytest.mark.parametrize(
    ("after", "keeps_given", "word"), [(62.7, True, "WORSE"), (85.2, True, "no better"), (88.0, False, "is better")]
)
def test_harm_is_no_success(after: float, keeps_given: bool, word: str) -> None:
    is_no_gain, verdict = judge_training(85.2, after, "given")
    assert is_no_gain == keeps_given
    assert word in verdict
