"""Check the counted costs of other libraries' encoders against formulas, and that they are counted only once."""

from pathlib import Path

import pytest
import torch
import torch.nn.functional as F
from torch import Tensor, nn

from harness.config.expansion.expand import expand_table
from harness.config.site_settings import home_folder
from harness.core.errors import ConfigError
from harness.models.encoder import Encoder
from harness.planning import cost_counter
from harness.planning.cost import (
    COSTS_FOLDER,
    CUDA_OVERHEAD_BYTES,
    MachineSpeeds,
    estimate_cost,
    find_gpu,
    peak_gpu_bytes,
    read_network_costs,
)
from harness.specs.costs import WorkloadShape
from harness.specs.encoders import Backbone, ImportedEncoderSpec
from harness.tracking.records import RunsFolder, write_spec
from tests.support.messages import raises_naming

WIDTH, PATCH = 32, 8
SPEC = ImportedEncoderSpec(
    kind="imported", encoder="vit_x9", width=1, padding="torch", tensors_sha256="", library="timm"
)


class Attention(Encoder):
    """Patches, and one layer of attention with two heads."""

    features = WIDTH
    reads_values = False

    def __init__(self) -> None:
        super().__init__()
        self.patches = nn.Conv2d(3, WIDTH, PATCH, PATCH)
        self.qkv = nn.Linear(WIDTH, 3 * WIDTH)

    def forward(self, x: Tensor) -> Tensor:
        assert not self.reads_values or bool(torch.isfinite(x).all())
        tokens = self.qkv(self.patches(x).flatten(2).transpose(1, 2))
        query, key, value = tokens.unflatten(2, (3, 2, -1)).permute(2, 0, 3, 1, 4)
        return F.scaled_dot_product_attention(query, key, value).transpose(1, 2).flatten(2).mean(1)


@pytest.fixture
def runs(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> RunsFolder:
    """Return the runs of a results directory into which SPEC was imported."""
    folder = RunsFolder(home_folder() / "runs")
    write_spec(folder, SPEC)
    monkeypatch.setattr(cost_counter, "build_backbone", lambda _backbone, _runs: Attention())
    return folder


@pytest.mark.parametrize("reads_values", [False, True])
def test_attention_is_counted(reads_values: bool, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check operations and memory against their formulas, also for a network that cannot run on the meta device."""
    monkeypatch.setattr(Attention, "reads_values", reads_values)
    cost = cost_counter.count_encoder(runs, SPEC, 64)
    tokens = (64 // PATCH) ** 2
    assert cost.multiply_adds == {64: tokens * (3 * PATCH**2 * WIDTH + 3 * WIDTH**2 + 2 * tokens * WIDTH)}
    # the image, the patches, queries with keys and values, and the output; no matrix of all pairs of tokens
    assert cost.kept_bytes == {64: 4 * (3 * 64**2 + tokens * WIDTH * (1 + 3 + 1))}
    assert (cost.map_bytes, cost.depth, cost.recomputed) == ({64: 4 * tokens * 3 * WIDTH}, 3, 1.0)


def test_images_that_are_smaller_than_a_patch_are_refused(runs: RunsFolder) -> None:
    with raises_naming(ConfigError, "vit_x9", "4 px", "evaluate.data.image_size"):
        cost_counter.count_encoder(runs, SPEC, 4)


def test_a_count_is_stored_and_repeated_only_if_it_is_damaged(
    runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    shape = WorkloadShape("knn", SPEC.cost_name, 32, encoder_spec=SPEC)
    new_table = read_network_costs.__wrapped__
    counted = new_table().encoder_cost(shape)
    (file,) = (home_folder() / COSTS_FOLDER).iterdir()
    file.write_text("parameters: [")
    assert new_table().encoder_cost(shape) == counted
    monkeypatch.delattr(cost_counter, "count_encoder")
    assert new_table().encoder_cost(shape) == counted


@pytest.mark.parametrize(("table", "cell"), [("5b", "byol"), ("2a", "byol_10pct"), ("3", "linear_byol_pets")])
def test_evaluations_are_planned_for_a_gpu(table: str, cell: str, runs: RunsFolder) -> None:
    cell_seed = expand_table(table, "imagenet", 1, cell).cell_seeds[0]
    others = {**cell_seed.specs, cell_seed.encoder_key: SPEC}
    for spec in (*cell_seed.candidates[:1], cell_seed.evaluation):
        assert peak_gpu_bytes(spec, others, 1) > CUDA_OVERHEAD_BYTES
        ours, theirs = (
            estimate_cost(spec, one, MachineSpeeds(find_gpu("h100", runs))) for one in (cell_seed.specs, others)
        )
        assert 0 < theirs.flops < ours.flops
        assert theirs.host_hours <= ours.host_hours


def test_an_encoder_with_a_foreign_batch_norm_is_only_evaluated_frozen(
    runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:

    def build(_backbone: Backbone, _runs: RunsFolder) -> Attention:
        encoder = Attention()
        encoder.add_module("untracked_norm", nn.BatchNorm2d(3, track_running_stats=False))
        return encoder

    monkeypatch.setattr(cost_counter, "build_backbone", build)
    frozen, trained = (
        expand_table("3", "laptop", 1, f"{kind}_byol_pets").cell_seeds[0] for kind in ("linear", "finetune")
    )
    costs = read_network_costs.__wrapped__()
    assert frozen.evaluation.workload(costs, {frozen.encoder_key: SPEC}).flops > 0
    with raises_naming(ConfigError, "vit_x9", "untracked_norm"):
        trained.candidates[0].workload(costs, {trained.encoder_key: SPEC})
