"""Check that names from users or files cannot lead to paths outside the intended folder."""

import os
import stat
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import main
from harness.config.find_files import read_experiment_file
from harness.core.errors import ConfigError, DataError
from harness.data.preparation.prepare import add_image_list, prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.tracking.records import MetricLog, Record, RecordError, RunsFolder

OUT = (
    "..",
    "../x",
    "../../etc",
    "/etc",
    "a/b",
    "a/../..",
    "",
    ".",
    ".hidden",
    "a\\b",
    "a\0b",
    "a\nb",
    "~",
    "x" * 99 + "/..",
)
FACTS = {"kind": "pretrain", "state": "running", "spec": {}, "commit": "", "environment": {}, "started_unix_s": 1.0}
NAMES = st.one_of(st.sampled_from(OUT), st.text(max_size=20), st.text("./ab\\", max_size=8))


@given(NAMES)
def test_a_key_names_a_folder_below_the_runs(key: str) -> None:
    runs = RunsFolder(Path("/home/me/runs"))
    try:
        folder = runs.attempt_folder(key)
    except RecordError as error:
        assert "\n" not in str(error).replace(key[:40], "")  # noqa: PT017  # both outcomes are valid
    else:
        assert folder.parent == runs.path
        assert Path(os.path.normpath(folder)).parent == runs.path
        assert not folder.name.startswith(".")


@given(NAMES)
def test_unknown_dataset_names_are_refused(name: str) -> None:
    for use in (lambda: prepare_dataset(name, Path("/nowhere"), print), lambda: open_dataset(name, Path("/nowhere"))):
        with pytest.raises(DataError):
            use()


@given(NAMES)
def test_names_of_lists_cannot_contain_a_path(name: str) -> None:
    """Check that the name of a list of images cannot contain a path, as in `--list ../../x=FILE`."""
    with pytest.raises(DataError):
        add_image_list("digits", Path("/nowhere"), name, Path("/nowhere/list.txt"), print)


@given(NAMES)
def test_names_of_declarations_cannot_contain_a_path(name: str) -> None:
    for kind in ("profiles", "tables", "recipes", "imported"):
        with pytest.raises(ConfigError):
            read_experiment_file(kind, name)  # type: ignore[arg-type]  # all are valid kinds


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home" / "in"))
    (tmp_path / "home" / "in" / "runs").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    return tmp_path / "home"


def test_commands_touch_nothing_outside_the_home(home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that no command touches a folder outside HARNESS_HOME, even if the folder looks like that of a run."""
    beside = home / "beside"
    RunsFolder(home).write(Record(key="beside", **FACTS))
    (beside / "spec.json").write_text("{}")
    (beside / "profile.yaml").write_text("profile: x\n")
    (home.parent / "model.pth").write_bytes(b"x")
    before = {path: path.stat().st_mtime_ns for path in home.rglob("*")}
    for words in (
        ("clean", "--retire", "../../beside", "--reason", "x"),
        ("export", "../../beside", "--format", "safetensors"),
        ("import", "model.pth", "--as", "../../x"),
        ("prepare", "../../beside"),
        ("report", "table6", "--profile", f"../../{os.path.relpath(beside / 'profile', '/')}"),
        ("report", "../../beside"),
        ("run", "byol_r50_300ep", "--name", "../../beside"),
        ("explain", "../../beside:x"),
    ):
        assert main(list(words)) == 2, words
        said = capsys.readouterr().err
        assert said.startswith("harness: "), words
        assert said.count("\n") == 1, words
        assert "--help" not in said, "the command must get further than the parser"
    assert {path: path.stat().st_mtime_ns for path in home.rglob("*")} == before


def test_files_are_writable_by_others_only_if_the_umask_allows_it(tmp_path: Path) -> None:
    before = os.umask(0o022)
    try:
        runs = RunsFolder(tmp_path / "runs")
        runs.write(Record(key="a", **FACTS))
        MetricLog(runs.attempt_folder("a") / "spool.jsonl").append(1, {"loss": 1.0})
        prepare_dataset("digits", tmp_path / "data", lambda _: None)
    finally:
        os.umask(before)
    made = list(tmp_path.rglob("*"))
    assert len(made) > 8
    assert not [path for path in made if path.stat().st_mode & (stat.S_IWGRP | stat.S_IWOTH)]
