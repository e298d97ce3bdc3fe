"""Define the names of settings. A full name is a dotted path in a spec; a user may also write these forms:

| the user writes    | full name                     | rule                                             |
|--------------------|-------------------------------|--------------------------------------------------|
| `epochs`           | `schedule.epochs`             | any ending of the path                           |
| `batch-size`       | `schedule.batch_size`         | a hyphen is an underscore                        |
| `lr`               | `optimizer.base_lr`           | one of the `SYNONYMS`                            |
| `second.blur_prob` | `data.views.second.blur_prob` | an augmentation of one view                      |
| `blur_prob`        | `data.views.blur_prob`        | of every view; `split_views` separates them      |
| `evaluate.lr`      | `evaluate.learning_rates`     | the prefix selects the evaluation                |
| `arguments.depth`  | `model.arguments.depth`       | in `OPEN_SECTIONS`, any name is allowed          |

This file only matches text. scope.py knows which settings the runs have, and chooses among the matches.
"""

import difflib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields
from itertools import chain
from typing import Any

from harness.core.text import join_words
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.views import ViewSpec

EVALUATION_PREFIX = "evaluate."  # prefix of settings that belong to the evaluation
VIEWS = "data.views"
FURTHER_VIEWS = f"{VIEWS}.further"
EVALUATION_VIEW = "data.view"
VIEWS_KEYS = (VIEWS, EVALUATION_VIEW)  # their value can name a views file
ENCODER_SETTINGS = ("model.encoder", "model.weights")
# the augmentation settings without a view, such as `data.views.blur_prob`, and their names in the two main views
OF_BOTH_VIEWS = {
    f"{VIEWS}.{field.name}": (f"{VIEWS}.first.{field.name}", f"{VIEWS}.second.{field.name}")
    for field in fields(ViewSpec)
}
CROP_SCALE = f"{VIEWS}.crop_scale"
ENCODER_SYNONYMS = ("backbone", "backbone.name", "arch", "model")
# maps names from other projects and from the BYOL paper to the suffixes of our setting names
SYNONYMS = {
    ("lr", "learning_rate"): ("base_lr", "learning_rate", "learning_rates"),
    ("wd", "weight_decay"): ("weight_decay", "weight_decays"),
    ("max_epochs", "num_epochs"): ("epochs",),
    ("tau", "base_tau", "ema_decay"): ("tau_base",),
    ("alpha",): ("temperature",),
    ENCODER_SYNONYMS: ("encoder",),
    ("optimizer", "opt"): ("optimizer.name",),
    ("augmentations",): ("views", "view"),
    ("img_size", "input_size", "crop_size"): ("image_size",),
    ("k", "neighbors"): ("neighbours",),
}
# the short names that are not simply the last part of the full name
_SHORT_NAMES = {
    "optimizer.base_lr": "lr",
    "optimizer.name": "optimizer",
    "objective.tau_base": "tau",
    "objective.name": "objective",
    "model.encoder": "backbone",
    VIEWS: "augmentations",
}
SECTIONS = ("data", "model", "objective", "optimizer", "schedule")  # of a pretraining run
_FOREIGN_SECTIONS = (f"{METHOD_SETTINGS_KEY}.", "model.arguments.")  # a custom method or timm names these settings
OPEN_SECTIONS = (*_FOREIGN_SECTIONS, f"{FURTHER_VIEWS}.")  # these settings differ between recipes
CLEARABLE_SECTIONS = ("arguments", "further")  # the user chooses the names in them, and `{}` removes all


def split_views[T](values: Mapping[str, T], earlier: Iterable[str] = ()) -> dict[str, T]:
    """Give an augmentation setting without a view to each view that has no value of its own among `values`.

    The views are the two main ones, and the further views that `values` or the `earlier` settings mention.

    >>> split_views({"data.views.blur_prob": 0, "data.views.first.blur_prob": 1})
    {'data.views.first.blur_prob': 1, 'data.views.second.blur_prob': 0}
    >>> list(split_views({"data.views.hue": 0}, earlier=["data.views.further.local.count"]))
    ['data.views.first.hue', 'data.views.second.hue', 'data.views.further.local.hue']
    """
    further = sorted({name.rpartition(".")[0] for name in (*earlier, *values) if name.startswith(f"{FURTHER_VIEWS}.")})
    split = {}
    for key, value in values.items():
        names = list(OF_BOTH_VIEWS.get(key, [key]))
        if key in OF_BOTH_VIEWS and key != CROP_SCALE:  # their crop scale is what makes further views local
            names += [key.replace(VIEWS, view) for view in further]
        for name in names:
            split[name] = values.get(name, value)
    return split


def shorten_name(setting: str) -> str:
    """Return the usual short name of a setting, such as `lr`, `epochs`, `second.blur_prob` or `evaluate.epochs`."""
    last = setting.rpartition(".")[2]
    if setting.startswith(EVALUATION_PREFIX):
        return EVALUATION_PREFIX + last
    if setting.startswith(f"{VIEWS}."):
        return setting.removeprefix(f"{VIEWS}.")
    return _SHORT_NAMES.get(setting, last)


def find_settings(word: str, names: Iterable[str]) -> list[str]:
    """Return those of the full names that a word can mean.

    >>> find_settings("lr", ["optimizer.base_lr", "optimizer.momentum", "evaluate.learning_rates"])
    ['optimizer.base_lr', 'evaluate.learning_rates']
    """
    word = word.replace("-", "_").replace("augmentations.", "views.")
    section, dot, last = word.rpartition(".")
    synonyms = _list_synonyms(word) + [section + dot + synonym for synonym in _list_synonyms(last)]
    found = []
    for name in names:
        if section and name in (word, EVALUATION_PREFIX + word):  # a full name has no other meaning
            return [name]
        endings = [word] if name.startswith(_FOREIGN_SECTIONS) else [word, *synonyms]
        if any(ends_with(name, ending) for ending in endings):
            found.append(name)
    if any(name in OF_BOTH_VIEWS for name in found):  # `blur_prob` means both views, and not each single view
        return [name for name in found if name in OF_BOTH_VIEWS or not name.startswith(f"{VIEWS}.")]
    return found


def _list_synonyms(word: str) -> list[str]:
    synonyms: list[str] = []
    for words, endings in SYNONYMS.items():
        if word in words:
            synonyms += endings
    return synonyms


def ends_with(name: str, ending: str) -> bool:
    """Return whether a dotted name ends in these whole parts."""
    return name == ending or name.endswith(f".{ending}")


def suggest_settings(word: str, names: Collection[str]) -> str:
    """Return a hint for an unknown name: the most similar settings, and the command that lists all settings."""
    last = word.lower().replace("-", "_").rpartition(".")[2]
    if last in ("seed", "seeds"):
        return "use --seeds N and --first-seed N, or `seeds:` in an experiment's file"
    endings = [*dict.fromkeys(name.rpartition(".")[2] for name in names), *chain(*SYNONYMS)]
    near = difflib.get_close_matches(last, endings, n=1, cutoff=0.75)
    if not near:  # such as `proj_dim` or `ema`
        near = [ending for ending in endings if ending.startswith(last[:4])]
    found = [name for ending in near for name in find_settings(ending, names)]
    listing = "`harness config settings byol` lists all settings"
    if not found:
        return listing
    choices = [f"'{name}'" for name in dict.fromkeys(found)]
    return f"did you mean {join_words(choices[:4], 'or')}? {listing}"


def name_evaluation_settings(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options in which short names refer to evaluation settings, as in `harness evaluate`.

    >>> name_evaluation_settings({"set": {"epochs": 5, "model.width": 2}})
    {'set': {'evaluate.epochs': 5, 'model.width': 2}}
    """
    kept = (EVALUATION_PREFIX, *(f"{section}." for section in SECTIONS if section != "data"))
    prefixed = dict(options)
    for key in ("set", "grid", "paired", "over", "shorthands"):
        if isinstance(values := options.get(key), Mapping):
            prefixed[key] = {
                word if word.startswith(kept) else EVALUATION_PREFIX + word: value for word, value in values.items()
            }
    return prefixed
