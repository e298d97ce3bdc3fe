"""The method of a user who has written a loss function in a Python file; docs/methods.md explains how."""

from __future__ import annotations

import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from harness.config.method_file import check_required_packages, read_method_copy
from harness.core.errors import ConfigError, first_line
from harness.methods.ablations import Ablation
from harness.models.encoder import Encoder
from harness.specs.own_method import range_limits
from harness.specs.pretraining import PretrainSpec


class OwnMethod(Ablation):
    """BYOL's networks with a user's loss; `path` is the copy of the method's file in the folder of the run."""

    def __init__(self, spec: PretrainSpec, encoder: Encoder, path: Path) -> None:
        super().__init__(spec, encoder)
        objective = spec.objective
        assert objective.method is not None, "built-in losses have no file"
        self.name, self._loss_range = objective.method.name, range_limits(objective.method.loss_range)
        self._path, self._settings = path, objective.settings
        self._with_targets = objective.predictor or objective.target != "online"
        source = read_method_copy(path, objective.method.sha256)
        check_required_packages(source, path)
        defined: dict[str, Any] = {"__name__": objective.method.name}
        with self._own_errors():
            exec(compile(source, str(path), "exec"), defined)  # noqa: S102  # the user wants to execute this file
        self._loss = defined[objective.method.name]

    def compare(self, p1: Tensor, p2: Tensor, t1: Tensor, t2: Tensor) -> Tensor:
        """Return the loss of all images that share batch statistics, which is the same in all of their processes.

        In the backward pass, `gather` adds up the gradients of all processes, and the training then averages the
        gradients of the parameters. The result is the gradient of this loss, whatever the number of processes.
        """
        arguments = [self.gather(view) for view in ((p1, p2, t1, t2) if self._with_targets else (p1, p2))]
        device = p1.device
        with self._own_errors():
            loss = self._loss(*arguments, **self._settings)
        if not (isinstance(loss, Tensor) and loss.ndim == 0 and loss.device == device and loss.requires_grad):
            returned = type(loss).__name__
            if isinstance(loss, Tensor):
                gradient = "a" if loss.requires_grad else "no"
                returned = f"a tensor of shape {tuple(loss.shape)} on {loss.device} with {gradient} gradient"
            raise ConfigError(f"{self._path}: must return a scalar on {device} with a gradient, not {returned}")
        return loss

    def loss_range(self) -> tuple[float, float]:
        return self._loss_range

    @contextmanager
    def _own_errors(self) -> Iterator[None]:
        """Name only the lines of the method's file when an error is raised there, and not those of torch."""
        try:
            yield
        except torch.OutOfMemoryError:  # the training explains this error
            raise
        except Exception as error:
            frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(self._path)]
            lines = ", ".join(f"line {frame.lineno} ({frame.line})" for frame in frames)
            raise ConfigError(f"{self._path}: {lines}: {type(error).__name__}: {first_line(error)}") from error
