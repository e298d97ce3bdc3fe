"""Check that what a run finds out against its own numbers reaches the notes on tables, wherever they are built."""

import shutil
from pathlib import Path

import pytest
import torch
from timm.models.vision_transformer import VisionTransformer

import harness
from harness.cli import main
from harness.config.experiment.encoders import read_description
from harness.data.raw_files.synthetic import write_file
from harness.planning.site import read_site
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.study.output.tables import build_tables
from harness.study.sharing.sources import open_results
from harness.study.study import Study
from harness.tracking.results import Results
from harness.tracking.results_file import ResultsFile, write_results_file
from tests.data.test_custom_images import FILES, by_hash
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.table_notes import note_lines

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("without_ray", "garden"),
]
SHORT = "--set data.image_size=16 --set schedule.epochs=2 --set schedule.batch_size=30 --set schedule.bn_batch_size=30"
TINY = "--set model.encoder=resnet_tiny --set precision=float32"


@pytest.fixture
def garden(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work beside a folder of 60 images with classes, on a machine without a GPU."""
    monkeypatch.chdir(own_checkout)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.delenv("HARNESS_DATA", raising=False)
    for name, content in FILES.items():
        write_file(Path("garden", name), content)


def execute(command: str) -> None:
    assert main(command.split()) == 0


def pretrain(options: str) -> None:
    assert main(["run", str(CHECKOUT / "examples" / "photographs.yaml"), *SHORT.split(), *options.split()]) == 0


def find_notes(experiment: str, *names: str) -> list[str]:
    """Return the notes on caveats with these names; the runs folder, a results file and MLflow must give the same."""
    found = []
    site = read_site()
    resolved = Study(experiment).resolved
    home = Results(site.store)
    write_results_file(file := Path("results.json"), home, site.store.keys(), "")
    mlflow = open_results(site.tracking_uri)
    mlflow.select([experiment])
    for results in (home, ResultsFile(file), mlflow.results):
        (table,) = build_tables(resolved, results, PreparedDatasets()).values()
        caveats = [
            caveat for cell in table.cells.values() for caveat in cell.remarks.caveats if mentions(caveat, *names)
        ]
        found.append([line for line in note_lines(table) if any(caveat in line for caveat in caveats)])
    assert found[0] == found[1] == found[2]
    return found[0]


@pytest.mark.soak
def test_assumed_heads_are_noted_until_they_are_given() -> None:
    """Check the row of an imported ViT, that of a training which continues from it, and that of a copy of this."""
    torch.save(VisionTransformer(16, 8, num_classes=0, embed_dim=16, depth=1, num_heads=1).state_dict(), "vit.pth")
    pretrain("--data garden --set precision=float32 --set model.weights=vit.pth --set encoder=vit --name mine")
    execute("evaluate vit.pth --data garden --name start")
    (before,) = find_notes("start", "num_heads")
    (after,) = find_notes("mine", "num_heads")
    assert mentions(before, "vit.pth", "--architecture", "num_heads=1")
    assert mentions(after, "BYOL", "--architecture", "num_heads=1")
    execute("import vit.pth --as sure --architecture num_heads=1")
    execute("evaluate mine sure --data garden --name later")
    assert find_notes("later", "num_heads") == [after.replace("BYOL", read_description("mine").title)]


@pytest.mark.soak
def test_updates_that_float16_skipped_are_noted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a training whose scale never overflows, and one whose scale overflows in all its updates."""
    for name, scale, rate in (("low", 2.0**-8, 0.2), ("high", 2.0**60, 0.1)):
        monkeypatch.setattr("harness.training.precision.INITIAL_SCALE", scale)
        settings = f"--set precision=float16 --set optimizer.base_lr={rate}"
        pretrain(f"--data garden --evaluate none --set model.encoder=resnet_tiny {settings} --name {name}")
    assert find_notes("low") == []
    (note,) = find_notes("high")
    assert mentions(note, "BYOL", "float16", 100)


def list_leak_warnings(capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Return the warnings since the last call that count the test images of the garden."""
    tested = sum(by_hash(name) == "test" for name in FILES)
    return [line for line in capsys.readouterr().err.splitlines() if mentions(line, tested, "test", "garden")]


def pretrain_on_test_images() -> None:
    execute(f"run byol --data garden --evaluate none {SHORT} --snapshot-every 1 --name mine")


@pytest.mark.parametrize(
    "commands",
    [
        ["evaluate mine"],
        pytest.param(["evaluate mine@1"], marks=pytest.mark.soak),
        [f"run byol --set weights=mine {SHORT}"],
        pytest.param([f"run byol --set weights=mine@1 {SHORT}"], marks=pytest.mark.soak),
        pytest.param(["import mine --as copied", "evaluate copied"], marks=pytest.mark.soak),
        ["import mine --as copied", "clean --retire {key} --reason test --yes", "evaluate copied"],
        pytest.param(
            ["import mine --as copied", "evaluate copied --name first", "evaluate first:copied"], marks=pytest.mark.soak
        ),
    ],
    ids=["run", "snapshot", "weights", "weights of a snapshot", "copy", "copy of a retired run", "cell of a copy"],
)
def test_a_later_evaluation_warns_of_test_images_in_pretraining(
    commands: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    pretrain_on_test_images()
    *earlier, evaluation = commands
    (key,) = set(harness.results("mine")["encoder_key"])
    for command in earlier:
        execute(command.format(key=key))
    assert not list_leak_warnings(capsys)
    execute(f"{evaluation} --data garden --name later")
    (warning,) = list_leak_warnings(capsys)
    assert mentions(warning, "later")


@pytest.mark.soak
def test_the_copy_of_a_deleted_run_is_not_taken_for_free_of_test_images(capsys: pytest.CaptureFixture[str]) -> None:
    pretrain_on_test_images()
    (key,) = set(harness.results("mine")["encoder_key"])
    for command in ("import mine --as copied", f"clean {key} --yes", "evaluate copied --data garden --name later"):
        execute(command)
    assert mentions(capsys.readouterr().err, "later", "test images")


def test_a_supervised_run_warns_of_test_images_that_its_initial_weights_have_seen(
    capsys: pytest.CaptureFixture[str],
) -> None:
    pretrain_on_test_images()
    execute("prepare labelled --imagefolder garden")
    capsys.readouterr()
    execute(f"run supervised_r50 --set weights=mine {SHORT} --data labelled --evaluate none --name later")
    (warning,) = list_leak_warnings(capsys)
    assert mentions(warning, "later", "labelled")


def test_whatever_shows_the_score_repeats_the_warning(capsys: pytest.CaptureFixture[str]) -> None:
    pretrain_on_test_images()
    execute(f"run byol --data garden {SHORT} --name clean")
    assert not list_leak_warnings(capsys)
    execute("evaluate mine clean --data garden --name later")
    (warning,) = list_leak_warnings(capsys)
    assert mentions(warning, "mine")
    assert not mentions(warning, "clean")

    execute("export results --out results.json.gz")
    sources = ("results.json.gz", read_site().tracking_uri)
    for command in ("run later", "report later", *(f"report later --from {source}" for source in sources)):
        execute(command)
        assert list_leak_warnings(capsys) == [warning], command
    for source in (None, *sources):
        harness.results("later", source=source)
        assert list_leak_warnings(capsys) == [warning], source


def test_test_images_that_the_encoder_has_seen_are_noted() -> None:
    """Check datasets that were prepared apart at different sizes, and later evaluations of the same encoder."""
    unseen, *seen = (name for name in FILES if by_hash(name) == "test")
    shutil.copytree("garden", "photos")
    Path("photos", unseen).unlink()
    execute("prepare small --imagefolder photos --no-labels --longest-side 40")
    execute("prepare medium --imagefolder garden --longest-side 50")
    pretrain(f"--data small {TINY} --evaluate-on medium --name mine")
    counts = len(seen), len(seen) + 1
    (note,) = find_notes("mine")
    assert mentions(note, "BYOL", "medium", "small", *counts)

    pretrain(f"--data medium {TINY} --name clean")
    pretrain(f"--data medium --evaluate none {TINY} --set model.weights=mine --name continued")
    execute("evaluate mine clean continued --data garden --name later")
    (note,) = find_notes("later")
    assert mentions(note, "mine", "continued", "garden", "small", *counts)
    assert not mentions(note, "clean")

    shutil.rmtree(read_site().data / "small")
    execute("evaluate mine --data medium --evaluate knn --name last")
    (note,) = find_notes("last")
    assert mentions(note, "BYOL", "small")
    assert not any(mentions(note, count) for count in counts)
