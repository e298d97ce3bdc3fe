"""The depth network of Laina et al. (2016, arXiv 1606.00373), which BYOL's Appendix D.6 uses."""

import math

from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.initialisation import initialise_weights
from harness.models.norm import build_norm
from harness.models.resnet import ResNet, build_convolution

UP_PROJECTION_FILTERS = (512, 256, 128, 64)


class DepthNetwork(nn.Module):
    """Predicts the depth of each pixel in metres.

    The network consists of the encoder, a 1x1 convolution that halves the number of channels, an up-projection for each
    number in `filters`, and a 3x3 convolution that computes the depth. The 1x1 convolution with its batch norm comes
    from Laina et al., because BYOL's appendix describes only the main parts. With a ResNet-50, the network has 63.6
    million parameters. `encoder` is not copied, so its weights change in training.
    """

    def __init__(self, encoder: ResNet, filters: tuple[int, ...] = UP_PROJECTION_FILTERS) -> None:
        super().__init__()
        self.encoder = encoder
        inputs = encoder.features // 2
        layers: list[nn.Module] = [
            build_convolution(encoder.features, inputs, 1, norm="batch"),
            build_norm(inputs, "batch"),
        ]
        for outputs in filters:
            layers.append(UpProjection(inputs, outputs))
            inputs = outputs
        self.head = nn.Sequential(*layers)
        self.prediction = nn.Conv2d(inputs, 1, 3, padding=1)
        initialise_weights(self.prediction)
        self._upscaling = 2 ** len(filters)

    def forward(self, x: Tensor) -> Tensor:
        """Return depths in metres (B, H, W) for images (B, 3, H, W).

        The prediction is resized to the size of the images; the true depths are not resized, because they have gaps.
        For an image of 304 x 228 pixels, the network with a ResNet-50 predicts 160 x 128 values, one for every second
        pixel. Only the 152 x 114 predicted values inside the image are kept; they are enlarged bilinearly.
        """
        size = x.shape[-2:]
        y = self.prediction(self.head(self.encoder.maps(x, self.encoder.stages)))
        rows = math.ceil(size[0] * self._upscaling / self.encoder.stride)
        columns = math.ceil(size[1] * self._upscaling / self.encoder.stride)
        return F.interpolate(y[..., :rows, :columns], size, mode="bilinear", align_corners=False)[:, 0]


class UpProjection(nn.Module):
    """Computes relu(norm(conv3x3(relu(norm(up(x))))) + norm(up'(x))), where up and up' double the height and width."""

    def __init__(self, inputs: int, outputs: int) -> None:
        super().__init__()
        self.up = build_up_convolution(inputs, outputs)
        self.norm1 = build_norm(outputs, "batch")
        self.conv = build_convolution(outputs, outputs, 3, norm="batch")
        self.norm2 = build_norm(outputs, "batch")
        self.projection = build_up_convolution(inputs, outputs)
        self.norm3 = build_norm(outputs, "batch")

    def forward(self, x: Tensor) -> Tensor:
        """Return an output (B, outputs, 2 H, 2 W) for an input (B, inputs, H, W)."""
        y = F.relu(self.norm1(self.up(x)), inplace=True)
        y = self.norm2(self.conv(y))
        return F.relu(y + self.norm3(self.projection(x)), inplace=True)


def build_up_convolution(inputs: int, outputs: int) -> nn.ConvTranspose2d:
    """Return a layer that doubles the height and width with zeros between the values, and applies a 5x5 convolution.

    The layer is a transposed convolution of stride 2, which saves the multiplications by the inserted zeros. The layer
    gives the same result as the four interleaved convolutions of 3x3, 2x3, 3x2 and 2x2 weights in Laina et al. The
    weights of the layer, (inputs, outputs, 5, 5), are those of the 5x5 convolution rotated by 180 degrees.
    """
    layer = nn.ConvTranspose2d(inputs, outputs, 5, stride=2, padding=2, output_padding=1, bias=False)
    drawn = build_convolution(inputs, outputs, 5, norm="batch").weight.detach()
    layer.weight = nn.Parameter(drawn.transpose(0, 1).flip(2, 3).contiguous())
    return layer
