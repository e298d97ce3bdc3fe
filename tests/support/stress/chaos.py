"""Check that a sweep with random faults gives the same results as a sweep without faults (`make soak ARGS=--seed=0`).

With and without faults, the sweep executes the same six short runs of Table 5b. In the sweep with faults, a worker, the
driver, the MLflow server and the PostgreSQL server that MLflow uses are killed. Further faults freeze a worker for a
while, keep it from opening or writing files, change a bit of its last checkpoint, or change the time of day. A second
sweep of the same table runs beside it in another PID namespace, as in a container, and its workers suffer faults too.
One run has to resume while its files give read errors.
"""

import argparse
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.isolation import isolate_from_user
from tests.support.stress.sweep_faults import COMMAND, DisturbedSweep, Fault
from tests.support.stress.sweep_outcome import assert_same_outcome, last_step
from tests.support.yaml_files import edit_yaml

LASTING_FAULTS = ("server", "postgres", "frozen", "files", "disk")
FAULT_KINDS = ("worker", "driver", "bit", "clock", *LASTING_FAULTS)
FAULTS_PER_SWEEP = 11
# read errors come on top, between these fractions of all steps, while pretraining runs have checkpoints
READ_FAULT_FRACTIONS = (0.2, 0.4)
LAST_FAULT_FRACTION = 0.9  # all faults happen before this fraction of all steps is done
DOWN_SECONDS = (2.0, 8.0)
NEGATIVES = {"objective.beta": 1.0, "objective.temperature": 0.1}
CELLS: dict[str, dict[str, Any]] = {
    "byol": {},
    "pred_ema_beta1": NEGATIVES,
    "simclr": {"objective.predictor": False, "objective.target": "online", **NEGATIVES},
}
# epochs of a pretraining run; an epoch has 10 steps
EPOCHS = 6
# epochs of an evaluation; an epoch has 8 steps
EVALUATION_EPOCHS = 3
# pause before each step, which leaves time for the faults
PAUSE_S = 0.2
# timeout for the sweep without faults, long enough for a busy machine
UNDISTURBED_SECONDS = 600.0


def draw_faults(seed: int) -> list[Fault]:
    """Choose random faults that are spread over the sweep, with at least one fault of each kind."""
    draw = random.Random(seed)
    chosen = [*FAULT_KINDS, *draw.choices(FAULT_KINDS, k=FAULTS_PER_SWEEP - len(FAULT_KINDS))]
    draw.shuffle(chosen)
    shares = [LAST_FAULT_FRACTION * (place + draw.random()) / len(chosen) for place in range(len(chosen))]
    downs = [draw.uniform(*DOWN_SECONDS) if kind in LASTING_FAULTS else 0.0 for kind in chosen]
    faults = [Fault(*fields) for fields in zip(chosen, shares, downs, strict=True)]
    return sorted([*faults, Fault("read", draw.uniform(*READ_FAULT_FRACTIONS), 0.0)], key=lambda fault: fault.share)


class ChaosTest:
    """Runs some cells of Table 5b, first undisturbed, then under faults, and keeps all files in `folder`."""

    def __init__(
        self, folder: Path, say: Callable[[str], None], cells: dict[str, dict[str, Any]] = CELLS, epochs: int = EPOCHS
    ) -> None:
        self._folder, self._say = folder, say
        self._cells, self._epochs = cells, epochs
        self._data = str(folder / "data")
        self._quiet = self._checkout("undisturbed")
        began = time.monotonic()
        command = self._quiet.command(*COMMAND, HARNESS_DATA=self._data)
        ended = subprocess.run(**command, capture_output=True, timeout=UNDISTURBED_SECONDS, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        runs = RunsFolder(self._quiet.home / "runs")
        self._steps = {key: last_step(self._quiet.home, key) for key in runs.keys()}  # noqa: SIM118
        size = f"{len(self._steps)} runs, {sum(self._steps.values())} steps"
        say(f"undisturbed: {size} in {time.monotonic() - began:.1f} s")

    def run_with_faults(self, seed: int, faults: Sequence[Fault], second_sweep: bool = False) -> None:
        """Repeat the sweep with these faults; raise AssertionError if any result differs or a file is left over."""
        self._say(f"seed {seed}: {', '.join(map(str, faults))}")
        checkout = self._checkout(f"seed-{seed}")
        draw = random.Random(seed)
        with DisturbedSweep(checkout, self._steps, self._say, self._data, second_sweep) as disturbed:
            for fault in faults:
                disturbed.inject(fault, draw)
            disturbed.end()
            assert_same_outcome(checkout, self._quiet, disturbed.uri, self._say)
        self._say(f"seed {seed}: {len(faults)} faults survived")

    def _checkout(self, name: str) -> Checkout:
        checkout = Checkout(self._folder / name, self._epochs, self._cells, PAUSE_S)
        with edit_yaml(checkout.root / "experiments" / "profiles" / "laptop.yaml") as profile:
            profile["linear"]["epochs"] = {"value": EVALUATION_EPOCHS}
        return checkout


def _say(line: str) -> None:
    print(line, flush=True)


def main() -> int:
    """Run a sweep under random faults for each seed given on the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, nargs="+", default=[0], help="one sweep for each (default: 0)")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="a new folder for all files, which stays")
    chosen = parser.parse_args()
    with (
        isolate_from_user(),
        tempfile.TemporaryDirectory(prefix="harness-chaos-", ignore_cleanup_errors=True) as scratch,
    ):
        chaos = ChaosTest(chosen.keep or Path(scratch), _say)
        for seed in chosen.seed:
            chaos.run_with_faults(seed, draw_faults(seed), second_sweep=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
