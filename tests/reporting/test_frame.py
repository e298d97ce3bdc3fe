"""Check the columns and metric names of `harness.results`, and how it collects the candidates of a fine-tuning."""

from pathlib import Path
from typing import Any

import pytest

import harness
from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import expand_table
from harness.reporting.formats.csv_files import render_details
from harness.reporting.frame import tabulate_seed
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.page_runs import collect_provenance
from harness.study.output.tables import build_tables
from tests.support.memory_store import MemoryStore, make_record

EIGHT = expand_table("8", "laptop", cell_id="byol")


def cell_seed() -> CellSeed:
    """Return the runs for BYOL in Table 8 (laptop profile): pretraining, two fine-tuning runs, and the selection."""
    (only,) = EIGHT.cell_seeds
    return only


def store(**states: str) -> MemoryStore:
    """Return a result store in which the named runs have the given states, and all other runs have not begun."""
    keys = dict(zip(("encoder", "first", "second", "choice"), cell_seed().keys, strict=True))
    made = MemoryStore()
    for name, state in states.items():
        made.records[keys[name]] = make_record(keys[name], state, {"finetune.top1": 70.0, "finetune.valid.top1": 60.0})
    return made


@pytest.mark.parametrize(
    ("states", "state", "top1"),
    [
        ({}, "pending", None),
        ({"encoder": "done", "first": "done"}, "pending", None),
        ({"encoder": "done", "first": "failed", "second": "done"}, "failed", None),
        ({"encoder": "done", "first": "diverged", "second": "done"}, "pending", None),
        ({"encoder": "done", "first": "diverged", "second": "done", "choice": "done"}, "done", 70.0),
        ({"encoder": "done", "first": "failed", "second": "done", "choice": "done"}, "done", 70.0),
        ({"encoder": "diverged"}, "diverged", 10.0),
        ({"encoder": "done", "first": "diverged", "second": "diverged", "choice": "diverged"}, "diverged", 10.0),
    ],
)
def test_a_failed_candidate_fails_the_cell_until_the_choice_is_made(
    states: dict[str, str], state: str, top1: float | None
) -> None:
    """Check that a failed fine-tuning run makes its cell `failed` until the best run has been selected.

    If a fine-tuning diverges, the cell stays `pending`, because another fine-tuning can still be selected.
    """
    (row,) = tabulate_seed(cell_seed(), store(**states), ["finetune.top1"])
    assert (row["state"], row["value"]) == (state, top1)


def test_the_page_lists_every_candidate(tmp_path: Path) -> None:
    results = store(encoder="done", first="done")
    said = collect_provenance([], [EIGHT], results, {})
    assert set(said["runs"]) == set(cell_seed().keys) == set(EIGHT.runs())
    choice = said["runs"][cell_seed().evaluation_key]
    assert tuple(choice["candidates"]) == cell_seed().keys[1:3]
    kinds = [said["runs"][key]["kind"] for key in cell_seed().keys]
    assert kinds == ["pretrain", "finetune", "finetune", "choice"]


@pytest.mark.usefixtures("outside_checkout")
def test_swept_settings_come_first_under_their_short_names() -> None:
    frame = harness.results("byol", "simclr", grid={"objective.tau_base": [0, 0.9], "projector": [[8, 4]]})
    assert list(frame.columns[:7]) == ["cell", "seed", "method", "tau", "projector", "experiment", "profile"]
    cells = frame.groupby(["tau", "projector"])["cell"].nunique()
    assert cells.to_dict() == {(0, (8, 4)): 1, (0.9, (8, 4)): 1}, "τ = 0 is a value, and SimCLR has no τ"


@pytest.mark.usefixtures("outside_checkout")
def test_grouping_by_a_setting_keeps_the_runs_that_have_its_default() -> None:
    frame = harness.results("byol", grid={"predictor_lr_multiplier": [1, 2]})
    cells = frame.groupby(["optimizer.predictor_lr_multiplier", "optimizer.clip_lr"])["cell"].nunique()
    assert cells.to_dict() == {(1, False): 1, (2, False): 1}


@pytest.mark.slow
@pytest.mark.usefixtures("outside_checkout")
@pytest.mark.parametrize(
    ("targets", "options", "methods"),
    [
        (["byol", "simclr"], {"grid": {"lr": [0.1, 0.2]}}, {"byol-base_lr0.1": "BYOL", "simclr-base_lr0.2": "SimCLR"}),
        (["byol"], {"labels": {"byol": "Ours"}}, {"byol": "Ours", "untrained": "Untrained encoder"}),
        (["5b"], {}, {"simclr": "SimCLR", "pred_ema_beta1": "BYOL + negatives"}),
        (["16"], {"method": "raft"}, {"byol_512": "BYOL", "simclr_512": "SimCLR", "custom.raft_512": "RAFT"}),
    ],
)
def test_results_name_the_method_of_every_row_without_its_swept_values(
    targets: list[str], options: dict[str, Any], methods: dict[str, str]
) -> None:
    frame = harness.results(*targets, **options)
    assert frame["method"].notna().all()
    assert frame.groupby("cell")["method"].first()[list(methods)].to_dict() == methods


@pytest.mark.slow
@pytest.mark.filterwarnings("error::pandas.errors.PerformanceWarning")
def test_the_results_of_all_tables_come_without_a_warning_from_pandas() -> None:
    assert harness.results("tables", seeds=1)["method"].notna().all()


@pytest.mark.usefixtures("outside_checkout")
def test_a_swept_setting_of_a_method_never_replaces_another_column() -> None:
    Path("mine.py").write_text(
        "from harness.methods import method\n@method(predictor=False, target='online')\n"
        "def mine(batch, var_weight: float = 1.0, value: float = 1.0): return var_weight * value\n"
    )
    frame = harness.results("mine.py", grid={"var_weight": [1, 25], "value": [3]})
    assert set(frame.groupby(["var_weight", "objective.settings.value"])["cell"].first().index) == {(1, 3), (25, 3)}
    assert frame["value"].isna().all()


@pytest.mark.usefixtures("outside_checkout")
def test_results_on_chosen_data_are_not_named_after_imagenet() -> None:
    study = harness.Study("byol", data="cifar10", evaluate=["linear", "knn"])
    frame = study.results()
    assert set(frame["metric"]) == {"linear.top1", "linear.valid.top1", "knn.top1", "knn.valid.top1"}
    assert set(frame["cell"]) == {"byol", "byol.knn", "untrained", "untrained.knn"}
    (table,) = build_tables(study.resolved, MemoryStore(), PreparedDatasets()).values()
    assert "knn.top1" in render_details(table)


@pytest.mark.usefixtures("outside_checkout")
def test_swept_mappings_can_be_told_apart() -> None:
    study = harness.Study("byol", grid={"optimizer": [{"name": name, "base_lr": 0.1} for name in ("adam", "sgd")]})
    (table_spec,) = study.resolved.table_specs
    labels = [str(cell.labels.columns["optimizer"]) for cell in table_spec.compared_cells]
    assert ["adam" in label for label in labels] == [True, False]
    assert study.results().groupby("optimizer").ngroups == 2
