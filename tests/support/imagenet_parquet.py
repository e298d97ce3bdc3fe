"""Write synthetic ImageNet in the form that Hugging Face distributes."""

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from harness.data.readers.imagenet import (
    SYNTHETIC_WNIDS,
    generate_synthetic_images,
)
from harness.specs.datasets import DatasetFacts


def write_synthetic_parquet(target: Path, facts: DatasetFacts) -> None:
    """Write the synthetic dataset to parquet files like Hugging Face's, where images are not sorted by class."""
    rows: dict[str, list[dict[str, object]]] = {"train": [], "validation": []}
    for split, wnid, name, content in generate_synthetic_images(facts, SYNTHETIC_WNIDS):
        image = {"bytes": content, "path": name.replace(".JPEG", f"_{wnid}.JPEG")}
        rows["validation" if split == "test" else "train"].append(
            {"image": image, "label": SYNTHETIC_WNIDS.index(wnid)}
        )
    target.mkdir(parents=True, exist_ok=True)
    shards = 2
    for part, held in rows.items():
        size = -(-len(held) // shards)
        for shard in range(shards):
            table = pa.Table.from_pylist(held[shard * size : (shard + 1) * size])
            pq.write_table(table, target / f"{part}-{shard:05d}-of-{shards:05d}.parquet", row_group_size=20)
