"""Check which of our pretraining runs a reference such as `evaluate RUN` uses, given only their records."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.encoders import read_description
from harness.core.errors import ConfigError
from harness.specs.pretraining import PretrainSpec
from harness.study.encoders.source_runs import list_named_runs, refer_to_run
from harness.tracking.inputs import read_inputs
from harness.tracking.records import Record, RunsFolder, write_spec
from tests.support.messages import raises_naming

pytestmark = pytest.mark.usefixtures("outside_checkout")


def test_a_run_whose_training_images_have_changed_is_not_used(
    runs: RunsFolder, write_record: Callable[..., Record], data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_DATA", str(data))
    keys = []
    for cell_seed in expand_table("5b", "laptop", seeds=2, cell="byol").cell_seeds:
        assert isinstance(cell_seed.encoder, PretrainSpec)
        inputs = read_inputs(RunsFolder(runs.path, data), cell_seed.encoder)
        if cell_seed.seed == 1:
            inputs = dict.fromkeys(inputs, "other images")
        keys.append(write_spec(runs, cell_seed.encoder))
        write_record(cell_seed.encoder, "done", inputs=inputs)

    name = refer_to_run("table5b:byol", "laptop", every_seed=True)
    assert read_description(name).runs == {0: keys[0]}
    with raises_naming(ConfigError, keys[1], "outdated"):
        refer_to_run(keys[1], "laptop", every_seed=True)


def test_seeds_that_repeat_only_the_evaluation_count_as_one_encoder() -> None:
    cell_seeds = expand_table("4a", "laptop", cell="byol_segmentation").cell_seeds
    assert len(cell_seeds) == 5
    keys, _ = list_named_runs("table4a:byol_segmentation", "laptop")
    assert keys == {0: cell_seeds[0].encoder_key}


def test_seeds_that_repeat_the_pretraining_each_have_an_encoder() -> None:
    cell_seeds = expand_table("5b", "laptop", cell="byol").cell_seeds
    keys, _ = list_named_runs("table5b:byol", "laptop")
    assert keys == {cell_seed.seed: cell_seed.encoder_key for cell_seed in cell_seeds}
