"""Make short real runs, and observe them from outside: through JSON, CSV and torch's own hooks."""

import io
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Any

import pandas as pd
from PIL import Image
from torch.optim.optimizer import Optimizer, register_optimizer_step_post_hook

import harness
from harness.cli import main
from harness.data.readers.digits import read_digits

# The cheapest real runs; this evaluation takes no optimizer steps.
SHORT = ["--set", "schedule.epochs=1", "--set", "data.image_size=8", "--evaluate", "knn_imagenet"]
SHORT_UPDATES = 10  # of a pretraining run on the digits
TEST_SCORE = "knn.top1"
VALIDATION_SCORE = "knn.valid.top1"


def run_here(*words: str) -> None:
    """Execute `harness run` in this process, and check that it succeeds."""
    assert main(["run", *words, "--debug"]) == 0


def read_plan(*words: str) -> Any:
    with redirect_stdout(io.StringIO()) as printed:
        assert main(["plan", *words, "--json"]) == 0
    return json.loads(printed.getvalue())


def read_table(name: str) -> pd.DataFrame:
    """Return the numbers in a saved experiment's table; the results directory is ./home."""
    details = Path("home", "experiments", name, "supporting", f"{name}.details.csv")
    return pd.read_csv(details).dropna(subset="ours")


def read_scores(name: str) -> dict[tuple[str, int, str], float]:
    """Return the results of an experiment by cell, seed and metric."""
    results = harness.results(name).dropna(subset="value")
    return results.set_index(["cell", "seed", "metric"])["value"].to_dict()


def read_weights(cell: str, seed: int = 0) -> bytes:
    state = harness.load_encoder(cell, seed=seed).state_dict()
    return b"".join(tensor.numpy().tobytes() for tensor in state.values())


@contextmanager
def watch_updates(act: Callable[[int], None] | None = None) -> Iterator[list[int]]:
    """Yield the numbers, from 1, of the steps that any training run takes in this process; `act` follows each."""
    numbers: list[int] = []

    def count(optimizer: Optimizer, *_: object) -> None:
        if sum(len(group["params"]) for group in optimizer.param_groups) == 2:  # one layer: the online classifier
            return
        numbers.append(len(numbers) + 1)
        if act:
            act(numbers[-1])

    with register_optimizer_step_post_hook(count):
        yield numbers


def write_jpeg_digits(folder: Path, most_per_split: int | None = None) -> None:
    """Write the digits as the files `<split>/<class>/<number>.jpg`."""
    digits = read_digits()
    for split, numbers in digits.splits.items():
        for number in numbers[:most_per_split]:
            path = folder / split / str(digits.labels[number]) / f"{number}.jpg"
            path.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(digits.image(number)).save(path, quality=95)
