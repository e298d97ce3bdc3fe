"""Check the rule that gives each run its GPUs and CPUs, on the paper's tables."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.definition import Experiment
from harness.core.errors import ConfigError
from harness.launch.short_runs import FullRuns
from harness.planning.gpus import (
    ClusterGpus,
    Resources,
    choose_resources,
    describe_lack_of_memory,
    find_fewest_gpus,
    list_compile_checks,
    predict_resources,
    summarize_gpus,
)
from harness.planning.machines import (
    GPU_MEMORY_KEY,
    GPU_MODEL_PREFIX,
    NO_BFLOAT16_KEY,
    extra_gpu_resources,
    find_machine,
    list_gpu_models,
)
from harness.planning.plan import Plan, PlannedRun, make_plan
from harness.planning.site import Site, read_site
from harness.study.smoke_test.shorten import map_short_to_full_keys, shorten_for_smoke_test
from harness.tracking.records import CLASSIFIER_FILE, Record, RunsFolder
from tests.support.messages import raises_naming

Planner = Callable[..., Plan]


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(home=tmp_path, data=tmp_path, tracking_uri="")


@pytest.fixture
def table5b(plan_tables: Planner) -> Plan:
    return plan_tables(expand_table("5b", "imagenet"))


def by_kind(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, set[Resources]]:
    resources = predict_resources(plan, site, gpus)
    found = defaultdict(set)
    for run in plan.missing:
        found[run.kind].add(resources[run.key])
    return found


def widths(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, set[int]]:
    found = {}
    for kind, resources in by_kind(plan, site, gpus).items():
        found[kind] = {one.workers for one in resources}
    return found


def finish(plan: Plan, is_done: Callable[[PlannedRun], bool]) -> Plan:
    return replace(plan, runs=tuple(replace(run, status="done") if is_done(run) else run for run in plan.runs))


@pytest.mark.parametrize(
    ("count", "memory_gb", "workers", "recomputes"),
    [
        (8, 80, 8, False),
        (64, 80, 8, False),
        (64, 141, 4, False),
        (64, 64, 16, False),  # on 8, the 55 GB would fit, but not into 80 %
        (16, 40, 16, False),
        (8, 40, 8, True),
        (8, 48, 8, True),  # on 4, the 47 GB would fit, but not into 80 %
        (4, 80, 4, True),
    ],
)
def test_a_pretraining_gets_the_fewest_gpus_on_which_it_fits(
    table5b: Plan, site: Site, count: int, memory_gb: int, workers: int, recomputes: bool
) -> None:
    found = by_kind(table5b, site, ClusterGpus(count, memory_gb, cores_per_gpu=12))
    assert found["pretrain"] == {Resources(workers=workers, cpus=12, gpu=1.0, recomputes=recomputes)}


def test_with_harness_devices_a_lack_of_memory_is_only_a_warning(table5b: Plan, site: Site) -> None:
    gpus = ClusterGpus(8, 24)
    with raises_naming(ConfigError, "table5b:byol", "25 GB", "24 GB", "HARNESS_DEVICES=8"):
        predict_resources(table5b, site, gpus)
    resources = predict_resources(table5b, replace(site, devices=8), gpus)
    assert resources[table5b.runs[0].key] == Resources(workers=8, cpus=1, gpu=1.0, recomputes=True)
    assert "25 GB" in describe_lack_of_memory(table5b, resources, 24)
    assert not describe_lack_of_memory(table5b, resources, 40)


def test_the_memory_of_the_planned_machine_counts_if_no_node_reports_its_own(table5b: Plan, site: Site) -> None:
    plan = replace(table5b, speeds=replace(table5b.speeds, machine=find_machine("a100-40gb", "here")))
    assert widths(plan, site, ClusterGpus(64))["pretrain"] == {16}


def test_few_runs_divide_the_cluster_but_keep_32_images_on_a_gpu(plan_tables: Planner, site: Site) -> None:
    plan = plan_tables(expand_table("5b", "imagenet", cell_id="byol"))
    assert widths(plan, site, ClusterGpus(64, 80)) == {"pretrain": {16}, "linear": {16}}
    assert widths(plan, site, ClusterGpus(4096, 80)) == {"pretrain": {4096 // 32}, "linear": {1024 // 32}}


def test_small_runs_do_not_block_multi_gpu_pretraining(plan_tables: Planner, site: Site) -> None:
    plan = plan_tables(expand_table("16", "imagenet"))  # its small batches would fit on one GPU
    assert widths(plan, site, ClusterGpus(8, 80)) == {"pretrain": {8}, "linear": {8}}


def test_many_evaluations_get_one_gpu_each(plan_tables: Planner, site: Site) -> None:
    plan = plan_tables(expand_table("2a", "imagenet"))
    assert widths(plan, site, ClusterGpus(64, 80)) == {"pretrain": {32}, "finetune": {1}, "choice": {1}}


def test_a_run_stays_on_one_node_if_it_fits_there(plan_tables: Planner, site: Site) -> None:
    plan = plan_tables(expand_table("5b", "imagenet", cell_id="byol"))
    assert widths(plan, site, ClusterGpus(24, 141, per_node=6))["pretrain"] == {4}
    assert widths(plan, site, ClusterGpus(24, 80, per_node=6))["pretrain"] == {8}


def test_a_requeued_table_keeps_its_numbers_of_gpus_to_the_last_run(table5b: Plan, site: Site) -> None:
    gpus = ClusterGpus(64, 80)
    at_first = choose_resources(table5b, site, gpus)
    for done in range(0, len(table5b.runs), 5):
        left = finish(table5b, table5b.runs[:done].__contains__)
        assert choose_resources(left, site, gpus) == {run.key: at_first[run.key] for run in left.missing}


def test_a_cell_that_is_added_to_a_finished_table_gets_the_idle_gpus(
    plan_tables: Planner, table5b: Plan, site: Site
) -> None:
    gpus = ClusterGpus(64, 80)
    (whole,) = table5b.table_specs
    choose_resources(plan_tables(whole.with_cells(set(whole.cell_ids) - {"simclr"})), site, gpus)
    added = finish(table5b, lambda run: run.cells != ("table5b:simclr",))
    assert widths(added, site, gpus) == {"pretrain": {16}, "linear": {16}}


@pytest.mark.parametrize(
    ("state", "world", "workers"), [("running", 32, 32), ("failed", 32, 8), ("running", 128, 8), ("running", 2, 8)]
)
def test_a_begun_run_keeps_its_number_of_gpus_if_it_can(
    plan_tables: Planner, write_record: Callable[..., Record], site: Site, state: str, world: int, workers: int
) -> None:
    table = expand_table("5b", "imagenet")
    key = write_record(table.cell_seeds[0].encoder, state, environment={"device": "NVIDIA H200", "world": world}).key
    assert predict_resources(plan_tables(table), site, ClusterGpus(64, 80))[key].workers == workers


def test_a_smoke_test_gets_the_resources_of_the_full_runs(table5b: Plan, site: Site) -> None:
    once = expand_table("5b", "imagenet", seeds=1)
    gpus = ClusterGpus(256, 80.0, cores_per_gpu=12)  # here one seed alone would get more
    short = shorten_for_smoke_test([once])
    full_keys = map_short_to_full_keys(short, [once])
    smoke_tests = FullRuns(table5b, full_keys).choose_resources(site, gpus)
    assert FullRuns(finish(table5b, lambda _: True), full_keys).choose_resources(site, gpus) == smoke_tests
    real = choose_resources(table5b, site, gpus)
    for quick, cell_seed in zip(short[0].cell_seeds, once.cell_seeds, strict=True):
        assert [smoke_tests[key] for key in quick.keys] == [real[key] for key in cell_seed.keys]


@pytest.mark.parametrize("count", [1, 64])
def test_small_runs_get_one_whole_gpu_unless_a_share_is_asked_for(plan_tables: Planner, site: Site, count: int) -> None:
    plan = plan_tables(expand_table("5b", "laptop", seeds=1))
    gpus = ClusterGpus(count, 80, cores_per_gpu=8)
    assert set(predict_resources(plan, site, gpus).values()) == {Resources(workers=1, cpus=8, gpu=1.0, compiles=False)}
    shared = predict_resources(plan, replace(site, gpu_share=0.25), gpus)
    assert set(shared.values()) == {Resources(workers=1, cpus=2, gpu=0.25, compiles=False)}


def test_short_runs_are_neither_compiled_nor_checked(plan_tables: Planner, site: Site) -> None:
    plan = plan_tables(expand_table("5b", "cifar10", seeds=1, cell_id="byol"))
    pretraining, probe = (run.key for run in plan.runs[:2])
    gpus = ClusterGpus(1, 80)
    resources = predict_resources(plan, site, gpus)
    assert (resources[pretraining].compiles, resources[probe].compiles) == (None, False)
    assert list(list_compile_checks(plan, resources)) == [pretraining]
    for switch in (True, False):
        resources = predict_resources(plan, replace(site, compiles=switch), gpus)
        assert {one.compiles for one in resources.values()} == {switch}
        assert not list_compile_checks(plan, resources)


@pytest.mark.parametrize("text", ["0", "1.5", "-0.5", "half", "nan", "0.001"])
def test_invalid_gpu_shares_are_refused(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setenv("HARNESS_GPU_SHARE", "0.5")
    assert read_site().gpu_share == 0.5
    monkeypatch.setenv("HARNESS_GPU_SHARE", text)
    with raises_naming(ConfigError, f"HARNESS_GPU_SHARE={text}"):
        read_site()


@pytest.mark.parametrize("count", [0, 8])
def test_harness_devices_applies_to_all_runs_but_small_evaluations(
    plan_tables: Planner, site: Site, count: int
) -> None:
    site = replace(site, devices=2)
    gpus = ClusterGpus(count)
    assert widths(plan_tables(expand_table("5b", "laptop", 1)), site, gpus) == {"pretrain": {2}, "linear": {1}}
    semi_supervised = plan_tables(expand_table("2a", "imagenet"))
    assert widths(semi_supervised, site, gpus) == {"pretrain": {2}, "finetune": {2}, "choice": {1}}
    assert widths(plan_tables(expand_table("4a", "imagenet", 1)), site, gpus)["choice"] == {2}, "this choice trains"


def test_bfloat16_is_refused_if_one_gpu_lacks_it(plan_tables: Planner, table5b: Plan, site: Site) -> None:
    gpus = summarize_gpus([{"CPU": 64.0, "GPU": 8.0}, {"CPU": 64.0, "GPU": 8.0, NO_BFLOAT16_KEY: 8.0}])
    with pytest.raises(ConfigError, match="HARNESS_PRECISION=float16"):
        predict_resources(table5b, site, gpus)
    assert predict_resources(plan_tables(expand_table("5b", "laptop", seeds=1, cell_id="byol")), site, gpus)


def test_a_lone_training_gets_the_cores_and_keeps_their_number(
    plan_tables: Planner, write_record: Callable[..., Record], site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    lone = plan_tables(expand_experiment(Experiment(name="lone", recipe="byol_r50_300ep", values="recipe"), "laptop"))

    def list_threads(plan: Plan, cores: int) -> dict[str, int]:
        resources = choose_resources(plan, site, summarize_gpus([{"CPU": cores}]))
        return {run.kind: resources[run.key].cpus for run in plan.missing}

    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    assert list_threads(lone, 8) == {"pretrain": 2, "linear": 2}
    monkeypatch.delenv("OMP_NUM_THREADS")
    assert list_threads(lone, 8) == {"pretrain": 8, "linear": 4}
    write_record(lone.runs[0].spec, "running", environment={"device": "cpu", "threads": 8})
    assert list_threads(lone, 32) == {"pretrain": 8, "linear": 16}
    assert list_threads(lone, 1) == {"pretrain": 1, "linear": 1}
    assert list_threads(plan_tables(expand_table("5b", "laptop", seeds=1, cell_id="byol")), 8) == {
        "pretrain": 1,
        "linear": 1,
    }


def test_a_cluster_is_described_by_its_weakest_nodes() -> None:
    assert summarize_gpus([{"CPU": 2.0}]) == ClusterGpus(0, cores=2)
    assert summarize_gpus([{"CPU": 4.0, "GPU": 8.0}]) == ClusterGpus(8)
    large = {"CPU": 96.0, "GPU": 8.0, GPU_MEMORY_KEY: 80.0}
    small = {"CPU": 64.0, "GPU": 4.0, GPU_MEMORY_KEY: 42.0}
    assert summarize_gpus([large, small, {"CPU": 8.0}]) == ClusterGpus(12, 42.0, cores_per_gpu=12, per_node=4)


def test_a_node_reports_its_smallest_memory_and_its_old_gpus() -> None:
    a100 = ("NVIDIA A100-SXM4-80GB", 85_094_825_984, True)
    small_a100 = ("NVIDIA A100-SXM4-40GB", 42_297_786_368, True)
    small_v100 = ("Tesla V100-SXM2-16GB", 16_900_000_000, False)
    assert extra_gpu_resources([a100, a100]) == {GPU_MEMORY_KEY: 80, GPU_MODEL_PREFIX + a100[0]: 2}
    assert extra_gpu_resources([a100, small_a100])[GPU_MEMORY_KEY] == 40
    mixed = extra_gpu_resources([a100, small_v100])
    assert (mixed[GPU_MEMORY_KEY], mixed[NO_BFLOAT16_KEY]) == (16.9, 1)
    assert list_gpu_models(mixed) == [a100[0], small_v100[0]]
    assert extra_gpu_resources([("NVIDIA Unlisted", 191_000_000_000, True)])[GPU_MEMORY_KEY] == 191
    assert extra_gpu_resources([]) == {}


def test_scoring_a_classifier_again_takes_one_gpu_and_little_time(
    table5b: Plan, runs: RunsFolder, write_record: Callable[..., Record], site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    trained = table5b.runs[0]
    name = "dataset:imagenet:1:official:original"
    monkeypatch.setattr("harness.tracking.inputs.read_dataset_digests", lambda *_: {f"{name}:test": "corrected"})
    write_record(
        trained.spec, "done", results={"pretrain.online_top1": 14.0}, inputs={f"{name}:train": "a", "scored": "b"}
    )
    without_classifier = make_plan(table5b.table_specs, runs, table5b.speeds)
    (runs.attempt_folder(trained.key) / CLASSIFIER_FILE).touch()
    plan = make_plan(table5b.table_specs, runs, table5b.speeds)

    (run,) = (run for run in plan.missing if run.key == trained.key)
    assert run.cost.flops == pytest.approx(50_000 * 2 * 4.1e9, rel=0.01)  # ResNet-50 on the test images
    assert run.cost.device_hours < trained.cost.device_hours / 10_000
    gpus = ClusterGpus(64, 80.0)
    resources = predict_resources(plan, site, gpus)
    assert not describe_lack_of_memory(plan, resources, 80.0)
    assert find_fewest_gpus(plan, run, 80.0)[0] == resources.pop(run.key).workers == 1
    assert resources == predict_resources(without_classifier, site, gpus)
    assert plan.dataset_footprints() == without_classifier.dataset_footprints()
    assert FullRuns(plan, {"short": run.key}).choose_resources(site, gpus)["short"].workers > 1
