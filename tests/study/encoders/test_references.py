"""Test how runs and encoders are named: by a key, a cell, a file, a folder or a model of the hub."""

import importlib
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import huggingface_hub
import pytest
import torch
from huggingface_hub import errors
from safetensors.torch import load_file
from torchvision.transforms.functional import normalize

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.encoders import read_description
from harness.config.find_files import experiment_file_names
from harness.core.errors import ConfigError
from harness.execution.encoders import load_encoder
from harness.models.resnet import ResNet
from harness.planning.site import read_site
from harness.study.encoders.addresses import resolve_cell, resolve_run_key, suggest_missing_run
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import parse_address, parse_reference
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.checkpoint import save_encoder
from tests.support.foreign_encoders import IMAGENET, write_timm_folder
from tests.support.messages import mentions, raises_naming
from tests.support.sweeps import declare
from tests.support.tiers import soak_except


def test_a_run_is_named_by_its_key_or_by_its_cell_and_seed(
    runs: RunsFolder, write_record: Callable[..., Record]
) -> None:
    cell_seeds = expand_table("5b", "laptop", cell_id="byol").cell_seeds
    keys = [write_record(cell_seed.encoder, "done").key for cell_seed in cell_seeds]
    assert (
        resolve_run_key(parse_address("table5b:byol"), "laptop", runs)
        == resolve_run_key(parse_address("5b:byol:0"), "laptop", runs)
        == keys[0]
    )
    assert [resolve_run_key(parse_address(f"5b:byol:{seed}"), "laptop", runs) for seed in range(3)] == keys
    for seed in (4, 10**9):
        assert [
            cell_seed.seed for cell_seed in resolve_cell(parse_address(f"5b:byol:{seed}"), "laptop").cell_seeds
        ] == [seed], "seeds beyond the declared ones must be found"
    for key in keys:
        assert (
            resolve_run_key(parse_address(key), "laptop", runs)
            == resolve_run_key(parse_address(key[:8]), "laptop", runs)
            == key
        )


@pytest.mark.parametrize(
    ("address", "names"),
    [
        ("5b:", ["'5b:'", "table5b:byol"]),
        ("5b:byol:first", ["5b:byol:first", "table5b:byol:1"]),
        ("4a:byol_detection:1", ["4a:byol_detection:1", 0]),
        ("", [2]),  # the beginning of two keys
        ("xyz", ["xyz", "harness status"]),
    ],
)
def test_an_address_without_a_single_run_is_refused(
    runs: RunsFolder, write_record: Callable[..., Record], address: str, names: list[object]
) -> None:
    for cell_seed in expand_table("5b", "laptop", seeds=2, cell_id="byol").cell_seeds:
        write_record(cell_seed.encoder, "done")
    with raises_naming(ConfigError, *names):
        resolve_run_key(parse_address(address), "laptop", runs)


def test_the_advice_counts_from_the_first_seed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the command for seed 101 of a sweep that begins at 100 trains two seeds, and not 102."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    declare(["sweep", "byol_r50_300ep", "--first-seed", "100", "--name", "mine"])
    assert "--seeds 2 " in suggest_missing_run(parse_address("mine:byol_r50_300ep:101"), "laptop")
    assert "--seeds 2 " in suggest_missing_run(parse_address("5b:byol:1"), "laptop")


@pytest.fixture(autouse=True)
def in_a_checkout(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a checkout of the test's own."""
    monkeypatch.chdir(own_checkout)


def hub_error(kind: Any, status: int) -> Exception:
    error: Any = kind.__new__(kind)
    error.response = SimpleNamespace(status_code=status)
    return error


@pytest.fixture
def fetched(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Replace the hub by the folder `hub`, and return the list of the files that are fetched."""
    files = []

    def download(name: str, file: str, local_dir: Path) -> None:
        if name == "some/gated":
            raise hub_error(errors.GatedRepoError, 403)
        if not Path("hub", name).is_dir():
            raise hub_error(errors.RepositoryNotFoundError, 401)
        if not Path("hub", name, file).is_file():
            raise hub_error(errors.RemoteEntryNotFoundError, 404)
        local_dir.mkdir(exist_ok=True)
        files.append(Path(shutil.copy(Path("hub", name, file), local_dir)).name)

    monkeypatch.setattr(huggingface_hub, "get_hf_file_metadata", lambda _url: None)
    monkeypatch.setattr(huggingface_hub, "hf_hub_download", download)
    return files


def test_a_model_of_the_hub_is_fetched_once(fetched: list[str], own_checkout: Path) -> None:
    """Check that the second use needs neither the hub nor torch, and that only the results directory has changed."""
    write_timm_folder(Path("hub/timm/tiny"), "vit")
    before = set(own_checkout.rglob("*"))
    first = resolve_encoder(parse_reference("timm/tiny"), "laptop")
    title = read_description(first.name).title
    assert (title, first.image_size, fetched) == ("timm/tiny", 32, ["config.json", "model.safetensors"])
    assert all(path.is_relative_to(read_site().home) for path in set(own_checkout.rglob("*")) - before)
    assert [path.parent.name for path in read_site().home.rglob("*.safetensors")] == [first.key]
    again = (
        "import sys; from harness.study.encoders.import_cache import resolve_encoder as r;"
        "from harness.study.encoders.references import HubModel;"
        "print(r(HubModel('timm/tiny'), 'laptop').key, *{'torch', 'huggingface_hub'} & set(sys.modules))"
    )
    assert subprocess.check_output([sys.executable, "-c", again], text=True).strip() == first.key
    shutil.rmtree(read_site().store.run_folder(first.key))
    assert (resolve_encoder(parse_reference("timm/tiny"), "laptop"), len(fetched)) == (first, 4)


@pytest.mark.parametrize(
    ("word", "named"),
    [
        ("some/gated", "https://huggingface.co/some/gated"),
        ("some/missing", "hf auth login"),
        ("some/code", "some/code"),
        ("some/text", "bert"),
        ("timm/resnet50.tv_in1", "timm/resnet50.tv_in1k"),
        ("resnet50.tv_in1k", "timm/resnet50.tv_in1k"),
        ("weights/last.pt", "weights/last.pth"),
        ("5b:byol", "harness run"),
    ],
)
def test_a_reference_to_nothing_gives_one_sentence_and_fetches_no_weights(
    word: str, named: str, fetched: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    configs = {
        "code": '{"model_type": "vit", "image_size": 32, "auto_map": {}}',  # only auto_map stands against this one
        "text": '{"model_type": "bert", "vocab_size": 9}',
    }
    files = {
        f"hub/some/{name}/{file}": text
        for name, text in configs.items()
        for file in ("config.json", "model.safetensors")
    }
    for name, text in {**files, "weights/last.pth": ""}.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    assert main(["evaluate", word]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, word, named)
    assert ("https://" in line) == (word == "some/gated")
    assert set(fetched) <= {"config.json"}
    assert not any(path.is_file() for path in read_site().home.rglob("*"))


def test_no_network_is_reported_at_once(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """Check with the hub's own client, which would try for 25 seconds, and an address at which nothing listens."""
    address = "http://127.0.0.1:1/{repo_id}/resolve/{revision}/{filename}"
    monkeypatch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", address)
    waits: list[float] = []
    monkeypatch.setattr("huggingface_hub.utils._http.time", SimpleNamespace(sleep=waits.append))
    assert main(["evaluate", "some/model"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "some/model", "Connection refused")
    assert not waits
    assert not any(path.is_file() for path in read_site().home.rglob("*"))


@pytest.mark.soak
def test_two_files_with_one_name_get_a_row_each() -> None:
    """Check that rows are named as the user has named the files, or by a label."""
    files = [f"{folder}/model.safetensors" for folder in "abc"]
    for seed, file in enumerate(files):
        write_timm_folder(Path(file).parent, "resnet", seed)
    declare(["evaluate", *files, "--label", f"{files[2]}=Mine", "--name", "three"])
    table_spec = expand_table("three", "laptop")
    assert [cell.labels.custom for cell in table_spec.cells] == [*files[:2], "Mine"]
    assert len({cell_seed.encoder_key for cell_seed in table_spec.cell_seeds}) == 3
    assert resolve_encoder(parse_reference(files[0]), "laptop").image_size == 32, (
        "the configuration beside the file was not read"
    )


def test_a_changed_file_never_silently_means_the_old_weights(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a path means what is there now, and that a name of `--as` keeps its weights with a warning."""
    write_timm_folder(Path("model"), "resnet")
    assert main(["import", "model", "--as", "mine"]) == 0
    old = resolve_encoder(parse_reference("model"), "laptop")
    capsys.readouterr()
    assert resolve_encoder(parse_reference("mine"), "laptop").key == old.key
    assert not capsys.readouterr().err
    write_timm_folder(Path("model"), "resnet", seed=1)
    new = resolve_encoder(parse_reference("model"), "laptop")
    assert (new.key != old.key, new.name != old.name) == (True, True)
    assert resolve_encoder(parse_reference("mine"), "laptop").key == old.key
    assert mentions(capsys.readouterr().err, "model", "imported/mine")


def test_a_plain_name_belongs_to_the_first_encoder_for_good(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that neither new files nor `--as` change what a saved sweep means, and that the name hides no folder."""
    write_timm_folder(Path("model"), "resnet")
    old = resolve_encoder(parse_reference("model"), "laptop")
    declare(["evaluate", "model", "--name", "saved"])
    write_timm_folder(Path("model"), "resnet", seed=1)
    new = resolve_encoder(parse_reference("model"), "laptop")
    assert (old.name, new.name[:6], new.key != old.key) == ("model", "model@", True)
    capsys.readouterr()
    assert main(["import", "model", "--as", "model"]) == 2
    assert mentions(capsys.readouterr().err, "--as model")
    declare(["sweep", "saved"])
    assert [cell_seed.encoder_key for cell_seed in expand_table("saved", "laptop").cell_seeds] == [old.key]


def test_the_file_of_a_sweep_and_export_take_words() -> None:
    """Check a path that is relative to the sweep's file, with its label, and the export of the same folder."""
    model = write_timm_folder(Path("study/model"), "resnet")
    Path("study/experiment.yaml").write_text("name: study\nencoders: [model]\nlabels: {model: Tiny}\n")
    declare(["sweep", "study/experiment.yaml"])
    (cell_seed,) = expand_table("study", "laptop").cell_seeds
    assert cell_seed.encoder_key == resolve_encoder(parse_reference("study/model"), "laptop").key
    assert expand_table("study", "laptop").find_cell(cell_seed.cell_id).labels.custom == "Tiny"
    assert resolve_encoder(parse_reference("study:" + cell_seed.cell_id), "laptop").key == cell_seed.encoder_key
    assert main(["export", "study/model", "--out", "out.safetensors"]) == 0
    assert torch.equal(load_file("out.safetensors")["conv1.weight"], model.state_dict()["conv1.weight"])


@pytest.mark.parametrize("norm", soak_except(["batch", "group"], "group"))
def test_a_cell_and_a_sweep_of_ours_can_be_imported(norm: str) -> None:
    """Check that the copy has the weights and the image size of the pretraining."""
    declare(["sweep", "byol_r50_300ep", "--set", f"model.norm={norm}", "--set", "data.image_size=24", "--name", "own"])
    cell_seed = expand_table("own", "laptop").cell_seeds[0]
    runs = read_site().store
    trained = ResNet(*cell_seed.encoder.architecture).eval()
    save_encoder(runs.attempt_folder(write_spec(runs, cell_seed.encoder)) / "encoder.safetensors", trained)
    assert main(["import", "own", "--as", "whole"]) == main(["import", f"own:{cell_seed.cell_id}", "--as", "cell"]) == 0
    named = resolve_encoder(parse_reference("whole"), "laptop")
    assert (named.key, named.image_size) == (resolve_encoder(parse_reference("cell"), "laptop").key, 24)
    assert named.name in experiment_file_names("imported")
    images = torch.randn(2, 3, 24, 24)
    assert torch.equal(load_encoder(runs, named.key).eval()(images), trained(images))


@pytest.mark.soak
def test_real_weights() -> None:
    """Check that two libraries' copies of one ResNet-50 are one encoder, and DINOv2 against its own loader."""
    keys = {
        resolve_encoder(parse_reference(word), "laptop").key
        for word in ("microsoft/resnet-50", "timm/resnet50.a1_in1k")
    }
    assert len(keys) == 1
    images = normalize(torch.rand(2, 3, 224, 224), **IMAGENET)
    theirs = importlib.import_module("transformers").AutoModel.from_pretrained("facebook/dinov2-small", cache_dir="hf")
    ours = load_encoder(
        read_site().store, resolve_encoder(parse_reference("facebook/dinov2-small"), "laptop").key
    ).eval()
    with torch.no_grad():
        torch.testing.assert_close(ours(images), theirs(images).pooler_output, rtol=0, atol=1e-4)
