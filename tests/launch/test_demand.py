"""Check the GPUs and CPUs that runs request, for the paper's tables and for encoders with different memory needs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from harness.config.expand import expand_experiment, expand_table
from harness.config.experiment import Experiment
from harness.config.rehearsal import map_short_to_full_keys, shorten_for_rehearsal
from harness.core.errors import ConfigError
from harness.launch.cost_model import RunCost, read_network_costs
from harness.launch.demand import RehearsedRuns, ResourceDemand, resource_demands, summarize_demands
from harness.launch.gpu_sharing import SMALL_UPDATE_FLOPS
from harness.launch.gpus import GPU_MEMORY_KEY, NO_BFLOAT16_KEY, ClusterGpus, summarize_gpus
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, PlannedRun
from harness.launch.site import Site, read_site
from harness.models.resnet import ResNet
from harness.specs.costs import WorkloadShape
from harness.specs.evaluation_data import CentreCropData
from harness.specs.logistic import LogisticSpec, RegularisationRange
from harness.tracking.record import Record

WHOLE = ResourceDemand(workers=1, cpus=8, gpu=1.0)
QUARTER = ResourceDemand(workers=1, cpus=2, gpu=0.25)


def here(workers: int = 1, gpu_share: float | None = None) -> Site:
    """Return settings with eight threads per worker."""
    nowhere = Path("/nowhere")
    return Site(home=nowhere, data=nowhere, tracking_uri="", workers=workers, threads=8, gpu_share=gpu_share)


@pytest.fixture
def by_kind(planned: Callable[..., Plan]) -> Callable[..., dict[str, set[ResourceDemand]]]:
    """Return a function that maps each kind of run in the given tables to the resources that such runs request."""

    def asked(profile: str, *tables: str, gpus: int = 4, place: Site | None = None) -> dict[str, set[ResourceDemand]]:
        plan = planned(*(expand_table(table, profile, seeds=1) for table in tables))
        found = resource_demands(plan, place or here(), ClusterGpus(gpus))
        assert set(found) == {run.key for run in plan.missing}
        return {run.kind: {found[one.key] for one in plan.missing if one.kind == run.kind} for run in plan.missing}

    return asked


def test_demands_without_gpus(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that without GPUs, HARNESS_WORKERS applies to all runs except small evaluations, which get one worker."""
    whole = ResourceDemand(workers=2, cpus=8, gpu=0.0)
    one = replace(whole, workers=1)
    assert by_kind("imagenet", "5b", gpus=0) == {"pretrain": {one}, "linear": {one}}
    assert by_kind("imagenet", "5b", gpus=0, place=here(workers=2)) == {"pretrain": {whole}, "linear": {whole}}
    assert by_kind("laptop", "5b", gpus=0, place=here(workers=2)) == {"pretrain": {whole}, "linear": {one}}


def test_demands_at_the_paper_s_scale(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that ImageNet runs get whole GPUs, while ResNet-18 on CIFAR-10 and runs without training share GPUs."""
    assert by_kind("imagenet", "5b") == {"pretrain": {WHOLE}, "linear": {WHOLE}}
    assert by_kind("imagenet", "raft1") == {"pretrain": {QUARTER}, "linear": {QUARTER}}
    semi = by_kind("imagenet", "2a")
    assert (semi["finetune"], semi["choice"]) == ({WHOLE}, {QUARTER})


def test_demands_on_the_digits(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that runs on the digits dataset take a quarter of a GPU."""
    asked = by_kind("laptop", "5b", "2a", "16")
    assert set(asked) == {"pretrain", "linear", "finetune", "choice"}
    assert all(found == {QUARTER} for found in asked.values())


def test_only_large_runs_get_several_workers(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that HARNESS_WORKERS applies to pretrainings and large evaluations; small ones get one worker."""
    eight = ResourceDemand(workers=8, cpus=8, gpu=1.0)
    semi = by_kind("imagenet", "2a", place=here(workers=8))
    assert semi == {"pretrain": {eight}, "finetune": {eight}, "choice": {QUARTER}}
    assert by_kind("imagenet", "raft1", place=here(workers=8)) == {"pretrain": {eight}, "linear": {QUARTER}}


def test_the_number_of_workers_without_settings(planned: Callable[..., Plan]) -> None:
    """Check that by default, GPU memory determines a run's workers, and a node's CPU cores determine their threads."""
    plan = planned(expand_table("5b", "imagenet", seeds=1))
    nowhere = Path("/nowhere")
    nodes = [{"CPU": 96.0, "GPU": 8.0, GPU_MEMORY_KEY: 80.0}, {"CPU": 8.0}]
    asked = resource_demands(plan, Site(home=nowhere, data=nowhere, tracking_uri=""), summarize_gpus(nodes))
    assert {asked[run.key] for run in plan.missing if run.kind == "pretrain"} == {
        ResourceDemand(workers=8, cpus=12, gpu=1.0)
    }
    assert summarize_demands(asked.values()) == "runs on 8 GPUs each: 16", "a probe between them leaves no GPU idle"
    assert summarize_gpus([{"CPU": 2.0}]) == ClusterGpus(0, cores=2)
    assert summarize_gpus([{"CPU": 4.0, "GPU": 8.0}]) == ClusterGpus(8)
    assert summarize_gpus([{"CPU": 64.0, "GPU": 4.0, GPU_MEMORY_KEY: 42.0}, *nodes]) == ClusterGpus(
        12, 42.0, cores_per_gpu=12, per_node=4
    )


def test_bfloat16_on_an_old_gpu_is_refused_before_the_sweep(planned: Callable[..., Plan]) -> None:
    """Check that bfloat16 on an old GPU is refused in one sentence before the sweep, and float32 is accepted."""
    gpus = summarize_gpus([{"CPU": 64.0, "GPU": 8.0}, {"CPU": 64.0, "GPU": 8.0, NO_BFLOAT16_KEY: 8.0}])
    site = Site(home=Path("/nowhere"), data=Path("/nowhere"), tracking_uri="")
    expected = r"a GPU does not support bfloat16, .*; add PRECISION=float16 to `make`"
    with pytest.raises(ConfigError, match=expected):
        resource_demands(planned(expand_table("5b", "imagenet", seeds=1, cell="byol")), site, gpus)
    assert resource_demands(planned(expand_table("5b", "laptop", seeds=1, cell="byol")), site, gpus)


def test_the_memory_of_the_plan_s_machine_is_the_default(planned: Callable[..., Plan]) -> None:
    """Check that the GPU memory of the planned machine is assumed if no node reports its own GPU memory."""
    plan = planned(expand_table("5b", "imagenet", seeds=1, cell="byol"))
    plan = replace(plan, speeds=replace(plan.speeds, machine=find_machine("a100", "here")))
    asked = resource_demands(plan, Site(home=Path("/nowhere"), data=Path("/nowhere"), tracking_uri=""), ClusterGpus(8))
    assert max(one.workers for one in asked.values()) == 8


def test_a_rehearsal_requests_the_resources_of_the_real_runs(planned: Callable[..., Plan]) -> None:
    """Check that a rehearsal requests the GPUs of the real runs, so that it finds a lack of memory."""
    whole, once = expand_table("5b", "imagenet"), expand_table("5b", "imagenet", seeds=1)
    plan = planned(whole)
    gpus = ClusterGpus(64, 80.0, cores_per_gpu=12)
    site = Site(home=Path("/nowhere"), data=Path("/nowhere"), tracking_uri="")
    short = shorten_for_rehearsal([once])
    asked = RehearsedRuns(plan, map_short_to_full_keys(short, [once])).demands(site, gpus)
    real = resource_demands(plan, site, gpus)
    for quick, replicate in zip(short[0].replicates, once.replicates, strict=True):
        assert [asked[key] for key in quick.keys] == [real[key] for key in replicate.keys]
    finished = replace(plan, runs=tuple(replace(run, status="done") for run in plan.runs))
    assert RehearsedRuns(finished, map_short_to_full_keys(short, [once])).demands(site, gpus) == asked


def test_runs_share_no_gpu_if_there_are_enough(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that each run gets a whole GPU if there are enough GPUs."""
    assert by_kind("laptop", "5b", gpus=1000) == {"pretrain": {WHOLE}, "linear": {WHOLE}}


def test_the_gpu_share_can_be_set(by_kind: Callable[..., dict[str, set[ResourceDemand]]]) -> None:
    """Check that HARNESS_GPU_SHARE applies to every run on one worker, whatever its size."""
    half = ResourceDemand(workers=1, cpus=4, gpu=0.5)
    assert by_kind("imagenet", "5b", gpus=1000, place=here(gpu_share=0.5)) == {"pretrain": {half}, "linear": {half}}
    assert by_kind("laptop", "5b", place=here(gpu_share=1.0)) == {"pretrain": {WHOLE}, "linear": {WHOLE}}


@pytest.mark.parametrize("text", ["0", "1.5", "-0.5", "half", "nan", "0.001"])
def test_invalid_gpu_shares_are_refused(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Check that HARNESS_GPU_SHARE must be a number from 0.01 to 1; unset, the share depends on the run's size."""
    monkeypatch.delenv("HARNESS_GPU_SHARE", raising=False)
    assert read_site().gpu_share is None
    monkeypatch.setenv("HARNESS_GPU_SHARE", "0.5")
    assert read_site().gpu_share == 0.5
    monkeypatch.setenv("HARNESS_GPU_SHARE", text)
    with pytest.raises(ConfigError, match=f"^HARNESS_GPU_SHARE={text}: must be a number from 0.01 to 1"):
        read_site()


def frozen(encoder: str) -> PlannedRun:
    """Return a planned logistic regression on an encoder's features of 224-pixel images."""
    data = CentreCropData(
        dataset="food101",
        train="train",
        select="valid",
        test="test",
        image_size=224,
        version=1,
        split_id="",
        store="original",
        stand_in=False,
    )
    spec = LogisticSpec(
        kind="logistic",
        evaluation="transfer",
        evaluation_version=1,
        subject="",
        data=data,
        strengths=RegularisationRange(count=45, low=1e-6, high=1e5),
    )
    return PlannedRun(encoder, spec, "missing", (), 0, RunCost(WorkloadShape("logistic", encoder, 224), 1e15, 1.0, 0))


def test_evaluations_of_a_frozen_encoder_share_a_gpu(planned: Callable[..., Plan]) -> None:
    """Check that evaluations of a frozen ResNet-50 share a GPU, while a ResNet-50 of width 4 needs a whole GPU."""
    names = ("resnet18_x1", "resnet50_x1", "resnet50_x4", "resnet200_x2")
    plan = replace(planned(expand_table("5b", "imagenet", seeds=1)), runs=tuple(frozen(name) for name in names))
    assert resource_demands(plan, here(), ClusterGpus(2)) == {
        "resnet18_x1": QUARTER,
        "resnet50_x1": QUARTER,
        "resnet50_x4": WHOLE,
        "resnet200_x2": WHOLE,
    }


@pytest.mark.variants
@pytest.mark.parametrize(("memory_gb", "share"), [(8, 1.0), (16, 0.5), (24, 0.25), (None, 0.25)])
def test_runs_that_share_a_gpu_fit_into_it_together(
    planned: Callable[..., Plan], memory_gb: float | None, share: float
) -> None:
    """Check that transfer evaluations on Pets, which need 5.4 GB each, only share a GPU with enough memory for all."""
    plan = planned(expand_table("3", "imagenet", seeds=1))
    plan = replace(plan, runs=tuple(run for run in plan.runs if run.kind == "logistic" and run.dataset == "pets"))
    assert {one.gpu for one in resource_demands(plan, here(), ClusterGpus(1, memory_gb)).values()} == {share}


def test_a_choice_that_trains_gets_the_share_of_a_training(planned: Callable[..., Plan]) -> None:
    """Check that testing the best fine-tuned network needs a whole GPU only if the network is first trained again."""
    plan = planned(expand_table("2a", "imagenet", seeds=1))
    (first, *_) = [run for run in plan.runs if run.kind == "choice"]
    again = replace(first, spec=replace(first.spec, retrain="train+valid"))
    assert resource_demands(plan, here(), ClusterGpus(2))[first.key] == QUARTER
    changed = replace(plan, runs=tuple(again if run is first else run for run in plan.runs))
    assert resource_demands(changed, here(), ClusterGpus(2))[first.key] == WHOLE


@pytest.mark.parametrize(
    ("encoder", "size"), [("resnet18", 96), ("resnet18", 224), ("resnet50", 96), ("resnet50", 224)]
)
def test_small_updates_need_little_memory(encoder: str, size: int) -> None:
    """Check that the largest updates of runs that share a GPU keep between 1 and 4 GB of activations.

    Supervised training needs the most memory for a given number of operations, because every forward pass keeps its
    activations. Of the papers' encoders, ResNet-50 keeps the most activations per operation.
    """
    with torch.device("meta"):
        network = ResNet(encoder, 1, "batch")
        images = torch.empty(2, 3, size, size)
    kept: dict[int, Tensor] = {}
    with torch.autograd.graph.saved_tensors_hooks(lambda one: kept.setdefault(id(one), one), lambda one: one):
        network(images)
    maps = {one.untyped_storage()._cdata: one for one in kept.values() if one.dim() == 4 and len(one) == len(images)}
    image_bytes = sum(4 * one.numel() for one in maps.values()) / len(images)
    forward = read_network_costs().encoders[f"{encoder}_x1"].multiply_adds[size]
    images_of_update = SMALL_UPDATE_FLOPS / (3 * 2 * forward)
    assert 1e9 < images_of_update * image_bytes < 4e9


def test_a_lone_training_gets_the_cores_and_keeps_their_number(
    planned: Callable[..., Plan], write: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = replace(here(), home=tmp_path, threads=None)
    lone = planned(expand_experiment(Experiment(name="lone", recipe="byol_r50_300ep", values="recipe"), "laptop"))

    def list_threads(plan: Plan, cores: int) -> dict[str, int]:
        demands = resource_demands(plan, site, summarize_gpus([{"CPU": cores}]))
        return {run.kind: demands[run.key].cpus for run in plan.missing}

    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    assert list_threads(lone, 8) == {"pretrain": 2, "linear": 2}
    monkeypatch.delenv("OMP_NUM_THREADS")
    assert list_threads(lone, 8) == {"pretrain": 8, "linear": 4}
    write(
        next(run.spec for run in lone.runs if run.kind == "pretrain"),
        "running",
        environment={"device": "cpu", "threads": 8},
    )
    assert list_threads(lone, 32) == {"pretrain": 8, "linear": 16}
    assert list_threads(lone, 1) == {"pretrain": 1, "linear": 1}
    assert list_threads(planned(expand_table("5b", "laptop", seeds=1, cell="byol")), 8) == {"pretrain": 1, "linear": 1}
