"""Save a copy of a job's configuration, so that later edits do not affect a queued or requeued job.

saved/NAME/experiment.yaml    each experiment, with copies of its files, exactly as it is saved under its name
experiments/, tables/         copies of the built-in files
job.json                      which of these experiments and cells to run, and what to report
"""

import json
import shutil
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from harness.config.experiment.built_in import read_papers_table
from harness.config.experiment.copies import copy_experiment
from harness.config.experiment.definition import Experiment
from harness.config.experiment.file_keys import merge_keys
from harness.config.experiment.options import list_option_places
from harness.config.experiment.reading import read_folder
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.saving import require_same_runs
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.core.files import read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.paths import definitions_root, use_definitions
from harness.launch.slurm.submit import list_job_ids
from harness.study.resolved import Request, ResolvedStudy, expand_request

JOBS_FOLDER = "jobs"  # in HARNESS_HOME
JOB_FILE = "job.json"
SAVED_FOLDER = "saved"
ID_PREFIX = "slurm-"  # an empty file in the job's folder is named after the id of each submission


@dataclass(frozen=True)
class Job:
    """What a job is asked to do with its experiments.

    Attributes:
        names: the experiments, in the order of the command.
        request: the tables and figures to produce. Its experiments are left out, because they are in their files.
        cells, snapshot_every: the patterns of `--cell`, and the value of `--snapshot-every` for each name.

    """

    names: tuple[str, ...]
    request: Request
    profile: str
    cells: tuple[str, ...]
    snapshot_every: dict[str, int | None]


def write_job(resolved: ResolvedStudy, home: Path) -> Path:
    """Write the folder of a new job, and return it. Raise ConfigError if the job would have other runs."""
    folder = home / JOBS_FOLDER / f"{time.strftime('%Y%m%d-%H%M%S')}-{uuid.uuid4().hex[:4]}"
    snapshot_every = {experiment.name: experiment.snapshot_every for experiment in resolved.request.experiments}
    request = replace(resolved.request, experiments=())
    job = Job(tuple(snapshot_every), request, resolved.profile, resolved.patterns, snapshot_every)
    with ExitStack() as undo:
        undo.callback(shutil.rmtree, folder, ignore_errors=True)
        for experiment in resolved.request.experiments:
            copy_experiment(experiment).write(folder / SAVED_FOLDER / experiment.name)
        for name in ("experiments", "tables"):
            shutil.copytree(
                definitions_root() / name,
                folder / name,
                ignore=shutil.ignore_patterns("built"),
                copy_function=shutil.copyfile,
            )
        write_json(folder / JOB_FILE, asdict(job))
        with open_job(folder) as written:
            # the final tables come last, and another job may have completed a search meanwhile
            for stated, read_back in zip(resolved.table_specs, written.table_specs, strict=False):
                require_same_runs(stated, read_back)
        undo.pop_all()
    return folder


def record_submission(folder: Path, number: str) -> None:
    (folder / f"{ID_PREFIX}{number}").touch()


def list_queued_jobs(home: Path) -> list[Path]:
    """Return the folders of the jobs that are queued or running; all submitted jobs if SLURM cannot be asked."""
    submissions = sorted(home.glob(f"{JOBS_FOLDER}/*/{ID_PREFIX}*"))
    queued = list_job_ids() if submissions else None
    if queued is not None:
        submissions = [file for file in submissions if file.name.removeprefix(ID_PREFIX) in queued]
    return list(dict.fromkeys(file.parent for file in submissions))


def read_job(folder: Path) -> Job:
    try:
        return from_dict(Job, json.loads(read_file(folder / JOB_FILE)))
    except (FileNotFoundError, NotADirectoryError, ValueError) as error:
        raise ConfigError(f"{folder} is not a job folder ({error})", "submit the command again") from None


@contextmanager
def open_job(folder: Path) -> Iterator[ResolvedStudy]:
    """Load the study of the job in `folder`, and use the job's recipes, profiles and tables inside the `with` block."""
    job = read_job(folder)
    with use_definitions(folder):
        experiments = []
        for name in job.names:
            experiment = _read_experiment(folder.resolve() / SAVED_FOLDER / name)
            experiments.append(replace(experiment, snapshot_every=job.snapshot_every[name]))
        request = replace(job.request, experiments=tuple(experiments))
        resolved = replace(expand_request(request, job.profile), patterns=job.cells)
        yield resolved.with_finals(resolved.read_results())


def _read_experiment(folder: Path) -> Experiment:
    keys = dict(read_yaml(folder / EXPERIMENT_FILE).data)
    if keys.pop("extends", None) != folder.name:
        return read_folder(folder)
    # a table of the papers, which may have no runs; its file has only what options have chosen
    return merge_keys(read_papers_table(folder.name.removeprefix("table")), keys, list_option_places(keys))
