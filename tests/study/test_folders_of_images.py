"""Test experiments on folders of images, with and without labels, mostly through the example for photographs."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.reading import saved_names
from harness.config.site_settings import experiments_folder
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.prepared_dataset import Dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver import Outcome, find_labelled_datasets
from harness.planning.plan import Plan
from harness.planning.site import Site, read_site
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.tracking.records import MetricLog, RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.data.test_custom_images import FILES, by_hash
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.sweeps import declare
from tests.support.written_runs import write_run

pytestmark = pytest.mark.usefixtures("outside_checkout", "photos")
EXAMPLE = str(CHECKOUT / "examples" / "photographs.yaml")
CHECKPOINT = str(CHECKOUT / "tests/golden/checkpoints/byol_tiny_checkpoint.pkl")
SMALL = {
    "data.image_size": 16,
    "schedule.batch_size": 30,
    "schedule.bn_batch_size": 30,
    "schedule.epochs": 2,
    "precision": "float32",
}
TINY = SMALL | {"model.encoder": "resnet_tiny"}


@pytest.fixture
def photos(outside_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write 60 images to a flat folder and to one with classes, on a machine without a GPU."""
    for name, content in FILES.items():
        write_file(outside_checkout / "photos" / name.replace("/", "-"), content)
        write_file(outside_checkout / "garden" / name, content)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.delenv("HARNESS_DATA", raising=False)


def make_command(command: str, options: str, settings: Mapping[str, object] = TINY) -> list[str]:
    words = [command, EXAMPLE, "--name", "mine", *options.split()]
    for name, value in settings.items():
        words += ["--set", f"{name}={value}"]
    return words


def find_pretraining(experiment: harness.Experiment, profile: str = "laptop") -> PretrainSpec:
    spec = expand_experiment(experiment, profile).cell_seeds[0].pretraining
    assert spec is not None
    return spec


def test_from_a_flat_folder_to_an_encoder(capsys: pytest.CaptureFixture[str]) -> None:
    write_file(Path("photos/broken.jpg"), b"text")
    assert main(make_command("run", "--data photos --evaluate none --debug")) == 0
    assert "broken.jpg" in capsys.readouterr().out
    loss = harness.results("mine").query("metric == 'pretrain.loss'")
    assert list(loss["state"]) == ["done"]
    assert 0 < loss["value"].item() < 8
    assert harness.load_encoder("mine")(torch.randn(2, 3, 16, 16)).shape == (2, 64)


@pytest.mark.soak
def test_given_weights_are_compared_with_their_continuation_as_an_encoder(capsys: pytest.CaptureFixture[str]) -> None:
    settings = SMALL | {"model.weights": CHECKPOINT, "optimizer.base_lr": 0.2}
    assert main(make_command("run", "--data photos --evaluate-on garden --debug", settings)) == 2
    encoder = "basic-64-1x8-1x8-1x8-1x8"
    assert mentions(capsys.readouterr().err, "resnet18", encoder), "weights do not replace the file's encoder silently"
    settings["model.encoder"] = encoder
    assert (
        main([*make_command("run", "--data photos --evaluate-on garden --debug", settings), "--encoder", CHECKPOINT])
        == 0
    )
    scores = harness.results("mine").query("metric == 'transfer.valid.top1'").set_index("cell")
    assert sorted(scores.index) == ["byol_r18", "byol_tiny_checkpoint"]
    assert list(scores["state"]) == ["done", "done"]
    assert scores["encoder_key"].nunique() == 2
    page = (experiments_folder() / "mine" / "index.html").read_text()
    assert f"<strong>{scores['value'].max():.1f}</strong>" in page


def test_knn_monitors_pretraining_on_unlabelled_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check kNN on the images of `--evaluate-on`: from step 0, once despite a resume, and without any effect."""
    planned = list[tuple[Plan, Site]]()
    splits = set[tuple[str, str]]()
    positions = Dataset.positions

    def interrupt(plan: Plan, site: Site, *_: object) -> Outcome:
        planned.append((plan, site))
        raise Stopped(0)

    def note_split(dataset: Dataset, split: str) -> object:
        splits.add((dataset.manifest.dataset, split))
        return positions(dataset, split)

    monkeypatch.setattr("harness.study.running._execute_with_ray", interrupt)
    with pytest.raises(Stopped):
        harness.Study(EXAMPLE, data="photos", evaluate_on="garden", set=TINY).run()
    ((plan, site),) = planned
    ((key, labelled),) = find_labelled_datasets(plan).items()
    assert labelled == "garden"
    monkeypatch.setattr(Dataset, "positions", note_split)
    watched = RunsFolder(tmp_path / "watched")
    lacking = RunsFolder(tmp_path / "lacking")
    for runs in (watched, lacking):
        write_spec(runs, plan.specs[key])
    context = RunContext(runs=str(watched.path), data=str(site.data), commit="test", evaluated_on={key: labelled})
    with pytest.raises(Stopped):
        execute_run(key, context, stop_requested=lambda: True)
    record = execute_run(key, context)
    points = MetricLog(watched.attempt_folder(key) / "spool.jsonl").read()
    assert [point.step for point in points if "pretrain.knn_valid" in point.metrics] == [0, 2, 4]
    assert points[0].metrics["pretrain.knn_images"] == dataset_facts(labelled, site.data).valid_images
    assert {split for name, split in splits if name == labelled} == {"train", "valid"}

    (site.data / labelled / "train.beton").unlink()
    alone = execute_run(key, replace(context, runs=str(lacking.path)))
    assert (alone.state, alone.output, alone.results) == ("done", record.output, record.results)
    (note,) = alone.notes
    assert mentions(note, "garden", "train.beton")


def test_no_profile_shrinks_the_example() -> None:
    experiment = harness.experiment(EXAMPLE, data="cifar10")
    spec = find_pretraining(experiment, "laptop")
    assert (spec.model.encoder, spec.model.projector, spec.data.image_size) == ("resnet18", (4096, 256), 224)
    assert (spec.schedule.epochs, spec.global_batch_size, spec.optimizer.base_lr) == (300, 256, 2.0)
    assert find_pretraining(experiment, "imagenet") == spec


def test_given_weights_are_calibrated_unless_a_setting_or_a_recipe_says_otherwise() -> None:
    weights = {"model.weights": CHECKPOINT}
    Path("recipe.yaml").write_text("extends: byol_r50_300ep\nmodel: {calibrate_norms: false}\n")
    by_default = find_pretraining(harness.experiment("byol_r50_300ep", set=weights))
    by_setting = find_pretraining(harness.experiment("byol_r50_300ep", set=weights | {"model.calibrate_norms": False}))
    by_recipe = find_pretraining(harness.experiment("recipe.yaml", set=weights))
    assert by_default.model.calibrate_norms
    assert not by_recipe.model.calibrate_norms
    assert "calibrate_norms" not in to_json_value(by_setting)["model"], "as in the keys of earlier runs"


def test_test_images_are_left_out_or_named(capsys: pytest.CaptureFixture[str]) -> None:
    tested = sum(by_hash(name) == "test" for name in FILES)
    apart = harness.experiment(EXAMPLE, data="photos", evaluate_on="garden", set=TINY)
    assert any(mentions(line, tested, "garden", "photos") for line in capsys.readouterr().err.splitlines())
    assert find_pretraining(apart).images == len(FILES)
    evaluations = {one.cell_id: one.evaluation.data.dataset for one in expand_experiment(apart, "laptop").cell_seeds}
    assert evaluations == {"byol_r18": "garden", "untrained": "garden"}

    together = harness.experiment(EXAMPLE, data="garden", evaluate_on="./garden", set=TINY)
    assert find_pretraining(together).images == len(FILES) - tested


@pytest.mark.parametrize("folder", ["./photos", "./garden"])
@pytest.mark.parametrize(("key", "value"), [("evaluate", "none"), ("evaluate_on", "digits")])
def test_all_images_are_trained_on_wherever_the_evaluation_is_stated(folder: str, key: str, value: str) -> None:
    start = "recipe: byol\nset: {batch_size: 30}\n"
    Path("evaluation.yaml").write_text(f"{start}{key}: {value}\n")
    Path("images.yaml").write_text(f"{start}data: {folder}\n")
    option = f"--{key.replace('_', '-')}"
    declare(["run", "evaluation.yaml", "--data", folder, "--name", "first"])
    declare(["run", "images.yaml", option, value, "--name", "second"])
    declare(["run", "first", "--data", folder, "--name", "again"])
    for name in ("first", "second", "again"):
        assert find_pretraining(harness.experiment(name)).images == len(FILES)


def test_passing_the_evaluated_folder_again_keeps_its_test_images_out() -> None:
    declare(make_command("run", "--data ./garden --evaluate-on ./garden"))
    again = harness.experiment("mine", data="./garden")
    assert find_pretraining(again).images == sum(by_hash(name) != "test" for name in FILES)


def test_a_namesake_in_the_working_folder_is_not_trained_on() -> None:
    for name, content in list(FILES.items())[:40]:
        write_file(Path("other/photos", name.replace("/", "-")), content)
    assert find_pretraining(harness.experiment(EXAMPLE, data="other/photos", evaluate="none", set=TINY)).images == 40


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("sweep byol_r50_300ep --data bare --evaluate none", ["bare", 60, "schedule.batch_size"]),
        ("run byol_r50_300ep --data ./fotos", ["./fotos", "harness prepare"]),
        ("run byol_r50_300ep --data garden --evaluate-on photos", ["photos", "--evaluate-on"]),
        ("sweep byol_r50_300ep --data bare", ["bare", "evaluate.data.dataset", "--evaluate-on"]),
        ("sweep byol_r50_300ep --evaluate none --evaluate-on digits", ["--evaluate", "none"]),
    ],
)
def test_unusable_images_give_one_sentence_and_save_nothing(
    arguments: str, names: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["prepare", "bare", "--imagefolder", "garden", "--no-labels"]) == 0
    assert main(arguments.split()) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, *names)
    assert saved_names() == []


def test_too_few_labels_for_all_classes_are_refused_before_pretraining(capsys: pytest.CaptureFixture[str]) -> None:
    command = ["run", "byol", "--evaluate-on", "./garden", "--evaluate", "finetune_semi", "--dry-run"]
    assert main(command) == 2
    assert mentions(capsys.readouterr().err, "balanced-1", "evaluate.data.train")
    assert main([*command, "--set", "evaluate.data.train=balanced-10"]) == 0


def test_the_plan_and_the_caption_state_the_share_of_labels(capsys: pytest.CaptureFixture[str]) -> None:
    command = ["run", "byol", "--evaluate", "finetune_semi", "--name", "mine"]
    assert main([*command, "--dry-run"]) == 0
    assert "1 %" in capsys.readouterr().out
    declare(command)
    assert "1 %" in harness.Study("mine").report().tables["mine"].layout.caption


def test_the_note_on_few_test_images_counts_no_broken_image() -> None:
    for place, (name, content) in enumerate(FILES.items()):
        write_file(Path("split", "train" if place % 20 else "test", name), content)
    write_file(Path("split/test/rose/broken.jpg"), b"text")
    declare(["run", "byol", "--evaluate-on", "./split", "--name", "mine"])
    for cell_seed in harness.Study("mine").resolved.table_specs[0].cell_seeds:
        write_run(read_site().store, cell_seed.evaluation, results={cell_seed.test_metric: 100.0})
    legend = str(harness.Study("mine").report().tables["mine"].layout.legend)
    assert mentions(legend, 3)
    assert not mentions(legend, 4)


def test_a_sweep_on_images_without_labels() -> None:
    """Check that a sweep pretrains on one dataset and evaluates on another, or on none, with the same pretraining."""
    assert main(["prepare", "photos", "--imagefolder", "photos"]) == 0
    batch = "--set schedule.batch_size=30 --set schedule.bn_batch_size=30"
    sweep = f"sweep byol_r50_300ep --data dataset:photos {batch}"
    declare([*sweep.split(), "--evaluate-on", "digits", "--name", "other"])
    declare([*sweep.split(), "--evaluate", "none", "--name", "alone"])
    other = expand_table("other", "laptop").cell_seeds[0]
    (alone,) = expand_table("alone", "laptop").cell_seeds
    assert (other.evaluation.data.dataset, alone.evaluation.data.dataset) == ("digits", "photos")
    assert alone.keys == (other.encoder_key,)


@pytest.mark.parametrize("flag", ["avx512_bf16", "avx512f"])
def test_bfloat16_is_suggested_and_not_chosen(
    flag: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_file(Path("cpuinfo"), f"flags : fpu {flag} sse")
    monkeypatch.setattr("harness.planning.machines.CPU_INFO", Path("cpuinfo"))
    monkeypatch.setattr("harness.study.running._execute_with_ray", Mock(side_effect=InterruptedError))
    with pytest.raises(InterruptedError):
        main(make_command("run", "--data photos --evaluate none"))
    assert ("--set precision=bfloat16" in capsys.readouterr().out) == flag.endswith("bf16")
