"""Read the copy of Places365-Standard in which the owners have resized every photograph to 256 x 256 pixels.

It has the names and splits of the large copy, but other pixels and aspect ratios, so it is a dataset of its own.
"""

from functools import partial

from harness.data.readers import places365

FACTS = places365.FACTS
TITLE = "Places365 at 256 px"
LAYOUT = "places365_train_standard.txt, places365_val.txt, categories_places365.txt, data_256 and val_256"
WHERE = places365.WHERE
_SERVER = "http://data.csail.mit.edu/places/places365"
OWNER_FILES = {
    f"{_SERVER}/filelist_places365-standard.tar": "35a0585fee1fa656440f3ab298f8479c",
    f"{_SERVER}/train_256_places365standard.tar": "53ca1c756c3d1e7809517cc47c5561c5",
    f"{_SERVER}/val_256.tar": "e27b17d8d44f4af9a78502beb927f808",
}

read = partial(places365.read, size="256")
write_synthetic = partial(places365.write_synthetic, size="256")
