"""The interface that all encoders share: our ResNets, and the networks of other libraries."""

from torch import Tensor, nn


class Encoder(nn.Module):
    """A network that computes one vector for each image.

    Attributes:
        features: The length of the vector.

    """

    features: int

    def forward(self, x: Tensor) -> Tensor:
        """Return the features (B, features) of images (B, 3, H, W), normalised by ImageNet's mean and deviation."""
        raise NotImplementedError

    def has_one_patch(self, size: int) -> bool:
        """Return whether one step of a convolution, such as a ViT's first layer, covers an image of `size` pixels."""
        return any(min(layer.stride) >= size for layer in self.modules() if isinstance(layer, nn.Conv2d))
