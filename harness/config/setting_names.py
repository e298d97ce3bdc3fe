"""Find the settings that somebody means by a word that is usual in other projects, such as `lr`."""

from __future__ import annotations

import difflib
from collections.abc import Iterable

# usual words, and the last parts of the names of the settings for which they stand
_USUAL_WORDS = {
    "lr lrs learning_rate base_lr": ("base_lr", "learning_rate", "learning_rates"),
    "wd weight_decay l2": ("weight_decay", "weight_decays"),
    "batch batch_size batchsize bs": ("update_batch", "statistics_batch", "batch"),
    "epoch epochs num_epochs n_epochs max_epochs": ("epochs",),
    "steps max_steps iterations": ("steps", "epochs"),
    "warmup": ("warmup_epochs", "warmup_steps", "warmup_fraction"),
    "tau ema ema_decay ema_momentum target_decay base_target_ema moving_average_decay": ("tau_base",),
    "momentum": ("momentum", "tau_base"),
    "temp": ("temperature",),
    "arch architecture backbone": ("encoder",),
    "resolution size img_size input_size crop_size": ("image_size",),
    "proj_dim projection_dim projection_size hidden_dim hidden_size out_dim": ("projector",),
    "amp dtype": ("precision",),
    "color_jitter": ("jitter",),
}
_ENDINGS = {word: endings for words, endings in _USUAL_WORDS.items() for word in words.split()}


def find_settings(typed: str, names: Iterable[str]) -> list[str]:
    """Return the dotted names that end in the last word of `typed`, or in a word for which this one is usual.

    If some of them are in the section that was typed, the others are left out.
    """
    section, _, word = typed.lower().replace("-", "_").rpartition(".")
    endings = {name: name.rpartition(".")[2] for name in names}
    if not section:  # within a section, `unknown_name_message` finds typing mistakes
        word = next(iter(difflib.get_close_matches(word, [*endings.values(), *_ENDINGS], n=1, cutoff=0.85)), word)
    wanted = dict.fromkeys((word, *_ENDINGS.get(word, ())))
    found = [name for ending in wanted for name in endings if endings[name] == ending]
    return [name for name in found if name.startswith(f"{section}.")] or found


def suggest_settings(typed: str, names: Iterable[str]) -> str:
    """Return a question that names the settings which `typed` may mean; empty if there are none."""
    found = " or ".join(f"'{name}'" for name in find_settings(typed, names))
    return found and f"did you mean {found}? `harness config settings RECIPE` lists all settings"
