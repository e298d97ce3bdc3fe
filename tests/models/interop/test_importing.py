"""Check the import of other projects' encoders as finished runs."""

import hashlib
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
import torchvision
from safetensors.torch import save_file

from harness.config.expansion.expand import expand_table
from harness.config.find_files import read_experiment_file
from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import execute_run
from harness.launch.driver import check_imported_encoders
from harness.models.resnet import ResNet
from harness.planning.cost import MachineSpeeds
from harness.planning.machines import find_machine
from harness.planning.plan import make_plan
from harness.planning.site import Site
from harness.reporting.build_table import build_table
from harness.reporting.layouts.table_layout import TableLayout
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.encoders.importing import import_encoder
from harness.tracking.cleanup import find_garbage
from harness.tracking.records import RunsFolder, read_spec, write_spec
from tests.support import GOLDEN_FOLDER, copy_declarations
from tests.support.changed_tables import change_cells
from tests.support.memory_store import MemoryStore
from tests.support.messages import mentions, raises_naming
from tests.support.table_notes import note_lines

pytestmark = pytest.mark.slow
GOLDEN = GOLDEN_FOLDER / "checkpoints"
Tiny = tuple[PretrainSpec, LinearSpec]


def silent(_: str) -> None:
    """Accept a message without printing it."""


def test_an_import_is_recorded_as_a_finished_run(
    runs: RunsFolder, import_file: Callable[..., tuple[str, list[str]]]
) -> None:
    file = GOLDEN / "byol_small_checkpoint.pkl"
    key, said = import_file(file)
    record = runs.read(key)
    spec = read_spec(runs, key)
    assert isinstance(spec, ImportedEncoderSpec)
    assert run_key(spec) == key
    assert (spec.encoder, spec.padding) == ("bottleneck-64-2x4-2x8-2x16-2x32", "same")
    assert record is not None
    assert (record.state, record.kind, record.ended_unix_s is not None) == ("done", "imported", True)
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    assert record.environment == {"imported": {"file": file.name, "origin": "haiku", "sha256": sha256}}
    assert key in said[0]
    truth = np.load(GOLDEN / "byol_small_checkpoint_io.npz")
    with torch.no_grad():
        got = load_encoder(runs, key).eval()(torch.from_numpy(truth["inputs_nhwc"]).permute(0, 3, 1, 2))
    torch.testing.assert_close(got, torch.from_numpy(truth["embedding"]), rtol=1e-4, atol=1e-4)


def test_an_import_without_a_checkout(site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that outside a checkout, an encoder is described in the working folder, where tables then find it."""
    monkeypatch.delenv("HARNESS_ROOT")
    import_encoder(GOLDEN / "byol_small_checkpoint.pkl", "theirs", site.store, "unknown", silent)
    assert read_experiment_file("imported", "theirs").path == tmp_path / "experiments" / "imported" / "theirs.yaml"


def test_the_key_depends_on_the_tensors_only(import_file: Callable[..., tuple[str, list[str]]], tmp_path: Path) -> None:
    """Check that equal weights from different files give the same run, and that one changed weight gives another."""
    state = torchvision.models.resnet18().state_dict()
    torch.save(state, tmp_path / "a.pth")
    save_file({k: v for k, v in state.items() if not k.startswith("fc.")}, tmp_path / "b.safetensors")
    first, _ = import_file(tmp_path / "a.pth")
    assert import_file(tmp_path / "b.safetensors", "same_weights")[0] == first
    state["layer4.1.conv2.weight"][0, 0, 0, 0] += 1
    torch.save(state, tmp_path / "a.pth")
    with raises_naming(ConfigError, "theirs.yaml"):
        import_file(tmp_path / "a.pth")
    assert import_file(tmp_path / "a.pth", "other")[0] != first


def test_an_imported_encoder_is_evaluated_like_ours(
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    import_file: Callable[..., tuple[str, list[str]]],
    tmp_path: Path,
) -> None:
    """Check that an imported encoder gets the same evaluation results as the identical encoder of the harness."""
    torch.manual_seed(3)
    torch.save(ResNet("resnet_tiny").state_dict(), tmp_path / "ours.pth")
    key, _ = import_file(tmp_path / "ours.pth")
    same = write_spec(runs, UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=3))
    theirs, ours = (
        execute_run(write_spec(runs, replace(tiny_specs[1], subject=subject)), run_context) for subject in (key, same)
    )
    assert theirs.state == "done"
    assert theirs.results == ours.results


TABLE = """
table: theirs
question: What is an encoder from elsewhere worth?
recipe: byol_r50_300ep
seeds: [0, 1]
evaluate: linear_imagenet
cells:
  - {id: byol, set: {}}
  - {id: theirs, imported: theirs}
"""


def test_a_table_cell_names_an_import(
    runs: RunsFolder, data: Path, import_file: Callable[..., tuple[str, list[str]]], tmp_path: Path
) -> None:
    """Check that a table can evaluate an imported encoder, which is never trained and is named in its notes."""
    copy_declarations(tmp_path / "checkout")
    (tmp_path / "checkout" / "experiments" / "tables" / "tabletheirs.yaml").write_text(TABLE)
    torch.save(ResNet("resnet_tiny").state_dict(), tmp_path / "ours.pth")
    key, _ = import_file(tmp_path / "ours.pth")
    table_spec = expand_table("theirs", "laptop", cell_id="theirs")
    assert [(m.encoder_key, m.seed, m.evaluation.seed) for m in table_spec.cell_seeds] == [(key, 0, 0), (key, 1, 1)]
    assert list(table_spec.runs()) == [m.evaluation_key for m in table_spec.cell_seeds], (
        "the imported encoder must not be trained"
    )
    plan = make_plan([table_spec], runs, MachineSpeeds(find_machine("cpu", "here")))
    check_imported_encoders(plan, runs)
    assert list(find_garbage(runs, tmp_path / "ray")) == [], (
        "an imported encoder must not be deleted, because no run can replace it"
    )
    with raises_naming(ConfigError, "theirs", tmp_path / "another", "harness import"):
        check_imported_encoders(plan, RunsFolder(tmp_path / "another"))
    layout = TableLayout(
        table="theirs",
        paper_table="theirs",
        caption="",
        metrics=("linear_imagenet.top1",),
        columns={},
        rows=({"cell": "theirs"},),
        paper={},
        source="nobody",
    )
    table = build_table(layout, table_spec, MemoryStore())
    (note,) = set(note_lines(table)) - set(note_lines(change_cells(table, table.cells, is_imported=False)))
    assert mentions(note, "theirs")


def test_an_imported_cell_cannot_change_settings(import_file: Callable[..., object], tmp_path: Path) -> None:
    copy_declarations(tmp_path / "checkout")
    path = tmp_path / "checkout" / "experiments" / "tables" / "tabletheirs.yaml"
    path.write_text(TABLE)
    with raises_naming(ConfigError, "theirs"):
        expand_table("theirs", "laptop")
    import_file(GOLDEN / "byol_tiny_checkpoint.pkl")
    expand_table("theirs", "laptop")

    path.write_text(TABLE.replace("imported: theirs}", "imported: theirs, set: {model.width: 2}}"))
    with raises_naming(ConfigError, "tabletheirs.yaml:9"):
        expand_table("theirs", "laptop")


def test_files_that_cannot_be_imported(
    site: Site, import_file: Callable[..., tuple[str, list[str]]], tmp_path: Path
) -> None:
    torch.save({"conv1.weight": torch.zeros(64, 3, 7, 7)}, tmp_path / "other.pth")
    (tmp_path / "weights.h5").write_bytes(b"")
    for file, name, *named in (
        (GOLDEN / "byol_tiny_checkpoint.pkl", "../x", "--as ../x"),
        (tmp_path / "nowhere.pth", "x", "nowhere.pth", "No such file"),
        (tmp_path / "weights.h5", "x", "weights.h5", "torch.save", "b''"),
        (tmp_path, "x", tmp_path, "config.json"),
        (tmp_path / "other.pth", "x", "other.pth", "conv1.weight", "--architecture"),
    ):
        with raises_naming(ConfigError, *named):
            import_file(file, name)
    assert not site.store.path.exists()
    assert not Path("checkout/experiments/imported").exists()


def test_keys_do_not_depend_on_the_machine(import_file: Callable[..., tuple[str, list[str]]], runs: RunsFolder) -> None:
    key, _ = import_file(GOLDEN / "byol_tiny_checkpoint.pkl")
    spec = json.loads((runs.attempt_folder(key) / "spec.json").read_text())
    assert spec == {
        "kind": "imported",
        "encoder": "basic-64-1x8-1x8-1x8-1x8",
        "width": 1,
        "padding": "same",
        "tensors_sha256": "6c8dc4d952bf23257c012ddcb94af887de94d61279a02699e7bed38aa1f3d7ba",
    }
    assert key == "78d8a13045b8e0d0"
