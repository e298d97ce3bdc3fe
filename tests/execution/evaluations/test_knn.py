"""Check that a table can name the nearest-neighbour evaluation: its settings, its cost, its memory and its record."""

from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.evaluation.knn.spec import KnnSpec
from harness.evaluation.logistic.spec import LogisticSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.cost import MachineSpeeds, estimate_cost, peak_gpu_bytes
from harness.planning.machines import find_machine
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec

TABLE = """
table: neighbours
question: How much does an encoder know without a trained classifier?
recipe: byol_r50_300ep
seeds: [0]
evaluate: knn_imagenet
cells:
  - {id: byol, set: {}}
  - {id: random, untrained: true}
  - {id: votes, untrained: true, evaluation: transfer_knn, evaluate: {data.dataset: pets}}
  - {id: fits, untrained: true, evaluation: transfer_linear, evaluate: {data.dataset: pets}}
"""


@pytest.fixture(autouse=True)
def _table(own_checkout: Path) -> None:
    (own_checkout / "experiments" / "tables" / "tableneighbours.yaml").write_text(TABLE)


def test_double_precision_is_refused_because_the_votes_would_ignore_it(own_checkout: Path) -> None:
    file = own_checkout / "experiments" / "evaluations" / "knn_imagenet.yaml"
    file.write_text(file.read_text().replace("precision: bfloat16", "precision: float64"))
    with pytest.raises(ConfigError, match=r"knn_imagenet\.yaml:\d+: evaluate\.precision"):
        expand_table("neighbours", "imagenet", cell_id="byol")


def test_the_number_of_neighbours_is_not_chosen_without_validation_images(own_checkout: Path) -> None:
    file = own_checkout / "experiments" / "evaluations" / "knn_imagenet.yaml"
    file.write_text(file.read_text().replace("train: train,", "train: train+valid,"))
    with pytest.raises(ConfigError, match=r"knn_imagenet\.yaml:\d+: .*evaluate\.neighbours"):
        expand_table("neighbours", "imagenet", cell_id="byol")


def test_it_costs_a_hundredth_of_pretraining_and_fits_into_16_gb() -> None:
    (cell_seed,) = expand_table("neighbours", "imagenet", cell_id="byol").cell_seeds
    assert isinstance(cell_seed.encoder, PretrainSpec)
    scale = MachineSpeeds(find_machine("a100", "here"))
    pretraining, evaluation = (
        estimate_cost(spec, cell_seed.specs, scale) for spec in (cell_seed.encoder, cell_seed.evaluation)
    )
    assert 0 < evaluation.device_hours < 0.01 * pretraining.device_hours
    bank = 1_271_158 * 2048 * 2  # the features of the training images, in bfloat16
    assert bank < peak_gpu_bytes(cell_seed.evaluation, cell_seed.specs, 1) < 16e9


def test_transfer_has_the_images_of_the_logistic_regression(own_checkout: Path) -> None:
    """Check that no profile gives `transfer_knn` other images than `transfer_linear`, whose features it shares."""
    for profile in sorted((own_checkout / "experiments" / "profiles").glob("*.yaml")):
        votes, fits = (
            expand_table("neighbours", profile.stem, cell_id=cell).cell_seeds[0].evaluation
            for cell in ("votes", "fits")
        )
        assert isinstance(votes, KnnSpec)
        assert isinstance(fits, LogisticSpec)
        assert vars(votes.data) == vars(fits.data), profile.stem
        assert (votes.crop, votes.precision) == ("largest", "float32"), profile.stem


def test_an_untrained_encoder_is_evaluated_from_spec_to_record(runs: RunsFolder, data: Path) -> None:
    (cell_seed,) = expand_table("neighbours", "laptop", cell_id="random").cell_seeds
    assert isinstance(cell_seed.evaluation, KnnSpec)
    write_spec(runs, cell_seed.encoder)
    key = write_spec(runs, cell_seed.evaluation)
    record = execute_run(key, RunContext(runs=str(runs.path), data=str(data), commit="test"))
    assert (record.state, record.kind, key) == ("done", "knn", cell_seed.evaluation_key)
    assert 50 < record.results["knn_imagenet.top1"] < record.results["knn_imagenet.top5"] <= 100
    assert record.selection["candidates"] == ["neighbours=20", "neighbours=200"]
