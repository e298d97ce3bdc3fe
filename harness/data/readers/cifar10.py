"""Read CIFAR-10 (Krizhevsky, 2009): 50000 training and 10000 test images of 32 x 32 pixels, in 10 classes."""

from functools import partial

from harness.data.raw_files.cifar import CIFAR_WHERE, CifarLayout, read_cifar, write_synthetic_cifar
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=10, train_images=45_000, valid_images=5_000, test_images=10_000, split_id="balanced-500", store="raw"
)
TITLE = "CIFAR-10"
LAYOUT = "cifar-10-batches-py or cifar-10-python.tar.gz, or parquet files named train* and test*"
WHERE = CIFAR_WHERE
OWNER_FILES = {"https://www.cs.toronto.edu/~kriz/cifar-10-python.tar.gz": "c58f30108f718f92721af3b95e74349a"}
READS_PARQUET = True
CIFAR10 = CifarLayout(
    name="cifar10",
    folder="cifar-10-batches-py",
    archive="cifar-10-python.tar.gz",
    parquet="plain_text",
    files={"train": tuple(f"data_batch_{number}" for number in range(1, 6)), "test": ("test_batch",)},
    labels="labels",
    meta=("batches.meta", "label_names"),
    classes=("airplane", "automobile", "bird", "cat", "deer", "dog", "frog", "horse", "ship", "truck"),
)

read = partial(read_cifar, layout=CIFAR10)
write_synthetic = partial(write_synthetic_cifar, layout=CIFAR10)
