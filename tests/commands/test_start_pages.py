"""Execute the commands of the two pages for newcomers, with short trainings, and compare what they print.

On these pages, a block of `python` is a file whose first line names it, a block of `bash` is one command, and a block
of `text` is a part of that command's output, in which `...` stands for anything.
"""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

import pytest

from harness.cli import main, parse_arguments
from tests.support import CHECKOUT, copy_declarations
from tests.support.foreign_encoders import write_timm_folder
from tests.support.yaml_files import edit_yaml

PAGES = ("reproduce.md", "evaluate.md")
BLOCK = re.compile(r"^```(\w*)\n(.+?)^```$", re.MULTILINE | re.DOTALL)
REAL_SCALE = "\n## At the real scale\n"
# Only Ray's driver prints these lines; tests/promises/test_whole_table.py starts it.
PROGRESS = re.compile(r"starting the workers|\d+ of \d+ runs finished in | *\d+%  |done: ")


def read_page(page: str) -> tuple[str, str]:
    """Return the part of a page that needs no dataset, and the part that does."""
    small, large = (CHECKOUT / "docs" / page).read_text(encoding="utf-8").split(REAL_SCALE)
    return small, large


def split_command(command: str) -> list[str]:
    return shlex.split(command.replace("\\\n", " "), comments=True)


def mask_results(line: str) -> str:
    """Return a line without what depends on the length of a training or on the machine."""
    line = re.sub(r"\b[0-9a-f]{16}\b|-?\d+(?:[.,:]\d+)*", "N", line)
    line = re.sub(r"\|[ *]+N[^|]*", "| N ", line)  # bold type and marks in a table
    return re.sub(r"[ -]+", " ", line).strip()


def find_unprinted_lines(shown: str, printed: str) -> list[str]:
    """Return the lines of a page's output that the command has not printed, whatever their numbers are."""
    masked = [mask_results(line) for line in printed.splitlines()]

    def is_printed(line: str) -> bool:
        pattern = ".*".join(re.escape(part.strip()) for part in mask_results(line).split("..."))
        return any(re.match(pattern, other) for other in masked)

    return [line for line in shown.splitlines() if not (PROGRESS.match(line) or is_printed(line))]


@pytest.fixture
def clone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a new clone with short runs, where a folder with a tiny ResNet takes the place of the hub's model."""
    copy_declarations(tmp_path)
    shutil.copytree(CHECKOUT / "docs" / "results", tmp_path / "docs" / "results")
    with edit_yaml(tmp_path / "experiments" / "profiles" / "laptop.yaml") as profile:
        profile["pretrain"] |= {"schedule.epochs": {"value": 2}, "schedule.warmup_epochs": {"value": 0}}
        profile["linear"]["epochs"] = {"value": 2}
    with edit_yaml(tmp_path / "experiments" / "evaluations" / "transfer_linear.yaml") as evaluation:
        evaluation["strengths"] = {"count": 3, "low": 0.1, "high": 10.0}
    write_timm_folder(tmp_path / "timm" / "resnet18.tv_in1k", "resnet")
    for name in ("HARNESS_HOME", "HARNESS_DATA", "HARNESS_EXPERIMENTS", "PROFILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))  # not needed in a real clone, from which the code is imported


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("clone", "only_public_datasets", "without_ray")
@pytest.mark.parametrize("page", PAGES)
def test_a_page_can_be_followed(page: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that every command succeeds and prints the lines of the page, and that the files which it names exist."""
    text, printed = read_page(page)[0], ""
    blocks = BLOCK.findall(text)
    assert {"bash", "text"} <= {language for language, _ in blocks} <= {"python", "bash", "text"}
    for language, block in blocks:
        if language == "python":
            Path(block.splitlines()[0].removeprefix("# ")).write_text(block, encoding="utf-8")
        elif language == "text":
            assert not find_unprinted_lines(block, printed), printed
        else:
            program, *arguments = split_command(block)
            assert (program, main(arguments)) == ("harness", 0)
            printed = capsys.readouterr().out
    for path in re.findall(r"`((?:\.harness|tables/built)/[^`]+)`", text):
        assert Path(path).exists()


@pytest.mark.parametrize("page", PAGES)
def test_commands_at_the_real_scale_are_valid(page: str) -> None:
    """Check that the commands which need datasets and GPUs have only options that exist."""
    commands = [line for _, block in BLOCK.findall(read_page(page)[1]) for line in block.splitlines()]
    assert commands
    for command in commands:
        program, *arguments = split_command(command)
        assert program == "harness"
        parse_arguments(arguments)


def test_only_numbers_may_differ_from_a_page() -> None:
    """Check that the comparison ignores results, and notices a changed word."""
    printed = "| BYOL | **31.0** † |\nwritten: a.md, b.md\n"
    assert not find_unprinted_lines("| BYOL |   91.4 |\nwritten: ... b.md\n", printed)
    assert find_unprinted_lines("| RAFT | 31.0 |\nwritten: ... c.md\n", printed) == [
        "| RAFT | 31.0 |",
        "written: ... c.md",
    ]
