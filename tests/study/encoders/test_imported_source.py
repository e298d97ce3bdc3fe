"""Test that the source which a method or an encoder imports is a part of it."""

import shutil
import sys
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError, MethodRefusedError
from harness.evaluation.logistic.spec import RegularisationRange
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.method_check import check_method
from harness.execution.run import execute_run
from harness.methods.catalogue import build_method
from harness.planning.site import read_site
from harness.specs.datasets import dataset_facts
from harness.specs.method_file import METHOD_COPY_NAME
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import parse_reference
from harness.study.sharing.packing import pack_definitions
from harness.study.study import Study
from harness.tracking.records import FEATURES_FOLDER, RunsFolder, write_spec
from harness.tracking.results import Results
from harness.tracking.results_file import write_results_file
from harness.training.loop import Stopped
from tests.support.messages import raises_naming
from tests.support.runs.custom_methods import GLOBAL_QUEUE, custom_method_spec
from tests.support.runs.logistic_evaluations import logistic_spec
from tests.support.sweeps import declare

MINE = Path("own/mine.py")
NET = Path("own/net.py")
VALUES = Path("editable/mylab/deep/values.py")
METHOD = """from harness.methods import method
@method(predictor=False, target="online")
def mine(batch):
    {}
    return batch.projections[0].sum() * {}
"""
ENCODER = """import torch
import mylab
IMAGE_SIZE = 8
class Net(torch.nn.Conv2d):
    def forward(self, x):
        return super().forward(x).mean((2, 3)) * mylab.FACTOR
def build_encoder():
    return Net(3, 4, 1)
"""


@pytest.fixture(autouse=True)
def _files(outside_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write a method that reaches an editable package through a module beside it, and an encoder that imports it."""
    for path, text in {
        MINE: METHOD.format("from utils import factor", "factor()"),
        NET: ENCODER,
        Path("own/utils.py"): "import numpy, mylab.deep.values\ndef factor():\n    return mylab.FACTOR\n",
        Path("editable/mylab/__init__.py"): "from .deep.values import FACTOR\n",
        VALUES: "FACTOR = 2\n",
    }.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.syspath_prepend(Path("editable").resolve())


def delete_sources() -> None:
    shutil.rmtree("own")
    shutil.rmtree("editable")


def test_one_process_executes_two_versions_of_a_method() -> None:
    runs = read_site().store
    specs = [custom_method_spec(MINE)]
    VALUES.write_text("FACTOR = 3\n")
    specs.append(custom_method_spec(MINE))
    delete_sources()
    methods = [build_method(spec, 0, runs.run_folder(write_spec(runs, spec)) / METHOD_COPY_NAME) for spec in specs]
    assert [one.terms(SimpleNamespace(projections=torch.ones(2, 1))).item() for one in methods] == [2, 3]
    assert not {"mylab", "utils"} & sys.modules.keys()


def test_a_mended_module_gives_a_new_encoder() -> None:
    old = resolve_encoder(parse_reference(str(NET)), "laptop").key
    VALUES.write_text("FACTOR = 4\n")
    new = resolve_encoder(parse_reference(str(NET)), "laptop").key
    assert old != new
    delete_sources()
    before, after = (load_encoder(read_site().store, key)(torch.ones(1, 3, 8, 8)) for key in (old, new))
    assert torch.equal(2 * before, after)


def test_keys_follow_only_from_the_text_of_what_is_imported() -> None:
    VALUES.write_text("raise SystemExit\n")
    before = custom_method_spec(MINE)
    VALUES.with_name("unused.py").touch()
    Path("editable/mylab").rename("own/mylab")
    assert custom_method_spec(Path("own").rename("moved") / MINE.name) == before


def test_installed_packages_are_not_copied() -> None:
    """Check that neither a folder of data nor the file itself hides a package, and that nothing hides torch."""
    Path("own/yaml").mkdir()
    Path("own/torch.py").touch()
    (path := Path("own/numpy.py")).write_text(METHOD.format("import numpy, yaml, torch, harness.training.step", 1))
    assert custom_method_spec(path).objective.method.sha256 == hash_code(path.read_bytes())


@pytest.mark.parametrize("module", ["utils", "later"])
def test_saved_and_exported_experiments_keep_their_keys(module: str) -> None:
    """Check that it matters neither whether source is gone, nor whether a package has become editable."""
    MINE.write_text(METHOD.format(f"import {module}", 1))
    sha256 = custom_method_spec(MINE).objective.method.sha256
    declare(["sweep", "--method", str(MINE), "--name", "saved"])
    delete_sources()
    Path("editable").mkdir()
    Path("editable/later.py").touch()
    saved = expand_table("saved", "laptop")
    assert {one.pretraining.objective.method.sha256 for one in saved.cell_seeds if one.pretraining} == {sha256}
    results = Results(read_site().store)
    write_results_file(Path("results.json"), results, (), "c", pack_definitions([saved.name]))
    assert {run.key for run in Study("saved", source=Path("results.json")).plan().todo} == set(saved.runs())


@pytest.mark.parametrize(
    ("line", "module"),
    [
        ("mylab = __import__('mylab')", "mylab"),
        ("import sys; sys.path.append('editable/mylab/deep')\ndef f(): import values", "values"),
    ],
)
def test_source_that_cannot_be_found_by_reading_is_refused(line: str, module: str) -> None:
    NET.write_text(ENCODER.replace("import mylab", line))
    with raises_naming(ConfigError, "net.py", module, "--editable"):
        resolve_encoder(parse_reference(str(NET)), "laptop")


def test_a_compiled_module_is_refused() -> None:
    VALUES.rename(VALUES.with_suffix(".so"))
    with raises_naming(ConfigError, "values.so", "--editable"):
        custom_method_spec(MINE)


def test_an_error_names_the_module() -> None:
    VALUES.write_text("\n1 / 0\n")
    with raises_naming(ConfigError, "mine.py", 4, "mylab/deep/values.py:2", "ZeroDivisionError"):
        check_method(custom_method_spec(MINE), MINE, read_site().store)


def test_state_in_a_module_is_named() -> None:
    MINE.write_text(GLOBAL_QUEUE.replace("QUEUE = []", "import utils").replace("QUEUE", "utils.QUEUE"))
    Path("own/utils.py").write_text("QUEUE = []\n")
    with raises_naming(MethodRefusedError, "QUEUE", "utils.py"):
        check_method(custom_method_spec(MINE), MINE, read_site().store)


def test_a_run_records_every_version_of_its_packages(
    runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    MINE.write_text(METHOD.format("import utils", 0.001))
    key = write_spec(runs, custom_method_spec(MINE))
    for expected in ([version("numpy")], [version("numpy"), "99"]):
        with pytest.raises(Stopped):
            execute_run(key, run_context, stop_requested=lambda: True)
        assert runs.read(key).environment["packages"] == [f"numpy=={one}" for one in expected]
        monkeypatch.setattr("harness.execution.active_run.find_versions", lambda _: {"numpy": "99"})


def test_features_of_other_versions_are_computed_again(
    run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = read_site().store
    encoder = resolve_encoder(parse_reference(str(NET)), "laptop").key
    files = set()
    for count, expected in ((2, version("torch")), (3, "99")):
        spec = logistic_spec(
            "digits", dataset_facts("digits"), encoder, RegularisationRange(count=count, low=1.0, high=9.0)
        )
        record = execute_run(write_spec(runs, spec), replace(run_context, runs=str(runs.path)))
        assert record.environment["packages"] == [f"torch=={expected}"]
        files |= {file.stat().st_ino for file in (runs.attempt_folder(encoder) / FEATURES_FOLDER).glob("*-train-*")}
        monkeypatch.setattr("harness.execution.active_run.find_versions", lambda _: {"torch": "99"})
    assert len(files) == 2
