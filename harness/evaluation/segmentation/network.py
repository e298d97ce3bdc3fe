"""MoCo's FCN-16s, which predicts a class for every pixel (BYOL's Appendix D.4)."""

from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.initialisation import initialise_weights
from harness.models.norm import build_norm
from harness.models.resnet import ResNet, build_convolution

FCN_HEAD_CHANNELS = 256  # number of output channels of the two 3x3 convolutions after the encoder
STAGE_DILATION, HEAD_DILATION = 2, 6


class FCN(nn.Module):
    """The encoder, followed by two dilated 3x3 convolutions and a 1x1 convolution that classifies each position.

    As in the paper, the last stage of the encoder does not reduce the resolution, and its 3x3 convolutions have a
    dilation of 2. The output of the encoder has 1/16 of the image's resolution instead of 1/32. `encoder` is not
    copied: its layers are modified, and its weights change in training, but its parameters keep their names.
    """

    def __init__(self, encoder: ResNet, classes: int) -> None:
        super().__init__()
        dilate_last_stage(encoder.get_submodule(encoder.stages[-1]), STAGE_DILATION)
        self.encoder = encoder
        layers: list[nn.Module] = []
        for inputs in (encoder.features, FCN_HEAD_CHANNELS):
            layers.append(build_convolution(inputs, FCN_HEAD_CHANNELS, 3, norm="batch"))
            layers.append(build_norm(FCN_HEAD_CHANNELS, "batch"))
            layers.append(nn.ReLU(inplace=True))
        self.head = nn.Sequential(*layers)
        dilate_last_stage(self.head, HEAD_DILATION)
        self.classifier = nn.Conv2d(FCN_HEAD_CHANNELS, classes, 1)
        initialise_weights(self.classifier)

    def forward(self, x: Tensor) -> Tensor:
        """Return logits (B, classes, H, W) for images (B, 3, H, W).

        The output is enlarged so that position i of the feature maps lies exactly at pixel 16 i. The side length of the
        images must be 1 plus a multiple of 16, such as 513; otherwise, positions and pixels do not align.
        """
        coarse = self.classifier(self.head(self.encoder.maps(x, self.encoder.stages)))
        return F.interpolate(coarse, x.shape[-2:], mode="bilinear", align_corners=True)


def dilate_last_stage(module: nn.Module, dilation: int) -> None:
    """Set the stride of all convolutions in `module` to 1, and the dilation of those larger than 1x1 to `dilation`."""
    for layer in module.modules():
        if isinstance(layer, nn.Conv2d):
            layer.stride = (1, 1)
            if layer.kernel_size != (1, 1):
                layer.dilation = (dilation, dilation)
                # a padding of 0 stays 0, because encoders that pad like TensorFlow add zeros by themselves
                # (`use_same_padding`)
                layer.padding = (dilation * int(layer.padding[0]), dilation * int(layer.padding[1]))
