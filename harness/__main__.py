"""Make `python -m harness` do the same as the command `harness`."""

import os
import sys

# `python -m` puts the working folder first on the path. It must go before anything else is imported, unless this
# package comes from there (core/paths.py).
if not sys.flags.safe_path and sys.path[0] != os.path.dirname(os.path.dirname(__file__)):
    del sys.path[0]

from harness.cli import main

sys.exit(main())
