"""Evaluate a published encoder on Caltech-101 with other people's code alone, to check the harness's numbers.

The model's own library builds the network and preprocesses the images, and scikit-learn fits the classifiers of
`transfer_linear` and `transfer_knn`. Only the split comes from the harness. docs/results/published.md has the results.
"""

from __future__ import annotations

import argparse
import io
from collections.abc import Callable
from pathlib import Path

import numpy as np
import timm
import torch
from PIL import Image, ImageOps
from rich.progress import track
from safetensors.numpy import load_file
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import accuracy_score, balanced_accuracy_score
from sklearn.metrics.pairwise import cosine_similarity
from sklearn.neighbors import KNeighborsClassifier
from torch import Tensor

from harness.data.readers import caltech101
from harness.specs.datasets import DATASETS

STRENGTHS = np.logspace(5, -6, 45)
NEIGHBOURS, TEMPERATURE = (20, 200), 0.07
BATCH = 4
COMPARED_EVERY = 100  # `--ours` passes every hundredth image through the library's model


def read_image(content: bytes, thumbnail: str | None) -> Image.Image:
    """Decode an image; with `thumbnail`, shrink it to CIFAR's 32 pixels, and pass it through a file of this format."""
    image = Image.open(io.BytesIO(content)).convert("RGB")
    if thumbnail is None:
        return image
    file = io.BytesIO()
    ImageOps.fit(image, (32, 32)).save(file, thumbnail, quality=75)
    return Image.open(file)


def load_model(name: str, crop: str, size: int) -> Callable[[list[Image.Image]], Tensor]:
    """Return a function from images to features, which uses only the model's own library."""
    if name.startswith("timm/"):
        network = timm.create_model(f"hf-hub:{name}", pretrained=True, num_classes=0).eval()
        settings = timm.data.resolve_model_data_config(network) | {"input_size": (3, size, size)}
        if crop == "paper":
            settings |= {"crop_pct": 1.0, "interpolation": "bicubic"}
        transform = timm.data.create_transform(**settings)
        network.to(memory_format=torch.channels_last)
        return lambda images: network(torch.stack([transform(image) for image in images]))

    from transformers import AutoImageProcessor, AutoModel  # noqa: PLC0415  # an extra, which timm's models do not need

    model, processor = AutoModel.from_pretrained(name).eval(), AutoImageProcessor.from_pretrained(name)
    resized = size if crop == "paper" else size * processor.size["shortest_edge"] // processor.crop_size["height"]
    processor.size, processor.crop_size = {"shortest_edge": resized}, {"height": size, "width": size}
    return lambda images: model(**processor(images, return_tensors="pt")).pooler_output.flatten(1)


def score_logistic(features: np.ndarray, labels: np.ndarray, splits: dict[str, np.ndarray]) -> str:
    """Choose the penalty on the validation images, fit again with them, and test; C is 1 / lambda."""
    train, valid, test = splits["train"], splits["valid"], splits["test"]
    classifier, scores = LogisticRegression(max_iter=1000, warm_start=True), []
    for strength in STRENGTHS:
        classifier.set_params(C=1 / strength).fit(features[train], labels[train])
        scores.append(balanced_accuracy_score(labels[valid], classifier.predict(features[valid])))
    best, both = STRENGTHS[np.argmax(scores)], np.concatenate([train, valid])
    classifier = LogisticRegression(C=1 / best, max_iter=5000, tol=1e-6).fit(features[both], labels[both])
    return f"lambda {best:.3g}, {format_scores(labels[test], classifier.predict(features[test]))}"


def score_knn(features: np.ndarray, labels: np.ndarray, splits: dict[str, np.ndarray]) -> str:
    """Choose the number of neighbours on the validation images, and test it."""
    train, valid, test = splits["train"], splits["valid"], splits["test"]
    classifiers = [
        KNeighborsClassifier(k, metric="cosine", weights=lambda distance: np.exp((1 - distance) / TEMPERATURE))
        for k in NEIGHBOURS
    ]
    best = max(
        classifiers, key=lambda knn: knn.fit(features[train], labels[train]).score(features[valid], labels[valid])
    )
    return f"{best.n_neighbors} neighbours, {format_scores(labels[test], best.predict(features[test]))}"


def format_scores(labels: np.ndarray, predicted: np.ndarray) -> str:
    per_class, top1 = balanced_accuracy_score(labels, predicted), accuracy_score(labels, predicted)
    return f"mean per class {100 * per_class:.2f}, top-1 {100 * top1:.2f}"


def read_our_features(folder: Path) -> tuple[np.ndarray, np.ndarray, dict[str, np.ndarray]]:
    """Return the features that `transfer_linear` has stored in a folder, their labels, and the rows of each split."""
    files = {split: load_file(next(folder.glob(f"caltech101-{split}-*"))) for split in ("train", "valid", "test")}
    ends = np.cumsum([len(file["labels"]) for file in files.values()])
    splits = dict(zip(files, np.split(np.arange(ends[-1]), ends[:-1]), strict=True))
    features, labels = (np.concatenate([file[name] for file in files.values()]) for name in ("values", "labels"))
    return features.astype(np.float64), labels, splits


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", help="a name at huggingface.co, such as timm/resnet50.tv_in1k")
    parser.add_argument("source", type=Path, help="the folder that contains 101_ObjectCategories")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--features", type=Path, help="a .npy file that keeps the features")
    source.add_argument("--ours", type=Path, help="check and use the harness's features, runs/KEY/features in its home")
    crops = "the library's own crop (224 of 256 pixels), or the paper's (the largest central square)"
    parser.add_argument("--crop", choices=("library", "paper"), default="library", help=crops)
    parser.add_argument("--size", type=int, default=224, help="the height and width of the model's images")
    parser.add_argument("--thumbnail", choices=("png", "jpeg"), help="store each image with 32 pixels in this format")
    options = parser.parse_args()

    dataset = caltech101.read(options.source, DATASETS["caltech101"])

    def compute_features(numbers: range) -> np.ndarray:
        embed, parts = load_model(options.model, options.crop, options.size), []
        for start in track(range(0, len(numbers), BATCH), options.model):
            images = [read_image(dataset.image(n), options.thumbnail) for n in numbers[start : start + BATCH]]
            with torch.inference_mode():
                parts.append(embed(images).clone())
        return torch.cat(parts).numpy()

    if options.ours:
        features, labels, splits = read_our_features(options.ours)
        # the harness stores its rows in another order, so each image is compared with the most similar row
        cosines = cosine_similarity(compute_features(range(0, len(dataset.names), COMPARED_EVERY)), features).max(1)
        print(f"{options.model}, {options.crop} crop, median cosine with our features: {np.median(cosines):.4f}")
    else:
        if not options.features.exists():
            np.save(options.features, compute_features(range(len(dataset.names))))
        features, labels, splits = np.load(options.features).astype(np.float64), dataset.labels, dict(dataset.splits)
    title = f"{options.model}, our features" if options.ours else f"{options.model}, {options.crop} crop"
    print(f"{title}, logistic: {score_logistic(features, labels, splits)}")
    print(f"{title}, kNN: {score_knn(features, labels, splits)}")


if __name__ == "__main__":
    main()
