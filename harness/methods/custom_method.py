"""Load a custom method, written as a loss function or a module in a Python file. See docs/methods.md."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from harness.core.compile_cache import use_private_compile_cache
from harness.core.custom_code import execute_code, explain_custom_error, list_custom_lines, refuse_uncopied_imports
from harness.core.errors import CustomCodeError, UserError
from harness.methods.base import Method, Outputs
from harness.methods.siamese import AFTER_UPDATE_STREAM, Batch, Siamese, check_scalar, share_random_numbers
from harness.models.encoder import Encoder
from harness.specs.code_file import read_code_copy
from harness.specs.custom_method import TERM_PREFIX, range_limits
from harness.specs.method_file import check_required_packages
from harness.specs.pretraining import PretrainSpec

_SET_BY_TRAIN_LOOP = ("step", "total", "microbatch", "offset", "outputs", "views")  # attributes of every `Method`


def build_custom_method(spec: PretrainSpec, encoder: Encoder, path: Path, total: int) -> Method:
    """Load the run's copy of a method file, and create the method that it defines for `total` steps."""
    identity = spec.objective.method
    assert identity is not None, "built-in methods have no file"
    source = read_code_copy(path, identity.sha256)
    check_required_packages(source, path)
    use_private_compile_cache()  # the file may call torch.compile
    with _explain_errors(path), refuse_uncopied_imports(path):
        defined = getattr(execute_code(source, path), identity.name)
        if not isinstance(defined, type):
            method = _with_checks(LossFunction, path, total)(spec, encoder, defined)
        elif issubclass(defined, Method):
            if not defined.loss_range.__module__.startswith("harness."):
                problem = f"{path}: {identity.name} overrides `loss_range`, which has no effect"
                raise CustomCodeError(problem, "declare the range with @method(loss_range=(low, high))")
            method = _with_checks(defined, path, total)(spec, encoder, **spec.objective.settings)
        else:
            raise CustomCodeError(
                f"{path}: {identity.name} must be a subclass of Siamese or Method from harness.methods"
            )
    if not any(isinstance(part, Encoder) for part in method.modules()):
        raise CustomCodeError(f"{path}: {identity.name} has no encoder", "store it with `self.encoder = encoder`")
    for name, module in method.named_children():
        if hasattr(type(method), name) and not isinstance(module, Encoder):
            problem = f"{path}: {identity.name} stores a module as `self.{name}`, which its class already defines"
            raise CustomCodeError(problem, "choose another name")
    untouched = Method()
    untouched.total = total
    untouched.views = len(spec.sized_views())
    vars(method).setdefault("views", untouched.views)  # in place of the default of its class
    for name in _SET_BY_TRAIN_LOOP:  # a setting stored under such a name would be silently overwritten
        if repr(getattr(method, name)) != repr(getattr(untouched, name)):
            problem = f"{path}: {identity.name} sets `self.{name}`, which the training loop overwrites"
            raise CustomCodeError(problem, "choose another name")
    method.name = identity.name
    method.run_seed = spec.seed
    method.uses_labels = identity.labels
    method.declared_range = range_limits(identity.loss_range)
    return method


def _with_checks(cls: type[Method], path: Path, total: int) -> type[CheckedMethod]:
    """Return a subclass of `cls` wrapped by `CheckedMethod`, with unchanged parameter names."""
    attributes = {"method_file": path, "total": total, "__module__": cls.__module__}  # `__init__` may read `total`
    return type(cls.__name__, (CheckedMethod, cls), attributes)


class CheckedMethod(Method):
    """Wraps a custom method to explain its errors and fill in the outputs that its loss omits."""

    method_file: Path
    declared_range: tuple[float, float]
    run_seed: int

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)

    def loss(self, *views: Tensor) -> tuple[Tensor, Outputs]:
        """Return the loss, with its terms and with the outputs that the learning curves need.

        Unless the method returns them, the representations are the first outputs of its encoder. Nothing stands in
        for missing projections, because their metrics would not be comparable with those of other methods.
        """
        encoded: list[Tensor] = []
        hook = self.encoder.register_forward_hook(lambda _encoder, _images, features: encoded.append(features.detach()))
        with hook, _explain_errors(self.method_file):
            loss, named = _split_result(super().loss(*views), views[0].device, self.method_file)
        images = len(views[0])
        outputs: Outputs = {}
        for name, value in named.items():
            if isinstance(value, Tensor) and value.ndim > 0:
                outputs[name] = value
            else:  # a count or a number from the CPU must be averaged like any other term
                outputs[TERM_PREFIX + name] = loss.new_zeros(1) + value
        if "representations" not in outputs:
            if not encoded:
                remedy = "return its features for the first view along with the loss, as {'representations': features}"
                raise CustomCodeError(f"{self.method_file}: the loss does not call the encoder", remedy)
            outputs["representations"] = encoded[0][:images].to(views[0].dtype)
        for name in ("representations", "projections"):
            if name in outputs and (outputs[name].ndim != 2 or len(outputs[name]) != images):
                problem = f"must have a row for each of the {images} images, not the shape {tuple(outputs[name].shape)}"
                raise CustomCodeError(f"{self.method_file}: '{name}' {problem}")
        return loss, outputs

    def after_update(self, step: int, total: int) -> None:
        """Update the state with random numbers that are equal in all processes, whose copies must stay equal."""
        words = [self.run_seed, step, 0, AFTER_UPDATE_STREAM]
        device = next(self.parameters()).device
        with torch.no_grad(), share_random_numbers(words, device), _explain_errors(self.method_file):
            super().after_update(step, total)

    def metrics(self) -> dict[str, float]:
        """Add each loss term, averaged over the micro-batches and processes of the last step."""
        terms = {name: float(self.collect(name).mean()) for name in self.outputs if name.startswith(TERM_PREFIX)}
        with _explain_errors(self.method_file):
            return {name: float(value) for name, value in super().metrics().items()} | terms

    def loss_range(self) -> tuple[float, float]:
        return self.declared_range


class LossFunction(Siamese):
    """The short form of a custom method: a user's function stands for `terms`."""

    def __init__(self, spec: PretrainSpec, encoder: Encoder, function: Any) -> None:
        super().__init__(spec, encoder)
        self._function = function

    def terms(self, batch: Batch) -> Any:
        return self._function(batch, **self.objective.settings)


def _split_result(result: Any, device: torch.device, path: Path) -> tuple[Tensor, dict[str, Tensor | float]]:
    """Return the loss and the named values that a user's code returned; raise CustomCodeError for anything else."""
    loss, named = result if isinstance(result, tuple) and len(result) == 2 else (result, {})
    check_scalar(loss, "the loss", device, path)
    if not isinstance(named, dict) or not all(_is_named_value(name, value) for name, value in named.items()):
        raise CustomCodeError(f"{path}: the second return value must be a dict of tensors, such as {{'my_term': term}}")
    return loss, named


def _is_named_value(name: object, value: object) -> bool:
    return isinstance(name, str) and name.isidentifier() and isinstance(value, Tensor | int | float)


@contextmanager
def _explain_errors(path: Path) -> Iterator[None]:
    """Report an error in a custom method with the lines of the user's code only, without torch's frames."""
    try:
        yield
    except torch.OutOfMemoryError, torch.distributed.DistError, UserError:  # these errors are explained elsewhere
        raise
    except Exception as error:
        is_wrong_signature = isinstance(error, NotImplementedError | TypeError)
        if not (is_wrong_signature or list_custom_lines(error, path)):
            raise
        raise explain_custom_error(error, path) from error
