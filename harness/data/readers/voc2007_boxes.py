"""Read PASCAL VOC 2007 (Everingham et al.) for detection: each image has the boxes of its objects."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import numpy as np

from harness.core.errors import DataError
from harness.core.files import read_file
from harness.data.raw_files.folders import DatasetFolder
from harness.data.raw_files.voc import CLASSES, VOC_WHERE, open_voc2007, write_voc2007
from harness.data.readers import voc2007
from harness.data.storage.source import SourceDataset
from harness.data.storage.targets import encode_boxes
from harness.specs.datasets import DatasetFacts

FACTS = replace(voc2007.FACTS, record="boxes", metric="ap50")
TITLE = "VOC 2007 with boxes"
LAYOUT = voc2007.LAYOUT
WHERE = VOC_WHERE
OWNER_FILES = voc2007.OWNER_FILES


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return VOC 2007 with its three official splits; each image is labelled with the boxes of its objects."""
    folder, listing = open_voc2007(source, facts)
    classes = CLASSES[: facts.classes]
    dataset = folder.to_source_dataset(listing, classes, listing.splits)
    annotations = [f"Annotations/{Path(name).stem}.xml" for name in listing.names]
    target = partial(_read_boxes, folder, annotations, classes)
    return replace(dataset, target=target, target_file=annotations.__getitem__)


write_synthetic = write_voc2007


def _read_boxes(folder: DatasetFolder, files: Sequence[str], classes: Sequence[str], number: int) -> bytes:
    path = folder.locate(files[number])
    try:
        parser = ElementTree.XMLParser(target=_NoDoctypeBuilder())  # noqa: S314  # the builder rejects entities
        parser.feed(read_file(path))
        boxes = [_parse_box(each, classes) for each in parser.close().findall("object")]
        return encode_boxes(np.array(boxes, dtype=np.int32))
    except (OSError, ElementTree.ParseError, ValueError, OverflowError) as error:
        raise DataError(f"{path} cannot be read ({error})") from error


class _NoDoctypeBuilder(ElementTree.TreeBuilder):
    """An XML tree builder that rejects document types, because they can declare entities that expand without limit."""

    def doctype(self, name: str, _public: str | None, _system: str | None) -> None:
        """Raise ValueError when a document type begins, before it can declare an entity."""
        raise ValueError(f"it declares a document type {name!r}, which no annotation needs")


def _parse_box(element: ElementTree.Element, classes: Sequence[str]) -> list[int]:
    """Convert an annotated object to a row of numbers.

    In the annotations, pixels are numbered from 1, and a box includes its right and bottom pixels.
    """
    name = element.findtext("name", "")
    if name not in classes:
        raise ValueError(f"{name!r} is not one of the {len(classes)} classes")
    left, top, right, bottom = (
        round(float(element.findtext(f"bndbox/{side}", ""))) for side in ("xmin", "ymin", "xmax", "ymax")
    )
    return [left - 1, top - 1, right, bottom, classes.index(name), int(element.findtext("difficult", "0"))]
