"""Launch the runs of a plan with Ray Tune and Ray Train, locally or in a SLURM job, and show their progress."""

import os

# The limit for all kinds of start-up: a node joins Ray or is checked, or a run imports torch and sets up NCCL. Cold
# shared storage can need many minutes for the imports alone.
START_TIMEOUT_S = 1800.0
# Ray reads some of these variables when it is imported, so they are set before any module of this package imports it.
RAY_ENVIRONMENT = {
    # disable Ray's usage statistics, logs and status tables
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_AIR_NEW_OUTPUT": "0",
    "RAY_DEDUP_LOGS": "0",
    "RAY_TRAIN_METRICS_ENABLED": "0",
    "RAY_TRAIN_ENABLE_PRINT_PATCH": "0",  # otherwise each printed line appears twice in the run's log
    "TUNE_DISABLE_AUTO_CALLBACK_LOGGERS": "1",
    "PYTHONUNBUFFERED": "1",  # also for C's stdout, where NCCL prints; a crash would lose the buffered lines
    # do not start processes that the harness never uses
    "RAY_prestart_worker_first_driver": "0",
    "RAY_TRAIN_ENABLE_PREEMPTION_WATCHER": "0",
    # Under `uv run`, Ray would copy the working directory and install its packages again for the workers.
    "RAY_ENABLE_UV_RUN_RUNTIME_ENV": "0",
    # By default, Tune starts one trial after the other, which takes half an hour for hundreds of GPUs.
    "TUNE_MAX_PENDING_TRIALS_PG": "1000",
    "TUNE_GLOBAL_CHECKPOINT_S": "60",  # each time, Tune copies the files of all trials to the results directory
    "RAY_TRAIN_HEALTH_CHECK_INTERVAL_S": "0.5",
    "RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "0",
    "TUNE_DISABLE_SIGINT_HANDLER": "1",  # Ctrl-C lets the runs save their progress
    "TUNE_DISABLE_STRICT_METRIC_CHECKING": "1",  # each kind of run has its own metrics
}
for _name, _value in RAY_ENVIRONMENT.items():
    os.environ.setdefault(_name, _value)
