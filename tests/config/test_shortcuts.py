"""Check that shortcuts train nothing but runs of the paper's protocol, and that plans and tables show them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.config.expand import declared_cell_ids, expand_table
from harness.config.experiment import table_ids
from harness.config.profile import read_profile
from harness.core.errors import ConfigError
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.reporting.seed_results import collect_results
from harness.reporting.tables.build import build_table
from harness.study.plans import format_hours
from harness.study.selection import read_targets
from tests.support.memory_store import MemoryStore
from tests.support.table_notes import note_lines
from tests.support.yaml_files import edit_yaml

CHEAP = "imagenet-cheap"


@pytest.mark.parametrize(
    ("table", "cell", "seeds", "candidates", "is_marked"),
    [
        ("5b", "byol", 1, 0, True),
        ("extras", "byol_1000ep", 1, 0, False),
        ("4a", "byol_segmentation", 5, None, False),
        ("fractions_encoders", "byol_200x2_100", 1, 1, True),
        ("fractions_encoders", "byol_50x4_50", 1, 1, True),
        ("fractions_encoders", "byol_200x2_20", 1, 10, False),
        ("fractions_encoders", "byol_50x1_100", 1, 10, False),
        ("3", "finetune_byol_cars", 1, 8, True),
        ("3", "finetune_supervised_cars", 1, 8, True),
        ("3", "finetune_random_dtd", 1, 8, True),
        ("3", "linear_byol_cars", 1, 0, False),
    ],
)
def test_shortcuts_keep_the_keys(table: str, cell: str, seeds: int, candidates: int | None, is_marked: bool) -> None:
    """Check that only the choice among fewer candidates is a new run, and that exactly the changed cells are marked."""
    cheap, paper = (expand_table(table, profile, cell=cell) for profile in (CHEAP, "imagenet"))
    assert len(cheap.replicates) == seeds
    assert candidates is None or len(cheap.replicates[0].candidates) == candidates
    new_kinds = [spec.kind for key, spec in cheap.runs().items() if key not in paper.runs()]
    assert new_kinds == (["choice"] if is_marked and candidates else [])
    assert bool(cheap.replicates[0].shortcut) == is_marked == (cheap.runs() != paper.runs())


def test_requested_seeds_take_precedence() -> None:
    """Check that SEEDS=3 gives the paper's runs without a mark."""
    cheap, paper = (expand_table("5b", profile, 3, "byol") for profile in (CHEAP, "imagenet"))
    assert (cheap.replicates, cheap.note) == (paper.replicates, "")


def test_the_table_marks_and_names_its_shortcut() -> None:
    """Check that the numbers have the mark, and that the notes name the shortcut and the missing seeds."""
    expansion = expand_table("5b", CHEAP, cell="byol")
    layout = read_table_layout("5b", declared_cell_ids("5b"))
    table = build_table(layout, expansion, collect_results(expansion, MemoryStore()))
    assert table.numbers["byol", "linear_imagenet.top1"].marks == {"shortcut": 1}
    lines = note_lines(table)
    assert {"Our numbers use 1 of 3 seeds.", "Shortcuts: one seed for ablations."} <= set(lines)
    assert any(line.startswith("♭ made with a shortcut") for line in lines)


def test_the_savings_add_up_to_the_paper_s_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Check the saving of each shortcut against the difference between the plans of both profiles."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    command = ["plan", "5b", "fractions_encoders", "--cell", "byol,byol_50x4_100", "--profile"]

    def read_plan(profile: str) -> Any:
        assert main([*command, profile, "--json"]) == 0
        return json.loads(capfd.readouterr().out)

    cheap, paper = read_plan(CHEAP), read_plan("imagenet")
    saved = {shortcut["name"]: shortcut["saved_gpu_hours"] for shortcut in cheap["shortcuts"]}
    assert (len(saved), min(saved.values()) > 0, paper["shortcuts"]) == (2, True, [])
    assert cheap["gpu_hours"] + sum(saved.values()) == pytest.approx(paper["gpu_hours"])
    assert main([*command, CHEAP]) == 0
    text = capfd.readouterr().out
    assert all(f"shortcut: {name} saves {format_hours(hours)} " in text for name, hours in saved.items())


def test_a_table_is_left_out_with_its_figures() -> None:
    """Check that no figure brings back the runs of a table that the user has left out."""
    tables, figures, _ = read_targets([], CHEAP, print)
    kept, drawn, _ = read_targets(["no-table9", "no-tablefractions_encoders"], CHEAP, print)
    assert {table.id for table in tables if table not in kept} == {"9", "fractions_encoders"}
    assert set(figures) - set(drawn) == {"1", "5", "6"}


def test_shortcuts_name_declared_tables() -> None:
    """Check that no table loses its shortcut by being renamed."""
    assert {table for shortcut in read_profile(CHEAP)[0].shortcuts for table in shortcut.tables} <= {*table_ids()}


def test_a_shortcut_without_seeds_is_refused(own_checkout: Path) -> None:
    """Check that a shortcut cannot leave a cell without runs, and that the error names the file."""
    with edit_yaml(own_checkout / "experiments" / "profiles" / f"{CHEAP}.yaml") as profile:
        profile["shortcuts"][0]["seeds"] = 0
    with pytest.raises(ConfigError, match=rf"{CHEAP}\.yaml.*must be at least 1"):
        expand_table("5b", CHEAP)
