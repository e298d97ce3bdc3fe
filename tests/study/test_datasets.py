"""Test commands when some datasets are not prepared: only the cells that need these datasets have no result."""

import csv
import json
import re
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.data.storage.prepared_dataset import open_dataset
from harness.data.storage.source import SPLITS
from harness.planning.plan import Plan
from harness.reporting.formats.markdown import render_notes
from harness.reporting.formats.text_table import _explain_absence
from harness.reporting.layouts.protocol_tables import COUNTED_DATASETS
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder
from tests.support import copy_declarations
from tests.support.messages import mentions

pytestmark = pytest.mark.usefixtures("without_mlflow")
TWELVE = sorted(name for name in COUNTED_DATASETS if name not in ("imagenet", "voc2012", "places365"))


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run each test in a checkout with its own HARNESS_HOME and HARNESS_DATA; return HARNESS_HOME."""
    copy_declarations(tmp_path)
    monkeypatch.delenv("PROFILE", raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    return tmp_path / "home"


def pretrained(home: Path, table: str, profile: str) -> None:
    """Write records as if all pretraining runs of a table had finished."""
    for key, spec in expand_table(table, profile).runs().items():
        if isinstance(spec, PretrainSpec):
            facts = {
                "key": key,
                "kind": spec.kind,
                "state": "done",
                "spec": to_json_value(spec),
                "commit": "",
                "results": {},
            }
            RunsFolder(home / "runs").write(Record(**facts, environment={}, started_unix_s=1.0))  # type: ignore[arg-type]


def test_a_sweep_without_transfer_datasets(home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a sweep of Table 3 without its twelve transfer datasets names them in one line and exits with 1.

    For each dataset that is not prepared, the table's notes name the cells that need it.
    """
    pretrained(home, "3", "cifar10")
    assert main(["run", "table3", "--profile", "cifar10"]) == 1
    told = capsys.readouterr()
    (complaint,) = [line for line in told.err.splitlines() if "harness prepare" in line]
    assert f"`harness prepare {' '.join(TWELVE)} --download`" in complaint
    assert any(mentions(line, 3, 231, 228) for line in told.out.splitlines()), "finished, all and waiting runs"
    unprepared, pending = (Mock(status="pending", commands=commands) for commands in (["harness prepare"], []))
    assert (_explain_absence(unprepared) in told.out, _explain_absence(pending) in told.out) == (True, False)
    notes = render_notes(Study("3", profile="cifar10").report().tables["3"])
    (pets,) = [line for line in notes.splitlines() if "`harness prepare pets --download`" in line]
    assert (pets.count(", Pets"), pets.count("DTD")) == (7, 0)


def test_a_sweep_without_its_pretraining_dataset(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "table3", "--profile", "cifar10"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "cifar10/manifest.json", "harness prepare cifar10 --download")


def test_a_report_names_all_datasets_that_a_cell_waits_for(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["report", "table3", "--profile", "imagenet"]) == 0
    assert "`harness prepare imagenet --source FOLDER`" in capsys.readouterr().out
    notes = render_notes(Study("3", profile="imagenet").report().tables["3"])
    (line,) = [line for line in notes.splitlines() if "BYOL, DTD" in line]
    assert mentions(line, "harness prepare imagenet --source FOLDER", "harness prepare dtd --download")


def test_generated_datasets_are_not_requested(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a report at the laptop profile does not ask for datasets, since a sweep generates them."""
    assert main(["report", "table3"]) == 0
    assert "harness prepare" not in capsys.readouterr().out


def counted(profile: str) -> dict[tuple[str, str], dict[str, str]]:
    """Return the rows of the CSV file of Table 10, by cell and metric."""
    with Path(f"tables/built/{profile}/supporting/table10.details.csv").open() as file:
        return {(row["cell"], row["metric"].removeprefix("split.")): row for row in csv.DictReader(file)}


@pytest.mark.soak
def test_table_10_has_the_sizes_of_the_synthetic_datasets_before_they_are_generated(tmp_path: Path) -> None:
    assert main(["report", "table10"]) == 0
    rows = counted("laptop")
    assert {row["status"] for row in rows.values() if row["paper"]} == {"complete"}
    for name in COUNTED_DATASETS:
        used = "digits" if name == "imagenet" else f"{name}-synthetic"
        assert main(["prepare", used]) == 0
        dataset = open_dataset(used, tmp_path / "data")
        there = {split: len(np.load(dataset.folder / "lists" / f"{split}.npy")) for split in SPLITS}
        there["classes"] = len(dataset.manifest.classes)
        assert {what: float(rows[name, what]["ours"]) for what in there} == there
    assert float(rows["flowers", "original_train"]["ours"]) == 120, "its owner provides the validation split"
    assert float(rows["pets", "original_train"]["ours"]) == 150
    assert {row["verdict"] for row in rows.values()} == {""}


@pytest.mark.parametrize("profile", ["laptop", "derived"])
def test_table_10_counts_and_names_the_digits_where_they_replace_imagenet(profile: str) -> None:
    Path("experiments/profiles/derived.yaml").write_text(
        "profile: derived\nextends: laptop\ndescription: mine\nmachine: cpu\n"
    )
    assert main(["report", "table10", "--profile", profile]) == 0
    rows = counted(profile)
    assert [float(rows["imagenet", what]["ours"]) for what in ("classes", "test")] == [10, 500]
    assert "digits" in Path(f"tables/built/{profile}/table10.tex").read_text()


def test_table_10_at_the_papers_scale(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that the real datasets have the paper's numbers of images and classes, with three known exceptions."""
    for name in COUNTED_DATASETS:
        if name != "dtd":
            manifest_of(name, tmp_path / "data" / name)
    assert main(["run", "table10", "--profile", "imagenet"]) == 1, "exit code 1, because one dataset is missing"
    assert re.findall(r"`(harness prepare .*?)`", capsys.readouterr().out) == ["harness prepare dtd --download"]
    differing = {
        key: (float(row["ours"]), float(row["paper"]))
        for key, row in counted("imagenet").items()
        if row["ours"] and row["paper"] and row["ours"] != row["paper"]
    }
    assert differing == {
        ("voc2007", "original_train"): (2501, 5011),
        ("caltech101", "classes"): (102, 101),
        ("places365", "train"): (1785210, 1803460),
    }


def manifest_of(name: str, folder: Path) -> None:
    """Write the manifest of a prepared dataset without its images."""
    facts = dataset_facts(name)
    splits = {split: facts.images(split) for split in ("train", "valid", "test")}
    told = {"dataset": name, "format": 3, "encoding": "jpeg", "source": "there", "counts": splits, "class_counts": {}}
    told |= {"version": facts.version, "split_id": facts.split_id, "record": facts.record, "store": facts.store}
    told |= {"classes": [str(number) for number in range(facts.classes)], "images": {"skipped": []}}
    folder.mkdir(parents=True)
    (folder / "manifest.json").write_text(json.dumps({**told, "lists": dict.fromkeys(splits), "files": {}}))


def prepare_all_but(absent: str, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let all datasets of Table 10 except one seem prepared, without any images."""

    def stored_images(file: Path) -> range:
        return range(dataset_facts(file.parent.name).images("test" if file.stem == "test" else "train+valid"))

    monkeypatch.setattr("harness.data.storage.prepared_dataset.Beton", stored_images)
    for name in set(COUNTED_DATASETS) - {absent}:
        manifest_of(name, data / name)


@pytest.mark.parametrize(
    ("absent", "other_table", "lost_files"),
    [
        ("birdsnap", "5b", False),
        pytest.param("birdsnap", "5b", True, marks=pytest.mark.soak),
        pytest.param("cifar10", "raft1", False, marks=pytest.mark.soak),
        pytest.param("places365", "13", False, marks=pytest.mark.soak),
    ],
)
def test_one_missing_dataset_holds_back_only_its_cells(
    absent: str,
    other_table: str,
    lost_files: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that all other runs start at the paper's scale, even if some pretraining runs lack their dataset."""
    prepare_all_but(absent, tmp_path / "data", monkeypatch)
    if lost_files:
        manifest_of(absent, tmp_path / "data" / absent)
        manifest = tmp_path / "data" / absent / "manifest.json"
        manifest.write_text(manifest.read_text().replace('"files": {}', '"files": {"train.beton": {"bytes": 1}}'))
    started: set[str] = set()

    def execute(plan: Plan, *_: object) -> SimpleNamespace:
        started.update(run.key for run in plan.missing)
        return SimpleNamespace(statuses={}, errors={})

    monkeypatch.setattr("harness.study.running._execute_with_ray", execute)
    assert main(["run", "3", other_table, "--profile", "imagenet", "--seeds", "1"]) == 1
    expected = set()
    for table in ("3", other_table):
        table_spec = expand_table(table, "imagenet", seeds=1)
        runs = table_spec.runs()
        for cell_seed in table_spec.cell_seeds:
            keys = [key for key in cell_seed.keys if key in runs]
            expected |= set(keys) if all(runs[key].data.dataset != absent for key in keys) else set()
    assert started == expected
    told = capsys.readouterr()
    command = f"`harness prepare {absent} --download`"
    assert (told.err.count("harness prepare"), command in told.err, command in told.out) == (1, True, True)
    assert mentions(told.out, "Table 3")


def test_a_plan_names_the_missing_dataset(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a plan counts the cells that wait for Birdsnap and names the command, outside its JSON."""
    prepare_all_but("birdsnap", tmp_path / "data", monkeypatch)
    assert main(["plan", "3", "--profile", "imagenet", "--json"]) == 0
    told = capsys.readouterr()
    waiting = {cell for run in json.loads(told.out)["runs"] for cell in run["cells"] if cell.endswith("_birdsnap")}
    (line,) = told.err.splitlines()
    assert mentions(line, len(waiting), "harness prepare birdsnap --download")
