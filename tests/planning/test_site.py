"""Check which setting counts (environment variable, site file or default), and what a site file must not contain."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import torch
import yaml
from hypothesis import given
from hypothesis import settings as examples
from hypothesis import strategies as st

from harness.cli import main
from harness.config.site_settings import SITE_VARIABLES, read_site_settings
from harness.core.errors import ConfigError
from harness.core.paths import project_root
from harness.models.resnet import ResNet
from harness.planning.site import check_tables_writable, read_site
from tests.support import CHECKOUT
from tests.support.messages import mentions, raises_naming

HOME = Path("/somewhere")
VALUES: dict[str, st.SearchStrategy[Any]] = {
    "home": st.sampled_from(["/a", "/b/c"]),
    "data": st.sampled_from(["/d", "/e f"]),
    "experiments": st.sampled_from(["/x", "/y"]),
    "scratch": st.sampled_from(["/tmp/s", "/local"]),
    "tracking_uri": st.sampled_from(["http://one:5000", "sqlite:////x/y.db", "postgresql://user@host/db"]),
    "ray_address": st.sampled_from(["auto", "head:6379"]),
    "devices": st.integers(1, 64),
    "threads": st.integers(1, 64),
    "gpu_share": st.floats(0.01, 1.0),
    "sbatch": st.sampled_from(["--nodes=2", "--time=24:00:00 --exclusive"]),
    "launcher": st.sampled_from(["env", "apptainer exec a.sif"]),
    "interface": st.sampled_from(["ib0", "hsn0"]),
}


@contextmanager
def variables(**told: str) -> Iterator[None]:
    """Set the given environment variables, and remove all other variables that the harness reads."""
    kept = {name: value for name, value in os.environ.items() if name not in (*SITE_VARIABLES.values(), "HARNESS_SITE")}
    with mock.patch.dict(os.environ, kept | told, clear=True):
        yield


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the path of a site file for a test to write."""
    return tmp_path_factory.mktemp("sites") / "here.yaml"


def both(draw: st.DrawFn) -> tuple[dict[str, Any], dict[str, Any]]:
    """Generate some settings that are given by environment variables, and some that are given by a site file."""
    optional = {key: st.none() | value for key, value in VALUES.items()}
    first, second = (draw(st.fixed_dictionaries(optional)) for _ in range(2))
    from_environment = {key: value for key, value in first.items() if value is not None}
    from_file = {key: value for key, value in second.items() if value is not None}
    return from_environment, from_file


@examples(deadline=None)
@given(told=st.composite(both)())
def test_variables_take_precedence_over_the_file_and_the_file_over_defaults(
    file: Path, told: tuple[dict[str, Any], dict[str, Any]]
) -> None:
    by_variable, by_file = told
    file.write_text(yaml.safe_dump(by_file or {"home": str(HOME)}))
    chosen = (by_file or {"home": str(HOME)}) | by_variable
    with variables(HARNESS_SITE=str(file), **{SITE_VARIABLES[key]: str(value) for key, value in by_variable.items()}):
        here = read_site()
    home = Path(chosen["home"]) if "home" in chosen else project_root() / ".harness"
    defaults = {
        "home": home,
        "data": home / "data",
        "experiments": home / "experiments",
        "scratch": "",
        "tracking_uri": f"sqlite:///{home}/mlflow.db",
        "ray_address": None,
        "devices": None,
        "threads": None,
        "gpu_share": None,
        "sbatch": None,
        "launcher": None,
        "interface": None,
    }
    found = {key: getattr(here, key) for key in SITE_VARIABLES}
    folders = {key: Path(chosen[key]) for key in ("home", "data", "experiments") if key in chosen}
    assert found == defaults | chosen | folders


def test_empty_variables_count_as_unset() -> None:
    """Check that empty variables count as unset, because make passes unset variables on as empty ones."""
    with variables(HARNESS_SITE="", HARNESS_DATA=""):
        assert read_site_settings() == {}


def test_a_site_file_can_use_environment_variables(file: Path) -> None:
    file.write_text("home: /scratch/${WHO}/${WHO}\nray_address: auto\n")
    with variables(HARNESS_SITE=str(file), WHO="ann"):
        told = read_site_settings()
    assert told["home"].text == "/scratch/ann/ann"
    assert told["ray_address"].text == "auto"


@pytest.mark.parametrize("in_file", [True, False])
def test_scratch_may_name_a_variable_that_only_a_job_has(file: Path, in_file: bool) -> None:
    file.write_text("scratch: ${JOB_DISK}/copies\n")
    setting = {"HARNESS_SITE": str(file)} if in_file else {"HARNESS_SCRATCH": "${JOB_DISK}/copies"}
    with variables(**setting):
        assert read_site().scratch == "${JOB_DISK}/copies"
    with variables(**setting, JOB_DISK="/local/17"):
        assert read_site().scratch == "/local/17/copies"


@pytest.mark.parametrize(
    ("content", "line", "names"),
    [
        ("home: /a\nhoem: /b\n", 2, ["hoem", "home"]),
        ("devices: many\n", 1, ["devices", "many"]),
        ("workers: 8\n", 1, ["workers", "devices"]),
        ("data: /d\ndevices: 0\n", 2, ["devices", "1"]),
        ("gpu_share: 1.5\n", 1, ["gpu_share", "0.01"]),
        ("scratch: local\n", 1, ["scratch"]),
        ("home: relative/folder\n", 1, ["home", "relative/folder"]),
        ("\nhome: /a/${NOBODY_SETS_THIS}\n", 2, ["home", "NOBODY_SETS_THIS"]),
        ("home: /a/$USER\n", 1, ["home", "${USER}"]),
        ("launcher: ''\n", 1, ["launcher"]),
        ("home: /a\nhome: /b\n", 2, ["home"]),
        ("- home\n", 1, []),
    ],
)
def test_an_invalid_site_file_is_refused_with_its_line(file: Path, content: str, line: int, names: list[str]) -> None:
    file.write_text(content)
    with variables(HARNESS_SITE=str(file)), raises_naming(ConfigError, f"here.yaml:{line}", *names):
        read_site()


@pytest.mark.parametrize(
    "uri",
    [
        "https://ann:s3cret@mlflow.cluster.example",
        "postgresql+psycopg2://mlflow:s3cret@db.cluster.example/mlflow",
        "postgresql://db.cluster.example/mlflow?user=mlflow&password=s3cret",
        "https://ann:${SECRET}@mlflow.cluster.example",
    ],
)
def test_a_password_in_a_site_file_is_refused(file: Path, uri: str) -> None:
    file.write_text(f"tracking_uri: {uri}\n")
    with variables(HARNESS_SITE=str(file), SECRET="s3cret"), pytest.raises(ConfigError) as error:
        read_site()
    assert mentions(error.value, "tracking_uri", "MLFLOW_TRACKING_PASSWORD")
    assert "s3cret" not in str(error.value)


def test_the_name_of_an_example_is_no_site() -> None:
    with variables(HARNESS_SITE="slurm"), raises_naming(ConfigError, "HARNESS_SITE=slurm", "cluster/sites"):
        read_site()


@pytest.mark.parametrize("path", sorted(CHECKOUT.glob("cluster/sites/*.yaml")), ids=lambda path: path.stem)
def test_the_example_sites_are_valid(path: Path, file: Path) -> None:
    """Check that the example site files are valid, including the lines that are commented out."""
    lines = [line.removeprefix("# ") for line in path.read_text().splitlines()]
    keys = [line for line in lines if line.partition(":")[0] in SITE_VARIABLES]
    file.write_text("\n".join(keys))
    with variables(HARNESS_SITE=str(path), USER="ann", HOME="/home/ann"):
        assert read_site().threads is None, "a fixed number can leave GPUs idle"
    with variables(HARNESS_SITE=str(file), USER="ann", HOME="/home/ann"):
        read_site()
        assert len(read_site_settings()) == len(keys)


def test_the_settings_are_shown_with_their_sources_and_without_passwords(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file.write_text("home: /a\nthreads: 3\n")
    uri = "postgresql://mlflow:s3cret@db.cluster.example/mlflow"
    with variables(HARNESS_SITE=str(file), HARNESS_THREADS="4", MLFLOW_TRACKING_URI=uri):
        assert main(["config", "site"]) == 0
        said = capsys.readouterr().out
        assert main(["config", "site", "data"]) == 0
        assert capsys.readouterr().out == "/a/data\n"
        assert main(["config", "site", "dta"]) == 2
        assert mentions(capsys.readouterr().err, "dta", "data")
    lines = {line.split()[0]: line.split(maxsplit=1)[1] for line in said.splitlines()}
    assert lines.keys() == SITE_VARIABLES.keys()
    assert mentions(lines["home"], "/a", "here.yaml:1")
    assert mentions(lines["threads"], 4, "HARNESS_THREADS")
    assert mentions(lines["tracking_uri"], "postgresql://***@db.cluster.example/mlflow", "MLFLOW_TRACKING_URI")
    assert "s3cret" not in said
    assert not any(source in lines["scratch"] for source in ("HARNESS_SCRATCH", "here.yaml"))


def test_unusable_folders_are_refused(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    for home in (file, file / "below/it"):
        with variables(HARNESS_HOME=str(home)), pytest.raises(ConfigError, match=f"{file}(?!/)"):
            read_site()
    with variables(HARNESS_HOME=str(tmp_path / "a?b")), raises_naming(ConfigError, "a?b", "HARNESS_HOME"):
        read_site()
    check_tables_writable(tmp_path)
    with raises_naming(ConfigError, file):
        check_tables_writable(file)


@pytest.mark.parametrize("command", ["run byol --set epochs=1 --seeds 1 --evaluate none", "evaluate weights.pth"])
def test_storage_without_hard_links_is_refused_before_any_run(
    command: str, outside_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    torch.save(ResNet("resnet_tiny").state_dict(), "weights.pth")
    monkeypatch.setattr(os, "link", mock.Mock(side_effect=OSError(errno.EPERM, "Operation not permitted")))
    assert main([*command.split(), "--debug"]) == 2
    assert mentions(capsys.readouterr().err, f"HARNESS_HOME={outside_checkout}", "Operation not permitted")
    assert os.listdir(outside_checkout) == ["weights.pth"]


@pytest.mark.parametrize("named", ["theirs", "theirs/home"])
def test_a_folder_that_the_user_may_not_read_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, named: str
) -> None:
    theirs = tmp_path / "theirs"
    theirs.mkdir()
    monkeypatch.setattr(os, "access", lambda path, _: Path(path) != theirs)
    with variables(HARNESS_HOME=str(tmp_path / named)), pytest.raises(ConfigError, match=f"{theirs}(?!/)"):
        read_site()


@pytest.mark.parametrize("variable", ["HARNESS_HOME", "HARNESS_DATA", "HARNESS_EXPERIMENTS", "HARNESS_SCRATCH"])
def test_a_url_is_no_folder(variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(variable, "s3://me:hunter2@bucket/byol")
    with raises_naming(ConfigError, variable, "s3://") as refused:
        read_site()
    assert "hunter2" not in str(refused.value)


def test_compilation_is_switched_by_1_or_0(monkeypatch: pytest.MonkeyPatch) -> None:
    for text, wanted in (("", None), ("0", False), ("1", True)):
        monkeypatch.setenv("HARNESS_COMPILE", text)
        assert read_site().compiles is wanted
    monkeypatch.setenv("HARNESS_COMPILE", "yes")
    with pytest.raises(ConfigError, match="HARNESS_COMPILE=yes"):
        read_site()
