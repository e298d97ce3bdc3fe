"""Make Table 5b with the command line, through Ray Tune, Ray Train, FFCV on JPEG files and MLflow.

The short table checks that the parts work together. The long one trains until the methods can be told apart.
"""

import os
import re
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pandas as pd
import pytest

from tests.support import CHECKOUT, STARTUP_FOLDER, copy_declarations, python_path
from tests.support.checkout import Checkout
from tests.support.public_commands import write_jpeg_digits
from tests.support.yaml_files import edit_yaml

pytestmark = [pytest.mark.ray, pytest.mark.ffcv, pytest.mark.timeout(1200)]

TABLE = ("table5b", "--seeds", "1")
BUILT = "tables/built/laptop-1seed"
TOP1 = "linear.top1"
COLLAPSING = "nopred_online_beta0"
DIVERGING = "wild"
# In points of accuracy. Rounding differs between processors, and moves BYOL's result by several points: it was 9 to 16
# above the untrained encoder. A pretraining run whose weights do not move stays below that encoder.
MARGIN = 3.0
# Every process notes its rank when FFCV's own code opens a dataset. Ray Train sets these variables in its workers.
FFCV_WITNESS = """
import os
import sys


def note_ffcv(event, arguments):
    if event == "open" and str(arguments[0]).endswith(".beton"):
        frame = sys._getframe()
        while frame and not frame.f_globals.get("__name__", "").startswith("ffcv."):
            frame = frame.f_back
        if frame:
            with open(os.environ["FFCV_READERS"], "a") as file:
                print(os.environ.get("RANK"), "of", os.environ.get("WORLD_SIZE"), file=file)


sys.addaudithook(note_ffcv)
"""


@pytest.fixture
def short_checkout(tmp_path: Path) -> Checkout:
    """Return a checkout whose Table 5b has only BYOL, trained for two epochs."""
    checkout = Checkout(tmp_path, cells={"byol": {}})
    use_jpeg_digits(checkout, most_per_split=256)
    return checkout


@pytest.fixture
def long_checkout(tmp_path: Path) -> Checkout:
    """Return a checkout whose Table 5b has four trained rows."""
    checkout = Checkout(tmp_path)
    shutil.rmtree(checkout.root)  # its profile learns next to nothing
    copy_declarations(checkout.root)
    kept = ("byol", "simclr", COLLAPSING)
    with edit_yaml(checkout.root / "experiments/tables/table5b.yaml") as table:
        table["cells"] = [cell for cell in table["cells"] if cell["id"] in kept]
        table["cells"].append({"id": DIVERGING, "set": {"optimizer.base_lr": 1.0e30}})
        for cell in table["cells"]:
            # The profile makes 20 and 10 epochs of these. BYOL learns more slowly than SimCLR.
            cell["set"]["schedule.epochs"] = 150 if cell["id"] == "byol" else 75
    with edit_yaml(checkout.root / "tables/table5b.yaml") as layout:
        layout["rows"] = [{"cell": cell} for cell in (*kept, DIVERGING)]
        layout["paper"] = {cell: layout["paper"][cell] for cell in kept}
    # The linear probe keeps its length: a shorter one cannot fit the small features of the untrained encoder, which a
    # pretraining run that learns nothing would then beat.
    use_jpeg_digits(checkout)
    return checkout


def use_jpeg_digits(checkout: Checkout, most_per_split: int | None = None) -> None:
    """Replace the digits by their JPEG copies, because FFCV reads only those."""
    with edit_yaml(checkout.root / "experiments/profiles/laptop.yaml") as profile:
        for kind in ("pretrain", "linear"):
            for rule in profile[kind].values():
                rule.pop("when", None)  # the copies are a custom dataset, but need the values for the digits
            profile[kind]["data.dataset"] = {"value": "jpeg-digits"}
    images = checkout.root.with_name("images")
    write_jpeg_digits(images, most_per_split)
    run_command(checkout, "prepare", "jpeg-digits", "--imagefolder", str(images))


def run_command(checkout: Checkout, *words: str, **variables: str) -> str:
    ended = checkout.harness(*words, **variables)
    assert ended.returncode == 0, ended.stdout + ended.stderr[-4000:]
    return ended.stdout


def list_ffcv_readers(checkout: Checkout, *words: str, **variables: str) -> set[str]:
    """Execute a command, and return the ranks of the processes in which FFCV has read."""
    folder = checkout.root / "witness"
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text((STARTUP_FOLDER / "sitecustomize.py").read_text() + FFCV_WITNESS)
    readers = folder / "readers"
    readers.write_text("")
    run_command(checkout, *words, FFCV_READERS=str(readers), **python_path(folder, CHECKOUT), **variables)
    return set(readers.read_text().splitlines())


def read_files(folder: Path, pattern: str = "**/*.*") -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.glob(pattern)}


def read_top1_rows(checkout: Checkout) -> pd.DataFrame:
    details = pd.read_csv(checkout.root / BUILT / "supporting" / "table5b.details.csv")
    # on a custom dataset, only MLflow and the records keep the name with ImageNet
    return details[details["metric"] == "linear.top1"].set_index("cell")


def test_a_short_table_goes_through_tune_two_ranks_ffcv_and_mlflow(short_checkout: Checkout, tmp_path: Path) -> None:
    checkout = short_checkout
    long_tmpdir = tmp_path / ("x" * 100)  # as on macOS and in many cluster jobs, Ray's sockets do not fit below it
    long_tmpdir.mkdir()
    readers = list_ffcv_readers(checkout, "run", *TABLE, HARNESS_DEVICES="2", TMPDIR=str(long_tmpdir))
    assert readers == {"0 of 2", "1 of 2", "None of None"}, "the probe runs in its trial, without Ray Train"

    table = read_top1_rows(checkout)
    assert table["status"].to_dict() == {"byol": "complete"}
    assert f"{table['ours']['byol']:.1f}" in (checkout.root / BUILT / "table5b.md").read_text()
    assert not list((checkout.home / "ray").iterdir()), "Ray's temporary files must be deleted"
    assert not list(checkout.elsewhere.iterdir()), "nothing may be written into the working directory"

    check_mlflow_has_the_runs(checkout, table, steps=2 * (256 + 200) // 128)  # the train and validation images
    check_the_example_for_tune(checkout)


def check_the_example_for_tune(checkout: Checkout) -> None:
    (example,) = re.findall(r"```python\n([^`]+ExperimentAnalysis[^`]+)```", (CHECKOUT / "docs/python.md").read_text())
    found: dict[str, Any] = {}
    with patch.dict(os.environ, HARNESS_HOME=str(checkout.home), HARNESS_ROOT=str(checkout.root)):
        exec(example, found)
    assert str(found["best"]) == "table5b_byol_seed0_linear"
    assert not any(TOP1 in column for column in found["analysis"].dataframe())


@pytest.mark.slow
def test_byol_and_simclr_learn_and_a_variant_collapses(long_checkout: Checkout) -> None:
    checkout = long_checkout
    assert list_ffcv_readers(checkout, "run", *TABLE) == {"None of None"}, "these runs need no second worker"

    table = read_top1_rows(checkout)
    top1 = table["ours"]
    assert top1["byol"] > top1["untrained"] + MARGIN
    assert top1["simclr"] > top1["untrained"] + MARGIN
    assert top1[COLLAPSING] < top1["untrained"] - MARGIN
    assert table.query("collapsed == 1").index.tolist() == [COLLAPSING]
    assert table.query("status != 'complete'")["status"].to_dict() == {DIVERGING: "diverged"}
    assert top1[DIVERGING] == 10.0, "a diverged run counts as guessing one of ten digits"

    losses = check_mlflow_has_the_runs(checkout, table, steps=20 * 1297 // 128)
    assert losses[max(losses)] < losses[min(losses)]

    check_a_repetition_runs_nothing(checkout)
    check_a_results_file_gives_the_same_table(checkout, checkout.root / BUILT)


def check_mlflow_has_the_runs(checkout: Checkout, table: pd.DataFrame, steps: int) -> dict[int, float]:
    """Compare MLflow with the table, and return BYOL's loss by step."""
    from mlflow.tracking import MlflowClient  # noqa: PLC0415  # importing MLflow takes seconds

    client = MlflowClient(f"sqlite:///{checkout.home / 'mlflow.db'}")
    experiment = client.get_experiment_by_name("table5b (laptop)").experiment_id
    by_cell = {run.data.params["cell"]: run for run in client.search_runs([experiment], "params.seed = '0'")}
    statuses = {cell: run.info.status for cell, run in by_cell.items()}
    assert statuses == {cell: "FAILED" if cell == DIVERGING else "FINISHED" for cell in table.index}
    for cell, row in table.query("status == 'complete'").iterrows():
        assert by_cell[cell].data.metrics[TOP1] == pytest.approx(row["ours"])

    curve = client.get_metric_history(by_cell["byol"].info.run_id, "pretrain.loss")
    losses = {point.step: point.value for point in curve}
    assert max(losses) == steps
    return losses


def check_a_repetition_runs_nothing(checkout: Checkout) -> None:
    records = read_files(checkout.home / "runs", "**/record.json")
    assert len(records) == 8  # four pretraining runs, and probes of the untrained encoder and all but the diverged one
    repeated = checkout.harness("run", *TABLE, PYTHONPROFILEIMPORTTIME="1")
    assert repeated.returncode == 0, repeated.stdout + repeated.stderr[-2000:]
    assert read_files(checkout.home / "runs", "**/record.json") == records
    imported = {line.rpartition("|")[2].strip() for line in repeated.stderr.splitlines()}
    assert "harness.cli" in imported, "the list of imports was not read"
    assert not {"ray", "torch", "ffcv"} & imported, "a finished table must not wait for slow imports"


def check_a_results_file_gives_the_same_table(checkout: Checkout, built: Path) -> None:
    before = read_files(built)
    results = str(checkout.home / "results.json.gz")
    run_command(checkout, "export", "results", "--out", results)
    nowhere = checkout.home / "nowhere"
    variables = {"HARNESS_HOME": str(nowhere), "MLFLOW_TRACKING_URI": "nonsense://"}
    run_command(checkout, "report", *TABLE, "--from", results, **variables, HARNESS_DATA=str(checkout.home / "data"))
    assert read_files(built) == before, "a report from a file must not replace the tables of this home"
    rebuilt = read_files(built.with_name("laptop-1seed-from-results"))
    for files in (before, rebuilt):
        del files["supporting/table5b.notes.md"]  # the notes name the source
    assert rebuilt == before
    assert not nowhere.exists()
