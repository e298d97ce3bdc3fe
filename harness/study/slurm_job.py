"""Save a copy of a job's configuration, so that later edits do not affect a queued or requeued job.

The job folder contains the request, the files that the request refers to, and copies of experiments/ and tables/.
"""

import json
import shutil
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from harness.config.experiment.copies import FileCopies
from harness.core.errors import ConfigError
from harness.core.files import read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.paths import definitions_root, use_definitions
from harness.launch.slurm.submit import list_job_ids
from harness.study.resolved import Request, ResolvedStudy, expand_request

JOBS_FOLDER = "jobs"  # in HARNESS_HOME
JOB_FILE = "job.json"
ID_PREFIX = "slurm-"  # an empty file in the job's folder is named after the id of each submission


@dataclass(frozen=True)
class Job:
    """Holds the request, the profile and the cell patterns that a job runs."""

    request: Request
    profile: str
    cells: tuple[str, ...]


def write_job(resolved: ResolvedStudy, home: Path) -> Path:
    """Write the folder of a new job, and return it."""
    folder = home / JOBS_FOLDER / f"{time.strftime('%Y%m%d-%H%M%S')}-{uuid.uuid4().hex[:4]}"
    copies = FileCopies()
    experiments = tuple(copies.refer_to_copies(experiment, folder) for experiment in resolved.request.experiments)
    job = Job(replace(resolved.request, experiments=experiments), resolved.profile, resolved.patterns)
    copies.write(folder)
    for name in ("experiments", "tables"):
        shutil.copytree(
            definitions_root() / name,
            folder / name,
            ignore=shutil.ignore_patterns("built"),
            copy_function=shutil.copyfile,
        )
    write_json(folder / JOB_FILE, asdict(job))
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
        resolved = replace(expand_request(job.request, job.profile), patterns=job.cells)
        yield resolved.with_finals(resolved.read_results())
