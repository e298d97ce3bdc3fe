"""Check a plan: the status and order of its runs, what its tables share, and what its images need."""

import json
from collections import defaultdict
from collections.abc import Callable, Collection
from dataclasses import asdict, replace
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness import Study
from harness.cli import main
from harness.commands.plan import describe_tables
from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import read_table, table_ids
from harness.core.from_dict import from_dict
from harness.data.preparation.prepare import prepare_dataset
from harness.execution.progress_file import RunProgress
from harness.planning.cost import MachineSpeeds, estimate_cost, predict_decoding_s, read_network_costs
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, make_plan, total_device_hours
from harness.planning.simulation import kept_disk_bytes, simulate_schedule
from harness.specs.base import EncoderSpec, Spec
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.attempts import Attempt
from harness.tracking.records import CHECKPOINTS_FOLDER, PROGRESS_FILE, Record, RunsFolder
from tests.support.messages import mentions

Planning = Callable[..., Plan]
Writing = Callable[..., Record]


def statuses(plan: Plan, cell: str) -> tuple[str, ...]:
    """Return the statuses of a cell's runs: first pretraining, then evaluation."""
    return tuple(run.status for run in plan.runs if f"table5b:{cell}" in run.cells)


def test_pretrainings_come_first_and_untrained_encoders_need_no_run(
    plan_tables: Planning, two_cells: TableSpec
) -> None:
    plan = plan_tables(two_cells)
    assert plan.missing == plan.runs
    assert [run.kind for run in plan.runs] == ["pretrain"] * 2 + ["linear"] * 3
    assert statuses(plan, "untrained") == ("missing",)


@pytest.mark.parametrize(
    ("state", "status", "finished"),
    [
        ("running", "interrupted", False),
        ("failed", "failed", False),
        ("retired", "missing", False),
        ("done", "done", True),
        ("diverged", "diverged", True),
    ],
)
def test_the_record_decides_whether_a_run_is_repeated(
    plan_tables: Planning, write_record: Writing, two_cells: TableSpec, state: str, status: str, finished: bool
) -> None:
    write_record(two_cells.cell_seeds[0].evaluation, state)
    run = next(run for run in plan_tables(two_cells).runs if run.key == two_cells.cell_seeds[0].evaluation_key)
    assert (run.status, run.finished) == (status, finished)
    assert (run in plan_tables(two_cells).missing) is not finished


@pytest.mark.parametrize(
    ("state", "has_checkpoint", "saved"),
    [("running", True, 0.75), ("failed", True, 0.75), ("running", False, 0), ("retired", True, 0)],
)
def test_a_run_that_will_resume_is_planned_with_only_its_remaining_steps(
    plan_tables: Planning,
    write_record: Writing,
    two_cells: TableSpec,
    runs: RunsFolder,
    state: str,
    has_checkpoint: bool,
    saved: float,
) -> None:
    before = plan_tables(two_cells)
    run = before.runs[0]
    folder = runs.attempt_folder(write_record(run.spec, state).key)
    progress = RunProgress(done=750, total=1000, updates_per_s=1, spent_s=750, time_unix_s=0)
    (folder / PROGRESS_FILE).write_text(json.dumps(asdict(progress)))
    if has_checkpoint:
        (folder / CHECKPOINTS_FOLDER).mkdir()
        (folder / CHECKPOINTS_FOLDER / "checkpoint-000000750.pt").touch()

    missing = plan_tables(two_cells).missing

    expected = total_device_hours(before.missing) - saved * run.cost.device_hours
    assert total_device_hours(missing) == pytest.approx(expected)
    assert simulate_schedule(missing).wall_hours == pytest.approx(expected)


def test_evaluations_of_a_diverged_run_have_diverged(
    plan_tables: Planning, write_record: Writing, two_cells: TableSpec
) -> None:
    write_record(two_cells.cell_seeds[0].encoder, "diverged")
    plan = plan_tables(two_cells)
    assert statuses(plan, "byol") == ("diverged", "diverged")
    assert statuses(plan, "simclr") == ("missing", "missing")


def test_reading_the_status_writes_nothing(
    plan_tables: Planning, two_cells: TableSpec, runs: RunsFolder, hold_run: Callable[[str], Attempt]
) -> None:
    lease = hold_run(two_cells.cell_seeds[0].encoder_key).folder / "lease.json"
    lease.write_text(json.dumps({"host": "elsewhere", "pid": 1, "began": "1", "space": "elsewhere"}))

    def times() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in (runs.path, *runs.path.rglob("*"))}

    before = times()
    assert statuses(plan_tables(two_cells), "byol") == ("running", "missing")
    assert times() == before


def test_a_choice_diverges_with_its_subject_only(plan_tables: Planning, write_record: Writing) -> None:
    cell = expand_table("8", "laptop", seeds=1, cell_id="byol")
    assert [run.kind for run in plan_tables(cell).runs] == ["pretrain", "finetune", "finetune", "choice"]
    cell_seed = cell.cell_seeds[0]
    write_record(cell_seed.encoder, "done")
    write_record(cell_seed.candidates[0], "diverged")
    assert [run.status for run in plan_tables(cell).runs] == ["done", "diverged", "missing", "missing"]
    write_record(cell_seed.encoder, "diverged")
    assert [run.status for run in plan_tables(cell).runs] == ["diverged"] * 4


def test_a_run_in_two_tables_is_planned_once(plan_tables: Planning, two_cells: TableSpec) -> None:
    other = replace(two_cells, experiment=read_table("21"))
    alone = plan_tables(two_cells)
    both = plan_tables(two_cells, other)
    assert [run.key for run in both.runs] == [run.key for run in alone.runs]
    assert (alone.runs_saved_by_sharing, both.runs_saved_by_sharing) == (0, 5)
    assert both.runs[0].cells == ("table5b:byol", "table21:byol")


def test_leaving_out_a_dataset_removes_only_its_unfinished_runs(plan_tables: Planning, write_record: Writing) -> None:
    table = expand_table("3", "laptop", 1)
    cell = next(cell_seed for cell_seed in table.cell_seeds if cell_seed.cell_id == "linear_byol_dtd")
    write_record(cell.evaluation, "done")
    whole = plan_tables(table)
    rest = whole.without_datasets({"dtd-synthetic", "pets-synthetic"})
    gone = [run for run in whole.runs if run not in rest.runs]
    assert {run.dataset for run in gone} == {"dtd-synthetic", "pets-synthetic"}
    assert [run.key for run in rest.runs if run.dataset in ("dtd-synthetic", "pets-synthetic")] == [cell.evaluation_key]
    assert len(gone) == 2 * (3 + 4 * 3) - 1, "regressions, candidates and choices of two columns, but for what is done"
    assert rest.runs_saved_by_sharing == whole.runs_saved_by_sharing


def test_runs_go_seed_by_seed(plan_tables: Planning) -> None:
    """Check that the place of a seed in its table counts, and that the first encoders are probed at once."""
    table = expand_experiment(replace(read_table("5b"), seeds=(1, 0)), "imagenet")
    plan = plan_tables(table.with_cells(("byol", "simclr")))
    assert [run.seed for run in plan.runs] == [1] * 4 + [0] * 4
    assert [run.kind for run in plan.runs] == ["pretrain", "linear"] * 2 + ["pretrain"] * 2 + ["linear"] * 2


def test_shared_runs_come_before_all_that_need_them(plan_tables: Planning) -> None:
    plan = plan_tables(*(expand_table(table, "imagenet") for table in ("11", "2a", "5b", "1a", "19")))
    places = {run.key: place for place, run in enumerate(plan.runs)}
    assert all(places.get(key, -1) < places[run.key] for run in plan.runs for key in run.spec.needs)


MACHINE = find_machine("h100", "here")
SCALE = MachineSpeeds(MACHINE)


@cache
def tables() -> dict[str, TableSpec]:
    """Return all tables with the specs of their runs, at the paper's scale."""
    return {table: expand_table(table, "imagenet") for table in table_ids()}


class Graph:
    """All runs of some tables, counted in the simplest way: a dictionary of specs by key, and sets of keys."""

    def __init__(self, table_specs: Collection[TableSpec], states: dict[str, str] | None = None) -> None:
        self.specs: dict[str, Spec] = {}
        self.encoders: dict[str, EncoderSpec] = {}
        self.tables: defaultdict[str, set[str]] = defaultdict(set)
        self.states = states or {}
        self.asked = 0
        for table_spec in table_specs:
            for cell_seed in table_spec.cell_seeds:
                self.encoders[cell_seed.encoder_key] = cell_seed.encoder
                tried = {run_key(candidate): candidate for candidate in cell_seed.candidates}
                own = {
                    cell_seed.encoder_key: cell_seed.encoder,
                    **tried,
                    cell_seed.evaluation_key: cell_seed.evaluation,
                }
                for key, spec in own.items():
                    if isinstance(spec, UntrainedEncoderSpec | ImportedEncoderSpec):
                        continue
                    self.specs[key] = spec
                    self.tables[table_spec.table_id].add(key)
                    self.asked += 1

    def to_run(self, keys: Collection[str]) -> set[str]:
        """Return the keys of the runs that are neither done nor diverged, and whose encoder has not diverged."""
        left = set()
        for key in keys:
            spec = self.specs[key]
            subject = self.states.get(getattr(spec, "subject", ""))
            state = self.states.get(key) or ("diverged" if subject == "diverged" else "missing")
            if state not in ("done", "diverged"):
                left.add(key)
        return left

    def hours(self, keys: Collection[str]) -> float:
        known = {**self.encoders, **self.specs}
        return sum(estimate_cost(self.specs[key], known, SCALE).device_hours for key in keys)

    def kept_bytes(self, keys: Collection[str]) -> int:
        known = {**self.encoders, **self.specs}
        kept = (self.specs[key] for key in keys if self.specs[key].kind not in ("finetune", "segmentation"))
        return sum(spec.workload(read_network_costs(), known).kept_bytes for spec in kept)


class Remembered(RunsFolder):
    """A replacement for the folder of runs that holds only their states, in memory."""

    def __init__(self, graph: Graph) -> None:
        super().__init__(Path("nowhere"))
        self._graph = graph

    def read(self, key: str) -> Record | None:
        if key not in self._graph.states:
            return None
        spec = self._graph.specs[key]
        facts = {"key": key, "kind": spec.kind, "spec": to_json_value(spec), "commit": "", "environment": {}}
        return from_dict(Record, {**facts, "state": self._graph.states[key], "started_unix_s": 0.0})


def plan_and_count(names: Collection[str], states: dict[str, str] | None = None) -> tuple[Plan, Graph]:
    """Return a plan for the tables, and a `Graph`, which counts the same runs in a simple way."""
    table_specs = [tables()[name] for name in names]
    graph = Graph(table_specs, states)
    return make_plan(table_specs, Remembered(graph), SCALE), graph


def check(names: Collection[str], plan: Plan, graph: Graph) -> None:
    """Check runs, hours and disk space of the plan, and of each table with and without the runs of earlier tables."""
    todo = graph.to_run(graph.specs)
    assert {run.key for run in plan.runs} == set(graph.specs)
    assert len(plan.runs) == len(graph.specs)
    assert plan.runs_saved_by_sharing == graph.asked - len(graph.specs)
    assert {run.key for run in plan.missing} == todo
    assert total_device_hours(plan.missing) == pytest.approx(graph.hours(todo), rel=1e-9)
    assert kept_disk_bytes(plan.missing) == graph.kept_bytes(todo)
    before: set[str] = set()
    for name, one in zip(names, describe_tables(plan), strict=True):
        own = graph.to_run(graph.tables[name])
        assert {run.key for run in plan.runs if name in run.tables} == graph.tables[name]
        assert (one["table"], one["runs"]) == (name, len(graph.tables[name]))
        for prefix, keys in (("", own), ("beyond_", own - before)):
            assert one[f"{prefix}to_run"] == len(keys)
            assert one[f"{prefix}gpu_hours"] == pytest.approx(graph.hours(keys), rel=1e-9)
            assert one[f"{prefix}kept_bytes"] == graph.kept_bytes(keys)
        before |= own
    assert before == todo


def test_a_plan_of_tables_that_share_runs_equals_a_simple_count() -> None:
    names = ["5b", "19", "2a"]
    table_specs = [expand_table(name, "imagenet", seeds=1) for name in names]
    states = dict(zip(Graph(table_specs).specs, ["done", "failed", "diverged"], strict=False))
    graph = Graph(table_specs, states)
    check(names, make_plan(table_specs, Remembered(graph), SCALE), graph)


@st.composite
def situations(draw: st.DrawFn) -> tuple[list[str], dict[str, str]]:
    """Draw random tables, and random states for some of their runs, such as finished, failed or retired."""
    names = draw(st.lists(st.sampled_from(list(tables())), min_size=1, max_size=6, unique=True))
    graph = Graph([tables()[name] for name in names])
    state = st.sampled_from(["done", "done", "diverged", "failed", "retired"])
    states = draw(st.dictionaries(st.sampled_from(sorted(graph.specs)), state, max_size=60))
    for name in draw(st.lists(st.sampled_from(names), max_size=2)):
        states |= dict.fromkeys(graph.tables[name], "done")
    return names, states


@pytest.mark.soak
@settings(max_examples=15, deadline=None)
@given(situation=situations())
def test_a_plan_of_any_tables_equals_a_simple_count(situation: tuple[list[str], dict[str, str]]) -> None:
    names, states = situation
    check(names, *plan_and_count(names, states))


def plan_of(runs: RunsFolder, profile: str) -> Plan:
    """Return a plan of Table 5b on H100s in which no run has finished."""
    return make_plan([expand_table("5b", profile, seeds=1)], runs, MachineSpeeds(find_machine("h100", "test")))


def test_imagenet_on_h100s_needs_the_predicted_disk_space_and_cores(runs: RunsFolder) -> None:
    """Check disk space and CPU cores per GPU for ImageNet on H100s.

    For BYOL on an H100, its kernels allow 2,395 images/s, and the plan expects 0.85 of that. To load the
    images for one H100, BYOL needs 3.2 CPU cores, each of which prepares 660 images/s. SimCLR, which has no target
    network, processes a third more images; the plan reports the number of cores that SimCLR needs.
    """
    plan = plan_of(runs, "imagenet")
    byol = plan.runs[0].images_per_s
    assert byol == pytest.approx(0.85 * 2395, rel=0.02)
    original, *smaller = plan.dataset_footprints()
    assert original.dataset == "imagenet"
    assert original.cores_a_gpu == pytest.approx(4 / 3 * byol / 660, rel=0.02)
    assert original.disk_bytes == pytest.approx(150e9, rel=0.01)
    disks = [one.disk_bytes for one in (original, *smaller)]
    cores = [one.cores_a_gpu for one in (original, *smaller)]
    assert (disks, cores) == (sorted(disks, reverse=True), sorted(cores, reverse=True))


def test_a_plan_without_ffcv_is_the_same_but_for_one_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    printed = []
    for installed in ({"ffcv": True}, {}):
        monkeypatch.setattr("harness.planning.estimate.find_spec", installed.get)
        assert main(["plan", "accept-imagenette", "--gpu", "a100", "--details", "--runs"]) == 0
        printed.append(capsys.readouterr())
    with_ffcv, without = printed
    assert without.out == with_ffcv.out
    (warning,) = set(without.err.splitlines()) - set(with_ffcv.err.splitlines())
    assert mentions(warning, "FFCV", "make setup")


def test_loading_is_as_much_faster_as_there_are_more_cores(runs: RunsFolder) -> None:
    usual = plan_of(runs, "imagenet")
    few, many = (make_plan(usual.table_specs, runs, replace(usual.speeds, cores_a_gpu=cores)) for cores in (2, 64))
    assert few.runs[0].cost.loader_hours == pytest.approx(32 * many.runs[0].cost.loader_hours)


def test_large_photographs_cost_decoding_time_until_their_prepared_file_says_otherwise(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path))
    study = Study("3", cell="finetune_byol_birdsnap", profile="imagenet", seeds=1)
    assumed = study.plan(gpu="h100")
    assert any(mentions(note, "birdsnap-500px") for note in assumed.notes)

    prepare_dataset("birdsnap-synthetic", tmp_path, lambda _: None)
    assert predict_decoding_s("birdsnap-synthetic") < predict_decoding_s("imagenet-256px")
    assert predict_decoding_s("birdsnap") > 10 * predict_decoding_s("birdsnap-500px")


def test_datasets_in_memory_are_not_listed(runs: RunsFolder) -> None:
    assert read_network_costs().photographs
    assert plan_of(runs, "laptop").dataset_footprints() == []


@pytest.mark.parametrize("machine", [[], ["--gpu", "a100"]], ids=["cpu", "gpu"])
def test_a_small_pilot_does_not_ask_for_ffcv(
    machine: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setattr("harness.planning.estimate.find_spec", {}.get)
    assert main(["plan", "byol", "--data", "imagenette", "--set", "epochs=2", *machine]) == 0
    assert "FFCV" not in capsys.readouterr().err
