"""Check that torch, Triton and numba load no compiled code from a folder that another user can write."""

import getpass
import os
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
import torch
from torch._inductor.runtime.cache_dir_utils import cache_dir

from harness.core.errors import ConfigError
from harness.data.augmentation import augment
from harness.methods.custom_method import build_custom_method
from harness.models.interop.libraries import execute_python_file
from harness.models.resnet import ResNet
from harness.training.compilation import compile_blocks
from tests.support import CHECKOUT, python_path
from tests.support.messages import raises_naming
from tests.support.runs.custom_methods import custom_method_spec, write_module_method

INDUCTOR = "TORCHINDUCTOR_CACHE_DIR"
COMPILE_A_BLOCK = """
import torch
from harness.training.compilation import compile_blocks
torch.optim.SGD([torch.zeros(1)])  # as in a run, torch has chosen its default folder by now
compile_blocks(torch.nn.Identity())
assert torch.compile(lambda x: 2 * x + 1)(torch.ones(3)).tolist() == [3, 3, 3]
"""


@pytest.fixture
def shared(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Make the temporary directory an empty folder in which everyone may create files, and take the home away."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, mock.patch.dict(os.environ, TMPDIR=folder, HOME=os.devnull):
        os.chmod(folder, 0o1777)
        monkeypatch.setattr(tempfile, "tempdir", folder)
        for name in (INDUCTOR, "TRITON_CACHE_DIR", "NUMBA_CACHE_DIR", "XDG_CACHE_HOME"):
            os.environ.pop(name, None)
        yield Path(folder).resolve()


def make_folder(path: Path, mode: int) -> Path:
    path.mkdir()
    path.chmod(mode)
    return path


def find_cache() -> Path:
    """Return the folder that torch uses for the networks of a run."""
    compile_blocks(torch.nn.Identity())
    return Path(cache_dir())


def is_closed_to_others(cache: Path, shared: Path) -> bool:
    status = (shared / cache.relative_to(shared).parts[0]).lstat()
    return (status.st_uid, status.st_mode) == (os.geteuid(), stat.S_IFDIR | 0o700)


def test_compilation_leaves_the_default_folder_of_torch_alone(shared: Path) -> None:
    """Compile C++ in a new process, because torch chooses the folder for its headers when it is imported."""
    taken = make_folder(shared / f"torchinductor_{getpass.getuser()}", 0o777)
    subprocess.run([sys.executable, "-c", COMPILE_A_BLOCK], env=os.environ | python_path(CHECKOUT), check=True)
    assert list(taken.iterdir()) == []
    libraries = list(shared.rglob("*.so"))
    assert libraries
    assert all(is_closed_to_others(library, shared) for library in libraries)


def test_the_cache_is_kept_between_runs(shared: Path) -> None:
    with mock.patch.dict(os.environ):
        first = find_cache()
    assert find_cache() == first
    assert is_closed_to_others(first, shared)


def test_triton_needs_no_home(shared: Path) -> None:
    triton = pytest.importorskip("triton")
    find_cache()
    assert is_closed_to_others(Path(triton.knobs.cache.dir), shared)


def test_the_colour_augmentation_has_a_private_cache(shared: Path) -> None:
    augment._compile_colours.__wrapped__()
    assert is_closed_to_others(Path(cache_dir()), shared)


def test_a_custom_method_that_compiles_has_a_private_cache(shared: Path, tmp_path: Path) -> None:
    path = write_module_method(tmp_path)
    spec = custom_method_spec(path)
    build_custom_method(spec, ResNet("resnet18"), path, total=1)
    assert is_closed_to_others(Path(cache_dir()), shared)


def test_a_custom_encoder_that_compiles_has_a_private_cache(shared: Path, tmp_path: Path) -> None:
    execute_python_file(b"", tmp_path / "encoder.py")
    assert is_closed_to_others(Path(cache_dir()), shared)


@pytest.mark.parametrize("trick", ["mode", "link", "owner"])
def test_another_user_cannot_take_over_the_name_of_the_cache(trick: str, shared: Path, tmp_path: Path) -> None:
    """The name is free again after /tmp was cleaned, and on the nodes of a job that has inherited the variable."""
    taken = shared / find_cache().relative_to(shared).parts[0]
    if trick == "mode":
        taken.chmod(0o777)
    elif os.geteuid() != 0:
        pytest.skip("only root can give a file away")
    elif trick == "link":
        taken.rename(tmp_path / "moved")
        taken.symlink_to(tmp_path / "moved")
        os.lchown(taken, 12345, 12345)
    else:
        os.chown(taken, 12345, 12345)
    assert not find_cache().is_relative_to(taken)
    assert is_closed_to_others(find_cache(), shared)


@pytest.mark.parametrize(
    ("modes", "is_used"),
    [
        ([0o755], True),
        ([0o700, 0o775], True),
        ([0o755, None], True),
        ([None], False),  # anybody could create it
        ([0o775], False),
        ([0o1777], False),
        ([0o777, 0o700], False),  # anybody could replace it
    ],
)
def test_a_chosen_cache_is_used_if_nobody_else_can_change_it(
    modes: list[int | None], is_used: bool, shared: Path
) -> None:
    """`modes` describes the folders of the path below the temporary directory; None is a missing folder."""
    chosen = shared
    for mode in modes:
        chosen /= "chosen"
        if mode is not None:
            make_folder(chosen, mode)
    os.environ[INDUCTOR] = str(chosen)
    assert (find_cache() == chosen) == is_used


def test_a_link_in_a_private_folder_does_not_protect_its_target(shared: Path) -> None:
    """On clusters, ~/.cache is often a link to shared storage."""
    link = make_folder(shared / "home", 0o700) / ".cache"
    link.symlink_to(make_folder(shared / "scratch", 0o777))
    os.environ[INDUCTOR] = str(link / "inductor")
    assert is_closed_to_others(find_cache().resolve(), shared)


def test_a_chosen_cache_may_be_named_like_the_default_of_torch(shared: Path) -> None:
    chosen = make_folder(shared / "scratch", 0o700) / "torchinductor_cache"
    os.environ[INDUCTOR] = str(chosen)
    assert find_cache() == chosen


def test_nothing_is_compiled_if_no_folder_can_be_private(shared: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some mounted file systems ignore the mode of a new folder."""
    monkeypatch.setattr(tempfile, "mkdtemp", lambda **_: make_folder(shared / "open", 0o777))
    with raises_naming(ConfigError, str(shared), "TMPDIR"):
        find_cache()


@pytest.mark.parametrize(("mode", "is_used"), [(0o777, False), (0o700, True)])
def test_numba_ignores_a_cache_that_others_can_write(mode: int, is_used: bool, shared: Path, tmp_path: Path) -> None:
    """Container images often set NUMBA_CACHE_DIR to a folder in /tmp."""
    chosen = make_folder(shared / "numba", mode)
    (tmp_path / "one.py").write_text("def one():\n    return 1\n")
    code = "from harness.data.native.jit_cache import kernel; from one import one; kernel(one)()"
    variables = os.environ | {"NUMBA_CACHE_DIR": str(chosen)} | python_path(tmp_path, CHECKOUT)
    subprocess.run([sys.executable, "-c", code], env=variables, check=True)
    assert any(chosen.iterdir()) == is_used
