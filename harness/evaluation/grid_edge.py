"""Notice if an evaluation has chosen the smallest or largest value of a grid, beyond which a better one may lie."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from harness.specs.metrics import GRID_EDGE_FLAG

# The learning rate and the settings that regularise, as the names of candidates state them: `learning_rate=0.1`.
_SETTING = re.compile(r"\b(learning_rate|weight_decay|lambda|neighbours)=([^,]+)")
_LOWEST_POSSIBLE = {"weight_decay": 0.0, "neighbours": 1.0}  # no grid can go further
MIN_GRID_VALUES = 3  # a smaller grid has nothing but edges, so a choice in it says nothing about its range


def flag_grid_edge(choice: Mapping[str, Any]) -> dict[str, bool]:
    """Return a flag if a setting of the chosen candidate is at an edge of its grid; `choice` is what `Seal` records.

    There is no flag if a candidate with another value has the same score, because the scores then no longer rise
    towards the edge.
    """
    names = choice.get("candidates", ())
    if not names:
        return {}
    candidates = [{setting: float(value) for setting, value in _SETTING.findall(name)} for name in names]
    place = names.index(choice["chosen"])
    chosen, best_score = candidates[place], choice["scores"][place]
    for setting, value in chosen.items():
        rivals = [
            (candidate[setting], score)
            for candidate, score in zip(candidates, choice["scores"], strict=True)
            # each learning rate may have its own weight decays (`over_learning_rate`)
            if setting != "weight_decay" or candidate["learning_rate"] == chosen["learning_rate"]
        ]
        grid = sorted({tried for tried, _ in rivals})
        at_edge = len(grid) >= MIN_GRID_VALUES and value in (grid[0], grid[-1])
        tied = any(tried != value and score == best_score for tried, score in rivals)
        if at_edge and not tied and value != _LOWEST_POSSIBLE.get(setting):
            return {GRID_EDGE_FLAG: True}
    return {}
