"""Make `python -m harness` do the same as the command `harness`."""

import os
import sys

# `python -m` puts the working directory first on sys.path. Remove it before importing anything else, unless it is
# where this package is located (core/paths.py).
if not sys.flags.safe_path and sys.path[0] != os.path.dirname(os.path.dirname(__file__)):
    del sys.path[0]

from harness.cli import main

sys.exit(main())
