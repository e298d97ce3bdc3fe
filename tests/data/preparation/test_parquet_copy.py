"""Test that public datasets accept copies in parquet files, and that no copy passes for the original."""

import shutil
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import DataError
from harness.data.preparation.parquet_copy import find_parquet_files, read_parquet_copy
from harness.data.storage.prepared_dataset import open_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.site import Site, read_site
from harness.specs.datasets import accepts_copy, dataset_facts
from harness.study.sharing.packing import pack_definitions
from harness.study.study import Study
from harness.tracking.records import write_spec
from harness.tracking.results import Results
from harness.tracking.results_file import write_results_file
from tests.support import GOLDEN_FOLDER
from tests.support.datasets import READ_FROM_FILES, forget_datasets
from tests.support.messages import mentions, raises_naming
from tests.support.parquet_copies import ORIGINAL_SIZES, shrink_dataset, write_copy
from tests.support.sweeps import declare
from tests.support.tiers import soak_except

FEWER = {"train": 25, "test": 10}
# the columns from which MTEB's tasks read the classes
COLUMNS = {"birdsnap": "common", "aircraft": "variant", "voc2007": "classes"}


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    return read_site()


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(filter(accepts_copy, READ_FROM_FILES), "cars", *COLUMNS))
def test_every_classification_dataset_accepts_parquet(
    name: str, site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink_dataset(name, monkeypatch)
    to_label = (lambda label: [label]) if dataset_facts(name).record == "labels" else int
    source = write_copy(tmp_path / "copy", FEWER, COLUMNS.get(name, "label"), to_label)
    assert main(["prepare", name, "--source", str(source)]) == 0
    assert main(["prepare", name, "--check"]) == 0
    assert open_dataset(name, site.data).manifest.counts == {"train": 20, "valid": 5, "test": 10}


@pytest.mark.parametrize(
    ("sizes", "per_class"),
    [({"train": 25, "validation": 10}, [4, 1, 2]), ({"train": 5, "validation": 10, "test": 15}, [1, 2, 3])],
)
def test_validation_files_are_the_test_split_only_if_there_is_none(
    sizes: dict[str, int], per_class: list[int], tmp_path: Path
) -> None:
    files = find_parquet_files(write_copy(tmp_path, sizes, to_label="edcba".__getitem__))
    source, _ = read_parquet_copy(files, dataset_facts("pets-synthetic"))
    assert [set(np.bincount(source.labels[part])) for part in source.splits.values()] == [{n} for n in per_class]
    assert [source.classes[label] for label in source.labels[:5]] == list("edcba")


def test_an_image_may_have_several_classes(tmp_path: Path) -> None:
    files = find_parquet_files(write_copy(tmp_path, FEWER, "classes", lambda label: [label, 4]))
    source, _ = read_parquet_copy(files, dataset_facts("voc2007-synthetic"))
    assert np.frombuffer(source.target(1), np.int8).tolist() == [-1, 1, -1, -1, 1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sizes", "to_label", "names"),
    [
        ({"train": 25}, int, ["test"]),
        (FEWER, lambda label: label % 4, [4, 5]),
        (FEWER, lambda label: label - 1, ["train-00000-of-00001.parquet", 0]),
        (FEWER, float, []),
        (FEWER, lambda label: [label], ["label", "list<"]),
    ],
)
def test_a_wrong_copy_is_refused(
    sizes: dict[str, int], to_label: Callable[[int], object], names: list[object], tmp_path: Path
) -> None:
    read_parquet_copy(find_parquet_files(write_copy(tmp_path / "right", FEWER)), dataset_facts("cars-synthetic"))
    files = find_parquet_files(write_copy(tmp_path / "wrong", sizes, to_label=to_label))
    with raises_naming(DataError, *names):
        read_parquet_copy(files, dataset_facts("cars-synthetic"))


@pytest.mark.slow
def test_each_copy_has_keys_of_its_own(site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:

    def list_cells() -> set[tuple[str, str, bool]]:
        return {
            (cell.id, cell.seeds[0].evaluation_key, cell.at_paper_scale) for cell in expand_table("3", "imagenet").cells
        }

    shrink_dataset("cars", monkeypatch)
    seen = papers = list_cells()
    of_cars = {cell for cell, _, _ in papers if cell.endswith("_cars")}
    copies = [(ORIGINAL_SIZES, int), (FEWER, int), (FEWER, lambda label: 4 - label)]
    for number, (sizes, to_label) in enumerate(copies):
        source = write_copy(tmp_path / f"copy{number}", sizes, to_label=to_label)
        assert main(["prepare", "cars", "--source", str(source)]) == 0
        forget_datasets()  # as in a new process
        new = list_cells() - seen
        assert {(cell, is_judged) for cell, _, is_judged in new} == {(cell, sizes != FEWER) for cell in of_cars}
        seen = seen | new
        shutil.rmtree(site.data / "cars")
    assert list_cells() == papers


@pytest.mark.slow
def test_the_table_tells_of_a_copy(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the way from a copy to the note on its table, also from a results file where the copy is not prepared."""
    monkeypatch.setattr("harness.models.interop.reading.DEEPMIND_IMAGE_SIZE", 16)
    monkeypatch.setenv("HARNESS_DATA", str(data := own_checkout / "prepared"))
    shrink_dataset("cars", monkeypatch)
    assert main(["prepare", "cars", "--source", str(write_copy(own_checkout / "copy", FEWER))]) == 0
    encoder = str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")
    declare(["evaluate", encoder, "--evaluate", "knn_imagenet", "--evaluate-on", "cars", "--name", "mine"])
    table_spec = expand_table("mine", "laptop")
    runs = read_site().store
    spec = table_spec.cell_seeds[0].evaluation
    forget_datasets()  # as in a worker
    execute_run(write_spec(runs, spec), RunContext(runs=str(runs.path), data=str(data), commit="test"))
    file = own_checkout / "results.json"
    results = Results(runs)
    write_results_file(file, results, table_spec.cell_seeds[0].keys, "test", pack_definitions([table_spec.name]))
    shutil.rmtree(data)
    Study("mine", source=file).report()
    (notes,) = own_checkout.rglob("*-from-results/supporting/mine.notes.md")
    assert any(mentions(line, *FEWER.values()) for line in notes.read_text().splitlines())
