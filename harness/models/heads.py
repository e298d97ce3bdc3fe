"""The networks that follow an encoder in pretraining: projector, predictor and classifier."""

from torch import Tensor, nn

from harness.models.encoder import Encoder
from harness.models.initialisation import apply_init, initialise_weights, scale_weights
from harness.models.norm import Norm, StandardisedLinear, build_norm
from harness.models.resnet import ResNet, set_residual_scales
from harness.specs.pretraining import ModelSpec


class MLP(nn.Module):
    """A network of linear layers with the output sizes `widths`; a norm and a ReLU follow each layer except the last.

    As in the paper's released code, hidden layers have a bias. By default, the last layer has no bias, and it is not
    followed by a norm.

    Args:
        inputs: Number of input features.
        widths: Output size of each layer.
        norm: The type of normalisation. With group norm, the weights of the linear layers are standardised.
        hidden_norm: Whether a norm precedes each ReLU.
        output_bias: Whether the last layer has a bias.
        output_norm: Whether a norm with a scale but no offset follows the last layer, as in SimCLR's code.

    """

    def __init__(
        self,
        inputs: int,
        widths: tuple[int, ...],
        *,
        norm: Norm = "batch",
        hidden_norm: bool = True,
        output_bias: bool = False,
        output_norm: bool = False,
    ) -> None:
        super().__init__()
        *hidden, outputs = widths
        layers: list[nn.Module] = []
        for width in hidden:
            layers.append(_build_linear(inputs, width, norm, bias=True))
            if hidden_norm:
                layers.append(build_norm(width, norm))
            layers.append(nn.ReLU(inplace=True))
            inputs = width
        layers.append(_build_linear(inputs, outputs, norm, bias=output_bias))
        if output_norm:
            layers.append(build_norm(outputs, norm, offset=False))
        self.layers = nn.Sequential(*layers)

    def forward(self, x: Tensor) -> Tensor:
        """Return the output (B, widths[-1]) for an input (B, inputs)."""
        y: Tensor = self.layers(x)
        return y


def _build_linear(inputs: int, outputs: int, norm: Norm, *, bias: bool) -> nn.Linear:
    kind = nn.Linear if norm == "batch" else StandardisedLinear
    layer = kind(inputs, outputs, bias=bias)
    initialise_weights(layer)
    return layer


def build_resnet(model: ModelSpec) -> ResNet:
    """Build one of our ResNets with random initial weights."""
    encoder = ResNet(model.encoder, model.width, model.norm)
    apply_init(encoder, model.init)
    scale_weights(encoder, model.initial_scale)
    set_residual_scales(encoder, model.residual_scale)
    return encoder


def build_projector(model: ModelSpec, features: int) -> MLP:
    """Build the projector g for an encoder with this number of features."""
    head = MLP(
        features,
        model.projector,
        norm=model.norm,
        hidden_norm=model.projector_norm,
        output_bias=model.head_bias,
        output_norm=model.output_norm,
    )
    apply_init(head, model.init)
    scale_weights(head, model.initial_scale)
    return head


class EncoderWithProjector(nn.Module):
    """The encoder f and the projector g. The representation is y = f(x), and the projection is z = g(y)."""

    def __init__(self, model: ModelSpec, encoder: Encoder) -> None:
        super().__init__()
        self.encoder = encoder
        self.projector = build_projector(model, encoder.features)

    def forward(self, x: Tensor) -> tuple[Tensor, Tensor]:
        """Return the representation and the projection of one view."""
        representation = self.encoder(x)
        return representation, self.projector(representation)


class Classifier(nn.Module):
    """The encoder f and a linear layer that classifies its output, for training on labels."""

    def __init__(self, encoder: Encoder, classes: int) -> None:
        super().__init__()
        self.encoder = encoder
        self.classifier = nn.Linear(encoder.features, classes)
        initialise_weights(self.classifier)

    def forward(self, x: Tensor) -> Tensor:
        """Return the logits (B, classes) of one view."""
        logits: Tensor = self.classifier(self.encoder(x))
        return logits


def build_classifier(model: ModelSpec, encoder: Encoder, classes: int) -> Classifier:
    """Build a classifier that follows `encoder`."""
    network = Classifier(encoder, classes)
    apply_init(network.classifier, model.init)
    scale_weights(network.classifier, model.initial_scale)
    return network


def build_predictor(model: ModelSpec) -> MLP:
    """Build the predictor q, which predicts target projections from online projections."""
    assert model.predictor is not None, "the model has no predictor"
    head = MLP(
        model.projector[-1],
        model.predictor,
        norm=model.norm,
        hidden_norm=model.predictor_norm,
        output_bias=model.head_bias,
    )
    apply_init(head, model.init)
    if model.predictor_start == "identity":
        # `identity` is allowed only for a predictor that is a single layer with as many outputs as inputs
        (layer,) = head.layers
        nn.init.eye_(layer.get_parameter("weight"))
        if model.head_bias:
            nn.init.zeros_(layer.get_parameter("bias"))
    scale_weights(head, model.initial_scale)
    return head
