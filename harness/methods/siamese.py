"""The base of most custom methods: BYOL's networks, with a loss that sees the whole batch as if on one GPU.

All processes that share batch statistics compute the same loss, from the same gathered tensors. In the backward pass,
`gather` adds up the gradients of these processes, and the training step then averages the gradients of the parameters.
The result is the gradient of this loss, whatever the number of processes. A head inside the loss gets the same rows in
every process, so sharing its batch statistics changes neither them nor its gradient.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from harness.core.errors import CustomCodeError, MethodRefusedError
from harness.methods.ablations import Ablation
from harness.methods.base import Method, Outputs, gather_in_one_process
from harness.specs.custom_method import TERM_PREFIX

Views = tuple[Tensor, ...]  # one tensor for each view, with a row for each image
SEE_DOCS = "see docs/methods.md"
# these tell the seeds of `terms` and `after_update` from those of random layers, which also begin with seed and step
TERMS_STREAM = 1
AFTER_UPDATE_STREAM = 2


class Batch:
    """Holds the networks' outputs for all images that share batch statistics, and gathers each at its first use.

    Attributes:
        progress: the fraction of the training that is done, from 0 to 1.
        kept: what `keep` was given, with the rows of this process only.

    """

    def __init__(self, method: Method, local: dict[str, Sequence[Tensor]]) -> None:
        self._local = local
        gather = method.gather
        # one process has nothing to gather, and without a copy its loss could edit the labels or the measured outputs
        self._gather = cache(lambda tensor: gather(tensor).clone())
        self._offset = method.offset
        self._images = 0  # known once a tensor is gathered
        self.progress = method.step / method.total
        self.kept: Outputs = {}

    @property
    def representations(self) -> Views:
        """The encoder's outputs y, small crops included."""
        return self._gather_views("representations")

    @property
    def projections(self) -> Views:
        """The online projections z, small crops included."""
        return self._gather_views("projections")

    @property
    def predictions(self) -> Views:
        """The predictions p, small crops included; without a predictor, the online projections."""
        return self._gather_views("predictions")

    @property
    def targets(self) -> Views:
        """The target projections t of the two main views."""
        return self._gather_views("targets")

    @property
    def labels(self) -> Tensor:
        """The class of each image."""
        if not self._local["labels"]:
            raise AttributeError("`batch.labels` needs @method(labels=True)")
        return self._gather_views("labels")[0]

    def keep(self, **values: Tensor | float) -> None:
        """Log scalars without adding them to the loss, and keep tensors with a row for each image for `collect`."""
        own = self._local["targets"][0]
        for name, value in values.items():
            if not isinstance(value, Tensor) or value.ndim == 0:
                self.kept[name] = own.new_zeros(()) + value
            elif len(value) == self._images:
                self.kept[name] = value[self._offset : self._offset + len(own)]
            else:
                raise TypeError(f"`{name}` must be a scalar or have a row for each image, not {len(value)} rows")

    def _gather_views(self, name: str) -> Views:
        # the first use may be inside `torch.no_grad`, which must not cost later uses their gradient
        with torch.enable_grad():
            views = tuple(map(self._gather, self._local[name]))
        self._images = len(views[0])
        return views


class Siamese(Ablation):
    """Runs the networks that `@method` declares on every view, and sums the terms that `terms` returns."""

    method_file: Path
    run_seed: int

    def terms(self, batch: Batch) -> Tensor | dict[str, Tensor]:
        """Return the loss of the whole batch: a scalar, or a dict of scalars that are summed and logged."""
        raise NotImplementedError(f"{self.name} defines no `terms`")

    def loss(self, *inputs: Tensor) -> tuple[Tensor, Outputs]:
        views = inputs[:-1] if self.uses_labels else inputs
        labels = inputs[len(views) :]
        y, z = zip(*self.run_network(self.online, *views), strict=True)
        t = self._project_targets(views[:2], z[:2])
        p = self._predict(z, t)

        batch = Batch(self, {"representations": y, "projections": z, "predictions": p, "targets": t, "labels": labels})
        device = views[0].device
        with self._as_in_one_process(device):
            result = self.terms(batch)

        outputs = {"representations": y[0], "projections": z[0], "predictions1": p[0], "predictions2": p[1]}
        taken = [*outputs, *result] if isinstance(result, dict) else outputs
        for name in batch.kept:
            if name in taken:
                problem = f"{self.method_file}: `batch.keep` would replace '{name}' in the learning curves"
                raise CustomCodeError(problem, "choose another name")
        outputs |= batch.kept
        if not isinstance(result, dict):
            check_scalar(result, "the loss", device, self.method_file)
            return result, outputs
        loss = zero = z[0].new_zeros(())
        for name, term in result.items():
            if not str(name).isidentifier():
                raise CustomCodeError(f"{self.method_file}: a term is called {name!r}", "use letters, digits and _")
            if _is_switched_off(term):
                outputs[TERM_PREFIX + name] = zero[None]
                continue
            check_scalar(term, f"the term '{name}'", device, self.method_file)
            outputs[TERM_PREFIX + name] = term[None]
            loss = loss + term
        return loss, outputs

    @contextmanager
    def _as_in_one_process(self, device: torch.device) -> Iterator[None]:
        """Return a context in which nothing is left to gather, and all processes draw the same random numbers."""
        shared = self.gather, self.offset
        self.gather, self.offset = gather_in_one_process, 0
        try:
            with share_random_numbers([self.run_seed, self.step, self.microbatch, TERMS_STREAM], device):
                yield
        finally:
            self.gather, self.offset = shared


@contextmanager
def share_random_numbers(words: Sequence[int], device: torch.device) -> Iterator[None]:
    """Return a context in which torch's random numbers depend only on `words`; afterwards, each process has its own."""
    seed = int(np.random.SeedSequence(words).generate_state(1)[0])
    gpus = [device.index] if device.type == "cuda" else []
    with torch.random.fork_rng(gpus, device_type="cuda"):
        torch.default_generator.manual_seed(seed)
        for gpu in gpus:
            torch.cuda.default_generators[gpu].manual_seed(seed)
        yield


def _is_switched_off(term: Any) -> bool:
    """Return whether a term is a constant 0, as for an empty queue, list or mask."""
    if isinstance(term, Tensor):
        return not term.requires_grad and term.ndim == 0 and bool(term == 0)
    return isinstance(term, int | float) and term == 0


def check_scalar(value: Any, called: str, device: torch.device, path: Path) -> None:
    """Raise CustomCodeError unless a loss or a term, which the file at `path` has returned, can be trained."""
    if not isinstance(value, Tensor):
        raise CustomCodeError(f"{path}: {called} must be a scalar tensor, not {type(value).__name__}", SEE_DOCS)
    if value.ndim or value.device != device:
        found = f"a tensor of shape {tuple(value.shape)} on {value.device}"
        raise CustomCodeError(f"{path}: {called} must be a scalar on {device}, not {found}", SEE_DOCS)
    if torch.is_grad_enabled() and not value.requires_grad:  # a trained method may be studied under `torch.no_grad`
        remedy = "compute it from online outputs such as `batch.projections`, because targets are detached"
        raise MethodRefusedError(f"{path}: {called} has no gradient, so it would train nothing", remedy)
