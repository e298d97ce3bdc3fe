"""Read the copy of Places365-Standard in which the owners have resized every photograph to 256 x 256 pixels.

It has the names and splits of the large copy, but other pixels and aspect ratios, so it is a dataset of its own.
"""

from __future__ import annotations

from functools import partial

from harness.data.readers import places365

TITLE = "Places365-Standard, 256 x 256 pixels"
LAYOUT = "places365_train_standard.txt, places365_val.txt, categories_places365.txt, data_256 and val_256"
WHERE = places365.WHERE

read = partial(places365.read, size="256")
write_stand_in = partial(places365.write_stand_in, size="256")
