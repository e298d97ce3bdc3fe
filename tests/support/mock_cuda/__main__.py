"""Run a command with mock GPUs. Use a separate HARNESS_HOME, or its speeds will be mistaken for a real GPU's."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.mock_cuda import MODELS, describe_gpus, find_missing_requirement, install_mock_cuda

parser = argparse.ArgumentParser(prog="python -m tests.support.mock_cuda", description=__doc__)
parser.add_argument("--model", choices=MODELS, default="h100")
parser.add_argument("--count", type=int, default=2)
parser.add_argument("program")
parser.add_argument("arguments", nargs=argparse.REMAINDER)
options = parser.parse_args()
if missing := find_missing_requirement():
    parser.error(f"the mock CUDA runtime needs {missing}")

with tempfile.TemporaryDirectory() as folder:
    install_mock_cuda(Path(folder))
    variables = describe_gpus(Path(folder), options.model, options.count)
    sys.exit(subprocess.call([options.program, *options.arguments], env=os.environ | variables))
