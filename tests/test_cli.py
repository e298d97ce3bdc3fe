"""Test the command line: exit codes, one-line errors, and which libraries `harness plan` imports."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.cli import VERBS, main, parse_arguments
from harness.config.expand import expand_table
from harness.config.experiment import table_ids
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record, RunsFolder
from tests.support import CHECKOUT, copy_declarations, python_path


@pytest.fixture(autouse=True)
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run each test in its own checkout with its own HARNESS_HOME; return the checkout."""
    root = tmp_path / "checkout"
    copy_declarations(root)
    for name in ("PROFILE", "SEEDS", "MLFLOW_TRACKING_URI", "RAY_ADDRESS", "HARNESS_DATA", "HARNESS_WORKERS"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(root)
    monkeypatch.setenv("HARNESS_ROOT", str(root))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setattr("harness.study.study.execute_missing", lambda *_, **__: pytest.fail("runs were started"))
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
    ("arguments", "problem"),
    [
        ("frobnicate", "invalid choice: 'frobnicate'"),
        ("stauts", "invalid choice: 'stauts'; did you mean 'status'?"),
        ("", "required: VERB"),
        ("run", "name what to run"),
        ("plan 5b --gpu h10", "--gpu: experiments/machines.yaml has no machine 'h10'; known: cpu, v100, a10, a100,"),
        ("plan 5b --jsno", "unrecognized arguments: --jsno; did you mean --json? (see harness plan --help)"),
        ("explain table5b byol", "unrecognized arguments: byol (see harness explain --help)"),
        ("plan 5b --seeds 0", "--seeds: must be a whole number of at least 1, not '0'"),
        ("plan 5b --seeds many", "--seeds: must be a whole number of at least 1, not 'many'"),
        ("plan table5bb", "unknown table '5bb'; did you mean '5b'?"),
        ("plan tabel5b", "unknown target 'tabel5b'; did you mean 'table5b'?"),
        ("plan tabl5b", "unknown target 'tabl5b'; did you mean 'table5b'?"),
        ("report figrue4", "unknown target 'figrue4'; did you mean 'figure4'?"),
        ("report tabels", "unknown target 'tabels'; did you mean 'tables'?"),
        ("report tablexy", "unknown target 'xy'; known: 1a, 1b, 2a,"),
        ("status table", "unknown target ''; known: 1a, 1b, 2a,"),
        ("plan 5b --profile labtop", "unknown profile 'labtop'; did you mean 'laptop'?"),
        ("run 5b --profile labtop", "unknown profile 'labtop'; did you mean 'laptop'?"),
        ("plan 5b --cell simclear", "unknown cell 'simclear'; did you mean 'simclr'?"),
        ("explain 5b", "there is no run 5b in"),
        ("explain tables5b:byol", "unknown table 's5b'; did you mean '5b'?"),
        ("explain 5b:simclear", "unknown cell 'simclear'; did you mean 'simclr'?"),
    ],
)
def test_invalid_commands(fails: Fails, arguments: str, problem: str) -> None:
    """Check that an invalid command exits with code 2 and one line that says what is wrong, not with a traceback."""
    assert problem in fails(*arguments.split())


# For each mistake: the file, the text to replace, the replacement, and the expected error message.
WRONG = [
    ("experiments/recipes/byol_r50_300ep.yaml", "1.0e-6", "1e-6", ": optimizer.weight_decay: "),
    ("experiments/recipes/byol_r50_300ep.yaml", "trust:", "turst:", "did you mean 'trust'?"),
    ("experiments/tables/table5b.yaml", "id: simclr", "id: byol", "cell id 'byol' is already used"),
    ("experiments/tables/table5b.yaml", "byol_r50_300ep", "byol_r5", "unknown recipe 'byol_r5'"),
    ("experiments/tables/table5b.yaml", "cells:", "cells: [", ": not valid YAML"),
    ("experiments/profiles/laptop.yaml", "{1: 1, 2: 2,", "{2: 2,", ": model.width: `table` has no entry for 1"),
    ("tables/table5b.yaml", "cell: simclr", "cell: simclear", ": rows[3]: unknown cell"),
]


@pytest.mark.parametrize(
    ("verb", "wrong"),
    [(verb, wrong) for verb in ("run", "plan", "report") for wrong in WRONG if verb != "plan" or wrong != WRONG[-1]],
)
def test_errors_in_yaml_files(fails: Fails, checkout: Path, verb: str, wrong: tuple[str, str, str, str]) -> None:
    """Check that an error in a YAML file is reported before any run starts.

    `harness plan` is not tested with a mistake in a table's layout, because this command does not read layouts.
    """
    file, old, new, problem = wrong
    path = checkout / file
    text = path.read_text(encoding="utf-8")
    assert text.count(old) == 1
    path.write_text(text.replace(old, new), encoding="utf-8")
    assert problem in fails(verb, "table5b")


def test_a_damaged_record(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that commands say how to repair a damaged `record.json` of a run, and continue with the other runs."""
    key = expand_table("5b", "laptop").replicates[0].encoder_key
    path = tmp_path / "home" / "runs" / key / "record.json"
    path.parent.mkdir(parents=True)
    path.write_text("{")
    for verb, *options in (["plan", "--runs"], ["status"], ["report"]):
        assert main([verb, "5b", *options]) == 0
        told, complaint = capsys.readouterr()
        assert f"{path} is not a valid record" in complaint
        assert "delete this file" in complaint
        assert "Table 5b" in told or "unreadable" in told


def test_a_run_folder_that_only_another_user_may_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], fails: Fails, forbid: Callable[[Path], None]
) -> None:
    """Check the message for a run's folder that this user may not read: it says what the folder's owner can do."""
    folder = tmp_path / "home" / "runs" / expand_table("5b", "laptop").replicates[0].encoder_key
    folder.mkdir(parents=True)
    forbid(folder)
    complaint = f"{folder / 'record.json'} cannot be read by this user; ask its owner to run `chmod -R a+rX {folder}`"
    for words in (["plan", "5b", "--runs"], ["status", "5b"], ["report", "5b"], ["explain", "5b:byol"]):
        assert main(words) == 0
        told = capsys.readouterr()
        assert told.err == f"harness: {complaint}\n"
        assert "Table 5b" in told.out or "unreadable" in told.out or "seed 0: pending" in told.out
    assert complaint in fails("explain", folder.name)


def test_a_report_that_cannot_write_its_tables(fails: Fails, checkout: Path) -> None:
    """Check that a report that cannot write its tables ends with one sentence that names the folder."""
    (checkout / "tables" / "built").touch()  # create a file where the folder should be
    assert "cannot be written (Not a directory); make it writable, because tables are written there" in fails(
        "report", "5b"
    )


@pytest.mark.parametrize(
    ("name", "tables"),
    [("table5b", ["5b"]), ("5b", ["5b"]), ("5", ["5a", "5b"]), ("table5", ["5a", "5b"]), ("tables", table_ids())],
)
def test_names_of_tables(capsys: pytest.CaptureFixture[str], name: str, tables: list[str]) -> None:
    """Check that commands accept a name for a single table, for all parts of a table, and for all tables."""
    planned = _json(capsys, "plan", name, "--seeds", "1", "--json")
    assert {run["key"] for run in planned["runs"]} == {
        key for each in tables for key in expand_table(each, "laptop", seeds=1).runs()
    }


@pytest.mark.parametrize("verb", ["run", "rehearse", "plan", "status", "doctor", "report"])
def test_several_cell_options_are_combined(verb: str) -> None:
    """Check that several --cell options are combined, rather than the last one replacing the others."""
    assert parse_arguments([verb, "5b", "--cell", "byol,simclr", "--cell", "pred_*"]).cell == [
        "byol",
        "simclr",
        "pred_*",
    ]


def test_plan_json(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """Check that the JSON of `harness plan` has the state and cost of each run and marks finished runs."""
    expansion = expand_table("5b", "laptop", 1, "byol")
    (replicate,) = expansion.replicates
    record = Record(
        key=replicate.encoder_key,
        kind="pretrain",
        state="done",
        spec=to_json_value(replicate.encoder),
        commit="",
        environment={},
        started_unix_s=1.0,
    )
    RunsFolder(tmp_path / "home" / "runs").write(record)
    planned = _json(capsys, "plan", "5b", "--seeds", "1", "--cell", "byol", "--json")
    assert (planned["profile"], planned["shared"]) == ("laptop", 0)
    assert [(run["key"], run["kind"], run["state"]) for run in planned["runs"]] == [
        (replicate.encoder_key, "pretrain", "done"),
        (replicate.evaluation_key, "linear", "missing"),
    ]
    assert all(run["flops"] > 0 and run["gpu_hours"] > 0 and run["disk_bytes"] > 0 for run in planned["runs"])
    assert [run["cells"] for run in planned["runs"]] == [["table5b:byol"]] * 2


def test_status(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that `harness status` shows runs that have not started."""
    board = _json(capsys, "status", "5b", "--cell", "byol", "--json")
    assert [(line["state"], line["share"]) for line in board] == [("missing", 0.0)] * 2


def test_explain_and_report_before_the_first_run(
    capsys: pytest.CaptureFixture[str], checkout: Path, tmp_path: Path
) -> None:
    """Check that `harness explain` and `harness report` work before any run has started, and start none."""
    pytest.importorskip("mlflow")
    facts = _json(capsys, "explain", "table5b:byol", "--json")
    assert [seed["state"] for seed in facts["seeds"]] == ["pending"] * 3
    assert facts["encoder"]["objective"]["target"] == "ema"
    assert main(["report", "5b"]) == 0
    assert "\n-- no result yet.\n" in capsys.readouterr().out
    built = checkout / "tables" / "built" / "laptop"
    assert sorted(path.name for path in built.iterdir()) == [
        "harness.bib",
        "table5b.csv",
        "table5b.md",
        "table5b.notes.md",
        "table5b.numbers.tex",
        "table5b.ours.tex",
        "table5b.tex",
    ]
    assert not (tmp_path / "home" / "runs").exists()


def test_a_report_without_its_tracking_server(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, checkout: Path
) -> None:
    """Check that a report is made from the run records, with one warning, if the tracking server cannot be reached."""
    pytest.importorskip("mlflow")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", "nonsense://nowhere")
    assert main(["report", "5b"]) == 0
    told = capsys.readouterr().err
    assert "nonsense://nowhere" in told
    assert "`harness mlflow sync` updates MLflow later" in told
    assert (checkout / "tables" / "built" / "laptop" / "table5b.md").exists()


PLANS = """
import sys
from harness.cli import main
assert main(["list"]) == 0
assert main(["plan", "table5b", "--profile", "imagenet", "--runs"]) == 0
print("heavy:", sorted(sys.modules.keys() & {"torch", "ray", "mlflow", "ffcv", "pandas", "numba"}))
"""


def test_planning_does_not_import_torch(tmp_path: Path) -> None:
    """Check that planning does not import torch, Ray or MLflow, which would take seconds on a login node."""
    done = _python(PLANS)
    assert done.returncode == 0, done.stderr
    assert "24 pretrainings and 24 evaluations" in done.stdout
    rows = [line.split()[0] for line in done.stdout.splitlines() if "missing" in line]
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


@pytest.mark.parametrize("verb", VERBS)
def test_every_verb_has_its_file(verb: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as left:
        main([verb, "--help"])
    assert left.value.code == 0
    assert capsys.readouterr().out.startswith(f"usage: harness {verb} [-h]")


LIBRARIES_OF_A_COMMAND = """
import sys
from harness.cli import main
try:
    main(sys.argv[1:])
finally:
    print("imported:", *sorted(sys.modules.keys() & {"torch", "ray", "mlflow", "ffcv", "yaml", "rich", "pandas"}))
"""


def test_the_help_waits_for_no_library() -> None:
    done = _python(LIBRARIES_OF_A_COMMAND, "--help")
    assert done.stdout.splitlines()[-1] == "imported:", done.stderr


def test_a_terminal_without_greek_letters() -> None:
    """Check that characters that the terminal's encoding lacks are printed as question marks."""
    code = "import sys; from harness.cli import main; sys.exit(main(['report', '5b', '--seeds', '1']))"
    told = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        check=False,
        timeout=120,
        env=os.environ | python_path(CHECKOUT) | {"PYTHONIOENCODING": "ascii"},
    )
    assert told.returncode == 0, told.stderr
    assert b"| Target network | ? |" in told.stdout


def test_a_closed_pipe_is_no_error() -> None:
    """Check that a closed pipe, as in `harness prepare | head -1`, is not an error."""
    script = f"{sys.executable} -m harness prepare | head -1; exit ${{PIPESTATUS[0]}}"
    told = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)
    assert told.returncode == 0, told.stderr
    assert told.stdout.startswith("digits")
    assert not told.stderr


def test_the_help_groups_the_verbs_and_every_example_can_be_typed(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["--help"])
    told = capsys.readouterr().out
    examples = [shlex.split(line)[2:] for line in told.splitlines() if line.lstrip().startswith("$ harness ")]
    assert [words[0] for words in examples] == list(VERBS)
    assert all(callable(parse_arguments(words).command) for words in examples)
    assert "\n\nData and encoders:\n  prepare " in told
