"""Import the files and models that a sweep names in `model.encoder` and `model.weights`."""

from __future__ import annotations

import os
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.commands.encoders import names_own_run, resolve_encoder
from harness.commands.output import print_warning
from harness.config.backbone_settings import ENCODER, IMPORT_PREFIX, WEIGHTS
from harness.config.encoder_descriptions import FILE_ENDINGS
from harness.config.sweep_file import SweepFile
from harness.core.paths import display_path
from harness.specs.backbone import TIMM_PREFIX
from harness.specs.pretraining_checks import ENCODER_NAMES


def import_backbones(
    sweep: SweepFile, profile: str, folder: Path = Path(), imported: Collection[str] = ()
) -> SweepFile:
    """Return a sweep that names its backbones as they are imported, so that a later change of a file does not reach it.

    Paths are relative to `folder`. The words in `imported` stay as they are.
    """

    def resolve(setting: str, word: Any) -> Any:
        if setting not in (ENCODER, WEIGHTS):
            return word
        if isinstance(word, list):
            return [resolve(setting, one) for one in word]
        if not isinstance(word, str) or word in imported:
            return word
        is_path = os.path.exists(folder / word)
        if setting == ENCODER and not _needs_import(word, is_path):
            if word.startswith(TIMM_PREFIX) and "." in word and WEIGHTS not in {*sweep.set, *sweep.grid, *sweep.paired}:
                print_warning(f"{ENCODER}={word} starts with random weights; {WEIGHTS}={word} continues from its own")
            return word
        name = resolve_encoder(display_path(folder / word) if is_path else word, profile).name
        return f"{IMPORT_PREFIX}{name}" if setting == ENCODER and name in ENCODER_NAMES else name

    fixed, grid, paired = (
        {setting: resolve(setting, value) for setting, value in section.items()}
        for section in (sweep.set, sweep.grid, sweep.paired)
    )
    return replace(sweep, set=fixed, grid=grid, paired=paired)


def _needs_import(word: str, is_path: bool) -> bool:
    """Return whether a value of `model.encoder` has the form of a file, a model on the hub or one of our runs."""
    if word in ENCODER_NAMES or (word.startswith((TIMM_PREFIX, IMPORT_PREFIX)) and not is_path):
        return False
    return is_path or "/" in word or bool(FILE_ENDINGS.search(word)) or names_own_run(word)
