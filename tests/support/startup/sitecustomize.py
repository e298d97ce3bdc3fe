"""Let Python look for garbage less often; processes that tests start import this module first.

These processes, most of them Ray's, spend more time importing torch and Ray than working. By default, Python looks for
garbage after every 700 new objects, and scans all imported modules again when it exits.
"""

import atexit
import gc
import importlib
import os

gc.set_threshold(50_000)
atexit.register(gc.freeze)
if "MOCK_GPU_COUNT" in os.environ:  # see tests/support/mock_cuda
    importlib.import_module("cuda_hook")
