"""Execute the commands that the pages show, with short trainings, and compare what they print.

In the pages that are followed, a block of `python` is a file whose first line names it, a block of `bash` is one
command, and a block of `text` is a part of that command's output, in which `...` stands for anything.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path

import pandas as pd
import pytest

from harness.cli import main, parse_arguments
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.data.readers import imagenette
from harness.data.readers.flowers import write_synthetic
from harness.study.study import Study
from tests.support import CHECKOUT, GOLDEN_FOLDER, copy_declarations
from tests.support.datasets import shrink_dataset
from tests.support.foreign_encoders import write_timm_folder
from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.tiers import soak_except
from tests.support.yaml_files import edit_yaml
from tools.site.catalogue import compose_catalogue

DOCS = CHECKOUT / "docs"
BLOCK = re.compile(r"^```(\w*)\n(.+?)^```$", re.MULTILINE | re.DOTALL)
SHORT_RESNET18 = ["epochs=1", "image_size=32", "batch_size=64", "precision=float32"]
SHORT_RESNET18 += ["projector=[16,8]", "model.predictor=[16,8]", "evaluate.epochs=1", "evaluate.batch_size=64"]
SHORT_RESNET18 += ["evaluate.precision=float32"]


def split_command(command: str) -> list[str]:
    return shlex.split(command.replace("\\\n", " "), comments=True)


def mask_results(line: str) -> str:
    """Return a line without what depends on the length of a training or on the machine."""
    line = re.sub(r"\b[0-9a-f]{16}\b|-?\d+(?:[.,:]\d+)*", "N", line)
    line = re.sub(r"\|[ *]+N[^|]*", "| N ", line)  # bold type and marks in a table
    return re.sub(r"[ -]+", " ", line).strip()


def is_printed(line: str, printed: str) -> bool:
    """Return whether a command has printed a line of a page, whatever its numbers are."""
    pattern = ".*".join(re.escape(part.strip()) for part in mask_results(line).split("..."))
    return any(re.match(pattern, mask_results(other)) for other in printed.splitlines())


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


@pytest.mark.timeout(900)
@pytest.mark.usefixtures("clone", "without_ray")
@pytest.mark.parametrize("page", ["quickstart.md", "encoders.md"])
def test_a_page_can_be_followed(page: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Follow a page up to its first command at the paper's scale, which needs datasets."""
    printed = ""
    for language, block in BLOCK.findall((DOCS / page).read_text()):
        if "--profile imagenet" in block:
            break
        if language == "python":
            Path(block.splitlines()[0].removeprefix("# ")).write_text(block)
        elif language == "bash":
            assert main(split_command(block)[1:]) == 0
            printed = capsys.readouterr().out
        else:
            for line in block.splitlines():
                assert is_printed(line, printed), printed
    assert printed


@pytest.mark.timeout(900)
@pytest.mark.usefixtures("clone", "without_ray", "without_mlflow")
def test_the_walkthrough_can_be_followed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Generated images take the place of the birds and of Imagenette, on which a ResNet-18 takes only a few steps."""
    for number in range(160):
        write_file(Path(f"birds/class{number % 2}/{number}.jpg"), encode_jpeg(generate_picture(number % 2, number)))
    blocks = defaultdict[str, list[str]](list)
    for language, block in BLOCK.findall((DOCS / "walkthrough.md").read_text()):
        blocks[language] += block.splitlines() if language == "bash" else [block]
    (method, loading), (latex,) = blocks["python"], blocks["latex"]
    pilot, report, prepare, plan, export = (split_command(command)[1:] for command in blocks["bash"])
    Path("uniform_byol.py").write_text(method)
    assert main([word.replace("epochs=8", "epochs=2") for word in pilot]) == 0
    assert main(report) == 0
    assert main(plan) == 0  # test_estimates.py compares its time with the page

    imagenette.write_synthetic(Path("raw"), shrink_dataset(monkeypatch, "imagenette"))
    assert main([*prepare[:-1], "--source", "raw"]) == 0
    sweep = plan[: plan.index("--dry-run")]
    sweep[sweep.index("--seeds") + 1] = "1"
    slurm = FakeSlurm(Path("slurm").resolve())
    with monkeypatch.context() as cluster:
        cluster.setenv("PATH", f"{slurm.folder}:{os.environ['PATH']}")
        assert main([*sweep, *SHORT_RESNET18, "--submit", "--gpus", "1", "--time", "1:00:00"]) == 0
        assert (slurm.folder / "queued").exists()
    (slurm.folder / "queued").unlink()
    assert main(["run", "big", "--cell", "uniform_byol*"]) == 0
    assert main(export) == 0
    exec(loading, {})

    folder = Path(".harness/experiments/mine")
    files = [(folder / f"{name}.tex").read_text() for name in re.findall(r"\\input\{(.+?)\}", latex)]
    (number,) = re.findall(r"\\harnessnumber((?:\{[^}]+\}){3})", latex)
    (label,) = re.findall(r"\\ref(\{.+?\})", latex)
    assert mentions("".join(files), number, label, "Ours", "Pretraining on birds.")


@pytest.mark.soak
@pytest.mark.usefixtures("clone", "without_ray", "without_mlflow")
def test_the_guide_puts_deepminds_checkpoint_beside_the_papers_flowers_result(monkeypatch: pytest.MonkeyPatch) -> None:
    """A tiny network in DeepMind's format and generated images take the place of the two downloads."""
    blocks = BLOCK.findall((DOCS / "encoders.md").read_text())
    (block,) = (block for _, block in blocks if "flowers" in block and "curl" in block)
    download, prepare, run = map(split_command, block.splitlines())
    shutil.copy(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl", Path(download[-1]).name)
    write_synthetic(Path("downloads"), shrink_dataset(monkeypatch, "flowers"))
    prepare.remove("--download")
    assert main([*prepare[1:], "--source", "downloads"]) == 0
    assert main([*run[1:], "--debug", "--name", "released"]) == 0
    details = Path(".harness/experiments/released/supporting/released.details.csv")
    numbers = pd.read_csv(details).set_index("cell")
    assert list(numbers["ours"].dropna().index) == ["linear_custom.pretrain_res50x1_flowers"]
    assert mentions((DOCS / "encoders.md").read_text(), numbers["paper"]["linear_byol_flowers"])


def test_all_commands_have_only_options_that_exist() -> None:
    commands = []
    for page in (CHECKOUT / "README.md", *DOCS.rglob("*.md")):
        for _, block in BLOCK.findall(page.read_text()):
            commands += re.findall(r"^harness (.+)", block.replace("\\\n", " "), re.MULTILINE)
    assert commands
    for command in commands:
        parse_arguments(split_command(command))


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet100", "imagenet"], "laptop"))
def test_the_sweeps_beside_the_papers_tables_can_be_planned(profile: str) -> None:
    commands = re.findall(r"\| `harness sweep (.+)` \|", (DOCS / "sweeps.md").read_text())
    assert len(commands) >= 6
    for command in commands:
        assert main(["plan", *split_command(command), "--profile", profile]) == 0, command


@pytest.mark.usefixtures("outside_checkout")
def test_the_translated_solo_learn_config_has_the_run_key_of_the_example() -> None:
    """The page translates solo-learn's current config, and lists the overrides for the example's older commit."""
    page = (DOCS / "coming-from.md").read_text()
    Path("solo_byol.yaml").write_text(page.partition("# solo_byol.yaml\n")[2].partition("```")[0])
    overrides = {name: json.loads(value) for name, value in re.findall(r"--set '?(\w+)=([^\s']+)", page)}

    def run_key(recipe: Path, changes: dict[str, object]) -> str:
        (run,) = Study(recipe, profile="imagenet", seeds=1, evaluate="none", set=changes).plan().todo
        return run.key

    example = CHECKOUT / "examples" / "solo_learn" / "byol.yaml"
    current = {"lr": 1.0, "weight_decay": 1e-5, "std": [0.2470, 0.2435, 0.2616]}
    assert run_key(Path("solo_byol.yaml"), overrides) == run_key(example, {})
    assert run_key(Path("solo_byol.yaml"), {}) == run_key(example, current)


def test_every_page_that_messages_and_comments_name_exists() -> None:
    command = ["git", "grep", "-I", "-h", "--only-matching", "--perl-regexp", r"(?<![\w/.])docs/[\w/-]+\.md"]
    command += ["--", ":!tests/tools"]  # the tests of the site's tools invent pages
    pages = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=True).stdout.split()
    assert not [page for page in pages if not (CHECKOUT / page).is_file()]


@pytest.mark.usefixtures("real_laptop_profile")
def test_the_catalogue_is_up_to_date() -> None:
    assert (DOCS / "catalogue.md").read_text() == compose_catalogue(), "run `make docs`"


def test_the_shown_profile_reads_smaller_images(own_checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    blocks = BLOCK.findall((DOCS / "profiles.md").read_text())
    (profile,) = (block for language, block in blocks if language == "yaml" and "imagenet-400px" in block)
    (own_checkout / "experiments" / "profiles" / "imagenet-400px.yaml").write_text(profile)
    assert main(["plan", "5b", "--profile", "imagenet-400px", "--seeds", "1"]) == 0
    assert "harness prepare imagenet-400px --source" in capsys.readouterr().err
