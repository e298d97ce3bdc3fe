"""Measure how much time linear evaluations save by sharing a pass over the images: `python bench/linear.py`.

Linear layers with five learning rates are trained in one pass over the images, and again in five separate passes. Each
pass reads, crops and encodes the images of handwritten digits as the laptop profile does. The laptop profile's encoder
is small, so training the linear layers takes a larger part of the time than with a ResNet-50. In double precision,
training a layer together with others may change its weights by at most 1e-5. In single precision, training five linear
layers in one pass must take less than 1.3 times as long as training one.

In addition, two evaluations of Table 7 that use the same views are executed as complete runs, both together and
separately. Joint and separate execution of the evaluations must give the same scores. Executing two evaluations
together must take less than 0.8 times as long as executing them separately (medians of alternating measurements).
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

import torch
from torch import Tensor

from harness.config.expand import expand
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.evaluation.linear import LinearEvaluation
from harness.execution.context import RunContext
from harness.execution.run import execute
from harness.models.resnet import ResNet
from harness.specs.linear import Linear
from harness.specs.untrained import RandomEncoder
from harness.tracking.runs_folder import Runs
from harness.tracking.spec_file import write_spec
from harness.training.distributed import Ranks

FURTHEST, DEAREST, SHARED = 1e-5, 1.3, 0.8


def spec_of(epochs: int) -> Linear:
    """Return the linear evaluation of Table 1a at the scale of the laptop profile."""
    evaluation = expand("1a", "laptop", 1, "byol").members[0].evaluation
    assert isinstance(evaluation, Linear)
    return replace(evaluation, epochs=epochs)


def trained(spec: Linear, digits: Dataset, dtype: torch.dtype) -> tuple[list[Tensor], float]:
    """Return the weights of every trained layer, and the seconds for cropping, encoding and training together."""
    torch.manual_seed(0)
    task = LinearEvaluation(spec, ResNet("resnet_tiny"), digits, Ranks.split(spec.batch))
    for head in task.heads:
        head.to(dtype)
    start = time.perf_counter()
    for step, (features, labels) in enumerate(task.feed(0)):
        task.update(step, (features.to(dtype), labels))
    seconds = time.perf_counter() - start
    task.close()
    return [head.weight.detach() for head in task.heads], seconds


def evaluated(specs: list[Linear], data: Path, together: bool) -> tuple[list[object], float]:
    """Execute the evaluations in a new folder; return their test results and held-out scores, and the seconds taken."""
    with tempfile.TemporaryDirectory(prefix="runs-", dir=data) as folder:
        runs, place = Runs(Path(folder)), RunContext(runs=folder, data=str(data), commit="bench")
        encoder = RandomEncoder(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
        keys = [write_spec(runs, replace(spec, subject=write_spec(runs, encoder))) for spec in specs]
        start = time.perf_counter()
        # if the evaluations share a pass over the images, the first call finishes all of them
        for number, key in enumerate(keys):
            execute(key, place, keys[number + 1 :] if together else ())
        seconds = time.perf_counter() - start
        records = [runs.read(key) for key in keys]
    return [(record.results, record.selection["scores"]) for record in records if record is not None], seconds


def main() -> int:
    """Measure how much time linear evaluations save by sharing a pass over the images, and print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--epochs", type=int, default=5)
    parser.add_argument("--turns", type=int, default=7)
    parser.add_argument("--strict", action="store_true", help="exit with code 1 if a result is above its limit")
    arguments = parser.parse_args()
    torch.set_num_threads(1)
    five = spec_of(arguments.epochs)
    with tempfile.TemporaryDirectory(prefix="bench-linear-") as folder:
        prepare_dataset("digits", Path(folder), lambda _: None)
        rates = five_rates(five, Path(folder), arguments.turns)
        protocols = two_protocols(five, Path(folder), arguments.turns)
    return int(arguments.strict and not (rates and protocols))


def five_rates(five: Linear, data: Path, turns: int) -> bool:
    """Return whether one pass for all learning rates is fast enough and gives the same weights as separate passes."""
    digits = open_dataset("digits", data)
    single = [replace(five, learning_rates=(rate,)) for rate in five.learning_rates]
    together, _ = trained(five, digits, torch.float64)
    apart = [trained(one, digits, torch.float64)[0][0] for one in single]
    furthest = max(float((a - b).abs().max()) for a, b in zip(together, apart, strict=True))
    seconds = [[trained(spec, digits, torch.float32)[1] for spec in (single[0], five)] for _ in range(turns)]
    one, all_five = (statistics.median(spent) for spent in zip(*seconds, strict=True))
    dear = all_five / one
    print(f"largest weight difference: {furthest:.1e} ({_verdict(furthest < FURTHEST)}, limit {FURTHEST:g})")
    print(
        f"one learning rate took {one:.2f} s and five took {all_five:.2f} s: {dear:.3f} times as long "
        f"({_verdict(dear < DEAREST)}, limit {DEAREST})"
    )
    return furthest < FURTHEST and dear < DEAREST


def two_protocols(plain: Linear, data: Path, turns: int) -> bool:
    """Return whether executing two evaluations of Table 7 together saves enough time and gives the same scores."""
    specs = [plain, replace(plain, logit_clip=20.0, logit_penalty=1e-2)]
    found = [[evaluated(specs, data, together) for together in (False, True)] for _ in range(turns)]
    same = all(apart[0] == together[0] for apart, together in found)
    apart_s, together_s = (statistics.median(turn[way][1] for turn in found) for way in (0, 1))
    share = together_s / apart_s
    print(f"joint and separate evaluations: {'equal scores (pass)' if same else 'different scores (MISS)'}")
    verdict = f"{_verdict(share < SHARED)}, limit {SHARED}"
    print(f"separately {apart_s:.2f} s, together {together_s:.2f} s: {share:.3f} times as long ({verdict})")
    return same and share < SHARED


def _verdict(holds: bool) -> str:
    return "pass" if holds else "MISS"


if __name__ == "__main__":
    sys.exit(main())
