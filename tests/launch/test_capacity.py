"""Check how workers are placed on nodes and GPUs, and that requests that can never fit are refused."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.core.errors import ConfigError
from harness.launch.capacity import UNITS_PER_CPU_OR_GPU, ClusterCapacity, WorkerSlot, check_demands_fit
from harness.launch.gpus import Resources

Nodes = list[dict[str, float]]


def demand(workers: int, threads: int, gpu: float) -> Resources:
    """Return the resources that a run requests."""
    return Resources(workers=workers, cpus=threads, gpu=gpu)


def room_of(nodes: Nodes) -> ClusterCapacity:
    """Return the capacity of a cluster with the given nodes, which are named 0, 1, 2 and so on."""
    return ClusterCapacity({str(number): node for number, node in enumerate(nodes)})


def places(nodes: Nodes, one: Resources) -> int:
    """Return how many runs that request the same resources fit at the same time."""
    room, found = room_of(nodes), 0
    while room.reserve(one) is not None:
        found += 1
    return found


def test_how_many_runs_fit_on_nodes() -> None:
    """Check that each worker is placed on a single node; free resources of several nodes cannot be combined."""
    assert places([{"CPU": 2.0}], demand(1, 1, 0)) == 2
    assert places([{"CPU": 3.0}, {"CPU": 3.0}], demand(1, 2, 0)) == 2
    assert places([{"CPU": 64.0, "GPU": 8.0}] * 2, demand(8, 4, 1)) == 2
    assert places([{"CPU": 8.0}, {"CPU": 64.0, "GPU": 8.0}], demand(1, 16, 1)) == 4


def test_how_many_runs_share_a_gpu() -> None:
    """Check that a GPU share lies on one GPU and needs free CPUs too, and that ten shares of 0.1 fit on a GPU."""
    assert places([{"CPU": 64.0, "GPU": 2.0}], demand(1, 1, 0.25)) == 8
    assert places([{"CPU": 64.0, "GPU": 2.0}], demand(1, 1, 0.4)) == 4, "only two shares of 0.4 fit on each GPU"
    assert places([{"CPU": 64.0, "GPU": 1.0}], demand(1, 1, 0.1)) == 10
    assert places([{"CPU": 3.0, "GPU": 2.0}], demand(1, 1, 0.25)) == 3


def test_small_runs_leave_whole_gpus_free() -> None:
    """Check that small runs fill one GPU before the next, and that released slots are reused."""
    room = room_of([{"CPU": 16.0, "GPU": 2.0}])
    quarters = [room.reserve(demand(1, 1, 0.25)) for _ in range(4)]
    whole = room.reserve(demand(1, 4, 1.0))
    assert whole is not None
    assert room.reserve(demand(1, 1, 0.25)) is None
    assert quarters[0] is not None
    room.release(quarters[0])
    assert room.reserve(demand(1, 1, 1.0)) is None
    assert room.reserve(demand(1, 1, 0.25)) is not None


def test_a_run_gets_slots_for_all_its_workers_or_none() -> None:
    """Check that a run takes no slots if only some of its workers fit."""
    room = room_of([{"CPU": 8.0, "GPU": 2.0}, {"CPU": 8.0, "GPU": 1.0}])
    assert room.reserve(demand(4, 1, 1.0)) is None
    assert room.reserve(demand(3, 1, 1.0)) is not None


def test_workers_are_placed_on_one_node_if_possible() -> None:
    """Check that workers go to the fullest node with space for all of them, or to several nodes if there is none."""
    room = room_of([{"CPU": 64.0, "GPU": 8.0}, {"CPU": 16.0, "GPU": 2.0}, {"CPU": 16.0, "GPU": 2.0}])
    pair, three = demand(2, 1, 1.0), demand(3, 1, 1.0)
    assert nodes_of(room.reserve(pair)) == {"1"}
    assert nodes_of(room.reserve(three)) == {"0"}
    assert nodes_of(room.reserve(demand(1, 1, 1.0))) == {"0"}
    assert nodes_of(room.reserve(three)) == {"0"}
    assert nodes_of(room.reserve(three)) == {"0", "2"}, "the nodes with one and two free slots must be used"


def nodes_of(slots: Sequence[WorkerSlot] | None) -> set[str]:
    """Return the names of the nodes to which the given slots belong."""
    assert slots is not None
    return {slot.node for slot in slots}


def test_nodes_join_and_leave() -> None:
    """Check that slots of a dead node disappear, while slots taken on the other nodes stay taken."""
    pair, one = demand(2, 1, 0.0), demand(1, 1, 0.0)
    room = ClusterCapacity({"a": {"CPU": 1.0}, "b": {"CPU": 1.0}})
    slots = room.reserve(pair)
    assert slots is not None
    assert room.update_nodes({"b": {"CPU": 1.0}}) == (1, 0)
    assert room.update_nodes({"b": {"CPU": 1.0}}) == (0, 0)
    assert not room.fits(pair)
    assert room.fits(one)
    assert room.reserve(one) is None, "the run that lost a worker still occupies node b"
    room.release(slots)
    assert room.reserve(one) is not None
    assert room.update_nodes({"b": {"CPU": 1.0}, "c": {"CPU": 1.0}}) == (0, 1)
    assert room.fits(pair)
    assert nodes_of(room.reserve(one)) == {"c"}


SIZES = st.fixed_dictionaries({"CPU": st.integers(1, 6).map(float), "GPU": st.integers(0, 3).map(float)})
DEMANDS = st.builds(demand, st.integers(1, 4), st.integers(1, 3), st.sampled_from([0.0, 0.25, 0.5, 1.0]))


@given(data=st.data())
def test_capacity_always_adds_up(data: st.DataObject) -> None:
    """Check the free capacity while slots are taken and released, and nodes join and leave, in random order.

    On each living node, used and free capacity always add up to the total. The function `fits` returns true exactly for
    those requests that an empty cluster can satisfy.
    """
    living = {f"first-{number}": size for number, size in enumerate(data.draw(st.lists(SIZES, max_size=3)))}
    room, out = ClusterCapacity(living), list[tuple[WorkerSlot, ...]]()
    for step in range(data.draw(st.integers(1, 12))):
        event = data.draw(st.sampled_from(["take", "give", "leave", "join"]))
        if event == "take":
            wanted = data.draw(DEMANDS)
            slots = room.reserve(wanted)
            assert slots is None or (len(slots) == wanted.workers and room.fits(wanted))
            out += [slots] if slots else []
        elif event == "give" and out:
            room.release(out.pop(data.draw(st.integers(0, len(out) - 1))))
        elif event == "leave" and living:
            del living[data.draw(st.sampled_from(sorted(living)))]
            assert room.update_nodes(living) == (1, 0)
        elif event == "join":
            living[f"{step}"] = data.draw(SIZES)
            assert room.update_nodes(living) == (0, 1)
        held = [slot for slots in out for slot in slots]
        for name, node in room._nodes.items():
            here = [slot for slot in held if slot.node == name]
            assert node.cpus == living[name]["CPU"] * UNITS_PER_CPU_OR_GPU - sum(slot.cpus for slot in here) >= 0
            for device, free in enumerate(node.devices):
                assert free == UNITS_PER_CPU_OR_GPU - sum(slot.gpu for slot in here if slot.device == device) >= 0
    for slots in out:
        room.release(slots)
    wanted = data.draw(DEMANDS)
    assert room.fits(wanted) == (room.reserve(wanted) is not None)


@pytest.mark.parametrize(
    ("nodes", "number", "threads", "gpu"),
    [
        ([{"CPU": 2.0}], 3, 1, 0),
        ([{"CPU": 2.0}], 1, 3, 0),
        ([{"CPU": 32.0, "GPU": 4.0}], 8, 1, 1),
        ([{"CPU": 32.0}] * 4, 1, 64, 0),  # 128 CPUs in total, but a worker needs 64 on one node
        ([], 1, 1, 0),
    ],
)
def test_requests_that_never_fit_are_refused(nodes: Nodes, number: int, threads: int, gpu: float) -> None:
    """Check that a run that can never fit on the nodes is refused, because Ray would wait forever."""
    asked = [demand(1, 1, gpu / 4)] * bool(nodes) + [demand(number, threads, gpu)]
    with pytest.raises(ConfigError, match=rf"asks for {number} workers? .* lower HARNESS_WORKERS or HARNESS_THREADS"):
        check_demands_fit(nodes, asked)


def test_the_refusal_names_the_numbers() -> None:
    """Check that the error for a run that cannot fit names its request, the nodes and how many workers would fit."""
    asked = [demand(8, 4, 1.0), demand(1, 1, 0.25)]
    with pytest.raises(ConfigError) as refusal:
        check_demands_fit([{"CPU": 32.0, "GPU": 4.0}, {"CPU": 8.0}], asked)
    assert str(refusal.value) == (
        "a run asks for 8 workers of 4 CPU and 1 GPU each, but Ray's nodes have 32 CPU and 4 GPU; 8 CPU and 0 GPU: "
        "room for 4; lower HARNESS_WORKERS or HARNESS_THREADS"
    )
    check_demands_fit([{"CPU": 32.0, "GPU": 8.0}], asked)
