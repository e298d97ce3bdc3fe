"""Compare the augmentations of the torchvision style with torchvision, on the numba path and on the torch path."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pytest
import torch
from PIL import Image
from scipy import stats
from sklearn.datasets import load_sample_image
from torch import Tensor
from torchvision import transforms
from torchvision.transforms import InterpolationMode
from torchvision.transforms import functional as F

from harness.data.augmentation import augment, crop
from harness.data.augmentation.filters import blur_kernel_width
from harness.data.augmentation.random_params import JITTER_ORDERS, ViewParams, crop_only_params, draw_view_params
from harness.specs.style import Interpolation, ViewStyle
from harness.specs.views import ViewSpec

TORCHVISION = ViewStyle("torchvision")
MEAN, STD = (0.5, 0.4, 0.3), (0.2, 0.25, 0.3)
SIMCLR = ViewSpec(
    crop_scale=(0.08, 1.0),
    flip_prob=0.5,
    color_jitter_prob=0.8,
    brightness=0.8,
    contrast=0.8,
    saturation=0.8,
    hue=0.2,
    grayscale_prob=0.2,
    blur_prob=0.5,
    blur_sigma=(0.1, 2.0),
    solarize_prob=0.2,
)
NEVER = {"color_jitter_prob": 0.0, "grayscale_prob": 0.0, "blur_prob": 0.0, "solarize_prob": 0.0}
NO_JITTER = {"color_jitter_prob": 1.0, "brightness": 0.0, "contrast": 0.0, "saturation": 0.0, "hue": 0.0}
JITTER = ("brightness", "contrast", "saturation", "hue")
SINGLE_OPERATIONS = {
    **{name: NEVER | NO_JITTER | {name: getattr(SIMCLR, name)} for name in JITTER},
    **{name: NEVER | {f"{name}_prob": 1.0} for name in ("grayscale", "blur", "solarize")},
}
SAMPLES = 2000
# The seeds are fixed, so the tests of distributions cannot fail by chance; a wrong distribution gives less than 1e-10.
LEAST_P_VALUE = 1e-3


@pytest.fixture(params=["numba", "torch"])
def _both_paths(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "numba":
        pytest.importorskip("harness.data.augmentation.augment_numba", exc_type=ImportError)
    else:
        monkeypatch.setattr(augment, "_numba_make_views", lambda: None)
        monkeypatch.setattr(crop, "_numba_crop_batch", lambda: None)


def draw(view: ViewSpec, index: np.ndarray, height: np.ndarray | int = 32, width: np.ndarray | int = 32) -> ViewParams:
    return draw_view_params(
        view, seed=0, epoch=0 * index, index=index, view_number=0, height=height, width=width, style=TORCHVISION
    )


def coloured_noise(*shape: int) -> Tensor:
    """Return uint8 images (B, H, W, 3) whose channels have different means."""
    generator = np.random.default_rng(0)
    noise = generator.uniform(0, 256, (*shape, 3)) * generator.uniform(0.3, 1, (shape[0], 1, 1, 3))
    return torch.from_numpy(noise.astype(np.uint8))


def augment_with_torchvision(
    image: Tensor | Image.Image, params: ViewParams, i: int, size: int
) -> Tensor | Image.Image:
    """Apply torchvision's functions with the parameters of image `i`."""
    if params.jitter[i]:
        for number in params.order[i]:
            name = JITTER[number]
            image = getattr(F, f"adjust_{name}")(image, float(getattr(params, name)[i]))
    if params.grayscale[i]:
        image = F.rgb_to_grayscale(image, 3)
    if params.blur[i]:
        image = F.gaussian_blur(image, blur_kernel_width(size), float(params.sigma[i]))
    if params.solarize[i]:
        image = F.solarize(image, 0.5 if isinstance(image, Tensor) else 128)
    return image


def check_views(params: ViewParams, size: int) -> None:
    crops = coloured_noise(len(params.top), size, size)
    images = crops.permute(0, 3, 1, 2).double() / 255
    expected = torch.stack([augment_with_torchvision(image, params, i, size) for i, image in enumerate(images)])
    found = augment.make_views(crops, params, MEAN, STD)
    torch.testing.assert_close(found, F.normalize(expected, MEAN, STD).float(), rtol=0, atol=5e-5)


@pytest.mark.usefixtures("_both_paths")
@pytest.mark.parametrize("operation", SINGLE_OPERATIONS)
def test_each_operation_equals_torchvision(operation: str) -> None:
    check_views(draw(replace(SIMCLR, **SINGLE_OPERATIONS[operation]), np.arange(8)), 32)


@pytest.mark.usefixtures("_both_paths")
@pytest.mark.parametrize("size", [8, 20, 45])
def test_all_orders_of_the_operations_equal_torchvision(size: int) -> None:
    params = draw(replace(SIMCLR, color_jitter_prob=1.0), np.arange(len(JITTER_ORDERS)))
    check_views(replace(params, order=JITTER_ORDERS), size)


@pytest.mark.usefixtures("_both_paths")
def test_the_blur_of_23_taps_equals_torchvision() -> None:
    params = draw(replace(SIMCLR, **SINGLE_OPERATIONS["blur"]), np.arange(1))
    check_views(replace(params, sigma=np.array([2.0])), 224)


@pytest.mark.usefixtures("_both_paths")
def test_views_of_a_photograph_are_close_to_those_of_a_pil_image() -> None:
    """Pillow cuts off the fractions after each operation, and we do not."""
    photograph = load_sample_image("china.jpg")[::13, ::20][:32, :32]
    params = draw(SIMCLR, np.arange(48))
    found = 255 * augment.make_views(torch.from_numpy(np.tile(photograph, (48, 1, 1, 1))), params, (0, 0, 0), (1, 1, 1))
    views = [augment_with_torchvision(Image.fromarray(photograph), params, i, 32) for i in range(48)]
    expected = torch.stack([F.pil_to_tensor(view) for view in views])
    assert (found - expected).abs().mean() < 2


def resize_box(image: Tensor, box: tuple[int, ...], flip: bool, size: int, style: ViewStyle) -> Tensor:
    params = replace(crop_only_params(*np.array(box)[:, None]), flip=np.array([flip]), style=style)
    return crop.crop_and_resize(image[None], params, size)[0].permute(2, 0, 1).float()


def for_each_box(compare: Callable[[Tensor, tuple[int, ...], bool, int], Tensor]) -> Tensor:
    """Return the differences for boxes that are enlarged, shrunk, a single pixel, or at the edges of the image."""
    noise = torch.from_numpy(np.random.default_rng(0).integers(0, 256, (90, 121, 3), dtype=np.uint8))
    boxes = [(0, 0, 90, 121), (7, 3, 61, 50), (81, 110, 9, 11), (89, 120, 1, 1), (5, 119, 70, 2), (0, 0, 32, 32)]
    cases = [(noise, box) for box in boxes] + [(noise[:5, :2], (0, 0, 5, 2))]
    sizes_and_flips = [(32, False), (7, True), (1, False)]
    return torch.cat([compare(*case, flip, size).abs().flatten() for case in cases for size, flip in sizes_and_flips])


@pytest.mark.usefixtures("_both_paths")
@pytest.mark.parametrize("interpolation", ["bilinear", "bicubic"])
def test_crops_equal_those_of_a_pil_image(interpolation: Interpolation) -> None:
    """The reference resizes the rows first, because Pillow 13 begins with the columns for some tall crops."""
    mode = InterpolationMode(interpolation)

    def compare(image: Tensor, box: tuple[int, ...], flip: bool, size: int) -> Tensor:
        resized_rows = F.resized_crop(Image.fromarray(image.numpy()), *box, [box[2], size], mode)
        resized = F.resize(resized_rows, [size, size], mode)
        expected = F.pil_to_tensor(F.hflip(resized) if flip else resized)
        return resize_box(image, box, flip, size, ViewStyle("torchvision", interpolation)) - expected

    differences = for_each_box(compare)
    assert differences.max() <= 1  # Pillow computes in fixed point, so a value near a half may be rounded the other way
    assert differences.mean() < 0.05


@pytest.mark.usefixtures("_both_paths")
def test_bilinear_crops_of_the_deepmind_style_are_not_antialiased() -> None:
    def compare(image: Tensor, box: tuple[int, ...], flip: bool, size: int) -> Tensor:
        resized = F.resized_crop(image.permute(2, 0, 1).double(), *box, [size, size], antialias=False)
        expected = F.hflip(resized) if flip else resized
        return resize_box(image, box, flip, size, ViewStyle("deepmind", "bilinear")) - expected

    assert for_each_box(compare).max() <= 1.001  # each of the two passes rounds


def check_same_distribution(ours: np.ndarray, theirs: np.ndarray) -> None:
    """Compare two samples, each with a column for each parameter."""
    assert stats.ks_2samp(ours, theirs, method="asymp").pvalue.min() > LEAST_P_VALUE


@pytest.mark.parametrize(
    ("height", "width", "scale"),
    [(375, 500, (0.08, 1.0)), (32, 32, (0.2, 1.0)), (300, 100, (0.3, 1.0)), (4, 3, (0.01, 0.1))],
    ids=["imagenet", "cifar", "some fall back", "some are empty"],
)
def test_boxes_have_the_distribution_of_random_resized_crop(
    height: int, width: int, scale: tuple[float, float]
) -> None:
    torch.manual_seed(0)
    image = torch.empty(3, height, width)
    theirs = np.array([transforms.RandomResizedCrop.get_params(image, scale, (3 / 4, 4 / 3)) for _ in range(SAMPLES)])
    params = draw(replace(SIMCLR, crop_scale=scale), np.arange(SAMPLES), height, width)
    ours = np.stack([params.top, params.left, params.height, params.width], axis=1)
    check_same_distribution(ours, theirs)
    check_same_distribution(ours[:, 2] * ours[:, 3], theirs[:, 2] * theirs[:, 3])


def test_the_central_box_after_ten_tries_is_that_of_random_resized_crop() -> None:
    shapes = np.array([(10, 201), (203, 11), (1, 50), (37, 90), (31, 31)])
    params = draw(replace(SIMCLR, crop_scale=(1.0, 1.0)), np.arange(len(shapes)), *shapes.T)
    ours = np.stack([params.top, params.left, params.height, params.width], axis=1)
    theirs = [
        transforms.RandomResizedCrop.get_params(torch.empty(3, *shape), (1, 1), (3 / 4, 4 / 3)) for shape in shapes
    ]
    np.testing.assert_array_equal(ours, theirs)


def test_strengths_have_the_distribution_of_color_jitter_and_gaussian_blur() -> None:
    torch.manual_seed(0)
    jitter = transforms.ColorJitter(*(getattr(SIMCLR, name) for name in JITTER))
    theirs = []
    for _ in range(SAMPLES):
        order, *strengths = jitter.get_params(*(getattr(jitter, name) for name in JITTER))
        theirs.append([*order.tolist(), *strengths, transforms.GaussianBlur.get_params(*SIMCLR.blur_sigma)])
    params = draw(SIMCLR, np.arange(SAMPLES))
    ours = np.column_stack([params.order, *(getattr(params, name) for name in JITTER), params.sigma])
    check_same_distribution(ours, np.array(theirs))


def test_the_box_of_an_image_does_not_depend_on_its_batch() -> None:
    index = np.arange(40)
    whole = draw(SIMCLR, index, 100 + 9 * index, 120 + 0 * index)
    part = draw(SIMCLR, index[25:], 100 + 9 * index[25:], 120)
    for name in ("top", "left", "height", "width"):
        np.testing.assert_array_equal(getattr(whole, name)[25:], getattr(part, name))
