"""A mistake gets one sentence with file and line, and exit code 2, before any cost.

More mistakes meet the command line in test_cli.py and study/test_study.py, and `--submit` in commands/test_submit.py.
"""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.cli import main
from tests.support.messages import mentions
from tests.support.tiers import soak_except

GRID = "--grid objective.tau_base=0.9,0.99"
METHOD = """from harness.methods import method


@method(predictor=False, target="online")
def mine(batch):
    return (batch.projections[0] - secnod).square().mean()
"""


@pytest.fixture
def refuse(project: Path, capsys: pytest.CaptureFixture[str]) -> Callable[[str], str]:
    """Return a function that checks that a command is refused before it saves or runs anything; it returns the line."""

    def check(command: str) -> str:
        assert main(command.split()) == 2
        (line,) = capsys.readouterr().err.splitlines()
        assert not list(project.glob("home/runs/*"))
        assert not list(project.glob("home/experiments/*"))
        return line

    return check


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ("byol_r50_30ep", ["byol_r50_30ep", "byol_r50_300ep"]),
        ("byol_r50_300ep --grid objective.tau_bas=1", ["--grid", "objective.tau_bas", "objective.tau_base"]),
        ("byol_r50_300ep --grid objective.tau_base=2", ["--grid", "objective.tau_base"]),
        ("byol_r50_300ep --grid evaluate.data.flip_prob=0,50", ["--grid", "evaluate.data.flip_prob", "50.0"]),
        ("byol_r50_300ep --set optimizer.trust_coefficient=-1", ["--set", "optimizer.trust_coefficient", "-1.0"]),
        ("byol_r50_300ep --set evaluate.momentum=9", ["--set", "evaluate.momentum", "9.0"]),
        ("byol_r50_300ep --set model.residual_scale=.nan", ["--set", "model.residual_scale"]),
        ("byol_r50_300ep --set evaluate.batch_size=1000000", ["linear", "1000000"]),
        ("byol_r50_300ep --evaluate lineal", ["--evaluate", "lineal"]),
        ("byol_r50_300ep --data digit", ["--data", "digit", "digits"]),
        (f"byol_r50_300ep {GRID} --evaluate detection_voc", ["--evaluate", "detection.ap50"]),
        (f"byol_r50_300ep {GRID} {GRID}", ["--grid", "objective.tau_base"]),
        ("byol_r50_300ep --name byol_r50_300ep", ["--name", "byol_r50_300ep"]),
        ("byol_r50_300ep --data digits --data cifar10", ["--data"]),
        ("byol_r50_300ep --seeds 1 --seeds 3", ["--seeds"]),
        ("byol_r50_300ep --label untrained=A --label untrained=B", ["--label", "untrained"]),
        ("byol_r50_300ep --evaluate none --evaluate knn_imagenet", ["--evaluate"]),
        ("--seeds 1", ["sweep"]),
        ("none.yaml", ["none.yaml"]),
    ],
)
def test_a_wrong_option_is_named(options: str, named: list[str], refuse: Callable[[str], str]) -> None:
    assert mentions(refuse(f"sweep {options}"), *named)


def test_a_mistake_in_a_recipe_is_located_from_the_table_that_uses_it(refuse: Callable[[str], str]) -> None:
    recipe = Path("experiments/recipes/byol_r50_300ep.yaml")
    before, _, after = recipe.read_text().partition("trust_coefficient:")
    recipe.write_text(f"{before}turst:{after}")
    line = refuse("run table5b")
    assert f"{recipe.name}:{len(before.splitlines())}" in line
    assert "turst" in line


@pytest.mark.slow
def test_a_mistake_in_a_method_is_located_before_the_other_rows_run(refuse: Callable[[str], str]) -> None:
    Path("mine.py").write_text(METHOD)
    line = refuse("run --method byol --method mine.py")
    assert re.search(r"mine\.py\D+6\b", line)
    assert "secnod" in line


ADAMW_FILES = {
    "rated.yaml": "extends: byol_r50_300ep\noptimizer: {base_lr: 0.5}\n",
    "adamw.yaml": "extends: byol_r50_300ep\noptimizer: {name: adamw}\n",
    "later.yaml": "extends: rated.yaml\noptimizer: {name: adamw}\n",
    "cells.yaml": "recipe: byol_r50_300ep\ncells:\n  - {id: only, set: {optimizer.name: adamw}}\n",
    "mine.py": METHOD.replace("@method(", "@method(recipe={'optimizer.name': 'adamw'}, "),
}


@pytest.mark.slow
@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
@pytest.mark.parametrize(
    ("options", "place"),
    [
        ("byol_r50_300ep --set optimizer.name=adamw", "--set"),
        ("byol_r50_300ep --grid optimizer.name=lars,sgd", "--grid"),
        ("supervised_r50 --set data.split=train --set optimizer.name=adamw", "--set"),
        ("--method adamw.yaml", "adamw.yaml:2"),
        ("--method later.yaml", "later.yaml:2"),
        ("cells.yaml", "cells.yaml:3"),
        ("--method mine.py", "mine.py:4"),
    ],
)
def test_changing_the_optimizer_requires_a_learning_rate(
    options: str, place: str, profile: str, refuse: Callable[[str], str]
) -> None:
    for name, text in ADAMW_FILES.items():
        Path(name).write_text(text)
    line = refuse(f"sweep {options} --profile {profile}")
    assert f"{place}: optimizer.name" in line
    assert "optimizer.base_lr" in line
    assert main(f"plan {options} --grid optimizer.base_lr=0.001,0.01".split()) == 0
