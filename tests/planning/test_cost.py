"""Check the cost of a run: its counted operations, the speeds of earlier runs, and what limits a GPU."""

import json
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch.utils.flop_counter import FlopCounterMode

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import profile_names
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.detection.faster_rcnn import FasterRCNN
from harness.evaluation.detection.spec import TEST_REGIONS, DetectionSpec
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic.spec import PASSES_PER_FIT
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.execution.context import RunContext
from harness.execution.progress_file import RunProgress
from harness.execution.run import execute_run
from harness.models.heads import Classifier
from harness.models.resnet import ResNet
from harness.planning.cost import (
    CACHED_UPDATE_S,
    CPU_SETUP_S,
    FIT_S,
    GPU_SETUP_S,
    MachineSpeeds,
    Speed,
    device_seconds,
    estimate_cost,
    measured_speeds,
    peak_gpu_bytes,
    read_network_costs,
)
from harness.planning.cost_counter import count_dense_network, count_encoder
from harness.planning.gpus import Resources
from harness.planning.machines import OF_CPU_PEAK, Machine, find_machine
from harness.planning.plan import PlannedRun, make_plan
from harness.planning.simulation import predict_run_hours
from harness.specs.costs import CostTable, WorkloadShape
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.records import PROGRESS_FILE, SMOKE_TEST_FOLDER, Record, RunsFolder, write_spec
from tests.support.runs.small_pretrainings import initial_state
from tests.support.tiers import soak_except

MACHINE = Machine(device="device", reported=("A Device",), peak_tflops={"float32": 2.0 / OF_CPU_PEAK})
SCALE = MachineSpeeds(MACHINE)
LISTED = read_network_costs.__wrapped__()  # a copy to which no test has added counts
NO_RUNS = RunsFolder(Path("unused"))
IMAGES = 1297  # images of the digits dataset in the splits train and valid


def describe_resnet(name: str) -> UntrainedEncoderSpec:
    """Return an encoder that experiments/costs.yaml lists under this name."""
    encoder, _, width = name.rpartition("_x")
    return UntrainedEncoderSpec(kind="random", encoder=encoder, width=int(width), norm="batch", seed=0)


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name == "resnet18_x1" else pytest.mark.calibrate) for name in LISTED.encoders],
)
def test_costs_file_matches_the_models(name: str) -> None:
    figure = LISTED.encoders[name]
    for size in figure.multiply_adds:
        counted = count_encoder(NO_RUNS, describe_resnet(name), size)
        by_size = {
            field: {size: getattr(figure, field)[size]} for field in ("multiply_adds", "kept_bytes", "map_bytes")
        }
        assert counted == replace(figure, **by_size, recomputed=counted.recomputed)
    assert figure.recomputed == counted.recomputed, "it is listed for the largest size, which is the last"


def pretraining(cell: str) -> PretrainSpec:
    """Return the pretraining spec of a Table 5b cell with the laptop profile."""
    subject = expand_table("5b", "laptop", seeds=1, cell_id=cell).cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    return subject


@pytest.mark.parametrize("cell", ["byol", "nopred_ema_beta0", "pred_online_beta0", "nopred_online_beta0"])
def test_the_operations_of_a_pretraining_are_those_that_torch_counts(cell: str) -> None:
    """Check the cost of a step against torch's counter, which omits the first layer's input gradient."""
    spec = pretraining(cell)
    images = 4
    state = initial_state(spec)
    view1, view2 = torch.randn(2, images, 3, 16, 16)
    with FlopCounterMode(display=False) as counter:
        state.method.loss(view1, view2)[0].backward()
    first = (
        state.method.online.encoder.conv1.weight.numel() * 8 * 8
    )  # multiply-adds of the first layer at 16 px, stride 2
    per_image = counter.get_total_flops() / images + 2 * 2 * first
    assert estimate_cost(spec, {}, SCALE).flops == pytest.approx(per_image * spec.schedule.epochs * IMAGES, rel=1e-12)


def test_the_operations_of_a_supervised_training_are_those_that_torch_counts() -> None:
    spec = expand_table("extras", "laptop", seeds=1, cell_id="supervised").cell_seeds[0].encoder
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
    assert found.disk_bytes == pytest.approx(4 * (2 * 2 * weights + weights + encoder), rel=0.1)


def test_a_linear_probe_costs_a_forward_pass_for_each_image_and_epoch() -> None:
    cell_seed = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0]
    spec = cell_seed.evaluation
    forward = 2 * read_network_costs().encoders["resnet_tiny_x1"].multiply_adds[16]
    heads = 2 * 7 * 64 * 10
    expected = spec.epochs * 1097 * (forward + 3 * heads) + 700 * (forward + heads)
    assert estimate_cost(spec, {spec.subject: cell_seed.encoder}, SCALE).flops == pytest.approx(expected, rel=1e-12)
    untrained = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    assert estimate_cost(spec, {spec.subject: untrained}, SCALE).flops == pytest.approx(expected, rel=1e-12)


def test_a_probe_without_augmentations_costs_one_forward_pass_for_each_image() -> None:
    cell_seed = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0]
    augmented = cell_seed.evaluation
    spec = replace(augmented, augment=False)
    others = {spec.subject: cell_seed.encoder}
    forward = 2 * read_network_costs().encoders["resnet_tiny_x1"].multiply_adds[16]
    heads = 2 * 7 * 64 * 10
    cost = estimate_cost(spec, others, SCALE)
    assert cost.flops == pytest.approx(1097 * (forward + spec.epochs * 3 * heads) + 700 * (forward + heads), rel=1e-12)
    assert cost.kept_bytes == 1097 * 64 * 4
    assert cost.device_hours * 3600 == pytest.approx(CPU_SETUP_S + cost.flops / 2e12 + spec.updates * CACHED_UPDATE_S)
    assert cost.shape != estimate_cost(augmented, others, SCALE).shape, "their measured speeds must not mix"
    assert spec.shared_features is None


def test_the_operations_of_a_fine_tuning_are_those_that_torch_counts() -> None:
    cell_seed = expand_table("2a", "laptop", seeds=1, cell_id="byol_10pct").cell_seeds[0]
    network = Classifier(ResNet("resnet_tiny", 1, "batch"), 10)
    with FlopCounterMode(display=False) as forward:
        network(torch.zeros(1, 3, 16, 16))
    with FlopCounterMode(display=False) as both:
        network(torch.zeros(1, 3, 16, 16)).sum().backward()
    first = network.encoder.conv1.weight.numel() * 8 * 8
    once = forward.get_total_flops()
    trained = both.get_total_flops() + 2 * first
    candidate = cell_seed.candidates[0]
    subjects = {cell_seed.encoder_key: cell_seed.encoder}
    found = estimate_cost(candidate, subjects, SCALE)
    assert found.flops == pytest.approx(candidate.epochs * 110 * trained + 200 * once, rel=1e-12)
    weights = sum(parameter.numel() for parameter in network.parameters())
    assert (found.temporary_bytes, found.kept_bytes) == pytest.approx((4 * 4 * weights, 4 * weights), rel=1e-3), (
        "the cost model ignores the bias of the classifier"
    )
    assert estimate_cost(cell_seed.evaluation, subjects, SCALE).kept_bytes == found.kept_bytes, (
        "the chosen network is kept"
    )
    assert estimate_cost(cell_seed.evaluation, subjects, SCALE).flops == pytest.approx(500 * once, rel=1e-12)


def test_a_logistic_regression_costs_a_forward_pass_for_each_image_and_its_fits() -> None:
    cell_seed = expand_table("3", "laptop", cell_id="linear_byol_pets").cell_seeds[0]
    found = estimate_cost(cell_seed.evaluation, {cell_seed.encoder_key: cell_seed.encoder}, SCALE)
    passes = 200 * 2 * read_network_costs().encoders["resnet_tiny_x1"].multiply_adds[64]
    fits = PASSES_PER_FIT * (45 * 120 + 150) * (2 * 64 * 5) * 2
    assert found.flops == pytest.approx(passes + fits, rel=1e-12)
    assert found.shape == WorkloadShape("logistic", "resnet_tiny_x1", 64)
    assert found.disk_bytes == found.kept_bytes == 200 * 64 * 4, "only the cached features take disk space"


def test_a_choice_that_trains_again_costs_one_training_and_one_test() -> None:
    cell_seed = expand_table("3", "laptop", cell_id="finetune_random_voc2007").cell_seeds[0]
    others = cell_seed.specs
    (one, *_) = cell_seed.candidates
    chosen = estimate_cost(cell_seed.evaluation, others, SCALE)
    candidate = estimate_cost(one, others, SCALE)
    seen = one.steps * one.batch_size
    forward = candidate.flops / (3 * seen + 30)
    assert chosen.flops == pytest.approx(forward * (3 * seen + 50), rel=1e-12)
    assert chosen.disk_bytes == candidate.temporary_bytes > 0, "neither keeps its network, only checkpoints"
    longer = replace(one, epochs=10, steps=None)
    evaluation = replace(cell_seed.evaluation, candidates=("longer", *cell_seed.evaluation.candidates))
    again = estimate_cost(evaluation, {**others, "longer": longer}, SCALE)
    assert again.flops == pytest.approx(forward * (3 * 10 * 150 + 50), rel=1e-12)


def test_label_subsets_have_the_sizes_of_simclrs_lists() -> None:
    facts = dataset_facts("imagenet")
    assert (facts.images("simclr-1"), facts.images("simclr-10")) == (12_811, 128_116)
    assert facts.images("balanced-10") == 127_116


def test_device_time_is_operations_divided_by_speed() -> None:
    """Check the device time on an example: at 2 TFLOP/s, 7.2e15 operations take an hour."""
    found = estimate_cost(pretraining("byol"), {}, SCALE)
    assert found.device_hours == pytest.approx(found.flops / 7.2e15 + CPU_SETUP_S / 3600, rel=1e-12)


def test_even_the_shortest_run_costs_its_setup_and_its_fits() -> None:
    (cell_seed,) = expand_table("3", "laptop", 1, "linear_byol_cifar10").cell_seeds
    assert 3600 * estimate_cost(cell_seed.encoder, {}, H100).fixed_hours == pytest.approx(GPU_SETUP_S)
    logistic = replace(cell_seed.evaluation, cross_validate_below=10**6)
    cost = estimate_cost(logistic, cell_seed.specs, H100)
    fits = 5 * logistic.strengths.count + 1
    assert 3600 * cost.device_hours == pytest.approx(GPU_SETUP_S + fits * FIT_S, abs=0.5)


def test_a_measured_speed_holds_only_for_its_kind_encoder_and_image_size() -> None:
    spec = pretraining("byol")
    form = WorkloadShape("pretrain", "resnet_tiny_x1", 16)
    assumed = estimate_cost(spec, {}, SCALE)
    assert assumed.shape == form
    measured = estimate_cost(spec, {}, MachineSpeeds(MACHINE, {form: Speed(4.0, 3)}))
    half = (assumed.device_hours - assumed.fixed_hours) / 2
    assert measured == replace(assumed, device_hours=pytest.approx(half, rel=1e-12), fixed_hours=0)
    for other in (replace(form, kind="linear"), replace(form, encoder="resnet_tiny_x2"), replace(form, image_size=32)):
        assert estimate_cost(spec, {}, MachineSpeeds(MACHINE, {other: Speed(4.0, 3)})) == assumed


def test_a_pretraining_needs_two_checkpoints_and_keeps_its_encoder_and_last_state() -> None:
    spec = pretraining("byol")
    state = initial_state(spec)
    online = sum(parameter.numel() for parameter in state.trained_parameters())
    target = sum(parameter.numel() for parameter in state.method.target.parameters())
    encoder = sum(parameter.numel() for parameter in state.method.online.encoder.parameters())
    found = estimate_cost(spec, {}, SCALE)
    assert found.temporary_bytes == pytest.approx(4 * 2 * (2 * online + target), rel=0.1)
    assert found.kept_bytes == pytest.approx(4 * (encoder + online + target), rel=0.1)


@pytest.mark.usefixtures("own_checkout")
def test_unlisted_encoders_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = pretraining("byol")
    evaluation: LinearSpec = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0].evaluation
    others = {evaluation.subject: spec}
    listed = [estimate_cost(spec, {}, SCALE), estimate_cost(evaluation, others, SCALE)]
    known = read_network_costs().encoders["resnet_tiny_x1"]
    lacking = replace(
        read_network_costs(), encoders={"resnet_tiny_x1": replace(known, multiply_adds={}, kept_bytes={}, map_bytes={})}
    )
    for incomplete in (lacking, replace(read_network_costs(), encoders={})):
        monkeypatch.setattr("harness.planning.cost.read_network_costs", lambda incomplete=incomplete: incomplete)
        assert [estimate_cost(spec, {}, SCALE), estimate_cost(evaluation, others, SCALE)] == listed
        assert incomplete.encoders["resnet_tiny_x1"].kept_bytes == {16: known.kept_bytes[16]}


@pytest.mark.parametrize(("kind", "name"), [(kind, name) for kind, known in LISTED.scenes.items() for name in known])
def test_costs_file_matches_the_dense_networks(kind: str, name: str) -> None:
    figure = LISTED.scenes[kind][name]
    for size, count in figure.multiply_adds.items():
        height, width = map(int, size.split("x"))
        assert count_dense_network(describe_resnet(name), kind, height, width) == replace(
            figure, multiply_adds={size: count}
        )


def test_the_cost_assumes_as_many_regions_as_the_detector_proposes() -> None:
    with torch.device("meta"):
        assert FasterRCNN(ResNet("resnet_tiny"), 20).eval().proposals.post_nms_top_n() == TEST_REGIONS


@pytest.mark.parametrize("profile", profile_names())
@pytest.mark.parametrize("table", ["4a", "4b", "detection"])
def test_every_profile_has_costs_of_dense_tasks(table: str, profile: str) -> None:
    without_counter = CostTable(**vars(LISTED))
    for cell_seed in expand_table(table, profile, 1).cell_seeds:
        for key, spec in cell_seed.specs.items():
            assert spec.workload(without_counter, cell_seed.specs).flops > 0, key


def test_a_segmentation_costs_three_forward_passes_for_each_trained_image() -> None:
    cell_seed = expand_table("4a", "laptop", 1, "byol_segmentation").cell_seeds[0]
    one = cell_seed.candidates[0]
    assert isinstance(one, SegmentationSpec)
    figure = read_network_costs().scenes["segmentation"]["resnet_tiny_x1"]
    pass_flops = 2 * figure.multiply_adds[f"{one.crop}x{one.crop}"]
    found = estimate_cost(one, cell_seed.specs, SCALE)
    assert found.flops == pytest.approx(pass_flops * (3 * one.steps * one.batch_size + 30), rel=1e-12)
    assert found.shape == WorkloadShape("segmentation", "resnet_tiny_x1", one.crop)
    chosen = estimate_cost(cell_seed.evaluation, cell_seed.specs, SCALE)
    assert chosen.flops == pytest.approx(pass_flops * (3 * one.steps * one.batch_size + 50), rel=1e-12)
    assert chosen.shape == WorkloadShape("choice", "resnet_tiny_x1", one.crop)
    assert chosen.disk_bytes == found.disk_bytes == 4 * 4 * figure.parameters


def test_a_depth_estimation_costs_three_forward_passes_for_each_trained_image() -> None:
    cell_seed = expand_table("4b", "laptop", 1, "byol").cell_seeds[0]
    spec = cell_seed.evaluation
    assert isinstance(spec, DepthSpec)
    height, width = spec.crop
    forward = 2 * read_network_costs().scenes["depth"]["resnet_tiny_x1"].multiply_adds[f"{height}x{width}"]
    expected = forward * (3 * spec.steps * spec.batch_size + 10)
    assert estimate_cost(spec, cell_seed.specs, SCALE).flops == pytest.approx(expected, rel=1e-12)


def test_a_detection_costs_the_sum_over_its_images_and_regions() -> None:
    cell_seed = expand_table("4a", "laptop", 1, "byol_detection").cell_seeds[0]
    spec = cell_seed.evaluation
    assert isinstance(spec, DetectionSpec)
    figure = read_network_costs().scenes["detection"]["resnet_tiny_x1"]
    maps = figure.multiply_adds[f"{3 * spec.test_edge // 4}x{spec.test_edge}"]
    edges = [spec.edges[0] + (spec.edges[1] - spec.edges[0]) * (i + 0.5) / 10_000 for i in range(10_000)]
    area = sum((edge / spec.test_edge) ** 2 for edge in edges) / len(edges)
    trained = 3 * (maps * area + spec.samples * figure.region)
    tested = maps + 1000 * figure.region
    expected = 2 * (spec.steps * spec.batch_size * trained + 50 * tested)
    assert estimate_cost(spec, cell_seed.specs, SCALE).flops == pytest.approx(expected, rel=1e-6)
    frozen = estimate_cost(replace(spec, frozen=True), cell_seed.specs, SCALE).flops
    assert expected - frozen == pytest.approx(2 * spec.steps * spec.batch_size * 2 * maps * area, rel=1e-6)


@pytest.mark.usefixtures("own_checkout")
@pytest.mark.parametrize(
    ("table", "cell"),
    soak_except([("4b", "byol"), ("4a", "byol_segmentation"), ("4a", "byol_detection")], ("4b", "byol")),
)
def test_dense_tasks_of_any_resnet_have_a_cost(table: str, cell: str) -> None:
    cell_seed = expand_table(table, "laptop", 1, cell).cell_seeds[0]
    spec = (*cell_seed.candidates, cell_seed.evaluation)[0]
    flops = []
    for shape in ("basic-8-1x8-1x8-1x16-1x24", "basic-8-1x8-2x8-1x16-1x24"):
        subject = ImportedEncoderSpec(kind="imported", encoder=shape, width=1, padding="torch", tensors_sha256="")
        flops.append(estimate_cost(spec, {spec.subject: subject}, SCALE).flops)
        assert spec.gpu_bytes(read_network_costs(), {spec.subject: subject}, 1) > 0
    assert 0 < flops[0] < flops[1]


Writing = Callable[..., Record]
ON_A100: dict[str, Any] = {"environment": {"device": "NVIDIA A100-SXM4-80GB", "threads": 12, "world": 8}}


@pytest.fixture
def a100() -> Machine:
    """Return the machine that is named in the records of this test."""
    return find_machine("a100", "here")


def test_speed_is_all_operations_divided_by_all_device_time(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine
) -> None:
    first, second, _ = two_cells.cell_seeds
    flops = [cell_seed.encoder.workload(read_network_costs(), {}).flops for cell_seed in (first, second)]
    write_record(first.encoder, "done", cost={"wall_s": 1.0, "worker_s": 8.0}, **ON_A100)
    write_record(second.encoder, "done", cost={"wall_s": 3.0, "worker_s": 24.0}, **ON_A100)
    found = measured_speeds(runs, a100)
    assert list(found) == [WorkloadShape("pretrain", "resnet_tiny_x1", 16)]
    speed = found[WorkloadShape("pretrain", "resnet_tiny_x1", 16)]
    assert speed.runs == 2
    assert speed.tflops == pytest.approx(sum(flops) / 32 / 1e12, rel=1e-12)
    write_spec(runs, first.encoder)
    write_record(first.evaluation, "done", cost={"worker_s": 2.0}, **ON_A100)
    one = measured_speeds(runs, a100)[WorkloadShape("linear", "resnet_tiny_x1", 16)]
    assert one.tflops == pytest.approx(
        first.evaluation.workload(read_network_costs(), two_cells.encoders()).flops / 2 / 1e12, rel=1e-12
    )


def test_the_time_for_compiling_is_not_extrapolated(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine
) -> None:
    """Check that a short pretraining, which mostly compiled code, does not make longer ones look expensive."""
    subject = two_cells.cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    write_record(subject, "done", cost={"wall_s": 22.0, "worker_s": 22.0, "first_update_s": 20.0}, **ON_A100)
    assert estimate_cost(subject, {}, MachineSpeeds(a100, measured_speeds(runs, a100))).device_hours == pytest.approx(
        2 / 3600
    )


@pytest.mark.parametrize("state", ["running", "failed", "diverged", "retired"])
def test_only_completed_runs_count(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine, state: str
) -> None:
    """Check that runs that ended early do not affect the speed, because they did not perform all their operations."""
    write_record(two_cells.cell_seeds[0].encoder, state, cost={"worker_s": 8.0}, **ON_A100)
    assert measured_speeds(runs, a100) == {}


def test_an_interrupted_pretraining_is_planned_at_its_own_speed(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine
) -> None:
    spec = two_cells.cell_seeds[0].encoder
    record = write_record(spec, "running", environment={"device": "cpu", "threads": 2, "world": 1})
    progress = RunProgress(done=30, total=900, updates_per_s=0.1, spent_s=300, time_unix_s=0, steady_updates_per_s=0.25)
    (runs.attempt_folder(record.key) / PROGRESS_FILE).write_text(json.dumps(asdict(progress)))
    cpu = find_machine("cpu", "here")
    assert estimate_cost(spec, {}, MachineSpeeds(cpu, measured_speeds(runs, cpu))).device_hours == pytest.approx(2)
    assert measured_speeds(runs, a100) == {}


def test_speeds_ignore_damaged_and_incomplete_records_and_other_gpus(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine
) -> None:
    first, second, third = two_cells.cell_seeds
    subject = first.encoder
    assert isinstance(subject, PretrainSpec)
    write_record(subject, "done", cost={"worker_s": 8.0}, environment={"device": "NVIDIA H200"})
    write_record(second.encoder, "done", cost={}, **ON_A100)
    odd = replace(subject, model=replace(subject.model, encoder="removed"))
    write_record(odd, "done", cost={"worker_s": 8.0}, **ON_A100)
    write_record(third.evaluation, "done", cost={"worker_s": 8.0}, **ON_A100)
    damaged = runs.attempt_folder("0" * 16) / "record.json"
    damaged.parent.mkdir()
    damaged.write_text("{")
    assert measured_speeds(runs, a100) == {}
    assert set(measured_speeds(runs, find_machine("h200", "here"))) == {WorkloadShape("pretrain", "resnet_tiny_x1", 16)}


def test_device_time_is_in_core_seconds_or_gpu_seconds(write_record: Writing, two_cells: TableSpec) -> None:
    spent: dict[str, Any] = {"cost": {"worker_s": 8.0}}
    cpu = write_record(two_cells.cell_seeds[0].encoder, "done", environment={"device": "cpu", "threads": 3}, **spent)
    gpu = write_record(two_cells.cell_seeds[0].encoder, "done", **ON_A100, **spent)
    assert device_seconds(cpu, find_machine("cpu", "here")) == 24
    assert device_seconds(gpu, find_machine("a100", "here")) == 8
    assert device_seconds(gpu, find_machine("cpu", "here")) == 0


def test_the_time_of_a_shared_pass_counts_in_full(write_record: Writing, two_cells: TableSpec, a100: Machine) -> None:
    """Check that if evaluations are trained together, the whole training time counts for each of them.

    An evaluation that is trained alone takes about as long.
    """
    spent = {"worker_s": 4.0, "companions_worker_s": 8.0}
    assert device_seconds(write_record(two_cells.cell_seeds[0].evaluation, "done", cost=spent, **ON_A100), a100) == 12


def test_executed_runs_are_planned_at_the_time_they_took(
    runs: RunsFolder, run_context: RunContext, tiny_specs: tuple[PretrainSpec, LinearSpec]
) -> None:
    subject, evaluation = tiny_specs
    took = {}
    for spec in (subject, evaluation):
        spent = execute_run(write_spec(runs, spec), run_context).cost
        took[spec.kind] = spent["worker_s"] - (spent["first_update_s"] if spec.is_pretraining else 0)
    cpu = find_machine("cpu", "here")
    scale = MachineSpeeds(cpu, measured_speeds(runs, cpu))
    subjects = {evaluation.subject: subject}
    for spec in (subject, evaluation):
        assert scale.speed(estimate_cost(spec, subjects, scale).shape).runs == 1
        assert estimate_cost(spec, subjects, scale).device_hours == pytest.approx(took[spec.kind] / 3600, rel=1e-9)


def test_runs_that_share_a_gpu_share_its_time(write_record: Writing, two_cells: TableSpec, a100: Machine) -> None:
    environment = ON_A100["environment"] | {"world": 1, "gpu_share": 0.25}
    record = write_record(two_cells.cell_seeds[0].encoder, "done", cost={"worker_s": 3600.0}, environment=environment)
    assert device_seconds(record, a100) == 900


def test_a_smoke_tested_speed_is_that_of_all_similar_runs(
    runs: RunsFolder, write_record: Writing, two_cells: TableSpec, a100: Machine
) -> None:
    subjects = [cell_seed.encoder for cell_seed in two_cells.cell_seeds[:2]]
    smoke_test = RunsFolder(runs.path.parent / SMOKE_TEST_FOLDER / "runs")
    for spec, seconds in zip(subjects, (1.0, 3.0), strict=True):
        write_spec(smoke_test, spec)
        smoke_test.write(write_record(spec, "done", cost={"update_s": seconds}, **ON_A100))
    (speed,) = measured_speeds(runs, a100).values()
    flops = sum(
        spec.workload(read_network_costs(), {}).flops / spec.updates
        for spec in subjects
        if isinstance(spec, PretrainSpec)
    )
    assert speed == Speed(pytest.approx(flops / (1.0 + 3.0) / 8 / 1e12, rel=1e-12), 2, includes_setup=False)


def test_a_smoke_test_does_not_measure_the_setup_of_a_run(
    runs: RunsFolder, write_record: Callable[..., Record]
) -> None:
    spec = pretraining("byol")
    runs.smoke_tests.write(write_record(replace(spec, seed=1), "done", cost={"update_s": 1e-3}, **ON_A100))
    a100 = find_machine("a100", "here")
    cost = estimate_cost(spec, {}, MachineSpeeds(a100, measured_speeds(runs, a100)))
    assert 3600 * cost.device_hours == pytest.approx(GPU_SETUP_S + 8 * 1e-3 * spec.updates)  # ON_A100 has 8 GPUs


def test_a_smoke_tested_logistic_regression_has_no_speed(
    runs: RunsFolder, write_record: Writing, a100: Machine
) -> None:
    cell_seed = expand_table("3", "laptop", 1, "linear_byol_pets").cell_seeds[0]
    smoke_test = RunsFolder(runs.path.parent / SMOKE_TEST_FOLDER / "runs")
    for spec in (cell_seed.encoder, cell_seed.evaluation):
        write_spec(smoke_test, spec)
    smoke_test.write(write_record(cell_seed.evaluation, "done", cost={"update_s": 1.0}, **ON_A100))
    assert measured_speeds(runs, a100) == {}


def test_a_smoke_tested_probe_on_cached_features_has_no_speed(
    runs: RunsFolder, write_record: Writing, a100: Machine
) -> None:
    cell_seed = expand_table("5b", "laptop", 1, "byol").cell_seeds[0]
    probe = replace(cell_seed.evaluation, augment=False)
    smoke_test = RunsFolder(runs.path.parent / SMOKE_TEST_FOLDER / "runs")
    for spec in (cell_seed.encoder, probe):
        write_spec(smoke_test, spec)
    smoke_test.write(write_record(probe, "done", cost={"update_s": 1.0}, **ON_A100))
    assert measured_speeds(runs, a100) == {}


TABLE = expand_table("5b", "imagenet", 1, "byol")
BYOL = TABLE.cell_seeds[0].encoder
assert isinstance(BYOL, PretrainSpec)
H100 = MachineSpeeds(find_machine("h100", "here"))


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunsFolder:
    """Give the test its own HARNESS_HOME, and return the folder of its runs."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    return RunsFolder(tmp_path / "runs")


def plan_byol(capsys: pytest.CaptureFixture[str], gpu: str) -> Any:
    """Return the JSON of the plan for two seeds of BYOL on ImageNet."""
    assert main(["plan", "5b", "--profile", "imagenet", "--seeds", "2", "--cell", "byol", "--gpu", gpu, "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def predict_update_s(run: PlannedRun, gpus: int) -> float:
    hours = predict_run_hours(run, Resources(workers=gpus, cpus=1, gpu=1.0)) - run.cost.fixed_hours
    return 3600 * hours / run.spec.updates


def record_byol(runs: RunsFolder, hours: float, **environment: Any) -> None:
    """Write the record of a finished pretraining of BYOL."""
    facts: Any = {"key": run_key(BYOL), "kind": "pretrain", "spec": to_json_value(BYOL), "environment": environment}
    runs.write(Record(**facts, state="done", commit="", started_unix_s=1.0, cost={"worker_s": 3600 * hours}))


@pytest.mark.usefixtures("home")
def test_a_linear_evaluation_waits_for_the_loader(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that six cores that decode 660 images/s each set the pace of the evaluation, but not of pretraining."""
    monkeypatch.setenv("HARNESS_THREADS", "6")
    plan = plan_byol(capsys, "h100")
    hours = {run["kind"]: run["gpu_hours"] for run in plan["runs"]}
    assert hours["linear"] == pytest.approx(80 * 1_271_158 / (6 * 660) / 3600, rel=0.01)
    assert hours["pretrain"] == pytest.approx(300 * 1_281_167 / (0.85 * 2395) / 3600, rel=0.02)
    assert 20 < plan["photographs"][0]["evaluation_cores_a_gpu"] < 26


def test_a_probe_without_augmentations_decodes_one_epoch_and_keeps_its_features_on_the_gpu() -> None:
    augmented = TABLE.cell_seeds[0].evaluation
    cached = replace(augmented, augment=False)
    others = {augmented.subject: BYOL}
    loader_hours = estimate_cost(augmented, others, H100).loader_hours
    assert estimate_cost(cached, others, H100).loader_hours == pytest.approx(loader_hours / 80)
    assert peak_gpu_bytes(cached, others, 8) > peak_gpu_bytes(augmented, others, 8) + 1_271_158 * 2048 * 2


def test_more_gpus_do_not_make_the_host_faster(runs: RunsFolder) -> None:
    run = make_plan([TABLE], runs, H100).runs[0]
    update_s = {gpus: predict_update_s(run, gpus) for gpus in (8, 256, 512)}
    assert update_s[8] > update_s[256] == update_s[512]


def test_the_host_issues_every_pass(runs: RunsFolder) -> None:
    """Check that Table 16's 64 passes of 64 images each cost the host's time, and that GPUs divide these passes."""
    run = make_plan([expand_table("16", "imagenet", 1, "byol_64")], runs, H100).runs[0]
    for gpus, passes in ((1, 64), (8, 8), (64, 1), (128, 1)):
        assert predict_update_s(run, gpus) == pytest.approx(passes * 0.0482)


def test_wide_networks_are_less_bound_by_memory() -> None:
    """Check that four times the width, with 16 times the operations but 4 times the activations, is more efficient."""
    narrow, wide = (estimate_cost(replace(BYOL, model=replace(BYOL.model, width=width)), {}, H100) for width in (1, 4))
    assert 2 < (wide.flops / wide.device_hours) / (narrow.flops / narrow.device_hours) < 3


def test_float32_is_not_faster_than_its_peak(runs: RunsFolder) -> None:
    record_byol(runs, 50, device="NVIDIA H100 80GB HBM3")
    for speeds in (H100, replace(H100, measured=measured_speeds(runs, H100.machine))):
        cost = estimate_cost(replace(BYOL, precision="float32"), {}, speeds)
        assert 20 < cost.flops / cost.device_hours / 3600e12 < 67


def test_an_unlisted_gpu_is_planned_from_its_runs(capsys: pytest.CaptureFixture[str], home: RunsFolder) -> None:
    record_byol(home, 1000, device="Some GPU", gpu_memory_gb=20.0)
    plan = plan_byol(capsys, "Some GPU")
    assert (plan["machine"]["device"], plan["machine"]["memory_gb"]) == ("Some GPU", 20)
    assert [run["gpu_hours"] for run in plan["runs"] if run["kind"] == "pretrain"] == pytest.approx([1000, 1000])
    linear, pretraining = plan["speeds"]
    assert (linear["measured_runs"], linear["tflops"]) == (0, pytest.approx(pretraining["tflops"]))
    assert main(["plan", "5b", "--gpu", "Some"]) == 2
    assert "Some GPU" in capsys.readouterr().err
