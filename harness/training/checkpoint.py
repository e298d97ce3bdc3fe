"""Save checkpoints atomically, keep only the last two, and save the trained encoder and the trained method."""

import io
import pickle
import re
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import torch

from harness.core.errors import DataError
from harness.core.files import list_folder, open_durably, read_file
from harness.models.encoder import Encoder
from harness.models.tensor_files import save_tensors

KEPT_CHECKPOINTS = 2
# loading a checkpoint raises one of these errors if the file is damaged, cut off, empty, or filled with zeros
_DAMAGE_ERRORS = (
    RuntimeError,
    EOFError,
    OverflowError,
    KeyError,
    ValueError,
    pickle.UnpicklingError,
    zipfile.BadZipFile,
)
FORMAT = 4  # increase it when the content of checkpoints changes
_FOLDER = 0x10  # the attribute that marks an entry of a zip file as a folder
_NAME = re.compile(r"checkpoint-(\d{9})\.pt")


class Checkpoints:
    """A folder of checkpoints; each file is named `checkpoint-<number of steps>.pt`."""

    def __init__(self, folder: Path, warn: Callable[[str], None] = print) -> None:
        """Use `folder`, which need not exist yet; `warn` is called with a message for each damaged checkpoint."""
        self.folder = folder
        self._warn = warn

    def save(self, step: int, state: dict[str, Any]) -> Path:
        """Save a checkpoint atomically.

        Keep only this checkpoint and the one before it. Checkpoints of later steps go too: the run has skipped them
        because they were damaged. So do unfinished files that killed processes have left.
        """
        self.folder.mkdir(parents=True, exist_ok=True)
        for left in self.folder.glob(".checkpoint-*"):
            left.unlink()
        path = self.folder / f"checkpoint-{step:09d}.pt"
        _save(path, {"format": FORMAT, "step": step, "state": state})
        paths = self._list_files()
        up_to_this = paths[: paths.index(path) + 1]
        kept = up_to_this[-KEPT_CHECKPOINTS:]
        for other in paths:
            if other not in kept:
                other.unlink()
        return path

    def latest(self) -> tuple[int, dict[str, Any]] | None:
        """Load the newest intact checkpoint to the memory of the CPU.

        If a checkpoint is damaged, warn and skip it. If it has another format, raise DataError, and if it cannot be
        read, raise OSError: it may be intact, and the next save would delete it.

        Networks and optimizers copy the loaded values to their own device. Values such as Adam's step count stay on the
        CPU, because reading them from the GPU would delay every step.
        """
        for path in reversed(self._list_files()):
            content = read_file(path)  # zipfile and torch would report a failure of the storage as damage
            try:
                saved = _load(content)
                if saved.get("format") != FORMAT:
                    remedy = "finish the run with that version, or start it again with --redo-changed"
                    raise DataError(f"{path} was written by another version of the harness", remedy)
                return int(saved["step"]), saved["state"]
            except _DAMAGE_ERRORS as error:
                if "can't allocate memory" in str(error):
                    raise
                self._warn(f"{path} is damaged ({type(error).__name__}); using the previous checkpoint")
        return None

    def _list_files(self) -> list[Path]:
        return [path for path in list_folder(self.folder) if _NAME.fullmatch(path.name)]


def save_encoder(path: Path, encoder: Encoder) -> None:
    """Save an encoder's weights and running statistics under the names that torchvision gives them."""
    save_tensors(path, encoder.state_dict())


class LastState(NamedTuple):
    """The final state of a pretraining run.

    The optimizer's state is not included: a finished run never continues, because its learning rate schedule has ended,
    and the momentum would make BYOL's file half as large again.

    Attributes:
        method: the `state_dict` of the method.
        updates: the number of optimizer steps.
        classes: the number of classes of the dataset, which is the size of a supervised classifier.

    """

    method: dict[str, Any]
    updates: int
    classes: int


def save_last_state(path: Path, state: LastState) -> None:
    """Save a state as checkpoints are saved; safetensors would refuse a custom method's tied weights or extra state."""
    _save(path, state._asdict())


def load_last_state(path: Path, remedy: str) -> LastState:
    """Load a state to the memory of the CPU; if its file is damaged, raise DataError with `remedy`."""
    content = read_file(path)
    try:
        return LastState(**_load(content))
    except _DAMAGE_ERRORS as error:
        if "can't allocate memory" in str(error):
            raise
        raise DataError(f"{path} is damaged ({type(error).__name__})", remedy) from None


def _save(path: Path, content: dict[str, Any]) -> None:
    """Save a checkpoint with torch.

    If saving fails, raise the original OSError, such as a full disk, instead of torch's RuntimeError.
    """
    with open_durably(path) as file:
        try:
            torch.save(content, file)
        except RuntimeError as error:
            if isinstance(error.__context__, OSError):
                raise error.__context__ from None
            raise


def _load(content: bytes) -> Any:
    """Return the tensors and plain values in the content of a file; nothing that the file names is executed."""
    _verify(content)
    return torch.load(io.BytesIO(content), map_location="cpu", weights_only=True)


def _verify(content: bytes) -> None:
    """Raise BadZipFile if a checkpoint does not match the checksums in its file, which torch.load does not compare."""
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        # The list of contents has no checksum. If it marks a tensor as a folder, torch returns uninitialised memory.
        for entry in archive.infolist():
            if entry.compress_type != zipfile.ZIP_STORED or entry.external_attr & _FOLDER:
                raise zipfile.BadZipFile("the list of contents has changed since it was written")
        damaged = archive.testzip()
    if damaged is not None:
        raise zipfile.BadZipFile(f"{damaged} has changed since it was written")
