"""Compare what each command prints with tests/golden/transcripts/NAME.txt, whose lines with `$` are the commands.

All begin in the golden home. After an intended change of wording, or with a new command in a file, review the diff of:
HARNESS_WRITE_GOLDEN=1 python -m pytest tests/commands/test_transcripts.py
"""

import io
import os
import re
import shlex
import shutil
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from types import SimpleNamespace

import pytest
from PIL import Image

from harness.cli import COMMANDS, main
from harness.config.settings.profile import PRECISION_VARIABLE
from harness.config.site_settings import SITE_VARIABLES
from harness.launch.doctor.check_result import CheckResult
from harness.launch.driver import Outcome
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.checkout import CELLS, checkout_with_golden_home
from tests.support.yaml_files import edit_yaml

TRANSCRIPTS, PROMPT = GOLDEN_FOLDER / "transcripts", "$ harness "
FREE_BYTES = 987_600_000_000
# a local time, a duration, the free space, and the hash of a command that has a temporary path
VARYING = re.compile(r"\b(\d{4}-\d\d-\d\d )?\d+:\d\d\b|987\.6 GB|(?<=evaluate-theirs-)[0-9a-f]{4}")
DIAGNOSTICS = {"pretrain.loss": 0.5, "pretrain.spread": 0.9, "pretrain.effective_rank": 12.0}


def invent_results(plan: Plan, site: Site, *_: object, **__: object) -> Outcome:
    """Mock Ray's driver, because trained numbers differ among machines; later cells get lower scores."""
    cell_seeds = [one for table_spec in plan.table_specs for one in table_spec.cell_seeds]
    for place, cell_seed in enumerate(cell_seeds):
        choice = {"metric": cell_seed.validation_metric, "candidates": ["a"], "chosen": "a", "scores": [91.0 - place]}
        for run in plan.missing:
            if run.key not in cell_seed.keys:
                continue
            record = Record(
                key=run.key,
                kind=run.kind,
                state="done",
                spec=to_json_value(run.spec),
                commit="test",
                environment={},
                started_unix_s=0.0,
                results=DIAGNOSTICS if run.spec.is_pretraining else {cell_seed.test_metric: 90.0 - place},
                selection={} if run.spec.is_pretraining else choice,
                cost={"wall_s": 10.0, "update_s": 0.5},
            )
            site.store.write(record)
    return Outcome({}, {}, ClusterGpus(0))


def invent_check_results(*_: object) -> list[CheckResult]:
    return [
        CheckResult("ok", "gpus", "node1 +7", "what was found"),
        CheckResult("warn", "loader", "node3", "what was found", "what to do"),
    ]


@pytest.fixture
def any_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace what depends on the machine: its settings, GPUs and disk, the doctor's checks, and training."""
    for name in (*SITE_VARIABLES.values(), PRECISION_VARIABLE, "HARNESS_SITE", "PROFILE", "FORCE_COLOR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=FREE_BYTES))
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    monkeypatch.setitem(sys.modules, "harness.launch.ray_tune.sweep", SimpleNamespace(execute_plan=invent_results))
    monkeypatch.setattr("harness.launch.doctor.checks.check_nodes", invent_check_results)
    monkeypatch.setattr("harness.core.progress_bar.LINE_INTERVAL_S", float("inf"))


@pytest.fixture
def working_folder(any_machine: None, tmp_path: Path, data: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Use a checkout with two rows of Table 5b, the golden results, `photos`, and the checkpoint `theirs.pkl`."""
    checkout = checkout_with_golden_home(tmp_path)
    monkeypatch.chdir(checkout.root)
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    monkeypatch.setenv("HARNESS_HOME", str(checkout.home.rename(checkout.root / "home")))
    with edit_yaml(Path(shutil.copy(CHECKOUT / "tables" / "table5b.yaml", "tables"))) as layout:  # with its labels
        layout["rows"] = [row for row in layout["rows"] if row["cell"] in (*CELLS, "untrained")]
        layout["paper"] = {cell: layout["paper"][cell] for cell in CELLS}
    shutil.copytree(data / "digits", "home/data/digits")
    shutil.copy(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl", "theirs.pkl")
    Path("photos").mkdir()
    for number in range(16):
        Image.new("RGB", (32, 32), (16 * number, 0, 0)).save(f"photos/{number}.png")
    return checkout.root


def transcribe(command: str, folder: Path) -> str:
    """Return a command with all that it prints, and its exit code unless this is 0."""
    with redirect_stdout(io.StringIO()) as printed, redirect_stderr(printed):
        code = main(shlex.split(command.removeprefix(PROMPT)))
    text = VARYING.sub("...", printed.getvalue().replace(str(folder), "/checkout"))
    return "".join(
        f"{line.rstrip()}\n" for line in (command, *text.splitlines(), *([f"[exit {code}]"] if code else []))
    )


@pytest.mark.parametrize("name", COMMANDS)
def test_what_a_command_prints(name: str, working_folder: Path) -> None:
    path = TRANSCRIPTS / f"{name}.txt"
    commands = [line for line in path.read_text(encoding="utf-8").splitlines() if line.startswith(PROMPT)]
    assert any(command.startswith(PROMPT + name) for command in commands)
    now = "\n".join(transcribe(command, working_folder) for command in commands)
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.write_text(now, encoding="utf-8")
    assert now == path.read_text(encoding="utf-8"), "the output has changed; see the docstring of this file"
