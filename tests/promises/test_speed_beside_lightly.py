"""Compare the training step and the data loader with lightly by counting work, since timings depend on system load.

`make bench-step`, `make bench-gpu` and `make bench-loader` measure the times. The host's work is limited in
training/test_step_cost.py. The loader owes its speed to FFCV and to the numba kernels: test_whole_table.py shows that
FFCV reads, and data/augmentation/ tests the kernels.
"""

from typing import Any

import pytest
import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils.flop_counter import FlopCounterMode

import harness
from bench import step_peers
from tests.support.public_commands import watch_updates

BATCH = 8
SIZE = 32
# Lightly's example has no online classifier. Ours multiplies 512 features with 10 classes, forwards and backwards.
ONLINE_CLASSIFIER_FLOPS = 2 * 2 * BATCH * 512 * 10
SETTINGS = {
    "model.encoder": "resnet18",
    "data.image_size": SIZE,
    "schedule.batch_size": BATCH,
    "schedule.bn_batch_size": BATCH,
}


class CallCounter(TorchDispatchMode):
    """Counts the calls of torch's operators, apart from those that only make a view."""

    calls = 0

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if not operator.is_view:
            self.calls += 1
        return operator(*args, **(kwargs or {}))


@pytest.mark.usefixtures("project")
def test_a_step_of_a_real_run_computes_no_more_than_lightly() -> None:
    study = harness.Study("byol_r50_300ep", set=SETTINGS, evaluate="none")
    views = (torch.randn(BATCH, 3, SIZE, SIZE), torch.randn(BATCH, 3, SIZE, SIZE))
    update_with_lightly = step_peers.lightly(study.plan().todo[0].spec, views, torch.device("cpu"))
    assert update_with_lightly is not None
    with FlopCounterMode(display=False) as their_flops, CallCounter() as theirs:
        update_with_lightly()

    flops, calls = [], []

    def note_counts(update: int) -> None:
        flops.append(our_flops.get_total_flops())
        calls.append(ours.calls)
        if update == 3:
            raise KeyboardInterrupt

    with (
        FlopCounterMode(display=False) as our_flops,
        CallCounter() as ours,
        watch_updates(note_counts),
        pytest.raises(KeyboardInterrupt),
    ):
        study.run(debug=True)
    assert 0 < flops[2] - flops[1] <= their_flops.get_total_flops() + ONLINE_CLASSIFIER_FLOPS
    # Ours also has LARS, where lightly's example has plain SGD, and fetches its batch.
    assert calls[2] - calls[1] < 2 * theirs.calls
