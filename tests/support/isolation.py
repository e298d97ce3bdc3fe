"""Keep the tests away from the user's results, settings, Ray cluster and MLflow server.

pyproject.toml loads this file as a pytest plugin, so that it takes effect before any test or harness module is
imported. All fixtures and subprocesses inherit the environment that it sets.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest import mock

import pytest

from tests.support import copy_declarations

USER_PREFIXES = ("HARNESS_", "MLFLOW_", "RAY_", "SLURM_")
USER_VARIABLES = ("PROFILE", "MAKEFLAGS")  # in MAKEFLAGS, `make test SEEDS=3` passes its variables to nested makes
# These variables configure the tests themselves, or name a folder for temporary files.
KEPT_VARIABLES = ("HARNESS_CHROMIUM", "HARNESS_FIRST_SEED", "HARNESS_SEQUENCES", "HARNESS_WRITE_GOLDEN", "RAY_TMPDIR")


@contextmanager
def isolate_from_user() -> Iterator[None]:
    """Remove the user's settings from the environment, and point HARNESS_ROOT to a temporary checkout.

    Reports, imported encoders and the default results directory all lie below HARNESS_ROOT.
    """
    with tempfile.TemporaryDirectory(prefix="harness-tests-") as root, mock.patch.dict(os.environ):
        for name in list(os.environ):
            is_setting = name.startswith(USER_PREFIXES) or name in USER_VARIABLES
            if is_setting and name not in KEPT_VARIABLES:
                del os.environ[name]
        copy_declarations(Path(root))
        os.environ["HARNESS_ROOT"] = root
        yield


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    stack = ExitStack()
    stack.enter_context(isolate_from_user())
    early_config.add_cleanup(stack.close)
