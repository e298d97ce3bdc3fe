"""Check that make passes each documented variable on to the harness, or refuses it where it cannot apply."""

from __future__ import annotations

import os
import re
import shlex
import subprocess

import pytest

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
    "SET": ("epochs=7", "--set epochs=7"),
    "METHOD": ("mine.py", "--method mine.py"),
    "ENCODER": ("mine.pt", "--encoder mine.pt"),
    "LABEL": ("byol=Ours", "--label byol=Ours"),
    "BASELINE": ("simclr", "--baseline simclr"),
    "DIFFERENCES": ("1", "--differences"),
    "PLUS_MINUS": ("std", "--plus-minus std"),
    "FROM": ("my results.json", "--from my results.json"),
    "TWO_COLUMNS": ("1", "--columns 2"),
    "GPU": ("h100", "--gpu h100"),
    "GPUS": ("7", "--gpus 7"),
    "PORT": ("7000", "--port 7000"),
    "SUBMIT": ("1", "--submit"),
    "ACCOUNT": ("lab", "--account lab"),
    "PARTITION": ("long", "--partition long"),
    "NODES": ("7", "--nodes 7"),
    "GPUS_PER_NODE": ("7", "--gpus-per-node 7"),
    "JOBS": ("7", "--jobs 7"),
    "TIME": ("7:00", "--time 7:00"),
    "SBATCH": ("--exclusive", "--sbatch --exclusive"),
    "SAMPLE": ("sample.parquet", "sample.parquet"),
    "JSON": ("speeds.json", "--json speeds.json"),
    "FAULT_SEEDS": ("7", "--seed 7"),
    "FRESH": ("trixie:root", "trixie:root"),
}


def dry_run(*words: str, **environment: str) -> subprocess.CompletedProcess[str]:
    variables = {"PATH": os.defpath, **environment}
    command = [*MAKE_DRY_RUN, *words]
    return subprocess.run(command, cwd=CHECKOUT, env=variables, capture_output=True, text=True, check=False)


def test_every_documented_variable_is_checked() -> None:
    page = (CHECKOUT / "docs" / "reference.md").read_text().partition("## Variables")[2].partition("## Output files")[0]
    in_help = " ".join(re.findall(r"## .*|@echo \"(?:Variables|On SLURM): .*", MAKEFILE))
    documented = {*re.findall(r"`([A-Z_]+)[`=]", page), *re.findall(r"\b([A-Z_]+)=", in_help)}
    exported = ("HARNESS_", "MLFLOW_", "RAY_", "CLUSTER_", "PRECISION")  # programs read these from the environment
    assert {name for name in documented if not name.startswith(exported)} == VARIABLES.keys()


@pytest.mark.parametrize("variable", VARIABLES)
def test_no_target_ignores_a_variable(variable: str) -> None:
    value, expected = VARIABLES[variable]
    accepted = []
    for target in TARGETS:
        required = ["SAMPLE=other.parquet"] if target == "bench-loader" else []
        ended = dry_run(target, *required, f"{variable}={value}")
        if ended.returncode:
            (refusal,) = ended.stderr.splitlines()
            assert mentions(refusal, variable, target)
            continue
        accepted.append(target)
        words = shlex.split(ended.stdout)
        assert mentions(re.sub(r"(--[a-z-]+)=", r"\1 ", " ".join(words)), expected), target
        if words[:2] == ["exec", ".venv/bin/harness"]:
            parse_arguments(words[2:])
    assert accepted


def test_a_single_table_is_reported_from_a_file() -> None:
    assert shlex.split(dry_run("report-table5b", "FROM=x.json").stdout)[2:] == ["report", "table5b", "--from", "x.json"]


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


def test_a_profile_is_passed_only_if_the_user_has_set_it() -> None:
    assert "--profile" not in dry_run("report", "TABLES=other").stdout
    assert "--profile laptop" in dry_run("report", "TABLES=other", "PROFILE=laptop").stdout
    assert "--profile" not in dry_run("report", "TABLES=other", PROFILE="cifar10").stdout, "it is only a default"


def test_a_variable_is_not_refused_if_it_is_exported_or_another_target_uses_it() -> None:
    assert dry_run("check", PROFILE="cifar10").returncode == 0
    assert dry_run("check", "table5b", "PROFILE=cifar10").returncode == 0
