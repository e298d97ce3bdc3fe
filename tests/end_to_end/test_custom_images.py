"""Run pretraining and every classification evaluation on a folder of custom images."""

from pathlib import Path

import pytest

from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.yaml_files import edit_yaml

TESTED = {
    "linear_imagenet": "linear_imagenet.top1",
    "knn_imagenet": "knn_imagenet.top1",
    "finetune_imagenet": "finetune.top1",
    "transfer_linear": "transfer.top1",
    "transfer_finetune": "transfer.top1",
}


@pytest.mark.ray
@pytest.mark.soak
def test_every_evaluation_learns_own_classes(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, cells={name: {"data.dataset": "mine"} for name in TESTED})
    with edit_yaml(checkout.root / "experiments" / "tables" / "table5b.yaml") as table:
        for cell in table["cells"]:
            cell |= {"evaluation": cell["id"], "evaluate": {"data.dataset": "mine"}}
    with edit_yaml(checkout.root / "experiments" / "profiles" / "laptop.yaml") as profile:
        profile["linear"]["epochs"] = {"value": 40}
    for number in range(240):
        write_file(
            checkout.elsewhere / "images" / f"class{number % 3}" / f"{number}.jpg",
            encode_jpeg(generate_picture(number % 3, number)),
        )
    for command in ("prepare mine --imagefolder images", "run table5b --seeds 1"):
        done = checkout.harness(*command.split())
        assert done.returncode == 0, done.stdout + done.stderr
    runs = RunsFolder(checkout.home / "runs")
    records = list(map(runs.read, runs.keys()))
    assert {(record.state, record.spec["data"]["dataset"]) for record in records} == {("done", "mine")}
    scores = [(name, value) for record in records for name, value in record.results.items() if name in TESTED.values()]
    assert sorted(name for name, _ in scores) == sorted(TESTED.values())
    assert all(value > 50 for _, value in scores), scores
