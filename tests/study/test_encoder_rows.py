"""Test `--encoder`, which repeats BYOL's row in a copy of a table of the paper."""

import json
import os
import re
from collections.abc import Callable
from pathlib import Path

import pandas as pd
import pytest

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.naming import complete_name
from harness.config.experiment.reading import saved_names
from harness.config.saving import save_experiment
from harness.data.preparation import inventory
from harness.planning.machines import find_machine
from harness.planning.plan import Plan
from harness.planning.site import read_site
from harness.reporting import paper
from harness.reporting.layouts.table_layout import cells_by_group
from harness.study import running
from harness.study.report import report_folder
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support import GOLDEN_FOLDER
from tests.support.foreign_encoders import write_python_encoder
from tests.support.messages import mentions
from tests.support.sweeps import find_file, saved_file, without_hashes
from tests.support.tiers import soak_except

# the number of cells that one encoder of BYOL has in each table
CUSTOM_CELLS = {
    "1a": 1,
    "1b": 1,
    "2a": 2,
    "2b": 2,
    "3": 24,
    "4a": 2,
    "4b": 1,
    "7": 4,
    "8": 1,
    "11": 2,
    "12": 1,
    "13": 13,
    "detection": 3,
    "fractions": 7,
    "fractions_encoders": 6,
}
Finish = Callable[[str, str, str, dict[str, float]], str]


@pytest.fixture(autouse=True)
def _imported(own_checkout: Path, without_mlflow: None, capfd: pytest.CaptureFixture[str]) -> None:
    """Import two encoders, one of them under the name of a cell of the paper."""
    for size, name in (("tiny", "mine"), ("small", "byol")):
        assert main(["import", str(GOLDEN_FOLDER / "checkpoints" / f"byol_{size}_checkpoint.pkl"), "--as", name]) == 0
    capfd.readouterr()


@pytest.fixture
def finish(write_record: Callable[..., Record]) -> Finish:
    """Return a function that records the results of a cell's evaluation and returns its run key."""

    def record(table: str, profile: str, cell: str, results: dict[str, float]) -> str:
        (cell_seed,) = expand_table(table, profile, cell_id=cell).cell_seeds
        read_site().store.write(write_record(cell_seed.evaluation, "done", results=results))
        return cell_seed.evaluation_key

    return record


def install_nvidia_smi(folder: Path, monkeypatch: pytest.MonkeyPatch, gpu: str) -> None:
    """Make this machine seem to have a GPU."""
    (folder / "nvidia-smi").write_text(f"#!/bin/sh\necho '{gpu}'\n")
    (folder / "nvidia-smi").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)


def _add_row(table: str, *encoders: str, **labels: str) -> str:
    """Save a table with rows for encoders, by default for `mine`, and return its id."""
    (experiment,) = Study(table, encoder=encoders or "mine", labels=labels).experiments
    save_experiment(experiment, expand_experiment(experiment, experiment.profile))
    return experiment.id


@pytest.mark.parametrize("table", soak_except(CUSTOM_CELLS, "1a", "3", "4a"))
def test_a_custom_row_has_the_protocol_of_byols_row(table: str) -> None:
    """Check that only evaluations of the encoder are executed, each with BYOL's settings and a place in the table."""
    resolved = Study(table, encoder="byol", profile="imagenet").resolved
    (whole,), (chosen,) = resolved.table_specs, resolved.requested
    assert len(chosen.cells) == CUSTOM_CELLS[table]
    assert not any(spec.is_pretraining for spec in chosen.runs().values())
    protocols = {(cell_seed.cell_id, cell_seed.seed): cell_seed.evaluation_config for cell_seed in whole.cell_seeds}
    for cell_seed in chosen.cell_seeds:
        assert cell_seed.encoder.is_imported
        custom = whole.find_cell(cell_seed.cell_id).declared.custom
        assert cell_seed.evaluation_config == protocols[custom.byol_cell_id, cell_seed.seed]
    (layout,) = resolved.layouts.values()
    shown = [cell for row in layout.rows for cell in cells_by_group(row).values()]
    assert [shown.count(cell) for cell in chosen.cell_ids] == [1] * CUSTOM_CELLS[table]
    assert all(key in (*layout.columns, "cell", "cells") for row in layout.rows for key in row)
    assert not layout.paper.keys() & set(chosen.cell_ids)


def test_a_custom_row_is_written_with_the_paper_rows_to_separate_files(
    finish: Finish, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check numbers, labels and formats, and that a number equal to the paper's gets a verdict only in BYOL's row."""
    monkeypatch.setenv("PROFILE", "imagenet")
    table = _add_row("1a", "mine", "byol")
    scores = {"linear_imagenet.top1": 74.3, "linear_imagenet.top5": 91.6}
    key = finish(table, "imagenet", "custom.mine", scores)
    finish("1a", "imagenet", "byol", scores)
    options = ["--encoder", "mine", "--label", "Mine & co", "--encoder", "byol", "--label", "SimCLR"]
    assert main(["report", "1a", *options, "--profile", "imagenet", "--replace"]) == 0
    assert mentions(capfd.readouterr().out.split("**")[1], "1a", "Mine & co", "SimCLR (byol)"), "the title"
    folder = saved_file(f"table{table}").parent
    assert not report_folder("imagenet").exists()
    details = pd.read_csv(folder / "supporting" / f"table{table}.details.csv")
    rows = details.query("metric == 'linear.top1'").set_index("cell")
    assert rows["ours"].dropna().to_dict() == {"byol": 74.3, "custom.mine": 74.3}
    assert rows.loc[["simclr", "byol"], "paper"].tolist() == [69.3, 74.3]
    assert rows.loc[["custom.mine", "custom.byol"], ["paper", "delta", "verdict"]].isna().all(axis=None)
    assert rows["verdict"].dropna().index.tolist() == ["byol"]
    assert rows.loc[["simclr", "custom.byol"], "status"].tolist() == ["quoted", "pending"]
    assert r"Mine \& co" in (folder / f"table{table}.tex").read_text()
    page = (folder / "index.html").read_text()
    assert f'data-cell="{table}:custom.mine"' in page
    assert key in page
    assert main(["explain", f"table{table}:custom.mine", "--profile", "imagenet", "--json"]) == 0
    assert json.loads(capfd.readouterr().out)["seeds"][0]["runs"]["evaluation"]["key"] == key
    frame = harness.results("1a", profile="imagenet", encoder="mine").set_index(["metric", "cell"])
    assert frame["value"]["linear.top1", "custom.mine"] == 74.3


def test_with_one_dataset_its_cells_run_cheapest_first(
    finish: Finish, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Check that Caltech-101 alone gives a result next to the paper's 94.2, with costs estimated for this machine."""
    find = inventory.find_missing_datasets
    executed = list[str]()
    monkeypatch.setattr(inventory, "find_missing_datasets", lambda names, at: find({*names} - {"caltech101"}, at))
    monkeypatch.setattr(inventory, "require_image_lists", lambda *_: None)

    def execute(plan: Plan, *_: object) -> None:
        executed.extend(dict.fromkeys(planned.cells[0].partition(":")[2] for planned in plan.missing))
        if len(executed) == 2:
            finish(complete_name("3-with-mine"), "imagenet", executed[0], {"transfer.mean_per_class": 91.2})
        raise KeyboardInterrupt

    monkeypatch.setattr(running, "_execute_with_ray", execute)
    install_nvidia_smi(tmp_path, monkeypatch, "NVIDIA H100 80GB HBM3")
    command = ["run", "3", "--encoder", "mine", "--profile", "imagenet"]
    main(command)
    assert executed == ["linear_custom.mine_caltech101", "finetune_custom.mine_caltech101"]
    assert mentions(capfd.readouterr().out, "H100")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert main(command) == 1
    said = capfd.readouterr().out
    assert len(executed) == 2, "a CPU has begun to fine-tune"
    assert any(mentions(line, 12, "--cell '*'") for line in said.splitlines()), "12 cells are left out"
    assert main([*command, "--cell", "no-*:linear_custom.mine_cars"]) == 1
    assert len(executed) == 2, "leaving out a cell has added others"
    main([*command, "--cell", "*"])
    assert executed[2:] == ["finetune_custom.mine_caltech101"]
    assert mentions(capfd.readouterr().out, find_machine("cpu", "here").device)
    assert re.search(r"\| Caltech-101 +\|.*94\.2.*91\.2", said), "BYOL's published number is in the same row"
    assert re.search(r"harness prepare [^`]*food101", said)
    legend = said.partition("|\n\n")[2].partition("\n\n")[0]
    assert legend.count("mine") == 1, "the legend says once that the encoder is imported"
    assert "harness prepare imagenet" not in said
    folder = saved_file(complete_name("3-with-mine")).parent
    rows = pd.read_csv(find_file(folder, "table3-with-mine", "csv")).query("group == 'Caltech-101'")
    assert rows.query("method == 'mine'")["mean_per_class"].tolist()[0] == 91.2
    assert rows.query("method == 'BYOL'")["mean_per_class_paper"].tolist()[0] == 94.2


@pytest.mark.soak
def test_a_report_with_custom_rows_does_not_overwrite_the_paper_report(
    finish: Finish, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(paper, "find_missing_program", lambda: "pdflatex")
    finish(_add_row("1a"), "imagenet", "custom.mine", {"linear_imagenet.top1": 70.0, "linear_imagenet.top5": 90.0})
    assert main(["report", "--pdf", "1a", "--encoder", "mine", "--profile", "imagenet"]) == 0
    (source,) = report_folder("imagenet").rglob("paper.tex")
    assert without_hashes(source.parent.name) == "paper-with-mine"
    assert "70.0" in find_file(source.parent / "tables", "table1a-with-mine", "tex").read_text(encoding="utf-8")


def test_other_data_than_the_papers_is_named(finish: Finish, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that no number passes for ImageNet's although no pretraining tells the scale."""
    finish(_add_row("1a"), "cifar10", "custom.mine", {"linear_imagenet.top1": 80.0})
    assert main(["report", "1a", "--encoder", "mine", "--profile", "cifar10"]) == 0
    (caption,) = (line for line in capfd.readouterr().out.splitlines() if line.startswith("**"))
    assert mentions(caption, "CIFAR-10")
    assert main(["plan", "3", "--encoder", "mine"]) == 0
    assert any(mentions(line, "laptop", "--profile imagenet") for line in capfd.readouterr().out.splitlines())


def test_unsuited_tables_are_left_out_with_one_sentence(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["import", str(write_python_encoder(tmp_path / "flat.py")), "--as", "flat"]) == 0
    capfd.readouterr()
    assert main(["status", "5b", "4b", "1a", "--encoder", "flat", "--encoder", "mine", "--json"]) == 0
    said, warned = capfd.readouterr()
    depth, flat, mine = (line["run"] for line in json.loads(said))
    assert mentions(without_hashes(depth), "depth", "table4b-with-mine", "(mine)")
    assert mentions(without_hashes(flat), "linear", "table1a-with-flat-and-mine", "(flat)")
    assert mentions(without_hashes(mine), "linear", "table1a-with-flat-and-mine", "(mine)")
    dense, ablation = warned.splitlines()
    assert mentions(ablation, "table5b", "--encoder")
    assert mentions(dense, "table4b", "flat")
    for table in ("5b", "4b"):
        assert main(["plan", table, "--encoder", "flat"]) == 2
        assert len(capfd.readouterr().err.splitlines()) == 1
    assert saved_names() == []


@pytest.mark.parametrize("words", [["--label", "A"], ["--encoder", "mine", "--label", "\x1b[2J"]])
def test_a_wrong_label_is_refused(words: list[str], capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "1a", *words]) == 2
    assert "--label" in capfd.readouterr().err


def test_the_runs_of_a_table_do_not_depend_on_the_order_of_its_encoders() -> None:
    first, second = (harness.Study("1a", encoder=order).plan() for order in (["mine", "byol"], ["byol", "mine"]))
    assert first.plan.specs == second.plan.specs


@pytest.mark.soak
def test_runs_and_size_notes_name_the_row(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["import", str(write_python_encoder(tmp_path / "flat.py")), "--as", "flat", "--image-size", "48"]) == 0
    options = ["3", "--encoder", "flat", "--label", "My net", "--cell", "linear_*", "--profile", "imagenet"]
    assert main(["plan", *options]) == 0
    assert any(mentions(line, "My net", 48, 224) for line in capfd.readouterr().out.splitlines())
    assert main(["status", *options, "--json"]) == 0
    runs = [line["run"] for line in json.loads(capfd.readouterr().out)]
    assert any(mentions(without_hashes(run), "logistic", "table3-with-flat", "My net", "dtd") for run in runs)
