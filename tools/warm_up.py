"""Compile what a first command needs: numba's kernels for the views, and the byte code of the large packages.

tools/setup.sh starts this script in the background before it downloads torch, and passes its own process id. Otherwise
the driver and every worker would compile the same code, one after the other. No result depends on it.
"""

import os
import sys
import tempfile
import time
from importlib import import_module, invalidate_caches

import numpy as np

from harness.data.augmentation.augment_numba import make_views
from harness.data.augmentation.crop_numba import crop_batch
from harness.data.augmentation.random_params import centre_crop_params

SIZE = 16
MODULES_WITHOUT_TORCH = ("harness.commands.run", "sklearn.datasets", "ray.tune", "ray.train", "mlflow")


def compile_without_torch() -> None:
    for name in MODULES_WITHOUT_TORCH:
        import_module(name)
    with tempfile.TemporaryDirectory() as folder:  # the first database imports SQLAlchemy and every migration
        import_module("mlflow").MlflowClient(f"sqlite:///{folder}/empty.db").search_experiments(max_results=1)

    images = np.zeros((1, SIZE, SIZE, 3), np.uint8)
    crops = np.empty_like(images)
    crop_batch(images, np.array([[0, 0, SIZE, SIZE, 0]]), crops, None)
    sides = np.array([SIZE])
    make_views(crops, centre_crop_params(sides, sides), (0.0, 0.0, 0.0), (1.0, 1.0, 1.0))


def compile_torch() -> None:
    invalidate_caches()  # Python has listed site-packages before torch arrived
    torch = import_module("torch")
    torch.optim.SGD([torch.zeros(1)])  # the first optimizer imports as many files as torch itself


if __name__ == "__main__":
    setup_pid = int(sys.argv[1])
    compile_without_torch()
    while os.getppid() == setup_pid:
        time.sleep(0.2)
    compile_torch()
