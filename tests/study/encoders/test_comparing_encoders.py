"""Test `harness evaluate`, which compares encoders that other projects have trained."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pandas as pd
import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.definition import Experiment
from harness.config.experiment.naming import choose_default_name
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.site import read_site
from harness.reporting.captions import write_caption
from harness.reporting.table import Table
from harness.specs.encoders import ImportedEncoderSpec
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import parse_reference
from harness.study.report import Report
from harness.study.smoke_test import run as smoke_test
from harness.study.smoke_test.shorten import shorten_for_smoke_test
from harness.study.study import Study
from harness.tracking.records import Record, write_spec
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.foreign_encoders import IMAGE_SIZE, write_timm_folder, write_transformers_folder
from tests.support.messages import mentions
from tests.support.sweeps import declare, saved_file, without_hashes

pytestmark = pytest.mark.usefixtures("without_mlflow")


def test_imported_encoders_are_compared(
    own_checkout: Path, write_record: Callable[..., Record], capfd: pytest.CaptureFixture[str]
) -> None:
    """Check that released BYOL checkpoints get an evaluation each, and that the table shows their test results."""
    checkpoints = GOLDEN_FOLDER / "checkpoints"
    for size in ("tiny", "small"):
        assert main(["import", str(checkpoints / f"byol_{size}_checkpoint.pkl"), "--as", size]) == 0
    assert f"`harness evaluate {size}`" in capfd.readouterr().out
    declare(["evaluate", "tiny", "small", "--grid", "evaluate.epochs=5,10", "--test", "all", "--name", "theirs"])
    table_spec = expand_table("theirs", "laptop")
    assert table_spec.cell_ids == ("tiny-epochs5", "small-epochs5", "tiny-epochs10", "small-epochs10")
    assert all(isinstance(cell_seed.encoder, ImportedEncoderSpec) for cell_seed in table_spec.cell_seeds)
    assert len(table_spec.runs()) == 4
    runs = read_site().store
    for score, cell_seed in enumerate(table_spec.cell_seeds):
        record = write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": 50.0 + score})
        runs.write(replace(record, key=cell_seed.evaluation_key))
    capfd.readouterr()
    assert main(["report", "theirs"]) == 0
    said = capfd.readouterr().out
    (caption,) = (line for line in said.splitlines() if line.startswith("**"))
    assert mentions(caption, "epochs", "digits")
    assert not mentions(caption, "BYOL")
    assert [f"5{score}.0" in said for score in range(4)] == [True] * 4


def test_released_encoders_are_shown_with_their_published_results(
    own_checkout: Path, data: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the way from a file with the name and format of DeepMind's ResNet-50 to its row beside the paper's 74.3.

    Another file, or other settings of the evaluation, must not be compared with the paper's number.
    """
    monkeypatch.setattr("harness.models.interop.reading.DEEPMIND_IMAGE_SIZE", 16)  # 224 px would take minutes
    names = {"pretrain_res50x1.pkl": "tiny", "other.pkl": "small"}
    files = [
        str(shutil.copy(GOLDEN_FOLDER / "checkpoints" / f"byol_{size}_checkpoint.pkl", own_checkout / name))
        for name, size in names.items()
    ]
    declare(["evaluate", *files, "--name", "released"])
    runs = read_site().store
    cell_seed = expand_table("released", "laptop").cell_seeds[0]
    context = RunContext(runs=str(runs.path), data=str(data), commit="test")
    ours = execute_run(write_spec(runs, cell_seed.evaluation), context).results["linear_imagenet.top1"]
    report = Study("released").report()
    table = report.tables["released"]
    assert "74.3" in str(report)
    caption = write_caption(table)
    with patch.object(Table, "is_toy", new=False):
        assert caption != write_caption(replace(table)), (
            "the caption must warn that the digits are not the paper's data"
        )
    details = saved_file("released").parent / "supporting" / "released.details.csv"
    rows = pd.read_csv(details).set_index(["metric", "cell"])
    tested = rows.loc["linear.top1"]
    assert cell_seed.cell_id == "pretrain_res50x1"
    assert tested["paper"].dropna().to_dict() == {cell_seed.cell_id: 74.3}
    assert tested["ours"][cell_seed.cell_id] == pytest.approx(ours)

    for number, changed in enumerate((["--set", "evaluate.epochs=3"], ["--evaluate", "knn_imagenet"])):
        declare(["evaluate", files[0], *changed, "--name", f"changed{number}"])
        assert main(["report", f"changed{number}"]) == 0
        assert "74.3" not in capfd.readouterr().out


@pytest.mark.soak
def test_the_example_puts_the_released_ablations_beside_the_paper(
    own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the file names of DeepMind's README against the top-1 that Tables 16 and 17 print."""
    batches = {2048: 72.4, 1024: 72.2, 512: 72.2, 256: 71.8, 128: 69.6, 64: 59.7}
    printed = {"baseline": 72.5, "no_grayscale": 70.3, "no_color": 63.4, "crop_only": 59.4}
    printed |= {"crop_and_blur_only": 61.1, "crop_and_color_only": 70.7}
    printed |= {f"batchsize_{size}": top1 for size, top1 in batches.items()}
    monkeypatch.chdir(own_checkout)
    for name in printed:
        shutil.copy(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl", f"res50x1_{name}.pkl")
    resolved = Study(CHECKOUT / "examples" / "released_ablations.yaml", profile="imagenet").resolved
    paper = resolved.layouts["released-ablations"].paper
    assert {cell.removeprefix("res50x1_"): one["linear_imagenet.top1"].mean for cell, one in paper.items()} == printed
    assert not any(cell_seed.pretraining for cell_seed in resolved.table_specs[0].cell_seeds)


def test_a_missing_file_is_reported_before_any_download(
    own_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a typo in a later argument is reported before any model is downloaded."""
    monkeypatch.setattr("harness.study.encoders.importing.fetch_model", lambda *_: pytest.fail("a model was fetched"))
    assert main(["evaluate", "timm/resnet50.tv_in1k", "runs/mine.ckpt"]) == 2
    assert mentions(capsys.readouterr().err, "runs/mine.ckpt")


def test_names_and_lists_of_files_stay_short() -> None:
    """Check that three encoders do not all get into the name, and that a name with a dot is printed only once."""
    names = ["resnet50.tv_in1k", "resnet18.a1_in1k", "dinov2-small"]
    experiments = [Experiment(encoders=tuple(some)).with_origin(digest="3f2a") for some in (names, names[:2])]
    three, name = map(choose_default_name, experiments)
    assert without_hashes(three) == "evaluate-3-encoders"
    assert without_hashes(name) == "evaluate-resnet18.a1_in1k-resnet50.tv_in1k"
    files = [*(Path("out", f"{name}.{ending}") for ending in ("numbers.tex", "csv")), Path("out/index.html")]
    report = Report({})
    report.add_files("written", files)
    assert report.lines == [f"written: out/{name}.{{numbers.tex,csv}}, out/index.html"]


@pytest.mark.parametrize(
    ("write_folder", "family", "evaluations"),
    [
        (write_timm_folder, "vit", ("linear_imagenet", "finetune_semi")),
        pytest.param(write_timm_folder, "vit", ("knn_imagenet", "transfer_linear"), marks=pytest.mark.soak),
        pytest.param(write_transformers_folder, "dinov2", ("finetune_semi",), marks=pytest.mark.soak),
    ],
)
def test_classification_takes_a_foreign_encoder(
    write_folder: Callable[[Path, str], object],
    family: str,
    evaluations: tuple[str, ...],
    own_checkout: Path,
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that a smoke test evaluates a library's model folder at the encoder's native image size."""
    write_folder(own_checkout / "theirs", family)
    name = resolve_encoder(parse_reference(str(own_checkout / "theirs")), "laptop").name
    real = read_site()
    context = RunContext(runs=str(real.smoke_test.store.path), data=str(data), commit="test")
    for evaluation in evaluations:
        study = Study(encoder=name, evaluate=evaluation, set={"evaluate.data.dataset": "digits"})
        short = shorten_for_smoke_test(study.resolved.requested)
        plan = smoke_test._reset_and_plan(short, "laptop", real.smoke_test, real.store)
        assert {run.cost.shape.image_size for run in plan.runs} == {IMAGE_SIZE}
        records = [execute_run(write_spec(real.smoke_test.store, run.spec), context) for run in plan.runs]
        assert {record.state for record in records} == {"done"}, evaluation
        assert records[-1].results
