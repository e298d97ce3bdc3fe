"""Check that tables and `harness explain` show exactly the results in a store, whatever the store contains.

The tests calculate the expected numbers of the table independently, in the simplest way. The generated result stores
contain runs in every state, numbers that are not finite, missing seeds, and unrelated runs of other profiles.
"""

import itertools
import math
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.reporting.build_table import build_table
from harness.reporting.explain import explain_cell
from harness.reporting.formats.table_files import write_table
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout
from harness.reporting.statistics import INTERVAL_NAME, CellNumber
from harness.reporting.table import Table
from harness.study.study import Study
from harness.tracking.records import Record
from harness.tracking.results import Copy, Results
from harness.tracking.results_file import ResultsFile, write_results_file
from tests.support import CHECKOUT
from tests.support.messages import mentions

# Table 5b prints only the first of these metrics
METRICS = ("linear_imagenet.top1", "linear_imagenet.top5")
# the accuracy of random guessing in percent, for 1000 and 10 classes
CHANCE = {"imagenet": 0.1, "laptop": 10.0}
STATES = ("running", "done", "done", "done", "failed", "diverged", "retired")


@dataclass(frozen=True)
class Told:
    """What the store contains for one run; in the tests, None stands for a run that the store does not contain."""

    state: str
    results: dict[str, float] = field(default_factory=dict)
    collapsed: bool = False


# MLflow stores infinity as the largest double, so the two cannot be distinguished.
NUMBERS = st.one_of(
    st.floats(0, 100),
    st.floats().filter(lambda number: abs(number) != sys.float_info.max),
    st.just(math.nan),
    st.just(math.inf),
    st.just(math.nextafter(sys.float_info.max, 0)),
)
TOLD = st.one_of(
    st.none(),
    st.builds(
        Told, st.sampled_from(STATES), st.dictionaries(st.sampled_from(METRICS), NUMBERS, max_size=2), st.booleans()
    ),
)


@cache
def _layout() -> TableLayout:
    return read_table_layout("5b")


@cache
def _table_spec(profile: str, cell: str | None = None) -> TableSpec:
    return expand_table("5b", profile, None, cell)


def _keys(table_spec: TableSpec) -> list[str]:
    return list(dict.fromkeys(key for m in table_spec.cell_seeds for key in (m.encoder_key, m.evaluation_key)))


def _record(key: str, told: Told, started: float) -> Record:
    return Record(
        key=key,
        kind="linear",
        state=told.state,  # type: ignore[arg-type]
        spec={"seed": 0},
        commit="c0ffee",
        environment={},
        started_unix_s=started,
        ended_unix_s=None if told.state == "running" else started + 1,
        results=told.results,
        flags={"collapsed": told.collapsed},
    )


def _read(world: Mapping[str, Told | None]) -> Results:
    results = Results()
    results.copies = {key: Copy(_record(key, told, 1_000.0), "", "") for key, told in world.items() if told}
    return results


def _fate(told: list[Told | None]) -> str:
    """Return the state of a seed from the states of its evaluation and its pretraining."""
    for one in told:
        if one is not None and one.state in ("failed", "diverged"):
            return one.state
    return "done" if told[0] is not None and told[0].state == "done" else "pending"


def _check(number: CellNumber, table_spec: TableSpec, world: Mapping[str, Told | None]) -> None:
    """Check one number of a table, and its state, against the results of all seeds."""
    values = {}
    fates = []
    collapsed = 0
    for cell_seed in table_spec.cell_seeds:
        if cell_seed.cell_id != number.cell_id:
            continue
        evaluation = world.get(cell_seed.evaluation_key)
        subject = world.get(cell_seed.encoder_key)
        fate = _fate([evaluation, subject])
        if fate == "diverged":
            values[cell_seed.seed] = CHANCE[table_spec.profile]
        elif fate == "done":
            assert evaluation is not None
            value = evaluation.results.get(number.metric)
            if value is None:
                fate = "not recorded"
            elif abs(value) <= 1e100:  # larger values count as infinite, because they cannot be drawn
                values[cell_seed.seed] = value
            else:
                fate = "failed"  # a seed that finished without a number is not part of the mean
        fates.append(fate)
        collapsed += bool(subject is not None and subject.collapsed)
    assert dict(number.values) == values
    assert number.seeds == len(values)
    assert number.seeds_required == len(fates) == 3
    assert number.collapsed == collapsed
    if values:
        assert number.ours == pytest.approx(sum(v / len(values) for v in values.values()), rel=1e-9, abs=1e-300)
    else:
        assert number.ours is None
    spread = (max(values.values()) - min(values.values())) / 2 if len(values) > 1 else None
    assert number.half_range == (spread if spread is None else pytest.approx(spread, rel=1e-9))
    expected = "pending"
    for state, status in (("done", "partial"), ("diverged", "diverged"), ("failed", "failed")):
        expected = status if state in fates else expected
    if set(fates) <= {"done", "not recorded"}:
        expected = "not recorded" if "not recorded" in fates else "complete"
    assert number.status == expected


def _table(table_spec: TableSpec, results: Results) -> Table:
    return build_table(_layout(), table_spec, results)


def _text(results: Mapping[str, float]) -> str:
    """Return results as text, so that they can be compared exactly, even if they contain NaN."""
    return repr(sorted(results.items()))


def _check_all(table_spec: TableSpec, results: Results, world: Mapping[str, Told | None]) -> Table:
    """Build a table, check its numbers and the explanation of each cell, and return the table."""
    table = _table(table_spec, results)
    for number in itertools.chain(table.numbers.values(), table.untrained.values()):
        _check(number, table_spec, world)
    for cell in table_spec.cell_ids:
        for seed in explain_cell(table_spec, cell, results)["seeds"]:
            for run in seed["runs"].values():
                told = world.get(run["key"])
                assert run.get("state") == (told.state if told else None)
                assert _text(run.get("results", {})) == _text(told.results if told else {})
    return table


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data(), profile=st.sampled_from(["imagenet", "laptop"]))
def test_a_table_shows_exactly_the_results_of_any_store(data: st.DataObject, profile: str) -> None:
    table_spec = _table_spec(profile)
    world: dict[str, Told | None] = data.draw(st.fixed_dictionaries(dict.fromkeys(_keys(table_spec), TOLD)))
    wrong = Told("done", dict.fromkeys(METRICS, -1.0))
    others = _keys(_table_spec("cifar10")) + [f"{number:016x}" for number in range(5)]
    table = _check_all(table_spec, _read(dict.fromkeys(others, wrong) | world), world)
    assert all(value >= 0 or value in _values(world) for n in table.numbers.values() for value in n.values.values())


def _values(world: Mapping[str, Told | None]) -> set[float]:
    return {value for told in world.values() if told for value in told.results.values()}


@pytest.mark.slow
@settings(max_examples=15, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_a_results_file_gives_the_same_files_as_the_store(data: st.DataObject) -> None:
    table_spec = _table_spec("imagenet")
    live = _read(data.draw(st.fixed_dictionaries(dict.fromkeys(_keys(table_spec), TOLD))))
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        write_results_file(folder / "results.json.gz", live, _keys(table_spec), "c0ffee")
        for name, results in (("live", live), ("file", ResultsFile(folder / "results.json.gz"))):
            write_table(_table(table_spec, results), folder / name)
        assert _files(folder / "live") == _files(folder / "file")


def _files(folder: Path) -> dict[str, bytes]:
    files = {path.name: path.read_bytes() for path in folder.rglob("*.*")}
    assert len(files) == 8, "two views in Markdown and LaTeX, the CSV file, details, macros and notes"
    return files


def test_retired_and_deleted_runs_leave_the_table() -> None:
    table_spec = _table_spec("imagenet")
    good = Told("done", dict.fromkeys(METRICS, 50.0))
    world: dict[str, Told | None] = dict.fromkeys(_keys(table_spec), good)
    first, second, third = (cell_seed.evaluation_key for cell_seed in table_spec.cell_seeds[:3])
    world |= {first: Told("retired", good.results), second: None, third: Told("done", dict.fromkeys(METRICS, 60.0))}
    _check_all(table_spec, _read(world), world)


@pytest.mark.slow
@pytest.mark.usefixtures("outside_checkout", "without_ray")
def test_a_small_folder_is_cross_validated_and_says_its_size() -> None:
    for number in range(45):
        write_file(Path(f"few/{number % 3}/{number}.jpg"), encode_jpeg(generate_picture(number % 3, number)))
    encoder = CHECKOUT / "tests/golden/checkpoints/byol_tiny_checkpoint.pkl"
    study = Study(encoder=encoder, data="few", set={"evaluate.data.image_size": 32})
    lines = study.run().lines
    probe = study.resolved.table_specs[0].cell_seeds[0].evaluation_config
    assert probe.cross_validates
    assert mentions("\n".join(lines), probe.title, probe.note)
    assert any(mentions(line, "few", 6, INTERVAL_NAME) for line in lines), "the number of test images"
    assert Study(encoder=encoder, data="few", evaluate="linear_imagenet").experiments[0].evaluate == "linear_imagenet"
