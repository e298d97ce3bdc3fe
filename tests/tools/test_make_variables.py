"""Check that make passes each documented variable on to the harness, and refuses any other."""

import os
import re
import shlex
import subprocess

import pytest

from harness import Study
from harness.cli import parse_arguments
from tests.support import CHECKOUT, MAKE_DRY_RUN
from tests.support.messages import mentions

MAKEFILE = (CHECKOUT / "Makefile").read_text()
TARGETS = " ".join(re.findall(r"^([a-z0-9% -]+):.*## ", MAKEFILE, re.MULTILINE)).replace("%", "5b").split()
# Each variable's value, and the words that it must add to the command.
VARIABLES = {
    "PROFILE": ("cifar10", "--profile cifar10"),
    "SEEDS": ("7", "--seeds 7"),
    "TABLES": ("5a 14", "5a 14"),
    "CELL": ("byol_*", "--cell byol_*"),
    "ARGS": ("--caption 'two words'", "--caption two words"),
    "GPU": ("h100", "--gpu h100"),
    "GPUS": ("7", "--gpus 7"),
    "SUBMIT": ("1", "--submit"),
    "ACCOUNT": ("lab", "--account lab"),
    "PARTITION": ("long", "--partition long"),
    "NODES": ("7", "--nodes 7"),
    "GPUS_PER_NODE": ("7", "--gpus-per-node 7"),
    "JOBS": ("7", "--jobs 7"),
    "TIME": ("7:00", "--time 7:00"),
    "SBATCH": ("--exclusive", "--sbatch $SBATCH"),
}


def dry_run(*words: str, **environment: str) -> subprocess.CompletedProcess[str]:
    variables = {"PATH": os.defpath, **environment}
    command = [*MAKE_DRY_RUN, *words]
    return subprocess.run(command, cwd=CHECKOUT, env=variables, capture_output=True, text=True, check=False)


def test_every_variable_is_documented_and_checked() -> None:
    known = " ".join(re.findall(r"^(?:EXPERIMENT|SLURM)_VARIABLES = (.*)", MAKEFILE, re.MULTILINE)).split()
    assert set(known) == VARIABLES.keys()
    assert mentions((CHECKOUT / "docs" / "reference.md").read_text(), *known)


@pytest.mark.parametrize("variable", VARIABLES)
def test_a_variable_reaches_the_harness(variable: str) -> None:
    value, expected = VARIABLES[variable]
    words = shlex.split(dry_run("tables", f"{variable}={value}").stdout)
    assert mentions(re.sub(r"(--[a-z-]+)=", r"\1 ", " ".join(words)), expected)
    parse_arguments(words[2:])


def test_options_for_sbatch_keep_their_quotes() -> None:
    options = """--constraint='a100|h100' --comment="two words\""""
    command = ["make", "--silent", "--eval", r"show: ; @printf '%s\n' $(OPTIONS)", "show", f"SBATCH={options}"]
    printed = subprocess.check_output(command, cwd=CHECKOUT, env={"PATH": os.defpath}, text=True)
    assert printed == f"--sbatch={options}\n"


@pytest.mark.parametrize("value", ["0", "no", "false"])
def test_a_refusal_to_submit_does_not_submit(value: str) -> None:
    assert shlex.split(dry_run("table5b", f"SUBMIT={value}").stdout)[2:] == ["run", "table5b"]


def test_every_target_that_calls_the_harness_gives_it_a_valid_command() -> None:
    for target in TARGETS:
        words = shlex.split(dry_run(target).stdout.partition("\n")[0].removesuffix("\\"))
        if words[:2] == ["exec", ".venv/bin/harness"]:
            parse_arguments(words[2:])


def test_an_unknown_variable_is_refused() -> None:
    ended = dry_run("table5b", "SET=epochs=3", "HARNESS_HOME=/shared")
    assert ended.returncode == 2
    assert mentions(ended.stderr, "SET", "ARGS")
    assert "HARNESS_HOME" not in ended.stderr


@pytest.mark.parametrize(
    ("goal", "target"),
    [
        ("tables", "tables"),
        ("plan", "tables"),
        ("doctor", "tables"),
        ("all", "all"),
        ("report", "all"),
        ("paper", "all"),
    ],
)
def test_only_reports_and_make_all_go_beyond_the_byol_tables(goal: str, target: str) -> None:
    assert shlex.split(dry_run(goal).stdout)[-1] == target
    assert shlex.split(dry_run(goal, "TABLES=5b").stdout)[-1] == "5b"


def test_a_profile_is_passed_only_if_the_user_has_set_it() -> None:
    assert "--profile" not in dry_run("report", "TABLES=other").stdout
    assert "--profile laptop" in dry_run("report", "TABLES=other", "PROFILE=laptop").stdout
    assert "--profile" not in dry_run("report", "TABLES=other", PROFILE="cifar10").stdout, "it is only a default"
    assert "--profile" not in dry_run("report", "TABLES=other", "PROFILE=").stdout


@pytest.mark.usefixtures("own_checkout")
def test_an_acceptance_run_has_the_papers_scale_unless_the_command_names_a_profile() -> None:
    for variables, expected in (([], "imagenet"), (["PROFILE=imagenet100"], "imagenet100")):
        words = shlex.split(dry_run("accept", *variables, PROFILE="cifar10").stdout)
        assert Study("accept", profile=parse_arguments(words[2:]).profile).resolved.profile == expected


def test_slurm_variables_in_the_environment_are_ignored() -> None:
    assert shlex.split(dry_run("table5b", TIME="%e", NODES="a,b", SUBMIT="1").stdout)[2:] == ["run", "table5b"]
