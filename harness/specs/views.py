"""Define the random augmentations that turn an image into views."""

from dataclasses import dataclass, field, replace
from typing import Annotated, Any, Self

from harness.core.from_dict import Bounds
from harness.specs.bounds import HueShift, Interval, NonNegativeInt, Positive, PositiveInt, PositiveShare, Share

# the smallest image size in pixels at which blur has an effect; below this size, its kernel is a single pixel
MIN_BLURRED_SIZE_PX = 20
# the settings that turn an operation off, with the values that its parameters then get
RESET_IF_ZERO: dict[str, dict[str, Any]] = {
    "color_jitter_prob": {"brightness": 0.0, "contrast": 0.0, "saturation": 0.0, "hue": 0.0},
    "operations": {"magnitude": 0},
    "blur_prob": {"blur_sigma": (1.0, 1.0)},
}


@dataclass(frozen=True, kw_only=True)
class ViewSpec:
    """The probabilities and ranges of the random augmentations of a view, as in a column of the paper's Table 6.

    Attributes:
        operations: the number of RandAugment operations, which are applied to the crop before all other augmentations.
        magnitude: the strength of RandAugment's operations, from 0 to 30; three times the magnitude in Google's code.
        crop_scale: the range of the random crop's area, as a fraction of the image.
        flip_prob: the probability of a horizontal flip.
        color_jitter_prob: the probability of colour jitter (brightness, contrast, saturation and hue).
        brightness, contrast, saturation, hue: the maximum strength of this component of the colour jitter.
        grayscale_prob: the probability that the image is converted to grey.
        blur_prob: the probability of a Gaussian blur.
        blur_sigma: the range of the blur's standard deviation.
        solarize_prob: the probability of solarisation, which inverts bright pixel values.

    """

    crop_scale: Interval[PositiveShare]
    flip_prob: Share
    color_jitter_prob: Share
    brightness: Share
    contrast: Share
    saturation: Share
    hue: HueShift
    grayscale_prob: Share
    blur_prob: Share
    blur_sigma: Interval[Positive]
    solarize_prob: Share
    operations: Annotated[int, Bounds(at_least=0, at_most=2)] = 0
    magnitude: Annotated[int, Bounds(at_least=0, at_most=30)] = 0

    def canonical(self) -> Self:
        """Reset the parameters of all operations that the view never applies, because they have no effect."""
        view = self
        for switch, parameters in RESET_IF_ZERO.items():
            if getattr(view, switch) == 0:
                view = replace(view, **parameters)
        return view

    def without_no_ops(self, image_size: int, grey: bool) -> Self:
        """Return the view without operations that have no effect on images of this size or, if `grey`, on grey images.

        Changing the saturation or hue of a grey pixel has no effect, and conversion to grayscale only multiplies the
        pixel by 0.9999.
        """
        view = self
        if image_size < MIN_BLURRED_SIZE_PX:
            view = replace(view, blur_prob=0.0)
        if grey:
            jitter = view.color_jitter_prob if view.brightness or view.contrast else 0.0
            view = replace(view, color_jitter_prob=jitter, saturation=0.0, hue=0.0, grayscale_prob=0.0)
        return view


@dataclass(frozen=True, kw_only=True)
class FurtherViews(ViewSpec):
    """Several views of each image that have the same size and augmentations, such as the local crops of DINO.

    Attributes:
        count: the number of these views, which are sampled independently.
        size: their height and width, as a fraction of `data.image_size`.
        multiple_of: the size in pixels is rounded to the nearest multiple of this value, such as a ViT's patch size.

    """

    count: NonNegativeInt
    size: PositiveShare
    multiple_of: PositiveInt = 1

    def pixels(self, image_size: int) -> int:
        """Return the height and width in pixels, if the first two views have `image_size`."""
        return self.multiple_of * max(1, round(self.size * image_size / self.multiple_of))


# a view that crops the largest area and applies no other operation; a custom transform has these settings too
NO_AUGMENTATION = ViewSpec(
    crop_scale=(1.0, 1.0),
    flip_prob=0.0,
    color_jitter_prob=0.0,
    brightness=0.0,
    contrast=0.0,
    saturation=0.0,
    hue=0.0,
    grayscale_prob=0.0,
    blur_prob=0.0,
    blur_sigma=(1.0, 1.0),
    solarize_prob=0.0,
)


@dataclass(frozen=True, kw_only=True)
class TransformSource:
    """The identity of a custom transform: the hash of its code, and what its file declares.

    Attributes:
        mean, std: the normalisation of the views that the transform returns.
        crops: for multi-crop, the size and the number of each kind of crop; empty for two views of the image size.

    """

    sha256: str
    mean: tuple[Share, Share, Share]
    std: tuple[Positive, Positive, Positive]
    crops: tuple[tuple[PositiveInt, PositiveInt], ...] = ()

    @property
    def crop_counts(self) -> list[int]:
        return [count for _, count in self.crops] or [2]

    def scale_crop_sizes(self, image_size: int) -> list[int]:
        """Return the size of each kind of crop in pixels; the first is `image_size`, and all keep their ratios."""
        declared = [size for size, _ in self.crops] or [image_size]
        return [max(1, round(size * image_size / declared[0])) for size in declared]


@dataclass(frozen=True, kw_only=True)
class ViewPair:
    """The random augmentations of an image's two views: `first` is the paper's distribution T, and `second` is T'.

    Attributes:
        further: additional views for a custom method (multi-crop), by name. They follow the second view, sorted by
            name.
        transform: the custom transform that makes all views instead, if `data.views` names a Python file.

    """

    first: ViewSpec
    second: ViewSpec
    further: dict[str, FurtherViews] = field(default_factory=dict, hash=False)
    transform: TransformSource | None = None

    def with_sizes(self, image_size: int) -> list[tuple[ViewSpec, int]]:
        """Return every view of an image, with its height and width in pixels."""
        if self.transform:
            crops = zip(self.transform.scale_crop_sizes(image_size), self.transform.crop_counts, strict=True)
            return [(NO_AUGMENTATION, size) for size, count in crops for _ in range(count)]
        views = [(self.first, image_size), (self.second, image_size)]
        for _, further in sorted(self.further.items()):
            views += further.count * [(further, further.pixels(image_size))]
        return views

    def canonical(self) -> ViewPair:
        """Reset what has no effect, and leave out further views whose count is 0."""
        if self.transform:
            return ViewPair(first=NO_AUGMENTATION, second=NO_AUGMENTATION, transform=self.transform)
        further = {name: views.canonical() for name, views in self.further.items() if views.count}
        return ViewPair(first=self.first.canonical(), second=self.second.canonical(), further=further)

    def without_no_ops(self, image_size: int, grey: bool) -> ViewPair:
        """Apply `ViewSpec.without_no_ops` to every view, at its own size."""
        further = {name: views.without_no_ops(views.pixels(image_size), grey) for name, views in self.further.items()}
        first = self.first.without_no_ops(image_size, grey)
        second = self.second.without_no_ops(image_size, grey)
        return replace(self, first=first, second=second, further=further)
