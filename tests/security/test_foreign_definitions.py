"""Check that an experiment in a results file can neither reach a file outside of itself nor have its code executed."""

import json
import re
import tempfile
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.experiment.definition import ENCODER_KEYS, CellEntry, Experiment
from harness.config.experiment.reading import saved_names
from harness.config.experiment.writing import format_yaml
from harness.config.find_files import EXPERIMENT_FILE, FILE_KEYS
from harness.config.settings.names import ENCODER_SYNONYMS
from harness.core.errors import ConfigError
from harness.reporting.formats.latex import render_latex
from harness.specs.datasets import assume_datasets, dataset_facts, find_dataset, original_facts
from harness.specs.method_file import read_method
from harness.specs.transform_file import read_transform
from harness.study.sharing.sources import open_results
from harness.study.sharing.unpacking import KEYS_THAT_NAME_FILES
from harness.study.study import Study
from harness.tracking.results_file import FORMAT_VERSION, _export_definition
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

COPIES = f"files/{'0' * 16}"
CLEARS = "\x1b[2J"
METHOD = """
from harness.methods import method

open("executed", "w").close()

@method(predictor=False, target="online")
def theirs(batch):
    first, second = batch.projections
    return (first - second).square().mean()
"""
CUSTOM_DATASET = asdict(dataset_facts("digits")) | {"split_id": "content-0"}


@pytest.fixture(autouse=True)
def folder(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the working folder, which has private files; definitions are unpacked two levels below it."""
    folder = own_checkout / "work"
    (folder / "tmp").mkdir(parents=True)
    (folder / "private.yaml").write_text("password: secret\n")
    (folder / "private.py").write_text(METHOD)
    monkeypatch.chdir(folder)
    monkeypatch.setattr(tempfile, "tempdir", str(folder / "tmp"))
    return folder


def define(keys: dict[str, Any], files: dict[str, str] | None = None, **parts: Any) -> str:
    """Return the definition of an experiment that is valid but for the given keys, further files and other parts."""
    declared = format_yaml({"name": "theirs", "recipe": "byol_r50_300ep", **keys}).encode().decode("latin-1")
    return json.dumps({"files": {EXPERIMENT_FILE: declared, **(files or {})}, "datasets": {}, **parts})


def describe_method(recipe: dict[str, Any]) -> dict[str, str]:
    """Return the file of a definition that describes the method theirs.py, with a recipe."""
    method = replace(read_method(Path("private.py")), recipe=recipe)
    return {f"{COPIES}/theirs.json": json.dumps(asdict(method))}


def write_results(definition: str, name: str = "theirs") -> Path:
    """Write a results file with one definition, whose digest is correct."""
    head = {"form": FORMAT_VERSION, "commit": "c", "versions": {}, "runs": {}}
    path = Path("results.json")
    path.write_text(json.dumps(head | {"definitions": {name: _export_definition(name, definition)}}))
    return path


def read_study(definition: str, name: str = "theirs") -> Study:
    return Study(name, source=write_results(definition, name))


def refuse_file(definition: str, file: str) -> None:
    """Check that a definition is refused for the name of a file, and not for a failure to read or write that file."""
    with raises_naming(ConfigError, "theirs", file) as raised:
        read_study(definition)
    assert type(raised.value.__context__) is ValueError


def test_a_method_is_neither_executed_nor_saved(folder: Path) -> None:
    file = f"{COPIES}/theirs.py"
    refuse_file(define({}, {file: METHOD}), file)
    study = read_study(define({"methods": [file]}, describe_method({"model.predictor": None})))
    assert list(study.report().tables) == ["theirs"]
    assert set(study.results()["state"]) == {"pending"}
    assert len(study.plan().todo) == len(study.status()) > 0
    for command in (study.run, study.smoke_test):
        with raises_naming(ConfigError, "`source`"):
            command()
    assert not (folder / "executed").exists()
    assert not saved_names()


def test_a_transform_is_never_executed(folder: Path) -> None:
    code = 'open("executed", "w").close()\nMEAN, STD = 0, 1\ndef build_transform(image_size): ...\n'
    (folder / "mine.py").write_text(code)
    file = f"{COPIES}/theirs.py"
    keys = {"set": {"data.views": file}}
    refuse_file(define(keys, {file: code}), "theirs.py")
    refuse_file(define({"set": {"data.views": str(folder / "mine.py")}}), "mine.py")
    description = asdict(read_transform(folder / "mine.py"))
    with raises_naming(ConfigError, "theirs", "std"):
        read_study(define(keys, {f"{COPIES}/theirs.transform": json.dumps(description | {"std": [0, 0, 0]})}))
    study = read_study(define(keys, {f"{COPIES}/theirs.transform": json.dumps(description)}))
    assert list(study.report().tables) == ["theirs"]
    with raises_naming(ConfigError, "`source`"):
        study.run()
    assert not (folder / "executed").exists()


def test_unpacked_files_are_deleted(folder: Path) -> None:
    source = open_results(str(write_results(define({}))))
    source.unpack("theirs")
    assert list(folder.glob(f"tmp/*/{EXPERIMENT_FILE}"))
    del source
    assert not list(folder.glob("tmp/*"))


def test_no_file_is_written_elsewhere(folder: Path) -> None:
    for path in (
        "../../planted.py",
        f"{folder}/planted.py",
        f"{COPIES}/../../../../planted.py",
        f"{COPIES}/planted.pth",
        f"{COPIES}/planted\0.py",
        f"{COPIES}/planted.py\n",
        f"{COPIES}/planted{'x' * 300}.py",
    ):
        refuse_file(define({}, {path: "a: 1"}), path)
        assert not list(folder.rglob("planted*"))


@pytest.mark.parametrize("start", ["", "../../", "{folder}/", "~/"])
def test_no_file_is_read_elsewhere(start: str, folder: Path) -> None:
    """Check each place that can name a file, with paths from the working folder, the definition, the root and home."""
    private, method = (f"{start.format(folder=folder)}private.{ending}" for ending in ("yaml", "py"))
    recipe, code = f"{COPIES}/recipe.yaml", f"{COPIES}/theirs.py"
    settings = [
        *({name: private} for name in ("data.views", "model.weights", "model.encoder", "backbone", "backbone.name")),
        {"model.encoder": f"imported/{private}"},
    ]
    for definition in (
        *(define({key: private}) for key in ("extends", "recipe", "evaluate")),
        *(define({"cells": [{"id": "a", key: private}]}) for key in ("recipe", "evaluation", "imported", "method")),
        define({"table": f"s/../{private}", "cells": [{"id": "a"}]}),
        define({"methods": [method]}),
        define({"encoders": [private]}),
        define({"grid": {"data.views": ["byol", private]}}),
        *(define({"set": one}) for one in settings),
        *(define({"set": {"evaluate.data.view": f"{private}.{part}"}}) for part in ("first", "password")),
        *(define({"methods": [code]}, describe_method(one)) for one in settings),
        define({"recipe": recipe}, {recipe: f"extends: {private}"}),
        *(define({"recipe": recipe}, {recipe: format_yaml({"extends": "raft"} | one)}) for one in settings),
    ):
        refuse_file(definition, "private.")


def test_every_key_that_a_reader_opens_as_a_file_is_checked() -> None:
    opened = {*FILE_KEYS, *ENCODER_KEYS, *ENCODER_SYNONYMS, "table"}
    assert set(KEYS_THAT_NAME_FILES) == {key.rpartition(".")[2] for key in opened}


def test_a_method_cannot_serve_as_a_recipe() -> None:
    """Check that a file which was checked as a method is not read as YAML, in which it might name other files."""
    for ending in ("py", "json"):
        with pytest.raises(ConfigError):
            read_study(define({"recipe": f"{COPIES}/theirs.{ending}"}, describe_method({})))


@pytest.mark.parametrize("name", ["../../up", "/root", "a/b", "..", CLEARS, "x" * 300, "table5b", "5b", "mine.yaml"])
def test_a_name_leads_to_no_other_folder_or_target(name: str) -> None:
    read_study(define({}))
    for inside, outside in ((name, name), (name, "theirs"), ("theirs", name)):
        with raises_naming(ConfigError, name):
            read_study(define({"name": inside}), outside)


NAMES_IN_LATEX = {
    "metric": {"methods": [f"{COPIES}/theirs.py"], "metrics": ["pretrain.NAME"]},
    "evaluation": {"cells": [{"id": "a"}, {"id": "b", "evaluate": {"evaluation": "NAME"}}]},
    "swept setting": {
        "methods": [f"{COPIES}/theirs.py"],
        "grid": {"objective.settings.NAME": [0.1, 0.2]},
    },
    "copied cell": {"cells": [{"id": "a"}], "methods": [f"{COPIES}/theirs.py"], "custom_cells": {"a": "NAME"}},
}


@pytest.mark.parametrize("place", NAMES_IN_LATEX)
def test_a_name_cannot_be_a_latex_command(place: str) -> None:
    """The names of metrics and cells are keys in NAME.numbers.tex, where they cannot be escaped."""
    code = METHOD.replace("(batch)", "(batch, *, NAME: float = 0.5)").replace("return", "return NAME *")
    Path("private.py").write_text(code)

    def report(name: str) -> object:
        escaped = json.dumps(name)[1:-1]
        keys = json.loads(json.dumps(NAMES_IN_LATEX[place]).replace("NAME", escaped))
        files = {file: text.replace("NAME", escaped) for file, text in describe_method({}).items()}
        return read_study(define(keys, files)).report().tables

    assert report("harmless")
    command = r"x}\immediate\write18{touch executed}{"
    with raises_naming(ConfigError, command):
        report(command)


def typeset(**keys: Any) -> str:
    """Return the LaTeX table of a stranger's sweep."""
    study = read_study(define({"grid": {"objective.tau_base": [0.9, 0.99]}, **keys}))
    return render_latex(study.report().tables["theirs"])


HARMLESS_LATEX = (
    r"$\lambda$",
    r"Decay $\tau_{\mathrm{base}}$",
    r"\textbf{Ours} ($\ell_2$, $\frac{1}{2}$)",
    r"5\,\% of $\mathcal{L}^{2}$, as in~\cite{grill2020}",
)


@pytest.mark.parametrize("text", soak_except(HARMLESS_LATEX, HARMLESS_LATEX[0]))
def test_harmless_latex_reaches_a_coauthors_table(text: str) -> None:
    latex = typeset(labels={"objective.tau_base": text}, caption=text)
    assert f"\\caption{{{text}}}" in latex
    assert f"{text} &" in re.sub(" +&", " &", latex)
    assert "textbackslash" not in latex


def test_greek_letters_beside_latex_become_commands() -> None:
    """Check for ASCII, because pdflatex stops at a Greek letter."""
    latex = typeset(caption=r"τ and $\lambda + β$")
    assert r"\caption{\ensuremath{\tau} and $\lambda + \ensuremath{\beta}$}" in latex
    assert latex.isascii()


def test_a_harmless_label_unescapes_nothing_around_it() -> None:
    """A label also replaces its occurrences in other texts, where a part of a command would complete the command."""
    hostile = r"$\lambda$ \input /etc/passwd $\input x$"
    for label in (r"\in", r"$\in", r"$\lambda$", "\\"):
        assert r"\input" not in typeset(labels={"objective.tau_base": label}, caption=hostile)


INVALID = {
    "no JSON": "{",
    "no mapping": "[]",
    "deep JSON": "[" * 100_000,
    "no parts": "{}",
    "no experiment": '{"files": {}, "datasets": {}}',
    "no text": define({}, {EXPERIMENT_FILE: 3}),
    "no bytes": define({}, {EXPERIMENT_FILE: "图"}),
    "no UTF-8": define({}, {EXPERIMENT_FILE: "\xff"}),
    "deep YAML": define({}, {EXPERIMENT_FILE: "a: " + "[" * 2000}),
    "endless YAML": define({}, {EXPERIMENT_FILE: "a: &a [*a]"}),
    "code in YAML": define({}, {EXPERIMENT_FILE: "a: !!python/object/apply:os.mkdir [executed]"}),
    "circle": define({"extends": f"{COPIES}/a.yaml"}, {f"{COPIES}/a.yaml": "extends: a.yaml"}),
    "endless search": define({"search": {"over": {"optimizer.base_lr": "log:0.1:1"}, "trials": 10**9}}),
    "dataset": define({}, datasets={"theirs": {"classes": "many"}}),
    "name of a dataset": define({"data": "../up"}, datasets={"../up": CUSTOM_DATASET}),
    "no images": define({"data": "theirs"}, datasets={"theirs": CUSTOM_DATASET | {"train_images": 0}}),
    "index in an id": define({"cells": [{"id": "{beta[0]}", "grid": {"objective.beta": [0.0]}}]}),
    "long recipe": define({"recipe": "x" * 5000}),
}


@pytest.mark.parametrize("fault", INVALID)
def test_an_invalid_definition_is_refused(fault: str, folder: Path) -> None:
    with pytest.raises(ConfigError):
        read_study(INVALID[fault])
    assert not (folder / "executed").exists()


@pytest.mark.parametrize(
    "value",
    soak_except([None, -1, CLEARS, [CLEARS], [[]], {CLEARS: CLEARS}, {1: 1}], CLEARS, {CLEARS: CLEARS}),
    ids=ascii,
)
def test_any_key_may_have_any_type(value: object) -> None:
    for keys in (
        {"extends": value},
        *({key.name: value} for key in fields(Experiment)),
        *({"cells": [{"id": "a", key.name: value}]} for key in fields(CellEntry)),
    ):
        try:
            layouts = read_study(define(keys)).resolved.layouts
        except ConfigError:
            continue
        assert r"\x1b" not in repr(layouts), keys


def test_public_datasets_cannot_be_redefined() -> None:
    datasets = {"imagenet": CUSTOM_DATASET, "other": asdict(dataset_facts("digits")), "birds": CUSTOM_DATASET}
    source = open_results(str(write_results(define({}, datasets=datasets))))
    source.unpack("theirs")
    with assume_datasets(source.datasets):
        assert dataset_facts("birds").is_custom
        assert dataset_facts("imagenet") == original_facts("imagenet")
        assert find_dataset("other") is None
