"""Execute one run in a process that a test can kill; the arguments are the folders of runs and data, and the key."""

import sys

from harness.execution.context import RunContext
from harness.execution.run import execute_run

if __name__ == "__main__":
    runs, data, key = sys.argv[1:]
    execute_run(key, RunContext(runs=runs, data=data, commit="test"))
