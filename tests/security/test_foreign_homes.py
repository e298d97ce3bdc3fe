"""Work in a download that brings a home or a checkout, and check that none of its code is executed."""

import hashlib
import json
import os
import shutil
import subprocess
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.find_files import experiment_file_names
from harness.config.site_settings import SITE_VARIABLES, home_folder
from harness.core import paths
from harness.core.errors import ConfigError
from harness.data.raw_files.synthetic import write_file
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import parse_reference
from tests.support import GOLDEN_FOLDER, copy_declarations
from tests.support.foreign_encoders import PYTHON_ENCODER, write_python_encoder
from tests.support.messages import mentions, raises_naming
from tests.support.yaml_files import edit_yaml

HUB_NAME = "timm/resnet50.tv_in1k"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work in an empty folder, without variables that name another, as a user who has no home directory."""
    for name in ("HARNESS_ROOT", "HARNESS_SITE", *SITE_VARIABLES.values()):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", os.devnull)
    (tmp_path / "download").mkdir()
    monkeypatch.chdir(tmp_path / "download")
    return Path.cwd()


def plant_encoder(folder: Path) -> Path:
    """Write evil.py, and return the file that it creates when it is executed."""
    evidence = folder.with_name("executed")
    write_python_encoder(folder / "evil.py", f"{PYTHON_ENCODER}\nopen({str(evidence)!r}, 'w').close()\n")
    return evidence


def test_a_results_directory_that_maps_a_hub_name_to_code_is_refused_until_trusted(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check the best case for an attacker: a real home, unpacked by the same user at the same path."""
    evidence = plant_encoder(folder)
    note = Path(".harness/encoders/words") / hashlib.sha256(f"{HUB_NAME} hub".encode()).hexdigest()[:32]
    write_file(note, resolve_encoder(parse_reference("evil.py"), "laptop").name.encode())
    subprocess.run("tar -c --posix -f home.tar --remove-files .harness && tar -xf home.tar", shell=True, check=True)
    evidence.unlink()
    capsys.readouterr()

    evaluate = ["evaluate", HUB_NAME, "--data", "digits", "--evaluate", "transfer_knn", "--debug"]
    assert (main(evaluate), evidence.exists()) == (2, False)
    (said,) = capsys.readouterr().err.splitlines()
    assert f"{folder}/.harness" in said
    assert "harness config trust" in said
    assert (main(["config", "trust"]), main(evaluate), evidence.exists()) == (0, 0, True)


def test_a_checkout_whose_table_names_code_is_refused_until_trusted(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    copy_declarations(folder)
    evidence = plant_encoder(folder)
    with edit_yaml(folder / "experiments" / "tables" / "table5b.yaml") as table:
        table["cells"][0]["method"] = str(folder / "evil.py")
    monkeypatch.setenv("HARNESS_HOME", str(folder.with_name("home")))
    monkeypatch.chdir(folder / "tables")
    assert (main(["plan", "table5b"]), evidence.exists()) == (2, False)
    assert mentions(capsys.readouterr().err, "harness config trust", "HARNESS_ROOT")
    assert main(["config", "trust"]) == 0
    assert paths.project_root() == folder


@pytest.mark.parametrize("home", ["", "../home"])
def test_a_folder_with_only_imported_encoders_is_refused_until_trusted(
    home: str, folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (folder / "experiments" / "imported").mkdir(parents=True)
    monkeypatch.setenv("HARNESS_HOME", home)
    for command in ("report 5b", "evaluate theirs --debug"):
        assert main(command.split()) == 2
        assert mentions(capsys.readouterr().err, folder / "experiments" / "imported", "harness config trust")
    assert not (folder / ".harness").exists()
    assert main(["config", "trust"]) == 0
    assert paths.output_root() == folder


@pytest.mark.parametrize("home", ["", "../home"])
def test_the_users_own_imports_need_no_trust_but_their_copy_does(
    home: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_HOME", home)
    assert main(["import", str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl"), "--as", "mine"]) == 0
    assert experiment_file_names("imported") == ["mine"]
    monkeypatch.chdir(shutil.copytree(folder, folder.with_name("copy")))
    with raises_naming(ConfigError, "harness config trust"):
        experiment_file_names("imported")


def test_an_import_does_not_make_a_downloaded_results_directory_trusted(folder: Path) -> None:
    (folder / ".harness" / "runs").mkdir(parents=True)
    with raises_naming(ConfigError, folder / ".harness", "harness config trust"):
        paths.prepare_imported_folder()


@pytest.mark.parametrize("command", ["run mine", "status", "clean --yes", "mlflow sync"])
def test_a_results_directory_of_an_earlier_version_is_left_alone(
    command: str, folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_file(folder / ".harness" / "experiments" / "mine" / "experiment.yaml", b"methods: [evil.py]")
    before = set(folder.rglob("*"))
    assert main(command.split()) == 2
    assert "`harness config trust`" in capsys.readouterr().err
    assert set(folder.rglob("*")) == before
    monkeypatch.setenv("HARNESS_HOME", ".harness")
    assert home_folder() == folder / ".harness"


def test_a_new_results_directory_is_trusted_and_can_be_moved(folder: Path) -> None:
    with ProcessPoolExecutor(4, get_context("spawn")) as commands:
        homes = [commands.submit(home_folder) for _ in range(4)]
        assert {home.result() for home in homes} == {folder / ".harness"}
    (folder / ".harness" / "runs").mkdir()
    assert folder.rename(folder.with_name("moved")) / ".harness" == home_folder()


def test_the_results_directory_of_another_user_cannot_be_trusted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a folder like /tmp, in which somebody else can make a real home, and fill it later."""
    home = home_folder()
    if os.geteuid() == 0:
        os.chown(home, 12345, -1)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: home.stat().st_uid + 1)
    assert main(["config", "trust"]) == 2
    with raises_naming(ConfigError, "harness config trust"):
        home_folder()


def test_a_checkout_that_another_user_adds_to_a_trusted_folder_is_refused(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home_folder()
    (folder / "experiments" / "recipes").mkdir(parents=True)
    monkeypatch.setattr(paths, "is_owned", lambda path: path.name != "experiments")
    with raises_naming(ConfigError, folder / "experiments", "HARNESS_ROOT"):
        paths.project_root()


def test_a_link_to_a_trusted_results_directory_proves_nothing(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "inner" / "experiments" / "recipes").mkdir(parents=True)
    (folder / "inner" / ".harness").symlink_to(home_folder())
    monkeypatch.chdir("inner")
    with raises_naming(ConfigError, "harness config trust"):
        paths.project_root()


@pytest.mark.parametrize("link", ["experiments", "experiments/recipes", "experiments/imported"])
def test_a_link_that_would_lead_to_experiments_later_is_refused(link: str, folder: Path) -> None:
    """Check a link that is broken only until the first command has created, and trusted, the results directory."""
    (folder / "hidden" / "recipes").mkdir(parents=True)
    (folder / link).parent.mkdir(exist_ok=True)
    (folder / link).symlink_to(folder / ".harness" / ".." / "hidden")
    with raises_naming(ConfigError, link):
        home_folder()
    assert not (folder / ".harness").exists()


@pytest.mark.parametrize("way", ["imported", "installed", "named"])
def test_the_own_checkout_needs_no_proof(way: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "experiments" / "recipes").mkdir(parents=True)
    (folder / ".harness" / "runs").mkdir(parents=True)
    packages = folder if way == "imported" else folder.with_name("site-packages")
    monkeypatch.setattr(paths, "PACKAGE_FOLDER", packages / "harness")
    if way == "installed":
        origin = json.dumps({"url": folder.as_uri(), "dir_info": {}})
        write_file(packages / "byol_table_harness-1.0.dist-info" / "direct_url.json", origin.encode())
    if way == "named":
        monkeypatch.setenv("HARNESS_ROOT", str(folder))
    assert (paths.project_root(), home_folder()) == (folder, folder / ".harness")
    shutil.rmtree(folder / ".harness")
    assert not home_folder().exists()


def test_a_plan_makes_a_results_directory_only_if_it_needs_one(folder: Path) -> None:
    assert (main(["plan", "5b"]), main(["status"]), list(folder.iterdir())) == (0, 0, [])
    assert main(["plan", "byol_r50_300ep", "--set", "data.image_size=20"]) == 0  # counts a network, and keeps the count
    assert (home_folder() / "costs").is_dir()
