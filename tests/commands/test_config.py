"""Test how settings are found: by `harness config settings`, and by the words that other projects use for them."""

from pathlib import Path

import pytest
import yaml

from harness.cli import main
from harness.config.find_files import experiment_file_names
from harness.specs.run_key import flatten_settings
from tests.support.messages import mentions

RECIPE = "byol_r50_300ep"
pytestmark = pytest.mark.usefixtures("own_checkout")


def list_values(capsys: pytest.CaptureFixture[str], *arguments: str) -> dict[str, list[str]]:
    """Return the two printed values of each setting, and check that a meaning follows each setting."""
    assert main(["config", "settings", *arguments]) == 0
    lines = [*capsys.readouterr().out.splitlines()[1:], ""]
    rows = {number: line.split("  ") for number, line in enumerate(lines) if line[:1].strip()}
    assert [row[0] for number, row in rows.items() if not lines[number + 1].startswith("    ")] == []
    printed = {}
    for name, *values in rows.values():
        printed[name] = [value.strip() for value in values if value]
    return printed


@pytest.mark.parametrize("evaluation", experiment_file_names("evaluations"))
def test_every_setting_has_a_meaning(evaluation: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert "evaluate.data.dataset" in list_values(capsys, RECIPE, "--evaluate", evaluation)


def test_settings_match_the_config_files(own_checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    values = list_values(capsys, RECIPE, "--profile", "laptop")
    recipe = dict(flatten_settings(yaml.safe_load((own_checkout / f"experiments/recipes/{RECIPE}.yaml").read_text())))
    for name in recipe.keys() - {"recipe_version", "data.views"}:
        paper = values[name][0]
        assert (float(paper) if isinstance(recipe[name], float) else yaml.safe_load(paper)) == recipe[name]
    assert values["data.dataset"] == ["imagenet", "digits"]
    containing = ["optimizer.clip_lr", "optimizer.predictor_lr_multiplier", "optimizer.projector_lr_multiplier"]
    assert list(list_values(capsys, RECIPE, "lr")) == ["optimizer.base_lr", "evaluate.learning_rates", *containing]
    assert main(["config", "settings", RECIPE, "nonsense"]) == 2


def test_a_file_that_names_a_setting_twice_is_refused(own_checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = own_checkout / "experiments" / "recipes" / f"{RECIPE}.yaml"
    path.write_text(f"{path.read_text()}lr: 1\n")
    assert main(["plan", "5b"]) == 2
    assert mentions(capsys.readouterr().err, path.name, "lr", "optimizer.base_lr")
