"""Tell the SLURM job script that this allocation has saved work; it stops requeueing a job that saves none."""

import os
from contextlib import suppress
from pathlib import Path

PROGRESS_VARIABLE = "HARNESS_PROGRESS_FILE"  # set by cluster/slurm/job.sbatch; the file is on the job's first node


def record_job_progress() -> None:
    """Record saved training steps, a finished run or prepared data; do nothing outside a job."""
    if file := os.environ.get(PROGRESS_VARIABLE):
        with suppress(OSError):  # a full /tmp must not fail the work
            Path(file).touch()
