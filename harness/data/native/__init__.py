"""Compile code with numba: cache it on disk, use vector instructions, and call libjpeg-turbo.

Import this package before numba. numba reads `.numba_config.yaml` from the working folder when it is imported and
whenever it compiles, and has no option not to. In a download, that file could name a cache of pickles, which numba
would execute.
"""

import os.path
from unittest.mock import patch

__all__ = ["numba"]

with patch.object(os.path, "isfile", lambda path, isfile=os.path.isfile: path != ".numba_config.yaml" and isfile(path)):
    import numba
numba.config._config_fname = ""
numba.config.reload_config()  # a notebook may have imported numba, and with it the file, before the harness
