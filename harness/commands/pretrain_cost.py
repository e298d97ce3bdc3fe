"""Say what the runs of `harness pretrain` need, and on a CPU what is feasible instead."""

from __future__ import annotations

import os

from harness.commands.output import print_line
from harness.core.errors import ConfigError
from harness.core.units import format_bytes, format_rough_duration
from harness.planning.cost_model import peak_gpu_bytes, read_network_costs
from harness.planning.plan import Plan, total_device_hours
from harness.specs.pretraining import PretrainSpec

CPU_HOURS = 1.0  # a longer training starts on a CPU only with --anyway
USABLE_MEMORY = 0.5  # of the machine's; Ray, the loader and the allocator need the rest
SMALLER_SIZES, FEWEST_EPOCHS, SMALLEST_BATCH = (160, 128, 96, 64, 32), 5, 16


def print_memory_needed(plan: Plan, spec: PretrainSpec) -> None:
    machine = plan.speeds.machine
    if machine.memory_gb is None:
        needed = format_bytes(_cpu_bytes(plan, spec))
        print_line(f"needs: about {needed} of memory, and 3 GB for Python and Ray; this machine has no GPU")
    else:
        needed = format_bytes(peak_gpu_bytes(spec, plan.specs, workers=1))
        print_line(f"needs: about {needed} on one GPU (a {machine.device} has {machine.memory_gb:g} GB)")


def check_feasible_on_cpu(plan: Plan, spec: PretrainSpec) -> None:
    """Raise ConfigError, with options that fit, if the missing runs take a CPU too long or need too much memory."""
    hours = total_device_hours(plan.missing)
    training_hours = total_device_hours([run for run in plan.missing if run.spec.is_pretraining])
    if plan.speeds.machine.memory_gb is not None or not training_hours:
        return
    needed, usable = _cpu_bytes(plan, spec), USABLE_MEMORY * os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if hours <= CPU_HOURS and needed <= usable:
        return
    problem = (
        f"without a GPU, this takes about {format_rough_duration(3600 * hours)} and {format_bytes(needed)} of memory"
    )
    remedy = "use a GPU, fewer images or a smaller encoder"
    # time and memory grow with the number of pixels
    for size in (spec.data.image_size, *(size for size in SMALLER_SIZES if size < spec.data.image_size)):
        area, batch = (size / spec.data.image_size) ** 2, spec.update_batch
        evaluation_hours, epoch_hours = area * (hours - training_hours), area * training_hours / spec.schedule.epochs
        # a part of the cost does not shrink with the images, so a margin is left
        epochs = min(spec.schedule.epochs, int((0.8 * CPU_HOURS - evaluation_hours) / epoch_hours))
        while batch >= 2 * SMALLEST_BATCH and area * needed * batch / spec.update_batch > 0.8 * usable:
            batch //= 2
        if epochs >= 1:
            options = f"--image-size {size} --epochs {epochs} --batch {batch}"
            remedy = f"{options} is predicted to fit into an hour, but learns less"
        if epochs >= min(FEWEST_EPOCHS, spec.schedule.epochs):
            break
    raise ConfigError(problem, f"{remedy}; --anyway starts it as it is")


def _cpu_bytes(plan: Plan, spec: PretrainSpec) -> float:
    return spec.gpu_bytes(read_network_costs(), plan.specs, workers=1)
