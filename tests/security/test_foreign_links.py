"""Plant symbolic links where a download can, and check that no output reaches the user's files through them."""

import os
import shutil
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import ConfigError
from harness.core.files import temporary_path
from harness.data.raw_files.synthetic import write_file
from harness.launch.slurm.submit import prepare_job
from harness.planning.site import read_site
from harness.tracking.results_file import write_results_file
from tests.support import GOLDEN_FOLDER, copy_declarations
from tests.support.generated_results import GeneratedResults
from tests.support.messages import mentions, raises_naming

REPORT = "report 5b --from results.json"
BUILT = "tables/built/laptop-from-results"
USERS_FILES = dict.fromkeys(("paper.tex", "table5b.tex", "tables/own.tex", "own.tex", "own.pdf"), b"the user's")


@pytest.fixture(autouse=True)
def download(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work in an empty folder, without variables that name another."""
    for name in ("HARNESS_ROOT", "HARNESS_SITE", *SITE_VARIABLES.values()):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "download").mkdir()
    monkeypatch.chdir(tmp_path / "download")
    return Path.cwd()


@pytest.fixture
def thesis(tmp_path: Path) -> Path:
    """Return a folder of the user, with files that a report would overwrite or delete."""
    for name, content in USERS_FILES.items():
        write_file(tmp_path / "thesis" / name, content)
    return tmp_path / "thesis"


def read_files(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def plant_link(link: Path, target: Path) -> None:
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(target)


def write_results() -> None:
    results = GeneratedResults([expand_table("5b", "laptop", seeds=1, cell_id="byol")])
    write_results_file(Path("results.json"), results, results.records, "test")


@pytest.mark.parametrize(
    ("command", "link"),
    [
        (REPORT, "tables"),
        (REPORT, "tables/built"),
        (REPORT, BUILT),
        (f"{REPORT} --pdf", f"{BUILT}/paper"),
        (f"{REPORT} --pdf", f"{BUILT}/paper/figures"),
        ("run 5b --cell byol --debug", "tables/built/laptop"),
        ("smoke-test 5b --cell byol", "tables/built/laptop-smoke-test"),
        ("import byol_tiny_checkpoint.pkl --as theirs", "experiments"),
    ],
)
def test_a_link_in_an_output_folder_is_refused(
    command: str, link: str, download: Path, thesis: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_results()
    shutil.copy(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl", download)
    plant_link(download / link, thesis)
    code = main(command.split())
    assert read_files(thesis) == USERS_FILES
    assert code == 2
    assert mentions(capsys.readouterr().err, link)


def test_a_trusted_checkout_may_link_its_tables_to_another_folder(download: Path, thesis: Path) -> None:
    copy_declarations(download)
    assert main(["config", "trust"]) == 0
    write_results()
    plant_link(download / BUILT, thesis)
    assert main(REPORT.split()) == 0
    assert (thesis / "table5b.csv").is_file()


@pytest.mark.parametrize("is_temporary", [False, True])
@pytest.mark.usefixtures("checkout")
def test_an_export_replaces_a_link_instead_of_following_it(is_temporary: bool, download: Path, thesis: Path) -> None:
    """Check the temporary file too, because a download can guess its name where there is no /proc."""
    file = download / "results.json.gz"
    plant_link(temporary_path(file) if is_temporary else file, thesis / "paper.tex")
    assert main(["export", "results"]) == 0
    assert read_files(thesis) == USERS_FILES
    assert not file.is_symlink()


def test_a_job_is_refused_if_slurm_could_write_its_log_through_a_link(
    download: Path, thesis: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_file(tmp_path / "bin" / "sbatch", b"")
    (tmp_path / "bin" / "sbatch").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.delenv("SLURM_JOB_ID", raising=False)
    (download / "slurm-6.out").touch()
    prepare_job(read_site(), {}, uses_gpus=False)
    plant_link(download / "slurm-7.out", thesis / "paper.tex")
    with raises_naming(ConfigError, "slurm-7.out"):
        prepare_job(read_site(), {}, uses_gpus=False)
