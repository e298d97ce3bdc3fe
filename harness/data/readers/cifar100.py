"""Read CIFAR-100 (Krizhevsky, 2009): 50000 training and 10000 test images of 32 x 32 pixels, in 100 classes."""

from functools import partial

from harness.data.raw_files.cifar import CIFAR_WHERE, CifarLayout, read_cifar, write_synthetic_cifar
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=100, train_images=44_933, valid_images=5_067, test_images=10_000, split_id="random-5067", store="raw"
)
TITLE = "CIFAR-100"
LAYOUT = "cifar-100-python or cifar-100-python.tar.gz, or parquet files named train* and test*"
WHERE = CIFAR_WHERE
OWNER_FILES = {"https://www.cs.toronto.edu/~kriz/cifar-100-python.tar.gz": "eb9058c3a382ffc7106e4002c42a8d85"}
READS_PARQUET = True
CLASS_NAMES = (  # class names of CIFAR-100
    "apple aquarium_fish baby bear beaver bed bee beetle bicycle bottle bowl boy bridge bus butterfly camel can "
    "castle caterpillar cattle chair chimpanzee clock cloud cockroach couch crab crocodile cup dinosaur dolphin "
    "elephant flatfish forest fox girl hamster house kangaroo keyboard lamp lawn_mower leopard lion lizard "
    "lobster man maple_tree motorcycle mountain mouse mushroom oak_tree orange orchid otter palm_tree pear "
    "pickup_truck pine_tree plain plate poppy porcupine possum rabbit raccoon ray road rocket rose sea seal "
    "shark shrew skunk skyscraper snail snake spider squirrel streetcar sunflower sweet_pepper table tank "
    "telephone television tiger tractor train trout tulip turtle wardrobe whale willow_tree wolf woman "
    "worm"
)
CIFAR100 = CifarLayout(
    name="cifar100",
    folder="cifar-100-python",
    archive="cifar-100-python.tar.gz",
    parquet="cifar100",
    files={"train": ("train",), "test": ("test",)},
    labels="fine_labels",
    meta=("meta", "fine_label_names"),
    classes=tuple(CLASS_NAMES.split()),
)

read = partial(read_cifar, layout=CIFAR100)
write_synthetic = partial(write_synthetic_cifar, layout=CIFAR100)
