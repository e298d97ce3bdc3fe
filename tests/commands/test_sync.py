"""Test `harness sync`."""

from __future__ import annotations

import pytest

from harness.cli import main
from harness.tracking.local_store import open_tracking_store
from harness.tracking.mlflow_tags import NAME_TAG
from harness.tracking.runs_folder import RunsFolder


@pytest.mark.usefixtures("home_with_garbage")
def test_sync_plans_the_tables_only_to_name_new_runs(
    runs: RunsFolder, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["sync"]) == 0
    found = open_tracking_store(f"sqlite:///{runs.path.parent / 'mlflow.db'}").find(runs.keys())
    assert [run.tags[NAME_TAG] for run in found.values() if "table.5b" in run.tags] == ["table5b/byol/seed0/pretrain"]
    monkeypatch.setattr("harness.commands.sync.plan_all_tables", lambda _: pytest.fail("the tables were planned"))
    assert main(["sync"]) == 0
    assert [line.split(" runs sent")[0] for line in capsys.readouterr().out.splitlines()] == ["2 of 2", "0 of 2"]
