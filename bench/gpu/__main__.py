"""Measure BYOL's step, a run and a linear probe on one GPU, beside the predictions, lightly and compiled PyTorch."""

import argparse
import csv
import json
import os
import platform
import sys
import tempfile
import time
from importlib.metadata import version
from pathlib import Path
from typing import Any

import torch

from bench.gpu.programs import HARNESS, PROGRAMS
from bench.gpu.table import format_results
from bench.gpu.turns import Job, divide_into_rounds, measure_round
from bench.gpu.workloads import FULL_SIZES, SMALL_SIZES, prepare_workload
from harness.core.devices import device_name
from harness.core.parallel_map import usable_cores
from harness.tracking.code_version import current_commit

FULL_SECONDS = {"step": 2.0, "run": 6.0, "probe": 4.0}  # for which the steps of each task are timed
SMALL_SECONDS = dict.fromkeys(FULL_SECONDS, 0.2)


def main() -> None:
    parser = argparse.ArgumentParser(prog="make bench-gpu", description=__doc__)
    parser.add_argument("--small", action="store_true", help="only try the benchmark, as it does without a GPU")
    parser.add_argument("--out", type=Path, default=Path("build", "bench-gpu"), help="default: %(default)s")
    options = parser.parse_args()
    device = torch.device("cuda:0" if torch.cuda.is_available() else "cpu")
    is_small = options.small or device.type == "cpu"
    sizes, seconds = (SMALL_SIZES, SMALL_SECONDS) if is_small else (FULL_SIZES, FULL_SECONDS)
    if device.type == "cpu":
        print("torch finds no GPU, so the benchmark only tries a small network on one CPU core")
    options.out.mkdir(parents=True, exist_ok=True)

    with tempfile.TemporaryDirectory(prefix="harness-bench-") as name:
        folder = Path(name)
        os.environ["HARNESS_HOME"] = str(folder / "home")
        os.environ["HARNESS_DATA"] = str(folder / "data")
        os.environ["LIGHTLY_DID_VERSION_CHECK"] = "True"  # or lightly would contact its server
        os.environ["KINETO_LOG_LEVEL"] = "6"  # or the profiler would log its every start and stop
        workloads = [prepare_workload(size, folder, device) for size in sizes]
        jobs = [Job(workload, program, seconds[program.task]) for workload in workloads for program in PROGRAMS]
        results, failures = measure(jobs, describe_machine(device), options.out)

    print(f"\n{format_results(results)}\n")
    print(f"results and kernels: {options.out}")
    if failures:
        sys.exit(f"{failures} of {len(jobs)} programs have failed; their errors are above")


def measure(jobs: list[Job], machine: dict[str, object], out: Path) -> tuple[list[dict[str, Any]], int]:
    """Return the results and the number of failed jobs. Each result is saved at once, in case the GPU is lost."""
    began = time.monotonic()
    results = []
    failures = 0
    with (out / "kernels.csv").open("w", buffering=1, newline="", encoding="utf-8") as file:
        kernels = csv.writer(file)
        kernels.writerow(["network", "task", "program", "ms_per_step", "calls_per_step", "kernel"])
        for together in divide_into_rounds(jobs):
            print(f"starting {len(together)} of {len(jobs)} programs; compilation takes minutes", flush=True)
            for job, measured in measure_round(together):
                if measured is None:
                    failures += 1
                    continue
                network, task, program = job.workload.name, job.program.task, measured["program"]
                kernels.writerows([network, task, program, *kernel] for kernel in measured.pop("kernels"))
                measured["predicted"] = job.workload.predict(task) if program == HARNESS else {}
                precision = job.workload.pretraining.precision
                results.append({"network": network, "task": task, "precision": precision, **measured})
                content = machine | {"seconds": round(time.monotonic() - began), "results": results}
                (out / "results.json").write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")
                print(f"{network}, {task}, {program}: {measured['images_per_s']:,.0f} images/s", flush=True)
    return results, failures


def describe_machine(device: torch.device) -> dict[str, object]:
    return {
        "device": device_name(device),
        "cores": usable_cores(),
        "commit": current_commit(),
        "python": platform.python_version(),
        "torch": torch.__version__,
        "lightly": version("lightly"),
    }


if __name__ == "__main__":
    main()
