"""Check whether images can be decoded."""

from __future__ import annotations

import importlib.metadata
import importlib.util

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.launch.cost import SPEED_WITHOUT_FFCV
from harness.launch.doctor.packages import SETUP_REMEDY

FALLBACK = f"torchvision decodes instead (same views, at about {SPEED_WITHOUT_FFCV:.0%} of the speed)"
FFCV_REMEDY = "`HARNESS_CONDA=conda make setup` (or mamba, micromamba) installs FFCV and its libraries without root"


def check_decoder() -> CheckResult:
    """Check that images can be decoded: with FFCV if it can be imported, and otherwise with torchvision."""
    import torch  # noqa: PLC0415  # importing torch takes seconds
    from torchvision.io import decode_jpeg, encode_jpeg  # noqa: PLC0415

    from harness.data.loading.loader import preserve_torch_threads  # noqa: PLC0415

    if decode_jpeg(encode_jpeg(torch.zeros(3, 8, 8, dtype=torch.uint8))).shape != (3, 8, 8):
        return fail_result("images", "torchvision cannot decode a JPEG that it wrote", SETUP_REMEDY)
    if importlib.util.find_spec("ffcv") is None:
        return warn_result("images", f"FFCV is not installed: {FALLBACK}", FFCV_REMEDY)
    try:
        with preserve_torch_threads():
            import harness.data.loading.ffcv_reader  # noqa: F401, PLC0415
    except ImportError as error:
        summary = f"FFCV does not work ({error}): {FALLBACK}"
        remedy = f"{FFCV_REMEDY}; with root, install libopencv-dev and libturbojpeg0-dev"
        return warn_result("images", summary, remedy)
    return ok_result("images", f"FFCV {importlib.metadata.version('ffcv')} with OpenCV and libjpeg-turbo")
