"""Check the labels, the caption and the notes of a written table against the specs of the runs behind its numbers."""

import csv
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LR_LABEL = "Speed"  # the labels that the random commands give
UNTRAINED_LABEL = "From scratch"
# the section and the field of a pretraining spec, by the words with which a label introduces their value
_LABELLED_SETTINGS = {
    "base learning rate": ("optimizer", "base_lr"),
    LR_LABEL.lower(): ("optimizer", "base_lr"),
    "batch size": ("schedule", "batch_size"),
    "epochs": ("schedule", "epochs"),
    "encoder": ("model", "encoder"),
    "width": ("model", "width"),
}
_WITHOUT_JITTER = re.compile("remove color|crop (and flip |and blur )?only")

Spec = dict[str, Any]


@dataclass(frozen=True)
class Number:
    """A number in a table.

    Attributes:
        labels: its name in the details, and the labels of its row and column, in lower case.
        encoders, evaluations: the specs of each seed.

    """

    labels: list[str]
    is_complete: bool
    encoders: list[Spec]
    evaluations: list[Spec]

    @property
    def pretrainings(self) -> list[Spec]:
        return [spec for spec in self.encoders if spec["kind"] == "pretrain"]


def locate_details(folder: Path, name: str) -> Path:
    return folder / "supporting" / f"{name}.details.csv"


def check_stated_facts(folder: Path, name: str, runs: Path) -> None:
    """Check a written table."""
    details = locate_details(folder, name)
    numbers = list(_read_numbers(details, folder / f"{name}.csv", runs))
    pretrainings = [spec for number in numbers for spec in number.pretrainings]
    for number in numbers:
        _check_labels(number, name)
        _check_untrained_row(number, pretrainings, name)
        for encoder, evaluation in zip(number.encoders, number.evaluations, strict=True):
            if encoder["kind"] == "pretrain":  # no random command has --evaluate-on
                assert evaluation["data"]["dataset"] == encoder["data"]["dataset"], f"{name} evaluates on other data"
    if not pretrainings:
        return
    notes = details.with_name(f"{name}.notes.md").read_text()
    _check_batch_norm(notes, pretrainings, name)
    for suffix in ("md", "tex"):
        text = (folder / f"{name}.{suffix}").read_text()
        _check_training(text, pretrainings, f"{name}.{suffix}")
        _check_seeds(text, numbers, f"{name}.{suffix}")
    _check_brightness(notes, numbers, name)


def _read_numbers(details: Path, table: Path, runs: Path) -> Iterator[Number]:
    rows = _read_rows(table)
    lines = [line for line in _read_rows(details) if line["ours"]]
    for line in lines:
        labels = [line["name"]]
        if sum(other["ours"] == line["ours"] for other in lines) == 1:  # a cheap score identifies its run
            labels += _find_labels(rows, line["ours"])
        files = [runs / key / "spec.json" for key in line["run_keys"].split()]
        evaluations = [json.loads(file.read_text()) for file in files if file.exists()]
        evaluations = [spec for spec in evaluations if (runs / spec["subject"]).exists()]  # `clean KEY` deletes one run
        subjects = [runs / spec["subject"] / "spec.json" for spec in evaluations]
        encoders = [json.loads(file.read_text()) for file in subjects]
        yield Number([label.lower() for label in labels], line["status"] == "complete", encoders, evaluations)


def _read_rows(file: Path) -> list[dict[str, str]]:
    return list(csv.DictReader(file.read_text().splitlines()))


def _find_labels(rows: Sequence[dict[str, str]], score: str) -> Iterator[str]:
    """Yield the heading above a score, and each field of its row with its heading, as in `Width 2`."""
    for row in rows:
        headings = [heading for heading, field in row.items() if field == score]
        if len(headings) == 1:  # a matrix repeats the cells on which its columns have no effect
            yield from headings
            yield from (f"{heading} {field}" for heading, field in row.items() if field)


def _check_labels(number: Number, name: str) -> None:
    for label in number.labels:
        for spec in number.pretrainings:
            problem = f"{name}: the label '{label}' is not true of its run"
            for words, (section, field) in _LABELLED_SETTINGS.items():
                if stated := re.search(rf"(?:^|, ){words} (?:= )?([\d.]+|resnet\w+)(?:$|,)", label):
                    value = stated[1] if field == "encoder" else float(stated[1])
                    assert spec[section][field] == value, problem
            if _WITHOUT_JITTER.search(label):
                assert _list_of_views(spec, "color_jitter_prob") == {0}, problem
            if label in ("byol", "method byol"):
                assert spec["objective"]["predictor"], problem
            if label in ("simclr", "method simclr"):
                assert not spec["objective"].get("predictor"), problem


def _check_untrained_row(number: Number, pretrainings: Sequence[Spec], name: str) -> None:
    if number.labels[0] not in ("untrained encoder", UNTRAINED_LABEL.lower()):
        return
    trained = {(spec["model"]["encoder"], spec["model"]["width"]) for spec in pretrainings}
    for spec in number.encoders:
        assert spec["kind"] == "random", f"{name}: the untrained encoder has been trained"
        assert trained <= {(spec["encoder"], spec["width"])}, f"{name}: the untrained encoder is another network"


def _check_training(text: str, pretrainings: Sequence[Spec], name: str) -> None:
    """Check the first statement of the epochs and the data; a later statement describes the paper's runs."""
    stated = re.search(r"(?:(\d+) to )?(\d+) epochs? on (\w+)", text)
    assert stated, f"{name} does not state its epochs and data"
    fewest, most, dataset = stated.groups()
    for spec in pretrainings:
        assert int(fewest or most) <= spec["schedule"]["epochs"] <= int(most), f"{name} states other epochs"
        assert spec["data"]["dataset"].startswith(dataset), f"{name} states other data"
        for size in re.findall(r"at (\d+) px", text)[:1]:
            assert spec["data"]["image_size"] == int(size), f"{name} states another image size"


def _check_seeds(text: str, numbers: Sequence[Number], name: str) -> None:
    stated = {int(count) for count in re.findall(r"(\d+) seeds?\b", text)}
    assert stated, f"{name} does not state its seeds"
    for number in numbers:
        if number.is_complete and number.pretrainings:
            assert len({spec["seed"] for spec in number.pretrainings}) in stated, f"{name} states other seeds"


def _check_batch_norm(notes: str, pretrainings: Sequence[Spec], name: str) -> None:
    schedules = [spec["schedule"] for spec in pretrainings]
    if any(schedule["bn_batch_size"] != schedule["batch_size"] for schedule in schedules):
        assert re.search("bn.batch.size", notes), f"{name} does not say that bn_batch_size differs from the batch size"


def _check_brightness(notes: str, numbers: Sequence[Number], name: str) -> None:
    """Check that a stated strength of the brightness holds for every row whose label does not remove the jitter."""
    for stated in re.findall(r"brightness (\d\.\d+)", notes):
        for number in numbers:
            if not _WITHOUT_JITTER.search(number.labels[0]):
                for spec in number.pretrainings:
                    strengths = _list_of_views(spec, "brightness")
                    assert strengths == {float(stated)}, f"{name}: {number.labels[0]} has another brightness"


def _list_of_views(spec: Spec, setting: str) -> set[float]:
    return {spec["data"]["views"][view][setting] for view in ("first", "second")}
