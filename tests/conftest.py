"""Define the fixtures shared by the tests: the prepared digits dataset, float64 models, run folders and plans."""

from __future__ import annotations

import errno
import gc
import importlib.util
import os
import pkgutil
import shutil
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
import torch
from hypothesis import settings
from hypothesis.internal.conjecture import providers

from harness import commands
from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.site_settings import SITE_VARIABLES
from harness.core import files
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import active_run
from harness.execution.context import RunContext
from harness.planning.cost import MachineSpeeds
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, make_plan
from harness.planning.site import Site
from harness.specs.base import Spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.study import mlflow_sync as sync
from harness.study import running
from harness.tracking.attempts import Attempt, begin_attempt
from harness.tracking.mlflow.sqlite_file import find_sqlite_file
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results
from tests.support import CHECKOUT, LAPTOP_PROFILE, copy_declarations, python_path
from tests.support.checkout import Checkout, checkout_with_golden_home
from tests.support.mock_cuda import find_missing_requirement, install_mock_cuda
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from harness.reporting.figures.drawing import Drawing

torch.backends.cudnn.allow_tf32 = False  # as in a run in float32; tests compare a GPU's numbers with the CPU's
os.environ |= RAY_TEST_ENVIRONMENT  # tests and the processes that they start use these settings of Ray
os.environ |= python_path(*filter(None, [os.environ.get("PYTHONPATH")]))
# Python looks for garbage after every 700 new objects, which slows down the imports of all test files.
gc.set_threshold(50_000)
# Hypothesis generates the same examples every time, so that a failure is due to a change in the code. An example has no
# time limit, since the machine may be busy.
settings.register_profile("repeatable", deadline=None, derandomize=True, max_examples=50)
settings.register_profile("search", deadline=None, max_examples=500)  # --hypothesis-profile=search tests new examples
settings.load_profile("repeatable")
# Hypothesis also draws constants from all modules of the project that happen to be imported. Its examples would then
# depend on which tests a worker has run before, and it has no setting against that.
providers.is_local_module_file = lambda _: False
# A command's module is imported on first use. If a test had replaced a function then, it would keep the replacement.
for _command in pkgutil.iter_modules(commands.__path__, f"{commands.__name__}."):
    importlib.import_module(_command.name)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests outside the folders of `make test` as slow, so that `make test-rest` selects them."""
    if not any(item.path.is_relative_to(CHECKOUT / folder) for folder in item.config.getini("testpaths")):
        item.add_marker(pytest.mark.slow)


@pytest.hookimpl(trylast=True)  # after `-m` has selected the tests
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip tests whose requirement (FFCV or a GPU) is missing, and start with the files that take longest.

    A slow file that started last would run alone. The tests of `make soak` and `make calibrate` get a longer time
    limit, because they take several times their usual minutes on a busy machine.
    """
    is_present = {"ffcv": importlib.util.find_spec("ffcv") is not None, "gpu": torch.cuda.is_available()}
    markers = defaultdict[Path, set[str]](set)
    for item in items:
        names = {marker.name for marker in item.iter_markers()}
        markers[item.path] |= names
        if names & {"soak", "calibrate"} and "timeout" not in names:
            item.add_marker(pytest.mark.timeout(1200))
        for name in names & is_present.keys():
            if not is_present[name]:
                item.add_marker(pytest.mark.skip(reason=f"no {name} here"))
    items.sort(key=lambda item: [name not in markers[item.path] for name in ("ray", "server", "browser", "slow")])


def pytest_collection_finish() -> None:
    """Keep the garbage collector from scanning all imported modules again and again."""
    gc.freeze()


@pytest.fixture(scope="session")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory that contains the prepared digits dataset."""
    directory = tmp_path_factory.mktemp("data")
    prepare_dataset("digits", directory, lambda _: None)
    return directory


@pytest.fixture(scope="session")
def mock_cuda(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder of the mock CUDA runtime, for `describe_gpus`."""
    if missing := find_missing_requirement():
        pytest.skip(f"the mock CUDA runtime needs {missing}")
    folder = tmp_path_factory.mktemp("mock-cuda")
    install_mock_cuda(folder)
    return folder


@pytest.fixture(scope="session")
def digits(data: Path) -> Dataset:
    """Return the digits dataset, opened as in a run."""
    return open_dataset("digits", data)


@pytest.fixture(scope="session", autouse=True)
def _copied_databases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Let MLflow create the tables of a database only once, because this takes 2 s; all later databases are copies.

    Commands that a test starts as processes are not affected, so they still create their own databases.
    """
    empty = tmp_path_factory.mktemp("mlflow") / "empty.db"
    own = sync.open_mlflow

    def copied(site: Site) -> Any:
        file = find_sqlite_file(site.tracking_uri)
        if file and not file.exists() and os.access(file.parent, os.W_OK):
            if not empty.exists():
                own(replace(site, tracking_uri=f"sqlite:///{empty}")).create_database()
            shutil.copyfile(empty, file)
        return own(site)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sync, "open_mlflow", copied)
        yield


@pytest.fixture
def without_mlflow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let reports read the records alone, because importing MLflow takes seconds."""
    monkeypatch.setattr("harness.study.stages.sync_results", lambda _tables, _runs, site: Results(site.store))


@pytest.fixture
def float64() -> Iterator[None]:
    """Make double precision the default, so that models created in the test use it."""
    torch.set_default_dtype(torch.float64)
    yield
    torch.set_default_dtype(torch.float32)


@pytest.fixture
def runs(tmp_path: Path) -> RunsFolder:
    """Return an empty runs folder."""
    return RunsFolder(tmp_path / "runs")


@pytest.fixture(scope="session", autouse=True)
def _no_pauses_between_reads() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files, "RETRY_PAUSES_S", (0.0,) * len(files.RETRY_PAUSES_S))
        yield


@pytest.fixture(scope="session", autouse=True)
def _same_plans_on_every_machine() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.planning.machines.CPU_INFO", Path(os.devnull))
        patch.setattr("harness.planning.estimate.find_spec", lambda _name: True)
        patch.setattr("harness.planning.estimate.usable_cores", lambda: 1)
        yield


@pytest.fixture
def forbid(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], None]:
    """Return a function that makes a folder unreadable, even for root, as mode 0700 does for other users."""

    def keep_out(folder: Path) -> None:
        for name in ("open", "stat"):
            monkeypatch.setattr(Path, name, _refusing(getattr(Path, name), folder))

    return keep_out


def _refusing(call: Callable[..., Any], folder: Path) -> Callable[..., Any]:
    def refused(path: Path, *arguments: Any, **options: Any) -> Any:
        if folder in path.parents:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return call(path, *arguments, **options)

    return refused


@pytest.fixture
def own_checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Let commands use copies of experiments/ and tables/, and an empty HARNESS_HOME; return the copies' folder."""
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    return tmp_path


@pytest.fixture
def real_laptop_profile(own_checkout: Path) -> None:
    """Let commands use the laptop profile that users get, instead of the frozen copy."""
    shutil.copyfile(CHECKOUT / LAPTOP_PROFILE, own_checkout / LAPTOP_PROFILE)


@pytest.fixture
def tuned_profile(own_checkout: Path) -> str:
    """Return the name of a profile that changes two settings only for some rows."""
    (own_checkout / "experiments" / "profiles" / "tuned.yaml").write_text("""\
profile: tuned
description: settings for some rows
machine: cpu
extends: laptop
own:
  raft_r18_300ep:
    objective.tau_base: {complement: 125.0, when: {objective.predictor: false}}
    optimizer.predictor_lr_multiplier: {relative: 30.0, when: {model.predictor: [128]}}
""")
    return "tuned"


@pytest.fixture
def write_record(runs: RunsFolder) -> Callable[..., Record]:
    """Return a function that writes the record of a run with the given spec and state."""

    def record(spec: Spec, state: Any, **changes: Any) -> Record:
        made = Record(
            key=run_key(spec),
            kind=spec.kind,
            state=state,
            spec=to_json_value(spec),
            commit="test",
            started_unix_s=0.0,
            **{"environment": {}, **changes},
        )
        runs.write(made)
        return made

    return record


@pytest.fixture
def hold_run(runs: RunsFolder) -> Iterator[Callable[[str], Attempt]]:
    """Return a function that reserves a run, as a process that executes the run does, until the end of the test."""
    held = []

    def taken(key: str) -> Attempt:
        facts: dict[str, Any] = {"kind": "", "spec": {}, "commit": "other", "environment": {}, "started_unix_s": 0.0}
        attempt = begin_attempt(runs, key, lambda known: known or Record(key=key, state="running", **facts))
        assert isinstance(attempt, Attempt)
        held.append(attempt)
        return attempt

    yield taken
    for attempt in held:
        attempt.release()


@pytest.fixture(scope="session")
def two_cells() -> TableSpec:
    """Return two cells of Table 5b and the untrained encoder with one seed: 2 pretraining and 3 evaluation runs."""
    return expand_table("5b", "laptop", seeds=1).with_cells(["byol", "simclr", "untrained"])


@pytest.fixture
def plan_tables(runs: RunsFolder) -> Callable[..., Plan]:
    """Return a function that plans the missing runs of tables, given the current content of the runs folder."""

    def make(*table_specs: TableSpec) -> Plan:
        return make_plan(table_specs, runs, MachineSpeeds(find_machine("cpu", "here")))

    return make


@pytest.fixture
def run_context(runs: RunsFolder, data: Path) -> RunContext:
    """Return the context (folders, device, threads) in which the tests execute runs."""
    return RunContext(runs=str(runs.path), data=str(data), commit="test")


@pytest.fixture
def kept_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let finished runs keep their checkpoints, so that a test can compare the weights of networks."""
    monkeypatch.setattr(active_run, "delete_checkpoints", lambda _folder: None)


@pytest.fixture(scope="session")
def tiny_specs() -> tuple[PretrainSpec, LinearSpec]:
    """Return a BYOL pretraining run (20 steps) and its linear evaluation (17 steps), both with batch size 64."""
    cell_seed = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0]
    assert isinstance(cell_seed.encoder, PretrainSpec)
    shape = {"epochs": 1, "warmup_epochs": 0, "batch_size": 64, "bn_batch_size": 64}
    # the paper's trust and learning rates, because the larger ones of the profile amplify rounding errors
    optimizer = replace(cell_seed.encoder.optimizer, trust_coefficient=1e-3)
    rates = (0.4, 0.3, 0.2, 0.1, 0.05)
    subject = replace(cell_seed.encoder, optimizer=optimizer, schedule=replace(cell_seed.encoder.schedule, **shape))
    return subject, replace(
        cell_seed.evaluation, subject=run_key(subject), epochs=1, batch_size=64, learning_rates=rates
    )


@pytest.fixture
def edit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str, str], None]:
    """Copy experiments/ into the test's folder and return `edit(file, old, new)`, which changes a file of the copy."""
    copy_declarations(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))

    def change(file: str, old: str, new: str) -> None:
        path = tmp_path / "experiments" / file
        text = path.read_text(encoding="utf-8")
        assert text.count(old) == 1, f"{file} contains {old!r} {text.count(old)} times"
        path.write_text(text.replace(old, new), encoding="utf-8")

    return change


@pytest.fixture(scope="module", autouse=True)
def _forget_datasets_of_module() -> Iterator[None]:
    """Forget the datasets that the fixtures of a test file have prepared, after its last test."""
    with mock.patch.dict("harness.specs.datasets._local"):
        yield


@pytest.fixture(autouse=True)
def _forget_datasets_of_test() -> Iterator[None]:
    """Forget the datasets of a test when it ends, so that a later test can use their names for folders."""
    with mock.patch.dict("harness.specs.datasets._local"):
        yield


@pytest.fixture(autouse=True)
def _restore_variables() -> Iterator[None]:
    """Undo what options such as `--submit` set in the environment of a command that runs in the test's process.

    Other variables stay, because a module sets them only when it is first imported.
    """

    def read_variables() -> dict[str, str]:
        names = [name for name in os.environ if name.startswith("HARNESS_") or name in SITE_VARIABLES.values()]
        return {name: os.environ[name] for name in names}

    before = read_variables()
    yield
    for name in read_variables():
        del os.environ[name]
    os.environ.update(before)


@pytest.fixture(autouse=True)
def _restore_torch() -> Iterator[None]:
    """Give every test the same random numbers, and undo the settings that a run applies to its whole process."""
    torch.default_generator.manual_seed(0)
    threads = torch.get_num_threads()
    cuda, cudnn = torch.backends.cuda, torch.backends.cudnn
    flags = cuda.matmul.allow_tf32, cudnn.allow_tf32, cudnn.benchmark
    yield
    torch.set_num_threads(threads)
    cuda.matmul.allow_tf32, cudnn.allow_tf32, cudnn.benchmark = flags


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    """Return a checkout with the finished runs of Table 5b, and make the commands of this process use it."""
    made = checkout_with_golden_home(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(made.root))
    monkeypatch.setenv("HARNESS_HOME", str(made.home))
    return made


@pytest.fixture
def outside_checkout(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Path]:
    """Let commands run in an empty folder, which is also HARNESS_HOME, with a checkout in another folder."""
    root = tmp_path_factory.mktemp("checkout")
    copy_declarations(root)
    monkeypatch.setenv("HARNESS_ROOT", str(root))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    yield tmp_path
    shutil.rmtree(root)


@pytest.fixture
def without_ray(monkeypatch: pytest.MonkeyPatch) -> None:
    """Execute the runs of commands in this process, as with `--debug`."""
    monkeypatch.setattr(running, "_execute_with_ray", running._execute_here)


@pytest.fixture
def without_placement_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a searcher hand out runs with several workers, without asking Ray what it has reserved."""
    monkeypatch.setattr("harness.launch.ray_train.placement_groups.list_groups", set)


@pytest.fixture
def home_with_garbage(
    runs: RunsFolder, write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> tuple[Path, Path]:
    """Make two folders for `harness clean`: checkpoints of a finished run, and a run that goes only if named."""
    copy_declarations(tmp_path)
    for table in (tmp_path / "experiments" / "tables").iterdir():
        if table.name != "table5b.yaml":
            table.unlink()
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    subject = expand_table("5b", "laptop", seeds=1).cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    spent = runs.attempt_folder(write_record(subject, "done").key) / "checkpoints"
    other = runs.attempt_folder(write_record(replace(subject, recipe_version=1234), "done").key)
    for folder in (spent, other):
        folder.mkdir(exist_ok=True)
        (folder / "bulk").write_bytes(b"0" * 10**6)
    return spent, other


@pytest.fixture
def drawn_figures(monkeypatch: pytest.MonkeyPatch) -> list[Figure]:
    """Collect the figures that a report draws, in place of writing them."""
    pictures = []

    def collect(drawing: Drawing) -> dict[str, bytes]:
        pictures.append(drawing.picture)
        return {"svg": b""}

    importlib.import_module("harness.reporting.paper")  # if imported later, it would keep the replacement for good
    monkeypatch.setattr("harness.reporting.figures.drawing.render_drawing", collect)
    return pictures
