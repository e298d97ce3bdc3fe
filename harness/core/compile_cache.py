"""Keep the caches of torch.compile and Triton, whose pickles and libraries are executed, away from other users.

torch uses /tmp/torchinductor_$USER, whoever has created it. Our cache is in the temporary directory too, because a
home directory may be on NFS, read-only, under a quota or missing. Each node therefore has its own cache.
"""

import os
import tempfile
from pathlib import Path

import torch

from harness.core.errors import ConfigError
from harness.core.private_folders import is_private, is_protected, list_private_folders

CACHE_VARIABLES = {"TORCHINDUCTOR_CACHE_DIR": "inductor", "TRITON_CACHE_DIR": "triton"}
TMPDIR_REMEDY = "set TMPDIR to a writable folder on a local disk"


def use_private_compile_cache() -> None:
    """Let this process and its children compile in folders that only this user can write; call it before compiling.

    A folder that the user has chosen is kept if it is protected.
    """
    default = os.path.join(tempfile.gettempdir(), "torchinductor_")  # torch writes its default into the variables
    for variable, name in CACHE_VARIABLES.items():
        chosen = os.environ.get(variable)
        if not chosen or chosen.startswith(default) or not is_protected(Path(chosen)):
            os.environ[variable] = str(_find_or_create_folder() / name)
    # Precompiled C++ headers always go to torch's default folder. Only kernels for CPUs use them.
    torch._inductor.config.cpp_cache_precompile_headers = False


def _find_or_create_folder() -> Path:
    parent = Path(tempfile.gettempdir())
    prefix = f"harness-compiled-{os.getuid()}-"
    if folders := list_private_folders(parent, prefix):
        return folders[0]  # if processes that started together have created several, all later ones use the same
    created = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
    if not is_private(created):
        created.rmdir()
        raise ConfigError(f"other users could change compiled code in {parent}", TMPDIR_REMEDY)
    return created
