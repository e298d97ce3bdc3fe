"""Add the evaluation and the dataset of docs/extending.md to a copy of the package, and follow them to a table."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from harness.specs.datasets import SYNTHETIC_SUFFIX
from harness.tracking.records import RunsFolder
from tests.support import CHECKOUT
from tests.support.checkout import Checkout

NEW_FILE = re.compile(r"^```\w+\n# ((?:harness|experiments)/\S+)\n(.*?)^```", re.MULTILINE | re.DOTALL)


@pytest.mark.timeout(900)
def test_new_files_alone_give_a_table_and_mark_no_result(tmp_path: Path) -> None:
    guide = (CHECKOUT / "docs" / "extending.md").read_text()
    checkout = Checkout(tmp_path)
    earlier = ("run", "byol_r50_300ep", "--set", "schedule.epochs=2", "--evaluate", "none", "--seeds", "1", "--debug")
    ended = checkout.harness(*earlier, CUDA_VISIBLE_DEVICES="")
    assert ended.returncode == 0, ended.stderr

    shutil.copytree(CHECKOUT / "harness", checkout.elsewhere / "harness")  # commands run there, and import this copy
    for name, text in NEW_FILE.findall(guide):
        file = (checkout.elsewhere if name.startswith("harness") else checkout.root) / name
        file.parent.mkdir(exist_ok=True)
        with file.open("x") as new:
            new.write(text)
    (command,) = re.findall(r"^harness (.+eurosat.+)$", guide, re.MULTILINE)
    ended = checkout.harness(*shlex.split(command), CUDA_VISIBLE_DEVICES="")
    assert ended.returncode == 0, ended.stderr
    assert "--redo-changed" not in ended.stderr

    runs = RunsFolder(checkout.home / "runs")
    records = list(runs.read_all(runs.keys()).values())
    assert [record.kind for record in records].count("pretrain") == 1
    evaluations = [record for record in records if record.kind == "nearest_mean"]
    assert {record.spec["data"]["dataset"] for record in evaluations} == {f"eurosat{SYNTHETIC_SUFFIX}"}
    for record in evaluations:
        assert f"{record.results['nearest_mean.top1']:.1f}" in ended.stdout

    cell = {"id": "land", "set": {"evaluate.data.dataset": "eurosat"}}
    table = {"name": "land", "recipe": "byol_r50_300ep", "evaluate": "nearest_mean", "cells": [cell]}
    (checkout.elsewhere / "land.yaml").write_text(json.dumps(table))
    assert f"eurosat{SYNTHETIC_SUFFIX}" in checkout.harness("plan", "land.yaml").stdout
    missing = checkout.harness("plan", "land.yaml", "--profile", "cifar10").stderr
    assert re.search(r"harness prepare .*eurosat .*--download", missing)
