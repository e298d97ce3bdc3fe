"""Score the encoders of `make accept-imagenette` with lightly's test transforms and kNN classifier.

    python -m bench.imagenette_knn imagenette2-160 byol simclr untrained

The images are read by torchvision from the original folders, so this checks our decoding, resizing and voting.
"""

import argparse
from pathlib import Path

import torch
from lightly.transforms.utils import IMAGENET_NORMALIZE
from torchvision import transforms
from torchvision.datasets import ImageFolder

import harness
from bench.lightly_recipe.compare import Split, score_knn

IMAGE_SIZE = 128


def read_split(folder: Path) -> Split:
    transform = transforms.Compose(
        [
            transforms.Resize(IMAGE_SIZE),
            transforms.CenterCrop(IMAGE_SIZE),
            transforms.ToTensor(),
            transforms.Normalize(**IMAGENET_NORMALIZE),
        ]
    )
    dataset = ImageFolder(folder, transform)
    return torch.stack([image for image, _ in dataset]), torch.tensor(dataset.targets)


def main() -> None:
    """Print the top-1 accuracy of each cell as CSV."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("source", type=Path, help="the folder imagenette2-160")
    parser.add_argument("cells", nargs="+", help="finished cells of accept-imagenette")
    arguments = parser.parse_args()
    encoders = {cell: harness.load_encoder(f"accept-imagenette:{cell}") for cell in arguments.cells}
    train, test = (read_split(arguments.source / split) for split in ("train", "val"))

    print("cell,top1")
    for cell, encoder in encoders.items():
        print(f"{cell},{score_knn(encoder, train, test):.2f}")


if __name__ == "__main__":
    main()
