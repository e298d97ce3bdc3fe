"""Check the predicted costs of runs against operations counted on the networks themselves."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch.utils.flop_counter import FlopCounterMode

from harness.config.expand import expand_table
from harness.config.experiment_files import profile_names
from harness.launch import cost_model
from harness.launch.cost_counter import count_dense_network, count_encoder
from harness.launch.cost_model import MachineSpeeds, Speed, estimate_cost, read_network_costs
from harness.launch.machines import OF_CPU_PEAK, Machine
from harness.models.faster_rcnn import FasterRCNN
from harness.models.heads import Classifier
from harness.models.resnet import ENCODERS, ResNet
from harness.specs.costs import CostTable, WorkloadShape
from harness.specs.datasets import DATASETS
from harness.specs.depth import DepthSpec
from harness.specs.detection import TEST_REGIONS, DetectionSpec
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.linear import LinearSpec
from harness.specs.logistic import PASSES_PER_FIT
from harness.specs.pretraining import PretrainSpec
from harness.specs.segmentation import SegmentationSpec
from harness.specs.untrained import UntrainedEncoderSpec
from harness.tracking.runs_folder import RunsFolder
from tests.support.runs.small_pretrainings import initial_state

MACHINE = Machine(device="device", reported=("A Device",), peak_tflops={"float32": 2.0 / OF_CPU_PEAK})
SCALE = MachineSpeeds(MACHINE)
LISTED = read_network_costs.__wrapped__()  # a copy to which no test has added counts
NO_RUNS = RunsFolder(Path("unused"))
IMAGES = 1297  # images of the digits dataset in the splits train and valid


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.slow if name == "resnet18_x1" else pytest.mark.calibrate)
        for name in LISTED.encoders
    ],
)
def test_costs_file_matches_the_models(name: str) -> None:
    """Check that experiments/costs.yaml holds what the counter counts."""
    figure = LISTED.encoders[name]
    for size in figure.multiply_adds:
        counted = count_encoder(NO_RUNS, name, size)
        by_size = {
            field: {size: getattr(figure, field)[size]} for field in ("multiply_adds", "kept_bytes", "map_bytes")
        }
        assert counted == replace(figure, **by_size, recomputed=counted.recomputed)
    assert figure.recomputed == counted.recomputed, "it is listed for the largest size, which is the last"


def test_costs_file_has_every_encoder() -> None:
    """Check that costs.yaml has every encoder at the image sizes of the profiles, whose plans then need no torch."""
    for encoder in ENCODERS:
        for width in range(1, 5):
            sizes = {"resnet_tiny": {16, 32}, "resnet18": {96, 128, 224}, "resnet18_cifar": {32}}.get(encoder, {224})
            if width == 1 and encoder != "resnet18_cifar":
                sizes = {16, 32, 64} if encoder == "resnet_tiny" else {16, 96, 128, 224}
            assert set(LISTED.encoders[f"{encoder}_x{width}"].multiply_adds) == sizes


def pretraining(cell: str) -> PretrainSpec:
    """Return the pretraining of a cell of Table 5b at the small scale `laptop`."""
    subject = expand_table("5b", "laptop", seeds=1, cell=cell).replicates[0].encoder
    assert isinstance(subject, PretrainSpec)
    return subject


@pytest.mark.parametrize("cell", ["byol", "nopred_ema_beta0", "pred_online_beta0", "nopred_online_beta0"])
def test_cost_of_a_pretraining(cell: str) -> None:
    """Check the cost of an update against torch's counter, which omits the first layer's input gradient."""
    spec, images = pretraining(cell), 4
    state = initial_state(spec)
    view1, view2 = torch.randn(2, images, 3, 16, 16)
    with FlopCounterMode(display=False) as counter:
        state.method.loss(view1, view2)[0].backward()
    first = (
        state.method.online.encoder.conv1.weight.numel() * 8 * 8
    )  # multiply-adds of the first layer at 16 px, stride 2
    per_image = counter.get_total_flops() / images + 2 * 2 * first
    assert estimate_cost(spec, {}, SCALE).flops == pytest.approx(per_image * spec.schedule.epochs * IMAGES, rel=1e-12)


def test_cost_of_a_supervised_pretraining() -> None:
    """Check the FLOPs of a supervised pretraining against torch's counter, and the disk space of its checkpoints."""
    spec = expand_table("extras", "laptop", seeds=1, cell="supervised").replicates[0].encoder
    assert isinstance(spec, PretrainSpec)
    state = initial_state(spec)
    with FlopCounterMode(display=False) as counter:
        state.method.network(torch.randn(4, 3, 16, 16)).sum().backward()
    first = state.method.network.encoder.conv1.weight.numel() * 8 * 8
    per_image = counter.get_total_flops() / 4 + 2 * first
    found = estimate_cost(spec, {}, SCALE)
    assert found.flops == pytest.approx(per_image * spec.schedule.epochs * IMAGES, rel=1e-12)
    weights = sum(parameter.numel() for parameter in state.trained_parameters())
    encoder = sum(parameter.numel() for parameter in state.method.network.encoder.parameters())
    assert found.disk_bytes == pytest.approx(4 * (2 * 2 * weights + encoder), rel=0.1)


def test_cost_of_a_linear_evaluation() -> None:
    """Check that a linear evaluation costs one forward pass per training image and epoch, and one per scored image."""
    replicate = expand_table("5b", "laptop", seeds=1, cell="byol").replicates[0]
    spec = replicate.evaluation
    forward = 2 * read_network_costs().encoders["resnet_tiny_x1"].multiply_adds[16]
    heads = 2 * 7 * 64 * 10
    expected = spec.epochs * 1097 * (forward + 3 * heads) + 700 * (forward + heads)
    assert estimate_cost(spec, {spec.subject: replicate.encoder}, SCALE).flops == pytest.approx(expected, rel=1e-12)
    untrained = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    assert estimate_cost(spec, {spec.subject: untrained}, SCALE).flops == pytest.approx(expected, rel=1e-12)


def test_cost_of_a_fine_tuning() -> None:
    """Check the costs of a fine-tuning, and of the single test of the best network, against torch's FLOP counter."""
    replicate = expand_table("2a", "laptop", seeds=1, cell="byol_10pct").replicates[0]
    network = Classifier(ResNet("resnet_tiny", 1, "batch"), 10)
    with FlopCounterMode(display=False) as forward:
        network(torch.zeros(1, 3, 16, 16))
    with FlopCounterMode(display=False) as both:
        network(torch.zeros(1, 3, 16, 16)).sum().backward()
    first = network.encoder.conv1.weight.numel() * 8 * 8
    once, trained = forward.get_total_flops(), both.get_total_flops() + 2 * first
    candidate, subjects = replicate.candidates[0], {replicate.encoder_key: replicate.encoder}
    found = estimate_cost(candidate, subjects, SCALE)
    assert found.flops == pytest.approx(candidate.epochs * 110 * trained + 200 * once, rel=1e-12)
    weights = sum(parameter.numel() for parameter in network.parameters())
    assert (found.temporary_bytes, found.kept_bytes) == pytest.approx((4 * 4 * weights, 4 * weights), rel=1e-3), (
        "the cost model ignores the bias of the classifier"
    )
    assert estimate_cost(replicate.evaluation, subjects, SCALE).kept_bytes == found.kept_bytes, (
        "the chosen network is kept"
    )
    assert estimate_cost(replicate.evaluation, subjects, SCALE).flops == pytest.approx(500 * once, rel=1e-12)


def test_cost_of_a_logistic_evaluation() -> None:
    """Check that a logistic regression costs one forward pass per image and the matrix products of its fits."""
    replicate = expand_table("3", "laptop", cell="linear_byol_pets").replicates[0]
    found = estimate_cost(replicate.evaluation, {replicate.encoder_key: replicate.encoder}, SCALE)
    passes = 200 * 2 * read_network_costs().encoders["resnet_tiny_x1"].multiply_adds[64]
    fits = PASSES_PER_FIT * (45 * 120 + 150) * (2 * 64 * 5) * 2
    assert found.flops == pytest.approx(passes + fits, rel=1e-12)
    assert found.shape == WorkloadShape("logistic", "resnet_tiny_x1", 64)
    assert found.disk_bytes == found.kept_bytes == 200 * 64 * 4, "only the cached features take disk space"


def test_cost_of_a_choice_that_trains_again() -> None:
    """Check that retraining and testing the best candidate costs one training and one pass over the test images."""
    replicate = expand_table("3", "laptop", cell="finetune_random_voc2007").replicates[0]
    others = replicate.specs
    (one, *_), chosen = replicate.candidates, estimate_cost(replicate.evaluation, others, SCALE)
    candidate = estimate_cost(one, others, SCALE)
    seen = one.steps * one.batch
    forward = candidate.flops / (3 * seen + 30)
    assert chosen.flops == pytest.approx(forward * (3 * seen + 50), rel=1e-12)
    assert chosen.disk_bytes == candidate.temporary_bytes > 0, "neither keeps its network, only checkpoints"
    longer = replace(one, epochs=10, steps=None)
    evaluation = replace(replicate.evaluation, candidates=("longer", *replicate.evaluation.candidates))
    again = estimate_cost(evaluation, {**others, "longer": longer}, SCALE)
    assert again.flops == pytest.approx(forward * (3 * 10 * 150 + 50), rel=1e-12)


def test_lengths_of_label_subsets() -> None:
    """Check the number of images in subsets of ImageNet, both in SimCLR's lists and in our balanced subset of 10 %."""
    facts = DATASETS["imagenet"]
    assert (facts.images("simclr-1"), facts.images("simclr-10")) == (12_811, 128_116)
    assert facts.images("balanced-10") == 127_116


def test_device_time_depends_on_the_machine() -> None:
    """Check the device time on an example: at 2 TFLOP/s, 7.2e15 operations take an hour."""
    found = estimate_cost(pretraining("byol"), {}, SCALE)
    assert found.device_hours == pytest.approx(found.flops / 7.2e15, rel=1e-12)


def test_measured_speeds_replace_assumed_ones() -> None:
    """Check that measured speeds replace assumed ones only for the same kind of run, encoder and image size."""
    spec = pretraining("byol")
    form = WorkloadShape("pretrain", "resnet_tiny_x1", 16)
    assumed = estimate_cost(spec, {}, SCALE)
    assert assumed.shape == form
    measured = estimate_cost(spec, {}, MachineSpeeds(MACHINE, {form: Speed(4.0, 3)}))
    assert measured == replace(assumed, device_hours=pytest.approx(assumed.device_hours / 2, rel=1e-12))
    for other in (form._replace(kind="linear"), form._replace(encoder="resnet_tiny_x2"), form._replace(image_size=32)):
        assert estimate_cost(spec, {}, MachineSpeeds(MACHINE, {other: Speed(4.0, 3)})) == assumed


def test_disk_space_of_a_pretraining() -> None:
    """Check that a pretraining needs the disk space of two checkpoints, and then that of its encoder, within 10 %."""
    spec = pretraining("byol")
    state = initial_state(spec)
    online = sum(parameter.numel() for parameter in state.trained_parameters())
    target = sum(parameter.numel() for parameter in state.method.target.parameters())
    encoder = sum(parameter.numel() for parameter in state.method.online.encoder.parameters())
    found = estimate_cost(spec, {}, SCALE)
    assert found.temporary_bytes == pytest.approx(4 * 2 * (2 * online + target), rel=0.1)
    assert found.kept_bytes == pytest.approx(4 * encoder, rel=0.1)


@pytest.mark.usefixtures("own_checkout")
def test_unlisted_encoders_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that an encoder or image size that costs.yaml lacks gets the same cost as if it were listed."""
    spec = pretraining("byol")
    evaluation: LinearSpec = expand_table("5b", "laptop", seeds=1, cell="byol").replicates[0].evaluation
    others = {evaluation.subject: spec}
    listed = [estimate_cost(spec, {}, SCALE), estimate_cost(evaluation, others, SCALE)]
    known = read_network_costs().encoders["resnet_tiny_x1"]
    lacking = replace(
        read_network_costs(), encoders={"resnet_tiny_x1": replace(known, multiply_adds={}, kept_bytes={}, map_bytes={})}
    )
    for incomplete in (lacking, replace(read_network_costs(), encoders={})):
        monkeypatch.setattr(cost_model, "read_network_costs", lambda incomplete=incomplete: incomplete)
        assert [estimate_cost(spec, {}, SCALE), estimate_cost(evaluation, others, SCALE)] == listed
        assert incomplete.encoders["resnet_tiny_x1"].kept_bytes == {16: known.kept_bytes[16]}


@pytest.mark.variants
@pytest.mark.parametrize(("kind", "name"), [(kind, name) for kind, known in LISTED.scenes.items() for name in known])
def test_costs_file_matches_the_dense_networks(kind: str, name: str) -> None:
    """Check the costs of the segmentation, detection and depth networks in costs.yaml against the models."""
    figure = LISTED.scenes[kind][name]
    for size, count in figure.multiply_adds.items():
        height, width = map(int, size.split("x"))
        assert count_dense_network(NO_RUNS, name, kind, height, width) == replace(figure, multiply_adds={size: count})


def test_regions_of_a_test_image() -> None:
    """Check that the cost of a detection assumes as many regions as the detector proposes."""
    with torch.device("meta"):
        assert FasterRCNN(ResNet("resnet_tiny"), 20).eval().proposals.post_nms_top_n() == TEST_REGIONS


@pytest.mark.parametrize("profile", profile_names())
@pytest.mark.parametrize("table", ["4a", "4b", "detection"])
def test_every_profile_has_costs_of_dense_tasks(table: str, profile: str) -> None:
    """Check that costs.yaml lists the image sizes at which profiles train segmentation, detection and depth."""
    without_counter = CostTable(**vars(LISTED))
    for replicate in expand_table(table, profile, 1).replicates:
        for key, spec in replicate.specs.items():
            assert spec.workload(without_counter, replicate.specs).flops > 0, key


def test_cost_of_a_segmentation() -> None:
    """Check that a segmentation costs three forward passes per training image, and one per scored image."""
    replicate = expand_table("4a", "laptop", 1, "byol_segmentation").replicates[0]
    one = replicate.candidates[0]
    assert isinstance(one, SegmentationSpec)
    figure = read_network_costs().scenes["segmentation"]["resnet_tiny_x1"]
    pass_flops = 2 * figure.multiply_adds[f"{one.crop}x{one.crop}"]
    found = estimate_cost(one, replicate.specs, SCALE)
    assert found.flops == pytest.approx(pass_flops * (3 * one.steps * one.batch + 30), rel=1e-12)
    assert found.shape == WorkloadShape("segmentation", "resnet_tiny_x1", one.crop)
    chosen = estimate_cost(replicate.evaluation, replicate.specs, SCALE)
    assert chosen.flops == pytest.approx(pass_flops * (3 * one.steps * one.batch + 50), rel=1e-12)
    assert chosen.shape == WorkloadShape("choice", "resnet_tiny_x1", one.crop)
    assert chosen.disk_bytes == found.disk_bytes == 4 * 4 * figure.parameters


def test_cost_of_a_depth_estimation() -> None:
    """Check that depth estimation costs three forward passes per training image, and one per test image."""
    replicate = expand_table("4b", "laptop", 1, "byol").replicates[0]
    spec = replicate.evaluation
    assert isinstance(spec, DepthSpec)
    height, width = spec.crop
    forward = 2 * read_network_costs().scenes["depth"]["resnet_tiny_x1"].multiply_adds[f"{height}x{width}"]
    expected = forward * (3 * spec.steps * spec.batch + 10)
    assert estimate_cost(spec, replicate.specs, SCALE).flops == pytest.approx(expected, rel=1e-12)


def test_cost_of_a_detection() -> None:
    """Check the cost of a detection run against a plain sum over its images and regions."""
    replicate = expand_table("4a", "laptop", 1, "byol_detection").replicates[0]
    spec = replicate.evaluation
    assert isinstance(spec, DetectionSpec)
    figure = read_network_costs().scenes["detection"]["resnet_tiny_x1"]
    maps = figure.multiply_adds[f"{3 * spec.test_edge // 4}x{spec.test_edge}"]
    edges = [spec.edges[0] + (spec.edges[1] - spec.edges[0]) * (i + 0.5) / 10_000 for i in range(10_000)]
    area = sum((edge / spec.test_edge) ** 2 for edge in edges) / len(edges)
    trained, tested = 3 * (maps * area + spec.samples * figure.region), maps + 1000 * figure.region
    expected = 2 * (spec.steps * spec.batch * trained + 50 * tested)
    assert estimate_cost(spec, replicate.specs, SCALE).flops == pytest.approx(expected, rel=1e-6)
    frozen = estimate_cost(replace(spec, frozen=True), replicate.specs, SCALE).flops
    assert expected - frozen == pytest.approx(2 * spec.steps * spec.batch * 2 * maps * area, rel=1e-6)


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize(("table", "cell"), [("4b", "byol"), ("4a", "byol_segmentation"), ("4a", "byol_detection")])
def test_dense_tasks_of_any_resnet_have_a_cost(table: str, cell: str) -> None:
    """Check that a ResNet of a shape that costs.yaml lacks is counted, and costs more if it has more blocks."""
    replicate = expand_table(table, "laptop", 1, cell).replicates[0]
    spec, flops = (*replicate.candidates, replicate.evaluation)[0], []
    for shape in ("basic-8-1x8-1x8-1x16-1x24", "basic-8-1x8-2x8-1x16-1x24"):
        subject = ImportedEncoderSpec(kind="imported", encoder=shape, width=1, padding="torch", tensors_sha256="")
        flops.append(estimate_cost(spec, {spec.subject: subject}, SCALE).flops)
        assert spec.gpu_bytes(read_network_costs(), {spec.subject: subject}, 1) > 0
    assert 0 < flops[0] < flops[1]
