"""Compile the updates of a training if a trial shows that compiled updates give the same numbers.

Compilers have bugs, and a network can be trained with wrong gradients without any error message. For each new
combination of network, batch, device and torch version, a few updates are therefore computed both with and without
compilation. Each compiled update starts from the same state as the corresponding update without compilation, so that
differences do not add up. The gradient is compared as a whole in the run's precision, and tensor by tensor in float32.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import asdict, astuple, dataclass, fields, replace
from functools import partial
from pathlib import Path

import torch
from torch import Tensor

from harness.core.atomic_write import write_json
from harness.core.devices import device_name
from harness.models.norm import find_batch_norms
from harness.specs.base import Precision
from harness.specs.run_key import to_json_value
from harness.tracking.runs_folder import UPDATE_CHECKS_FOLDER, RunsFolder
from harness.training.compilation import (
    Backend,
    CompileOptions,
    all_ranks_can_compile,
    compile_networks,
    forget_other_forms,
)
from harness.training.compile_trial import (
    FULL_PRECISIONS,
    ROUNDING_TOLERANCES,
    TENSOR_TOLERANCE,
    damp_residuals,
    run_shared_trial,
    without_tf32,
    worst_tensor_distance,
)
from harness.training.distributed import broadcast_from_rank0, world_and_rank
from harness.training.loss_scaling import MIN_SCALE
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState

TRIAL_UPDATES = 4
LEAST_HALVED_SIZE = 32  # smaller images are not halved for the comparison in float32
# The difference between the results of a compiled and a plain update is divided by the change that the update makes.
# If an update changes almost nothing, the difference is divided by LEAST_ROUNDINGS times the rounding error instead.
LEAST_ROUNDINGS = 100
# Rounding errors have random directions, so they mostly cancel in sums. These quantities get a part of the tolerance.
SUMMED_QUANTITIES, SUM_TOLERANCE_FACTOR = ("loss", "length of the gradient", "running statistics"), 0.2

# a function of a training's state and the number of the update; it executes the update and returns the loss
UpdateFunction = Callable[[TrainingState, int], Tensor]


@dataclass(frozen=True, kw_only=True)
class CompileCheck:
    """The result of comparing compiled updates with updates that are not compiled.

    Each difference in this class is the largest relative difference in any of the compared updates. Differences in the
    running statistics and in the target network are relative to the change that an update makes.
    """

    loss_difference: float
    gradient_difference: float
    tensor_difference: float
    length_difference: float
    statistics_difference: float
    target_difference: float

    def agrees(self, precision: Precision) -> bool:
        """Return whether compiled and plain updates give similar enough results; a difference of NaN is too large."""
        limit = ROUNDING_TOLERANCES[precision]
        limits = dict.fromkeys(SUMMED_QUANTITIES, SUM_TOLERANCE_FACTOR * limit) | {"worst tensor": TENSOR_TOLERANCE}
        return all(off <= limits.get(name, limit) for name, off in self.differences.items())

    @property
    def differences(self) -> dict[str, float]:
        """Return the relative differences in the loss, gradient, running statistics and target network, by name."""
        return {
            "loss": self.loss_difference,
            "gradient": self.gradient_difference,
            "worst tensor": self.tensor_difference,
            "length of the gradient": self.length_difference,
            "running statistics": self.statistics_difference,
            "target network": self.target_difference,
        }


def compile_if_verified(
    task: Pretraining, key: str, runs: RunsFolder, device: torch.device, options: CompileOptions
) -> bool:
    """Compile the networks of a training if trial updates show that compiled code gives the same numbers.

    The trial's result is stored in the folder UPDATE_CHECKS_FOLDER, under a hash of everything that the kernels depend
    on, and reused by later runs. Nothing is compiled if a rank's device cannot compile kernels. Returns whether the
    networks are compiled.
    """
    if not all_ranks_can_compile(device, options):
        return False
    facts = _facts(task, device)
    forget_other_forms(facts)
    if options.requested:
        compile_networks(task.state, options.backend)
        return True
    path = runs.check_file(UPDATE_CHECKS_FOLDER, facts)
    check = broadcast_from_rank0(lambda: _read_earlier_check(path))
    if check is None:
        check = _compare_on_all_ranks(task, options)
        if check is None:
            return False
        if world_and_rank()[1] == 0:
            write_json(path, {"facts": facts, "run": key, "found": asdict(check)})
    if not check.agrees(task.spec.precision):
        off = ", ".join(f"{name} {difference:.2g}" for name, difference in check.differences.items())
        options.note(f"updates are not compiled, because compiled ones differ from plain torch ({off}): {path}")
        return False
    compile_networks(task.state, options.backend)
    return True


def _compare_on_all_ranks(task: Pretraining, options: CompileOptions) -> CompileCheck | None:
    """Compare updates on all ranks; return the worst of their results, or None if the trial has failed."""
    checks = run_shared_trial(lambda: _compare_in_both_precisions(task, options.backend), options)
    return _combine_worst(checks) if checks else None


def _compare_in_both_precisions(task: Pretraining, backend: Backend) -> CompileCheck:
    """Compare the updates that the run would execute, but take the difference of single tensors from float32."""
    check = compare_compiled_updates(task.state, task.trial_update, backend)
    if task.spec.precision in FULL_PRECISIONS:
        return check
    state, size = task.state.copy(), task.spec.data.image_size
    state.method.autocast = nullcontext
    # float32 needs twice the memory for each pixel; fewer images would not fit the ranks' positions in the batch
    update = partial(task.trial_update, image_size=size // 2 if size >= LEAST_HALVED_SIZE else size)
    with without_tf32(task.spec.precision, task.ranks.device):
        exact = compare_compiled_updates(state, update, backend, 1)
    return replace(check, tensor_difference=exact.tensor_difference)


def _facts(task: Pretraining, device: torch.device) -> dict[str, object]:
    """Return everything that affects the compiled code of an update."""
    spec, plan = task.spec, task.ranks.plan
    return {
        "model": to_json_value(spec.model),
        "objective": to_json_value(spec.objective),
        "image_size": spec.data.image_size,
        **({"view_sizes": [size for _, size in spec.sized_views()]} if spec.data.views.further else {}),
        "precision": spec.precision,
        "microbatch": plan.microbatch,
        "groups": plan.groups_per_rank,
        "ranks_of_group": plan.ranks_per_group,
        "recomputes": any(getattr(part, "recomputes", False) for part in task.state.method.modules()),
        "world": world_and_rank()[0],
        "device": device_name(device),
        "torch": torch.__version__,
    }


def _read_earlier_check(path: Path) -> CompileCheck | None:
    """Return the result of an earlier trial; None if there was no trial, or if its file cannot be read."""
    try:
        return CompileCheck(**json.loads(path.read_text(encoding="utf-8"))["found"])
    except (OSError, ValueError, KeyError, TypeError):
        return None


def compare_compiled_updates(
    state: TrainingState, update: UpdateFunction, backend: Backend = "inductor", updates: int | None = None
) -> CompileCheck:
    """Compare compiled updates with updates that are not compiled.

    All updates work on copies of `state`, which does not change. The default number of updates is TRIAL_UPDATES. In
    float16, an update that overflows in either variant says nothing, and is repeated with half the loss scale.
    """
    plain = state.copy()
    if isinstance(plain.optimizer, torch.optim.Adam | torch.optim.AdamW):
        # Adam's first steps are the signs of the gradient, which rounding flips for small entries. With a large
        # epsilon, the steps are proportional to the gradient, and the target networks differ no more than it does.
        for group in plain.optimizer.param_groups:
            group["eps"] = 1.0
    checks: list[CompileCheck] = []
    while (number := len(checks)) < (updates or TRIAL_UPDATES):
        damp_residuals(plain.networks)
        fast = plain.copy()
        compile_networks(fast, backend)
        statistics, target, scale = _statistics(plain), _target(plain), _loss_scale(plain)
        fast_loss, plain_loss = float(update(fast, number)), float(update(plain, number))
        # all ranks have the same scales; a gradient that is not finite at any scale is compared, and gives NaN
        if plain.loss_scaler and MIN_SCALE <= (lowered := min(_loss_scale(fast), _loss_scale(plain))) < scale:
            plain.loss_scaler.scale.fill_(lowered)
            continue
        actual, expected = _gradients(fast), _gradients(plain)
        check = CompileCheck(
            loss_difference=abs(fast_loss - plain_loss) / max(abs(plain_loss), 1.0),  # RAFT's loss can be 0
            gradient_difference=_distance(torch.cat(actual), torch.cat(expected)),
            tensor_difference=worst_tensor_distance(actual, expected),
            length_difference=_distance(torch.cat(actual).norm(), torch.cat(expected).norm()),
            statistics_difference=_change_distance(_statistics(fast), _statistics(plain), statistics),
            target_difference=_change_distance(_target(fast), _target(plain), target),
        )
        checks.append(check)
    return _combine_worst(checks)


def _loss_scale(state: TrainingState) -> float:
    return float(state.loss_scaler.scale) if state.loss_scaler else 1.0


def _gradients(state: TrainingState) -> list[Tensor]:
    return [parameter.grad.flatten() for parameter in state.trained_parameters() if parameter.grad is not None]


def _statistics(state: TrainingState) -> Tensor:
    """Return a copy of the running statistics of all networks."""
    layers = [layer for network in state.networks for layer in find_batch_norms(network)]
    return _concatenate([tensor for layer in layers for tensor in (layer.running_mean, layer.running_var)])


def _target(state: TrainingState) -> Tensor:
    """Return a copy of what changes without gradients, such as a target network and a queue, or a single 0."""
    frozen = [parameter for parameter in state.method.parameters() if not parameter.requires_grad]
    return _concatenate([*frozen, *(buffer for buffer in state.own_buffers().values() if buffer.is_floating_point())])


def _concatenate(tensors: list[Tensor]) -> Tensor:
    return torch.cat([tensor.detach().flatten() for tensor in tensors]) if tensors else torch.zeros(1)


def _change_distance(actual: Tensor, expected: Tensor, before: Tensor) -> float:
    """Return the distance between two results of an update, relative to the change that the update makes."""
    least = LEAST_ROUNDINGS * torch.finfo(expected.dtype).eps * expected.norm()
    change = torch.maximum((expected - before).norm(), least)
    return float((actual - expected).norm() / change.clamp_min(torch.finfo(expected.dtype).tiny))


def _distance(actual: Tensor, expected: Tensor) -> float:
    return float((actual - expected).norm() / expected.norm().clamp_min(torch.finfo(expected.dtype).tiny))


def _combine_worst(checks: Sequence[CompileCheck]) -> CompileCheck:
    """Return the largest difference of each kind; if any is NaN, return NaN, which the built-in `max` may miss."""
    worst = torch.tensor([astuple(check) for check in checks], dtype=torch.float64).amax(0).tolist()
    return CompileCheck(**{part.name: off for part, off in zip(fields(CompileCheck), worst, strict=True)})
