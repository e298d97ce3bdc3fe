"""The method check: run a custom method for a few steps on noise before its first training run.

A run key promises one result, however often the run is interrupted and however many processes work on it. A method
breaks this promise without any error if it keeps something that no checkpoint holds, or if its `loss` changes a
buffer that it uses. The steps run on the CPU, because only there are repeated computations always bit-identical.

A method that fails on few images may be right, such as one that whitens its batch. It gets as many images as a CPU
handles quickly. If that is still not the run's batch size, only its shapes are checked, and its first step decides.
"""

import io
import json
import math
import pickle
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.errors import ConfigError, CustomCodeError, MethodRefusedError, describe_error, first_line
from harness.core.files import read_file, write_json
from harness.execution.encoders import build_described_encoder
from harness.methods.base import Method
from harness.methods.byol import MovingAverage, TargetNetwork
from harness.methods.siamese import Siamese
from harness.models.norm import set_momentum, update_running_stats
from harness.models.resnet import find_foreign_encoders
from harness.specs.method_analysis import MULTIPLIED_PARTS
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.tracking.code_version import digest_method_check
from harness.tracking.records import METHOD_CHECKS_FOLDER, RunsFolder
from harness.training.batch_plan import BatchPlan
from harness.training.batches import draw_noise_views
from harness.training.distributed import CPU, Ranks, broadcast_from_rank0
from harness.training.invariants import find_target_mistake
from harness.training.precision import parameter_dtype
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState, seed_random_layers
from harness.training.step import train_step
from harness.training.unsaved_values import digest_tensor, summarize_unsaved_values

FEW_IMAGES = 4  # per step, unless the method needs more
MOST_PIXELS = 64 * 64 * 64  # per view, summed over the batch, if the method needs more images
UPDATES_BEFORE_CHECKPOINT = 2  # one more step follows it
LEAST_UPDATES_IN_EPOCH = 8  # so that the steps taken mid-training come before the end
LEAST_EPOCHS = 100  # of the run in which each parameter must get a gradient; a freeze may outlast a short run
SMALL_IMAGE_SIZE = 64  # in pixels; at 224 px, the steps of a ViT would take a minute
ROUNDING = 1e-4  # the largest relative difference of two losses or features that counts as rounding
TWIN_LIKENESS = 0.9  # any closer, and the logarithm of their distance would magnify rounding errors
NAMED_AT_MOST = 3  # values or parameters in a message
# the causes of errors that more images would not mend; the errors that the harness raises itself have none
MISTAKE_FOR_ANY_BATCH = NameError | AttributeError | ImportError | TypeError | None
REFUSALS = {kind.__name__: kind for kind in (CustomCodeError, MethodRefusedError)}  # ranks exchange only the name
STATE_REMEDY = "keep it in a buffer of a `Method` class (`register_buffer`), and change it in `after_update`"


class _TooFewImagesError(Exception):
    """Raised if a method fails on a batch that is smaller than the run's batch size, which may be the only cause."""


def check_at_first_use(
    spec: PretrainSpec, file: Path, store: RunsFolder, announce: Callable[[], None] = lambda: None
) -> list[str]:
    """Check a method unless it has passed before, and return the remarks; if it fails, all processes raise.

    The verdict is shared by runs that differ only in their seed, length, dataset or learning rate. `announce` is
    called before the method check begins.
    """
    facts = {
        "model": to_json_value(spec.model),
        "objective": to_json_value(spec.objective),
        "views": len(spec.sized_views()),
        "images": spec.bn_batch_size,
        "torch": torch.__version__,
        "sources": digest_method_check(),
    }
    verdict_file = store.check_file(METHOD_CHECKS_FOLDER, facts)

    own_error: ConfigError | None = None  # only the first process has it, with its traceback

    def find_verdict() -> dict[str, Any]:
        nonlocal own_error
        if verdict_file.exists():
            return dict(json.loads(read_file(verdict_file)))
        announce()
        try:
            with torch.random.fork_rng(devices=[]):  # the process may be a user's notebook
                passed = {**facts, "remarks": check_method(spec, file, store)}
        except ConfigError as error:
            own_error = error
            return {"refusal": (type(error).__name__, error.problem, error.remedy)}
        write_json(verdict_file, passed)
        return passed

    verdict = broadcast_from_rank0(find_verdict)
    if "refusal" in verdict:
        kind, problem, remedy = verdict["refusal"]
        raise own_error or REFUSALS.get(kind, ConfigError)(problem, remedy)
    return list(verdict["remarks"])


def check_method(spec: PretrainSpec, file: Path, store: RunsFolder) -> list[str]:
    """Return the remarks of the single-process check; raise MethodRefusedError if the method fails it."""
    remarks: list[str] = []

    def check(small: PretrainSpec) -> None:
        start = _build_small_state(spec, small, file, store)
        _check_target_projector(start.method)
        _check_parameters_are_registered(start, small)
        _check_updates(spec, file, store, small)
        _check_gradients(spec, file, store, small)
        remarks[:] = _describe_idle_parts(spec, file, store, small)
        for name in _find_dead_settings(spec, file, store, small):
            problem = f"`{name}` changes the loss but no gradient on random data, so it may not affect training"
            remarks.append(f"{problem}; look for a term that uses only detached tensors, such as the targets")

    try:
        _check_on_small_images(spec, check)
    except _TooFewImagesError as error:
        _check_shapes(spec, file, store)
        small = _shrink(spec, spec.data.image_size, FEW_IMAGES)
        _check_saved_encoder(_build_small_state(spec, small, file, store), small, store)
        return [f"could not check whether {_name_method(spec)} resumes exactly, because {error}"]
    return remarks


def check_shared_batch(spec: PretrainSpec, file: Path, store: RunsFolder) -> list[str]:
    """Raise MethodRefusedError if the loss changes when two processes share its batch; return any remarks.

    Every process of a run calls this, so that none waits for ever if the loss uses torch.distributed itself.
    """
    try:
        _check_on_small_images(spec, partial(_check_halves, spec, file, store))
    except _TooFewImagesError as error:
        return [f"could not check whether {_name_method(spec)} lacks a `gather`, because {error}"]
    return []


def _name_method(spec: PretrainSpec) -> str:
    assert spec.objective.method is not None, "only custom methods are checked"
    return spec.objective.method.name


def find_unused_settings(spec: PretrainSpec, file: Path, store: RunsFolder, settings: Collection[str]) -> set[str]:
    """Return the `settings` that a method class reads neither when it is built nor in its first and last step."""
    unused = set(settings)

    def observe(small: PretrainSpec) -> None:
        model = _observe_reads(small.model, "model", unused)
        objective = _observe_reads(small.objective, "objective", unused)
        state = _build_small_state(spec, replace(small, model=model, objective=objective), file, store)
        parts = {part for name, _ in state.method.named_parameters() for part in name.split(".")}
        unused.difference_update(setting for setting, part in MULTIPLIED_PARTS.items() if part in parts)
        for step in (0, state.total - 1):
            if unused - MULTIPLIED_PARTS.keys():
                state.step = step
                _update(state, small)

    try:
        with torch.random.fork_rng(devices=[]):  # the process may be a user's notebook
            _check_on_small_images(spec, observe)
    except _TooFewImagesError:  # a complete step might have read the settings
        return unused & MULTIPLIED_PARTS.keys()
    return unused


def _observe_reads(section: Any, prefix: str, unused: set[str]) -> Any:
    """Return a copy of a section of a spec that removes each setting from `unused` when it is read."""
    values = vars(section)

    def read_attribute(copy: object, name: str) -> object:
        names = values if name == "__dict__" else [name]
        unused.difference_update(f"{prefix}.{part}" for part in names)
        return object.__getattribute__(copy, name)

    return type(type(section).__name__, (type(section),), {"__getattribute__": read_attribute})(**values)


def _check_on_small_images(spec: PretrainSpec, check: Callable[[PretrainSpec], None]) -> None:
    """Check a method on small images, or at the size of the run if its backbone cannot take small ones."""
    size = spec.data.image_size
    try:
        _check_on_few_images(spec, min(size, SMALL_IMAGE_SIZE), check)
    except MethodRefusedError:
        raise
    except Exception:  # foreign code may reject a size in any way; any other fault is raised again
        if size <= SMALL_IMAGE_SIZE or spec.describe_backbone() is None:
            raise
        _check_on_few_images(spec, size, check)


def _check_on_few_images(spec: PretrainSpec, size: int, check: Callable[[PretrainSpec], None]) -> None:
    """Check a method on few images of this size, and on more if it fails on these."""
    most = min(spec.bn_batch_size, max(MOST_PIXELS // size**2, FEW_IMAGES))
    for images in dict.fromkeys((FEW_IMAGES, most)):
        try:
            check(_shrink(spec, size, images))
        except MethodRefusedError:
            raise
        except CustomCodeError as error:
            if images == spec.bn_batch_size or isinstance(error.__cause__, MISTAKE_FOR_ANY_BATCH):
                raise
            failure = describe_error(error.__cause__ or error)
        except FloatingPointError as error:  # noise may be the cause, so this proves nothing for any batch
            failure = str(error)
        else:
            return
    raise _TooFewImagesError(f"it fails on {most} noise images ({failure})")


def _check_shapes(spec: PretrainSpec, file: Path, store: RunsFolder) -> None:
    """Raise CustomCodeError if the loss fails on the batch of the run, in meta tensors, which hold no values."""
    whole = _shrink(spec, spec.data.image_size, spec.bn_batch_size)
    method = _build_small_state(spec, whole, file, store).method.to("meta")
    try:
        with torch.device("meta"):
            shapes = [(whole.global_batch_size, 3, size, size) for _, size in whole.sized_views()]
            views = [torch.empty(shape, dtype=parameter_dtype(whole.precision)) for shape in shapes]
            method.loss(*views, *_invent_labels(whole))
    except Exception as error:
        # code that needs values fails too, but torch then names the device
        if isinstance(error, CustomCodeError) and "meta" not in str(error.__cause__ or error).lower():
            raise


def _check_target_projector(method: Method) -> None:
    """Raise MethodRefusedError if a subclass of `Siamese` has changed the projector after it was copied."""
    if not (isinstance(method, Siamese) and isinstance(method.target, TargetNetwork)):
        return
    if repr(getattr(method.online, "projector", None)) != repr(getattr(method.target.network, "projector", None)):
        raise MethodRefusedError(
            f"{method.name} changes `self.online.projector`, but its target network has the old projector",
            "add `self.target = build_target(self.online, spec.model)`, imported from harness.methods",
        )


def _check_parameters_are_registered(state: TrainingState, spec: PretrainSpec) -> None:
    """Raise MethodRefusedError if the gradient reaches a parameter that the optimizer does not get."""
    method = state.method
    method.step = state.total // 2
    method.total = state.total
    loss, _ = method.loss(*_draw_views(state, spec), *_invent_labels(spec))
    attributes = {value for value in vars(method).values() if isinstance(value, Tensor)}
    for leaf in _find_leaves(loss) - set(method.parameters()):
        if isinstance(leaf, nn.Parameter) or leaf in attributes:  # any other may be an input of a gradient penalty
            raise MethodRefusedError(
                f"the loss of {method.name} uses a layer or tensor that needs a gradient but would never be trained",
                "assign it to `self` in the `__init__` of a class, as a module, `nn.ModuleList` or `nn.Parameter`",
            )


def _find_leaves(loss: Tensor) -> set[Tensor]:
    """Return the tensors in which a backward pass would accumulate gradients."""
    seen = set()
    waiting = [loss.grad_fn]
    while waiting:
        node = waiting.pop()
        if node is not None and node not in seen:
            seen.add(node)
            waiting += [following for following, _ in node.next_functions]
    return {node.variable for node in seen if hasattr(node, "variable")}


def _check_updates(spec: PretrainSpec, file: Path, store: RunsFolder, small: PretrainSpec) -> None:
    """Raise MethodRefusedError if an interruption changes the result."""
    with _deterministic_algorithms():
        whole = _build_small_state(spec, small, file, store)
        whole.step = whole.total // 2  # a schedule may freeze layers at the start, and has its initial value there
        for _ in range(UPDATES_BEFORE_CHECKPOINT):
            _update(whole, small)
        checkpoint = io.BytesIO()
        torch.save(whole.state_dict(), checkpoint)
        kept = summarize_unsaved_values(whole.method, file)
        whole_loss = _update(whole, small)

        resumed = _build_small_state(spec, small, file, store)
        _load_checkpoint(resumed, checkpoint)
        lost = _list_differences(kept, summarize_unsaved_values(resumed.method, file))
        resumed_loss = _update(resumed, small)
        differs = _summarize_result(resumed, resumed_loss) != _summarize_result(whole, whole_loss)

    # A value that each step overwrites is equal again by now. Any other, such as a counter, may matter much later.
    causes = _list_differences(
        summarize_unsaved_values(whole.method, file), summarize_unsaved_values(resumed.method, file)
    )
    if differs and not causes:
        causes = lost
    name = whole.method.name
    if causes:
        effect = "gives different results" if differs else "may give different results"
        problem = f"{name} {effect} after an interruption, because checkpoints do not include {_list_some(causes)}"
        raise MethodRefusedError(problem, STATE_REMEDY)
    if differs:
        problem = f"{name} gives different results when a step is repeated from a checkpoint"
        raise MethodRefusedError(problem, "do not use the clock, files, or random number generators other than torch's")
    _check_loss_changes_no_buffer(whole, resumed, small)
    _check_saved_encoder(whole, small, store)


@torch.no_grad()
def _check_saved_encoder(state: TrainingState, spec: PretrainSpec, store: RunsFolder) -> None:
    """Raise MethodRefusedError unless evaluations would rebuild the trained encoder; `state` is used up."""
    trained = state.method.encoder.train()
    for parameter in trained.parameters():
        if parameter.ndim == 1:  # a scale that starts at 0 would hide the layers before it
            parameter.add_(0.1)
    images = _draw_views(state, spec)[0]
    set_momentum(trained, 1.0)  # with its initial statistics, a deep network may lose all traces of the images
    trained(images)
    update_running_stats([trained])
    trained.eval()
    rebuilt = build_described_encoder(spec, store).to(images.dtype).eval()
    try:
        rebuilt.load_state_dict(trained.state_dict())
        torch.testing.assert_close(rebuilt(images), trained(images), rtol=ROUNDING, atol=ROUNDING, equal_nan=True)
    except (AssertionError, RuntimeError) as error:
        raise MethodRefusedError(
            f"{state.method.name} changes its encoder, but evaluations would load its weights into the original one",
            "define the changed encoder in a Python file and pass it with --backbone, or keep new layers beside it",
        ) from error


def _describe_idle_parts(spec: PretrainSpec, file: Path, store: RunsFolder, small: PretrainSpec) -> Iterator[str]:
    """Yield a remark for buffers or EMAs that never change and for unused crops; refuse a target left behind."""
    state = _build_small_state(spec, small, file, store)
    method = state.method
    before = _summarize_result(state, torch.zeros(()))
    _update(state, small)
    if mistake := find_target_mistake(state, small):
        raise MethodRefusedError(f"{file}: {mistake}")
    state.step = state.total // 2  # a schedule may keep a buffer still at first
    _update(state, small)
    after = _summarize_result(state, torch.zeros(()))
    saved = [name for name, _ in method.named_buffers(recurse=False) if name in before]
    if constant := [f"`self.{name}`" for name in saved if before[name] == after[name]]:
        remedy = "assign to state in `after_update`, and register a constant with `persistent=False`"
        yield f"no step of {method.name} changes {_list_some(constant)}; {remedy}"
    averages = {name: part for name, part in method.named_modules() if isinstance(part, MovingAverage)}
    still = [f"`self.{name}`" for name, average in averages.items() if not average.updates]
    if still and spec.objective.target != "constant":
        yield f"no step of {method.name} moves {_list_some(still)}; call `follow` in `after_update`"

    views = _draw_views(state, small)
    if crops := [view.requires_grad_() for view in views[2:]]:
        loss, _ = method.loss(*views, *_invent_labels(small))
        gradients = torch.autograd.grad(loss, crops, materialize_grads=True)
        if not any(gradient.any() for gradient in gradients):
            yield f"{method.name} learns nothing from its {len(crops)} further crops; use them, or choose two views"


def _find_dead_settings(spec: PretrainSpec, file: Path, store: RunsFolder, small: PretrainSpec) -> list[str]:
    """Return the method's settings that change its loss but no gradient, as the weight of a detached term does."""

    def measure(settings: dict[str, Any]) -> Iterator[tuple[float, list[float]]]:
        """Yield the loss and the length of each parameter's gradient, at steps where a ramp from 0 has begun."""
        changed = replace(small, objective=replace(small.objective, settings=small.objective.settings | settings))
        state = _build_small_state(spec, changed, file, store)
        state.method.total = state.total
        for step in (state.total // 2, state.total - 1):
            state.method.step = step
            seed_random_layers(spec.seed, step, 0)
            with _deterministic_algorithms():
                loss, _ = state.method.loss(*_draw_views(state, small), *_invent_labels(small))
                gradients = torch.autograd.grad(loss, state.trained_parameters(), materialize_grads=True)
            yield loss.item(), [gradient.double().norm().item() for gradient in gradients]

    usual = list(measure({}))

    def is_dead(name: str, value: float) -> bool:
        settings = {name: _choose_other_value(value)}
        changes_loss = False
        try:
            for (loss, gradients), (usual_loss, usual_gradients) in zip(measure(settings), usual, strict=True):
                if gradients != usual_gradients:
                    return False
                changes_loss |= loss != usual_loss
        except (CustomCodeError, RuntimeError) as error:  # another width may not fit the built-in networks
            if isinstance(error, MethodRefusedError) and value == 0 and value is not False:
                raise  # a weight of 0 has hidden a term without a gradient
            return False  # the method need not accept the value that was tried
        return changes_loss

    numbers = {name: value for name, value in small.objective.settings.items() if not isinstance(value, str)}
    return [name for name, value in numbers.items() if is_dead(name, value)]


def _choose_other_value(value: float) -> float:
    """Return another value of the same type; a share stays between 0 and 1."""
    if isinstance(value, bool):
        return not value
    if isinstance(value, int):
        return value // 2 if value > 1 else value + 1
    return value / 2 or 0.5


def _check_halves(spec: PretrainSpec, file: Path, store: RunsFolder, small: PretrainSpec) -> None:
    state = _build_small_state(spec, small, file, store)
    method = state.method
    views = _draw_views(state, small)
    # each image gets a colour, because an encoder gives plain noise almost equal features
    views = tuple(view + 2 * views[0][:, :, :1, :1] for view in views)
    for view in views:  # the first image gets a twin in the other half, which a search for neighbours must not miss
        view[-2].lerp_(view[0], TWIN_LIKENESS)
    views += tuple(_invent_labels(small))
    method.step = state.total // 2
    method.total = state.total
    # processes share the statistics of the whole batch, so these are fixed; dropout is switched off
    set_momentum(method, 1.0)
    method.loss(*views)
    update_running_stats(state.batch_norms)
    method.eval()
    method.training = True  # only its layers are in eval mode
    for name in state.own_buffers():  # in eval mode, these would replace the statistics of the batch
        method.get_submodule(name.rpartition(".")[0]).training = True
    _compare_halves(method, views)
    for buffer in state.own_buffers().values():
        if buffer.ndim > 1:  # a long queue of random vectors has nearer neighbours than the twin
            buffer.detach().zero_()
    _compare_halves(method, views)


def _compare_halves(method: Method, views: tuple[Tensor, ...]) -> None:
    halves = torch.arange(len(views[0]) // 2 * 2).view(2, -1)
    expected = _simulate_loss(method, views, halves.view(1, -1))
    shared = _simulate_loss(method, views, halves)
    is_same = partial(math.isclose, shared, rel_tol=ROUNDING, abs_tol=ROUNDING / 100)
    seeded = torch.Generator().manual_seed(0).get_state()  # each simulated process has begun with this state
    if not is_same(expected) and not torch.equal(torch.get_rng_state(), seeded):
        # the loss draws random numbers, which an image keeps only if it keeps its row in a process
        halves[:, 1::2] = halves[:, 1::2].flip(0)
        expected = _simulate_loss(method, views, halves)
    if not math.isfinite(expected):
        raise FloatingPointError(f"its loss is {expected}")
    if not is_same(expected):
        raise MethodRefusedError(
            f"the `loss` of {method.name} depends on the number of processes, each of which sees a part of the batch",
            "subclass `Siamese`, return a mean over images, use `self.gather` and `self.offset` for the full batch, or "
            "set HARNESS_DEVICES=1",
        )


def _simulate_loss(method: Method, views: tuple[Tensor, ...], shares: Tensor) -> float:
    """Return the mean loss of processes that get these rows of the views.

    They take turns, and `gather` returns what the others sent in their last turn. After n rounds, the first n tensors
    that each sends are therefore right.
    """
    sent: list[list[Tensor]] = [[] for _ in shares]

    def gather(tensor: Tensor, rank: int) -> Tensor:
        call = len(sent[rank])
        parts = [theirs[call] if call < len(theirs) else tensor for theirs in sent]
        sent[rank].append(tensor.detach().clone())
        return torch.cat(parts)

    def take_turn(rank: int, rows: Tensor) -> float:
        sent[rank].clear()
        method.gather = partial(gather, rank=rank)
        method.gather_all = method.gather
        method.offset = rank * len(rows)
        torch.default_generator.manual_seed(0)
        return method.loss(*(view[rows] for view in views))[0].item()

    losses: list[float] = []
    while len(losses) <= len(sent[0]):
        losses.append(sum(take_turn(rank, rows) for rank, rows in enumerate(shares)) / len(shares))
    return losses[-1]


def _build_small_state(spec: PretrainSpec, small: PretrainSpec, file: Path, store: RunsFolder) -> TrainingState:
    """Execute the method's file anew, as a resumed run does, and return the start of the training that is checked."""
    # the schedules keep the run's number of steps, although each step has fewer images
    images = small.global_batch_size * max(spec.images // spec.global_batch_size, LEAST_UPDATES_IN_EPOCH)
    ranks = Ranks(BatchPlan(small.global_batch_size, small.global_batch_size))
    return build_pretraining_state(small, images, spec.classes, ranks, file, store)


def _shrink(spec: PretrainSpec, size: int, images: int) -> PretrainSpec:
    """Return the spec with this batch size and image size, in a precision that is fast on a CPU."""
    return replace(
        spec,
        data=replace(spec.data, image_size=size),
        schedule=replace(spec.schedule, batch_size=images, bn_batch_size=images),
        precision="float64" if spec.precision == "float64" else "float32",
    )


@contextmanager
def _deterministic_algorithms() -> Iterator[None]:
    """Return a context in which threads add their numbers in a fixed order, as in the gradient of `x[indices]`."""
    was_enabled = torch.are_deterministic_algorithms_enabled()
    only_warned = torch.is_deterministic_algorithms_warn_only_enabled()
    torch.use_deterministic_algorithms(True, warn_only=True)
    try:
        yield
    finally:
        torch.use_deterministic_algorithms(was_enabled, warn_only=only_warned)


def _draw_views(state: TrainingState, spec: PretrainSpec) -> tuple[Tensor, ...]:
    """Return noise in place of the views of the next step."""
    sizes = [size for _, size in spec.sized_views()]
    return draw_noise_views(sizes, spec.global_batch_size, state.step, CPU, parameter_dtype(spec.precision))


def _invent_labels(spec: PretrainSpec) -> list[Tensor]:
    """Return what follows the views in a micro-batch: alternating labels, if the method asks for labels."""
    return [torch.arange(spec.global_batch_size) % 2] if spec.objective.is_custom_with_labels else []


def _update(state: TrainingState, spec: PretrainSpec) -> Tensor:
    """Run the next step on noise, and return its loss."""
    seed_random_layers(spec.seed, state.step, 0)
    try:
        return train_step(state, [(*_draw_views(state, spec), *_invent_labels(spec))])[0]
    except RuntimeError as error:
        if "inplace operation" not in str(error):  # the backward pass finds it, so no line of the user's is to blame
            raise
        problem = f"{state.method.name} changes a tensor in place that its gradient needs"
        raise MethodRefusedError(problem, "write `x = x / y` instead of `x /= y` or `x.div_(y)`") from error


def _check_loss_changes_no_buffer(state: TrainingState, twin: TrainingState, spec: PretrainSpec) -> None:
    """Raise MethodRefusedError if `loss` changes a buffer that is used, because each process calls it for other images.

    `twin` is equal to `state`.
    """
    before = {name: digest_tensor(buffer) for name, buffer in state.own_buffers().items()}
    for copy in (state, twin):
        seed_random_layers(spec.seed, copy.step, 0)
        copy.method.loss(*_draw_views(copy, spec), *_invent_labels(spec))
    changed = [name for name, buffer in state.own_buffers().items() if digest_tensor(buffer) != before.get(name)]
    if changed and _uses_buffers(state, twin, spec, changed):
        names = _list_some([f"`self.{name}`" for name in changed])
        raise MethodRefusedError(
            f"the `loss` of {state.method.name} changes {names}, so its results would depend on the number of GPUs",
            "return the values you need with the loss, and change buffers in `after_update` using `self.collect(name)`",
        )


def _uses_buffers(state: TrainingState, twin: TrainingState, spec: PretrainSpec, names: list[str]) -> bool:
    """Return whether a step depends on these buffers; running statistics may serve only in eval mode."""
    for name in names:
        buffer = twin.method.get_buffer(name)
        if not buffer.is_floating_point():  # a counter may matter much later
            return True
        buffer.detach().fill_(math.nan)
    try:
        with _deterministic_algorithms():
            results = [_summarize_result(copy, _update(copy, spec)) for copy in (state, twin)]
    except CustomCodeError:
        return True
    return not set(_list_differences(*results)) <= set(names)


def _check_gradients(spec: PretrainSpec, file: Path, store: RunsFolder, small: PretrainSpec) -> None:
    """Raise MethodRefusedError for parameters that are not frozen, but never get a gradient."""
    missed = _find_unreached(_build_small_state(spec, small, file, store), small)
    if not missed:
        return
    # A method may compute the end of a freeze from the batch size, so the epochs get their length for the small batch.
    long = replace(small, schedule=replace(small.schedule, epochs=max(small.schedule.epochs, LEAST_EPOCHS)))
    state = _build_small_state(long, long, file, store)
    if names := [f"`self.{name}`" for name in _find_unreached(state, long) if name in missed]:
        raise MethodRefusedError(
            f"no gradient of the loss of {state.method.name} reaches {_list_some(names)}",
            "look for a `detach` or an unused layer, or call `requires_grad_(False)` on frozen parameters",
        )


def _find_unreached(state: TrainingState, spec: PretrainSpec) -> list[str]:
    """Return the names of the parameters that require a gradient, but get none in a middle, first or last step."""
    expected: set[nn.Parameter] = set()
    reached: set[nn.Parameter] = set()
    for step in (state.total // 2, 0, state.total - 2, state.total - 1):
        state.step = step
        expected.update(state.trained_parameters())
        _update(state, spec)
        reached.update(parameter for parameter in expected if parameter.grad is not None)
        for encoder in find_foreign_encoders(state.method):  # it may have parts for other tasks, such as a mask token
            if not reached.isdisjoint(encoder.parameters()):
                reached.update(encoder.parameters())
        if expected <= reached:
            break
    missed = expected - reached
    return [name for name, parameter in state.method.named_parameters() if parameter in missed]


def _load_checkpoint(state: TrainingState, checkpoint: io.BytesIO) -> None:
    """Resume a training run; raise MethodRefusedError if the method cannot load what it has saved."""
    checkpoint.seek(0)
    try:
        state.load_state_dict(torch.load(checkpoint, weights_only=True))
    except (RuntimeError, ValueError, pickle.UnpicklingError) as error:
        details = [line.strip() for line in str(error).splitlines() if line.startswith("\t")]  # torch indents them
        reason = details[0] if details else first_line(error)
        raise MethodRefusedError(
            f"{state.method.name} cannot load its own checkpoint ({reason.rstrip('.')})",
            "create every parameter and buffer in `__init__`, with its final shape",
        ) from error


def _summarize_result(state: TrainingState, loss: Tensor) -> dict[str, str]:
    """Return the digests of a loss and of the method's parameters and buffers."""
    saved = {"": loss, **state.method.state_dict()}
    return {name: digest_tensor(value) for name, value in saved.items() if isinstance(value, Tensor)}


def _list_differences(first: Mapping[str, object], second: Mapping[str, object]) -> list[str]:
    return [name for name in {**first, **second} if first.get(name) != second.get(name)]


def _list_some(names: list[str]) -> str:
    more = f" and {len(names) - NAMED_AT_MOST} more" if len(names) > NAMED_AT_MOST else ""
    return ", ".join(names[:NAMED_AT_MOST]) + more
