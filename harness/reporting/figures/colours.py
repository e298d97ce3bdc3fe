"""Give each method one colour, in every figure and on the HTML page, and list the colours for swept values."""

import re
import zlib

GREY = "#808080"
# Mostly the colour-blind-safe Okabe-Ito palette. All colours are visible on white and on black.
METHOD_COLOURS = {
    "BYOL": "#0072b2",
    "SimCLR": "#d55e00",
    "Supervised": "#009e73",
    "RAFT": "#a0664b",
    "Untrained encoder": GREY,
}
EXAMPLE_COLOURS = {
    "Barlow Twins": "#e69f00",
    "DINO": "#cc79a7",
    "LeJEPA": "#999933",
    "MoCo": "#8e5ec9",
    "SimSiam": "#56b4e9",
    "VICReg": "#c2185b",
}
# for the values of a sweep; the first colours are the easiest to tell apart
VALUE_COLOURS = ("#0072b2", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8e5ec9", "#999933", "#c2185b")


def choose_colour(name: str) -> str:
    """Return the colour of a method as `#rrggbb`, given the name that tables show, such as `SimCLR (repro)`.

    Anything after a comma, colon or opening parenthesis is ignored, so `BYOL, τ_base 0.9` is BYOL. The colour depends
    only on the name, so two unknown methods may share a colour and need different markers or line styles.
    """
    method = re.split(r"[,:(]", name)[0].strip()
    known = METHOD_COLOURS | EXAMPLE_COLOURS
    if method in known:
        return known[method]
    others = list(EXAMPLE_COLOURS.values())
    return others[zlib.crc32(method.encode()) % len(others)]
