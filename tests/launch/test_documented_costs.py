"""Check the costs that the guides state against `harness plan`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from harness.cli import main
from tests.support.checkout import CHECKOUT

IMAGENET_GUIDE = (CHECKOUT / "docs" / "imagenet.md").read_text(encoding="utf-8")

pytestmark = pytest.mark.usefixtures("own_checkout")


def test_the_plan_prints_the_lines_in_the_guide(capsys: pytest.CaptureFixture[str]) -> None:
    command, *shown = IMAGENET_GUIDE.partition("$ harness ")[2].partition("```")[0].splitlines()
    assert main(command.split()) == 0
    printed = [line.rstrip() for line in capsys.readouterr().out.splitlines()]
    assert shown
    assert [line for line in printed if line in shown] == shown


@pytest.mark.slow
def test_the_cheaper_routes_cost_what_the_guide_states(capsys: pytest.CaptureFixture[str]) -> None:
    routes = re.findall(r"^harness (plan .+?) +# ([\d,]+ to [\d,]+) hours$", IMAGENET_GUIDE, re.MULTILINE)
    assert len(routes) == 2
    for command, hours in routes:
        assert main(command.split()) == 0
        assert f"{hours} hours on one H100" in capsys.readouterr().out


def test_the_machines_on_ec2_take_as_long_as_the_guide_states(capsys: pytest.CaptureFixture[str]) -> None:
    guide = (CHECKOUT / "docs" / "cloud.md").read_text(encoding="utf-8")
    ((hours, command),) = re.findall(r"(\d+ to \d+ hours)\*\* \(`harness (plan .+?)`\)", guide)
    assert main(command.split()) == 0
    assert f"x L4: {hours}" in capsys.readouterr().out


def test_the_profile_in_the_guide_reads_smaller_images(own_checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    profile = IMAGENET_GUIDE.partition("```yaml\n")[2].partition("```")[0]
    (own_checkout / "experiments" / "profiles" / "imagenet-400px.yaml").write_text(profile)
    assert main(["plan", "5b", "--profile", "imagenet-400px", "--seeds", "1"]) == 0
    assert "harness prepare imagenet-400px --source" in capsys.readouterr().err
