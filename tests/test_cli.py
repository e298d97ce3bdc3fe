"""Test the command line: exit codes, one-line errors, and which libraries `harness plan` imports."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.cli import COMMAND_GROUPS, COMMANDS, main, parse_arguments
from harness.config.expansion.expand import expand_table
from harness.specs.datasets import list_public_datasets
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record, RunsFolder
from tests.support import CHECKOUT, copy_declarations, python_path
from tests.support.messages import mentions


@pytest.fixture(autouse=True)
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run each test in its own checkout with its own HARNESS_HOME; return the checkout."""
    root = tmp_path / "checkout"
    copy_declarations(root)
    for name in ("PROFILE", "SEEDS", "MLFLOW_TRACKING_URI", "RAY_ADDRESS", "HARNESS_DATA", "HARNESS_DEVICES"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(root)
    monkeypatch.setenv("HARNESS_ROOT", str(root))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setattr("harness.study.stages.execute_missing", lambda *_, **__: pytest.fail("runs were started"))
    return root


Fails = Callable[..., str]


@pytest.fixture
def fails(capsys: pytest.CaptureFixture[str]) -> Fails:
    """Return a function that checks that a command fails with exit code 2 and one line, and returns this line."""

    def run(*arguments: str) -> str:
        assert main(list(arguments)) == 2
        told = capsys.readouterr()
        assert told.out == ""
        assert told.err.startswith("harness: ")
        assert told.err.count("\n") == 1
        return told.err.strip()

    return run


def _json(capsys: pytest.CaptureFixture[str], *arguments: str) -> Any:
    assert main(list(arguments)) == 0
    return json.loads(capsys.readouterr().out)


def _python(code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code, *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
        env=os.environ | python_path(CHECKOUT),
    )


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("frobnicate", ["invalid choice", "frobnicate"]),
        ("stauts", ["invalid choice", "stauts", "status"]),
        ("", ["required", "harness --help"]),
        ("run", ["harness run --help"]),
        ("plan 5b --gpu h10", ["--gpu", "experiments/machines.yaml", "h10", "cpu", "v100", "a10", "a100"]),
        ("plan 5b --jsno", ["--jsno", "--json", "harness plan --help"]),
        ("explain table5b byol", ["byol", "harness explain --help"]),
        ("plan 5b --seeds 0", ["--seeds", 1, 0]),
        ("sweep --method byol --grid predictor_lr_multiplier=1 2 10", ["predictor_lr_multiplier=1", "table2"]),
        ("sweep --grid augmentations=crop_only byol", ["--grid", "crop_only", "byol"]),
        ("run 1a --cell byol simclr", ["--cell", "byol", "simclr"]),
        ("sweep byol --paired lr=0.2,0.4 epochs=20,10", ["--paired", "epochs=20,10"]),
        ("sweep byol epochs=20,10 --paired lr=0.2,0.4", ["--paired", "optimizer.base_lr"]),
        ("plan table5bb", ["5bb", "5b"]),
        ("plan tabel5b", ["tabel5b", "table5b"]),
        ("report figrue4", ["figrue4", "figure4"]),
        ("report tablexy", ["xy", "1a", "1b", "2a"]),
        ("status table", ["1a", "1b", "2a"]),
        ("plan 5b --profile labtop", ["labtop", "laptop"]),
        ("plan 5b --cell simclear", ["simclear", "simclr"]),
        ("plan byol_r50_300ep --data qqq", ["qqq", "harness prepare"]),
        ("explain 5b", ["5b", "home/runs"]),
        ("explain tables5b:byol", ["s5b", "5b"]),
        ("explain 5b:simclear", ["simclear", "simclr"]),
    ],
)
def test_an_invalid_command_gives_one_line_and_exit_code_2(fails: Fails, arguments: str, names: list[object]) -> None:
    assert mentions(fails(*arguments.split()), *names)


@pytest.mark.parametrize("option", ["--grid=tau=0.9", "--grid=augmentations=byol,crop_only", "--set=optimizer=lars"])
def test_a_target_may_follow_a_complete_value(option: str) -> None:
    assert parse_arguments(["plan", option, "simclr"]).targets == ["simclr"]


@pytest.mark.parametrize(("arguments", "other"), [("stauts", "report"), ("plan tabel5b", "1a")])
def test_a_suggestion_replaces_the_list_of_all_names(fails: Fails, arguments: str, other: str) -> None:
    assert not mentions(fails(*arguments.split()), other)


@pytest.mark.parametrize("command", ["run", "report"])
@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("experiments/recipes/byol_r50_300ep.yaml", "trust_coefficient:", "turst:"),
        ("experiments/tables/table5b.yaml", "cells:", "cells: ["),
        ("tables/table5b.yaml", "cell: simclr", "cell: simclear"),
    ],
)
def test_a_mistake_in_a_file_is_located_before_any_run(
    fails: Fails, checkout: Path, command: str, file: str, old: str, new: str
) -> None:
    path = checkout / file
    text = path.read_text(encoding="utf-8")
    assert text.count(old) == 1
    path.write_text(text.replace(old, new), encoding="utf-8")
    assert re.search(rf"{file}:\d+", fails(command, "table5b"))


def test_a_damaged_record_is_named_and_stops_no_command(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    key = expand_table("5b", "laptop").cell_seeds[0].encoder_key
    path = tmp_path / "home" / "runs" / key / "record.json"
    path.parent.mkdir(parents=True)
    path.write_text("{")
    for command, *options in (["plan", "--runs"], ["status"], ["report"]):
        assert main([command, "5b", *options]) == 0
        told, complaint = capsys.readouterr()
        assert mentions(complaint, path, "Expecting property name")
        assert "Table 5b" in told or "unreadable" in told


def test_a_run_folder_that_only_another_user_may_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], fails: Fails, forbid: Callable[[Path], None]
) -> None:
    folder = tmp_path / "home" / "runs" / expand_table("5b", "laptop").cell_seeds[0].encoder_key
    folder.mkdir(parents=True)
    forbid(folder)
    names = folder / "record.json", f"chmod -R a+rX {folder}"
    for words in (["plan", "5b", "--runs"], ["status", "5b"], ["report", "5b"], ["explain", "5b:byol"]):
        assert main(words) == 0
        told = capsys.readouterr()
        (complaint,) = told.err.splitlines()
        assert mentions(complaint, *names)
        assert "Table 5b" in told.out or "unreadable" in told.out or "pending" in told.out
    assert mentions(fails("explain", folder.name), *names)


def test_a_command_that_cannot_write_its_tables(fails: Fails, checkout: Path) -> None:
    (checkout / "tables" / "built").touch()  # create a file where the folder should be
    assert mentions(fails("run", "5b"), "tables/built", "Not a directory")


def test_several_cell_options_are_combined() -> None:
    parsed = parse_arguments(["plan", "5b", "--cell", "byol,simclr", "--cell", "pred_*"])
    assert parsed.cell == ["byol", "simclr", "pred_*"]


def test_the_json_of_a_plan_has_the_state_and_cost_of_each_run(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    table_spec = expand_table("5b", "laptop", 1, "byol")
    (cell_seed,) = table_spec.cell_seeds
    record = Record(
        key=cell_seed.encoder_key,
        kind="pretrain",
        state="done",
        spec=to_json_value(cell_seed.encoder),
        commit="",
        environment={},
        started_unix_s=1.0,
    )
    RunsFolder(tmp_path / "home" / "runs").write(record)
    planned = _json(capsys, "plan", "5b", "--seeds", "1", "--cell", "byol", "--json")
    assert (planned["profile"], planned["shared"]) == ("laptop", 0)
    assert [(run["key"], run["kind"], run["state"]) for run in planned["runs"]] == [
        (cell_seed.encoder_key, "pretrain", "done"),
        (cell_seed.evaluation_key, "linear", "missing"),
    ]
    assert all(run["flops"] > 0 and run["gpu_hours"] > 0 and run["disk_bytes"] > 0 for run in planned["runs"])
    assert [run["cells"] for run in planned["runs"]] == [["table5b:byol"]] * 2


def test_explain_and_report_before_the_first_run(
    capsys: pytest.CaptureFixture[str], checkout: Path, tmp_path: Path
) -> None:
    """Check that `harness explain` and `harness report` work before any run has started, and start none."""
    pytest.importorskip("mlflow")
    facts = _json(capsys, "explain", "table5b:byol", "--json")
    assert [seed["state"] for seed in facts["seeds"]] == ["pending"] * 3
    assert facts["encoder"]["objective"]["target"] == "ema"
    assert main(["report", "5b"]) == 0
    assert re.search(r"^-- \w", capsys.readouterr().out, re.MULTILINE), "the legend must explain the empty cells"
    assert not (checkout / "tables" / "built").exists()
    assert not (tmp_path / "home" / "runs").exists()


PLANS = """
import sys
from harness.cli import parse_arguments, main
assert main(["list"]) == 0
assert main(["plan", "table5b", "--profile", "imagenet", "--runs"]) == 0
print("heavy:", sorted(sys.modules.keys() & {"torch", "ray", "mlflow", "ffcv", "pandas", "numba"}))
"""


def test_planning_does_not_import_torch(tmp_path: Path) -> None:
    """Check that planning does not import torch, Ray or MLflow, which would take seconds on a login node."""
    done = _python(PLANS)
    assert done.returncode == 0, done.stderr
    rows = [line.split()[0] for line in done.stdout.splitlines() if re.search(r" [0-9a-f]{16} +missing ", line)]
    assert (rows.count("pretrain"), rows.count("linear")) == (24, 24)
    assert "heavy: []" in done.stdout
    assert not (tmp_path / "home").exists(), "planning must write nothing"


def test_version_and_help(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that `--version` and `--help` print their text and exit with 0."""
    from harness import __version__  # noqa: PLC0415

    for option, said in (("--version", __version__), ("--help", "explain")):
        with pytest.raises(SystemExit) as left:
            main([option])
        assert left.value.code == 0
        assert said in capsys.readouterr().out


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_its_file(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as left:
        main([command, "--help"])
    assert left.value.code == 0
    assert capsys.readouterr().out.startswith(f"usage: harness {command} [-h]")


def test_report_does_not_list_the_options_of_training_but_takes_them(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["report", "--help"])
    listed = set(re.findall(r"^  (--[\w-]+)", capsys.readouterr().out, re.MULTILINE))
    assert {"--from", "--label", "--seeds"} < listed
    assert listed.isdisjoint({"--devices", "--num-workers", "--snapshot-every", "--trials", "--stop-early", "--set"})
    parsed = parse_arguments(["report", "--stop-early", "byol", "--trials", "3", "tau=0.9,0.99", "--epochs", "2"])
    assert (parsed.targets, parsed.trials, parsed.stop_early) == (["byol"], 3, True)
    assert (parsed.grid, parsed.set) == ({"tau": [0.9, 0.99]}, {"epochs": 2})


LIBRARIES_OF_A_COMMAND = """
import sys
from harness.cli import parse_arguments, main
try:
    main(sys.argv[1:])
finally:
    print("imported:", *sorted(sys.modules.keys() & {"torch", "ray", "mlflow", "ffcv", "yaml", "rich", "pandas"}))
"""


def test_the_help_waits_for_no_library() -> None:
    done = _python(LIBRARIES_OF_A_COMMAND, "--help")
    assert done.stdout.splitlines()[-1] == "imported:", done.stderr


def test_letters_that_the_terminal_lacks_become_question_marks() -> None:
    code = "import sys; from harness.cli import parse_arguments, main; sys.exit(main(['report', '5b', '--seeds', '1']))"
    told = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        check=False,
        timeout=120,
        env=os.environ | python_path(CHECKOUT) | {"PYTHONIOENCODING": "ascii"},
    )
    assert told.returncode == 0, told.stderr
    assert b" | ? |" in told.stdout


def test_a_closed_pipe_is_no_error() -> None:
    script = f"{sys.executable} -m harness prepare | head -1; exit ${{PIPESTATUS[0]}}"
    told = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)
    assert told.returncode == 0, told.stderr
    assert told.stdout.startswith(list_public_datasets()[0])
    assert not told.stderr


def test_help_groups_the_commands_and_every_example_parses(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["--help"])
    told = capsys.readouterr().out
    examples = [shlex.split(line)[2:] for line in told.splitlines() if line.lstrip().startswith("$ harness ")]
    assert [words[0] for words in examples] == list(COMMANDS)
    assert all(callable(parse_arguments(words).command) for words in examples)
    assert all(f"\n\n{title}:\n  {next(iter(commands))} " in told for title, commands in COMMAND_GROUPS.items())
