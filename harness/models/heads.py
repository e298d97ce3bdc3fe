"""The networks of a pretraining run: encoder, projector, predictor and target network."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Literal

import torch
from torch import Tensor, nn

from harness.models.norm import Norm, build_norm, find_batch_norms
from harness.models.resnet import ResNet, initialise_weights, scale_weights


class MLP(nn.Module):
    """A network of linear layers with the output sizes `widths`; a norm and a ReLU follow each layer except the last.

    As in the paper's released code, hidden layers have a bias. The last layer has no bias, and by default it is not
    followed by a norm. A network with a single layer has no bias at all; the released code has no such network.

    Args:
        inputs: Number of input features.
        widths: Output size of each layer.
        norm: The type of normalisation. With group norm, the weights of the linear layers are not standardised.
        output_norm: Whether a norm with a scale but no offset follows the last layer, as in SimCLR's code.

    """

    def __init__(
        self, inputs: int, widths: tuple[int, ...], *, norm: Norm = "batch", output_norm: bool = False
    ) -> None:
        super().__init__()
        *hidden, outputs = widths
        layers: list[nn.Module] = []
        for width in hidden:
            layers += [_linear(inputs, width, bias=True), build_norm(width, norm), nn.ReLU(inplace=True)]
            inputs = width
        layers.append(_linear(inputs, outputs, bias=False))
        if output_norm:
            layers.append(build_norm(outputs, norm, offset=False))
        self.layers = nn.Sequential(*layers)

    def forward(self, x: Tensor) -> Tensor:
        """Return the output (B, widths[-1]) for an input (B, inputs)."""
        y: Tensor = self.layers(x)
        return y


def _linear(inputs: int, outputs: int, *, bias: bool) -> nn.Linear:
    layer = nn.Linear(inputs, outputs, bias=bias)
    initialise_weights(layer)
    return layer


if TYPE_CHECKING:
    from harness.specs.pretraining import ModelSpec


class EncoderWithProjector(nn.Module):
    """The encoder f and the projector g. The representation is y = f(x), and the projection is z = g(y)."""

    def __init__(self, model: ModelSpec) -> None:
        super().__init__()
        self.encoder = ResNet(model.encoder, model.width, model.norm)
        self.projector = MLP(self.encoder.features, model.projector, norm=model.norm, output_norm=model.output_norm)
        scale_weights(self, model.initial_scale)

    def forward(self, x: Tensor) -> tuple[Tensor, Tensor]:
        """Return the representation and the projection of one view."""
        representation = self.encoder(x)
        return representation, self.projector(representation)


class Classifier(nn.Module):
    """The encoder f and a linear layer that classifies its output, for training on labels."""

    def __init__(self, encoder: ResNet, classes: int) -> None:
        super().__init__()
        self.encoder = encoder
        self.classifier = nn.Linear(encoder.features, classes)
        initialise_weights(self.classifier)

    def forward(self, x: Tensor) -> Tensor:
        """Return the logits (B, classes) of one view."""
        logits: Tensor = self.classifier(self.encoder(x))
        return logits


def build_classifier(model: ModelSpec, classes: int) -> Classifier:
    """Build a classifier with a new encoder."""
    network = Classifier(ResNet(model.encoder, model.width, model.norm), classes)
    scale_weights(network, model.initial_scale)
    return network


def build_predictor(model: ModelSpec) -> MLP | None:
    """Build the predictor q, which predicts target projections from online projections.

    Return None if the model has no predictor.
    """
    if model.predictor is None:
        return None
    head = MLP(model.projector[-1], model.predictor, norm=model.norm)
    if model.predictor_start == "identity":
        # `identity` is allowed only for a predictor that is a single layer with as many outputs as inputs
        (layer,) = head.layers
        nn.init.eye_(layer.get_parameter("weight"))
    scale_weights(head, model.initial_scale)
    return head


def pass_views(network: nn.Module, views: Sequence[Tensor], *, together: bool = False) -> list[Any]:
    """Return the network's output for each view.

    With `together`, all views pass through the network in a single batch. Before views are passed together, call
    `set_views`, so that batch norm computes separate statistics for each view.
    """
    if not together:
        return [network(view) for view in views]
    made = network(torch.cat(list(views)))
    if isinstance(made, Tensor):
        return list(made.chunk(len(views)))
    return list(zip(*(each.chunk(len(views)) for each in made), strict=True))


class Target(nn.Module):
    """Computes the target projections; `mode` is the setting Objective.target of the spec.

    ema            a moving average of the online network's weights: xi <- tau xi + (1 - tau) theta
    constant       a copy of the online network that never changes
    stop_gradient  the projections of the online network without their gradient, which needs no second network
    online         the projections of the online network with their gradient

    In the modes `ema` and `constant`, the target network is a copy of the online network, and is not trained by
    gradients. The target network computes its own batch statistics and running statistics. `update` changes only the
    weights of the target network. In the modes `stop_gradient` and `online`, there is no target network, and the
    state_dict is empty.
    """

    network: EncoderWithProjector | None

    def __init__(
        self, online: EncoderWithProjector, mode: Literal["ema", "constant", "stop_gradient", "online"]
    ) -> None:
        super().__init__()
        self.mode = mode
        self.network = None
        if mode in ("ema", "constant"):
            # process groups cannot be copied, so the target network uses the process groups of the online network
            groups = {id(norm.group): norm.group for norm in find_batch_norms(online)}
            self.network = copy.deepcopy(online, groups).requires_grad_(False).train()

    def project(self, views: Sequence[Tensor], online: Sequence[Tensor], *, together: bool = False) -> list[Tensor]:
        """Return the target projections of the views; `online` are the projections of the online network."""
        if self.network is not None:
            with torch.no_grad():
                return [projection for _, projection in pass_views(self.network, views, together=together)]
        return [z.detach() for z in online] if self.mode == "stop_gradient" else list(online)

    @torch.no_grad()
    def update(self, online: EncoderWithProjector, tau: float) -> None:
        """If the mode is `ema`, update the target network's weights: xi <- tau xi + (1 - tau) theta.

        Call this method after each update of the online network.
        """
        if self.mode == "ema" and self.network is not None:
            torch._foreach_lerp_(list(self.network.parameters()), list(online.parameters()), 1 - tau)
