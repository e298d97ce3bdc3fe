"""Put odd values in every place of valid YAML files, options and results files; none may cause a traceback.

test_damaged_files.py damages bytes, which rarely gets past the syntax. There is no randomness here: `make test-all`
tries a fixed sample of the combinations of place and value, and `make soak` tries more.
"""

import gzip
import json
import re
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from harness.cli import main
from harness.planning.site import read_site
from harness.tracking.results_file import _digest, _export_definition
from tests.support.tiers import soak_except
from tests.support.written_runs import TOP1, VALID_TOP1, write_run, write_sweep

Case = tuple[str, Callable[[], int]]  # a description, and a function that runs a command and returns its exit code

HOLE = "HOLE"
ODD_YAML = [
    *("!!bool x", "!!int ''", "!!float x", "!!timestamp x", "!!binary aGk=", "!!seq x", "!!set {a}", "<<"),
    *("2024-01-01", "2024-13-45", "9" * 15, "9" * 99, "9" * 5000, "1.0e+300", "1e300", "1.0e-320", ".nan", "-1", "0"),
    *("null", "true", "''", '"\\0"', '"\\ud800"', "x" * 300, "x" * 300 + ".yaml", "a.b", "none.py", "²"),
    *("{}", "[]", "[[]]", "[{}]", "[null]", "{1: 1}", "{a: {}}", "[" * 2000, "a]: [b"),
    *("log:1:1e999", "log:1e-320:1e300", "linear:-1e308:1e308", "int:0.2:0.8", "log:1:1e300:2"),
]
ODD_JSON = [None, True, -1, 10**30, 10**400, 1e308, "", "\0", "\ud800", [], {}, [[]], {"a": 1}, {"not_finite": "nan"}]
EVALUATED: dict[str, Any] = {
    "results": {TOP1: 50.0},
    "selection": {"metric": VALID_TOP1, "candidates": ["a"], "scores": [50.0], "chosen": "a"},
    "flags": {"grid_edge": True},
    "environment": {"device": "cpu", "world": 1, "gpu_share": 1.0, "packages": ["timm==1.0"]},
    "cost": {"worker_s": 1.0},
}
SWEEP = """
name: mine
recipe: recipe.yaml
methods: [simclr]
evaluate: [evaluation.yaml, knn]
seeds: [0]
data: digits
set: {epochs: 4, model.projector: [64, 16]}
grid: {lr: [0.1, 0.2]}
paired: {tau: [0.9]}
row_combinations: {recipe: [{tau: 0.8}]}
snapshot_every: 2
metrics: [pretrain.loss]
labels: {lr: Rate}
caption: Mine
baseline: simclr
best: {caption: Best}
"""
CELLS = """
extends: table5b
seeds: 1
cells: [{id: "a{beta}", grid: {beta: [0.0]}, set: {tau: 0.9}, evaluate: {epochs: 2}, recipe: byol, seeds: 1}]
published: {a0.0: 70.0}
source: A paper
legend: [A line]
"""
SEARCH = "{recipe: byol_r50_300ep, search: {over: {lr: 'log:0.1:1'}, trials: 2, seeds: 1, stop_early: false}}"
RECIPE = """
extends: byol_r50_300ep
recipe_version: 1
data: {dataset: digits, split: train, image_size: 16, views: views.yaml}
model: {encoder: resnet_tiny, width: 1, predictor: [64, 16]}
objective: {name: bootstrap, target: ema, tau_base: 0.99}
optimizer: {name: lars, base_lr: 0.3, weight_decay: 1.0e-6}
schedule: {epochs: 4, warmup_epochs: 1, batch_size: 64}
precision: float32
"""
EVALUATION = "{extends: linear_imagenet, evaluation: mine, learning_rates: [0.1], epochs: 2, data: {view: byol.first}}"
VIEWS = "{extends: byol, first: {crop_scale: [0.5, 1.0], blur_sigma: [0.1, 1.0]}}"
# For each file: its valid content, and a target that reads it.
FILES = {
    "sweep.yaml": (SWEEP, "sweep.yaml"),
    "cells.yaml": (CELLS, "cells.yaml --cell byol"),
    "search.yaml": (SEARCH, "search.yaml"),
    "recipe.yaml": (RECIPE, "recipe.yaml"),
    "evaluation.yaml": (EVALUATION, "byol --evaluate evaluation.yaml"),
    "views.yaml": (VIEWS, "recipe.yaml"),
}
OPTIONS = [
    *(f"--set={name}=" for name in ("epochs", "batch_size", "lr", "backbone", "augmentations", "model", "precision")),
    *(f"--set={name}=" for name in ("image_size", "projector", "dataset", "evaluate.epochs", "arguments.depth")),
    *("--grid=epochs=", "--grid=lr=0.1,", "--paired=lr=", "--over=lr=", "--over=epochs=2,"),
    *("--first-seed=", "--seeds=", "--snapshot-every=", "--name=", "--evaluate=", "--method=", "--data=", "--gpus="),
    *("--profile=", "--cell=", "--baseline=", "--label=lr=", ""),
]


def list_holes(data: Any, with_keys: bool) -> Iterator[Any]:
    """Yield copies of nested data, in each of which one value or key is replaced by HOLE."""
    yield HOLE
    if isinstance(data, list) and data:
        yield from ([first, *data[1:]] for first in list_holes(data[0], with_keys))
    if isinstance(data, dict):
        for key, value in data.items():
            yield from (data | {key: changed} for changed in list_holes(value, with_keys))
        if with_keys:
            yield data | {HOLE: 1}


def plan_with_file(name: str, text: str) -> int:
    valid, target = FILES[name]
    Path(name).write_text(text)
    try:
        return main(["plan", *target.split()])
    finally:
        Path(name).write_text(valid)


def list_file_cases() -> Iterator[Case]:
    for name, (valid, _) in FILES.items():
        Path(name).write_text(valid)
    for name, (valid, _) in FILES.items():
        assert plan_with_file(name, valid) == 0
        for template in list_holes(yaml.safe_load(valid), with_keys=True):
            for value in ODD_YAML:
                text = yaml.safe_dump(template, sort_keys=False).replace(HOLE, value)
                yield f"{name}:\n{text}", partial(plan_with_file, name, text)


def list_option_cases() -> Iterator[Case]:
    for option in OPTIONS:
        for value in ODD_YAML:
            yield option + value, partial(main, ["plan", "byol", option + value])


def report_from(document: Any, value: Any) -> int:
    """Report on a results file in which `value` replaces HOLE, and whose digests are correct."""
    document = json.loads(json.dumps(document).replace(f'"{HOLE}"', json.dumps(value)))
    with suppress(AttributeError, LookupError, TypeError):  # the place of the digests has been replaced
        for run in document["runs"].values():
            run["digest"] = _digest(run)
        definitions = document["definitions"]
        definitions["rates"] = _export_definition("rates", json.dumps(definitions["rates"]))
    Path("forged.json").write_text(json.dumps(document))
    return main(["report", "rates", "--from", "forged.json"])


def list_results_cases() -> Iterator[Case]:
    cell_seed, _ = write_sweep().cell_seeds
    write_run(read_site().store, cell_seed.evaluation, updates=(), **EVALUATED)
    assert main(["export", "results", "--out", "results.json.gz"]) == 0
    document = json.loads(gzip.decompress(Path("results.json.gz").read_bytes()))
    document["definitions"]["rates"] = json.loads(document["definitions"]["rates"]["text"])
    document["runs"] = {key: document["runs"][key] for key in cell_seed.keys}
    for run in document["runs"].values():  # most places would otherwise be settings, which reports hardly read
        run["record"]["spec"] = {"candidates": []}
    assert report_from(document, None) == 0
    for template in list_holes(document, with_keys=False):
        place = re.search(f'.{{0,80}}"{HOLE}"', json.dumps(template))
        for value in ODD_JSON:
            yield f"{place and place[0]} = {value!a}", partial(report_from, template, value)


# For each kind of input: its cases, and the share of them in the small sample.
KINDS = {"files": (list_file_cases, 0.05), "options": (list_option_cases, 0.1), "results": (list_results_cases, 0.01)}


@pytest.mark.parametrize("factor", soak_except([1, 20], 1))
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("without_mlflow", "drawn_figures")
def test_an_odd_value_is_used_or_refused_in_one_sentence(
    kind: str, factor: int, own_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(own_checkout)
    list_cases, share = KINDS[kind]
    codes = set()
    for number, (description, run) in enumerate(list_cases()):
        if zlib.crc32(str(number).encode()) / 2**32 >= factor * share:
            continue
        capsys.readouterr()
        try:
            codes.add(run())
        except Exception as error:
            error.add_note(description[:1000])
            raise
        assert all(line.startswith("harness: ") for line in capsys.readouterr().err.splitlines()), description
    assert codes == {0, 2}
