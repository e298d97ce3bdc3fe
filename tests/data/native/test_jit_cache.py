"""Test the cache of functions that numba has compiled."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import python_path

pytest.importorskip("numba")


@pytest.mark.slow
def test_code_that_cannot_be_cached_is_compiled(tmp_path: Path) -> None:
    """Check that numba still compiles functions if it cannot write its cache, as in a read-only installation."""
    (tmp_path / "file").touch()
    (tmp_path / "one.py").write_text("def one():\n    return 1\n")
    imports = "from one import one; from harness.data.native.jit_cache import kernel"
    code = f"{imports}; k = kernel(one); print(k(), k.stats.cache_path)"
    environment = {
        **os.environ,
        "NUMBA_CACHE_LOCATOR_CLASSES": "UserProvidedCacheLocator",
        "NUMBA_CACHE_DIR": str(tmp_path / "file" / "cache"),
        **python_path(tmp_path, os.getcwd()),
    }
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1", "None"]


@pytest.mark.slow
def test_a_kernel_does_not_take_fast_math_from_its_caller(tmp_path: Path) -> None:
    """Check that a kernel rounds as it is written, even if a caller with FFCV's options is the first to compile it."""
    (tmp_path / "rounding.py").write_text("def absorb(small, large):\n    return (small + large) - large\n")
    code = """
from harness.data.native.jit_cache import kernel
import numba, rounding
absorb = kernel(rounding.absorb)
print(numba.njit(fastmath=True)(lambda small, large: absorb(small, large))(1.0, 1e30), absorb(1.0, 1e30))
"""
    environment = {**os.environ, **python_path(tmp_path, os.getcwd())}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["0.0", "0.0"]


def test_a_change_in_any_source_file_discards_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a change in any source file discards the cached code, since kernels include code from other files."""
    from numba.core.registry import cpu_target  # noqa: PLC0415 - absent without numba

    from harness.data.augmentation import crop_numba  # noqa: PLC0415
    from harness.data.native import jit_cache  # noqa: PLC0415

    codegen = cpu_target.target_context.codegen()
    cache = crop_numba.crop_and_resize._cache
    before = cache._index_key((), codegen)
    monkeypatch.setattr(jit_cache, "SOURCES_SHA256", "another")
    assert cache._index_key((), codegen) != before
    room = Path(jit_cache.__file__).parents[1]
    users = {str(path.relative_to(room)) for path in room.rglob("*.py") if "@kernel" in path.read_text()}
    compiled_in = {"augmentation/filters.py", "native/jit_cache.py", "native/simd.py"}
    assert users | compiled_in == set(jit_cache.SOURCES)
