# Table 3: transfer of a ResNet-50 to twelve datasets, by linear evaluation and by fine-tuning. For the row `Random
# init`, a randomly initialised network is trained by the protocol of the SimCLR paper.
table: "3"
question: Does BYOL transfer better than SimCLR and supervision?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: transfer_linear
custom_cells: {"linear_byol_*": "linear_{custom}_*", "finetune_byol_*": "finetune_{custom}_*"}
baseline: simclr
cells:
  - id: "linear_byol_{dataset}"
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "linear_simclr_repro_{dataset}"
    recipe: simclr_r50_1000ep
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "linear_supervised_{dataset}"
    recipe: supervised_r50
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "finetune_byol_{dataset}"
    evaluation: transfer_finetune
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "finetune_simclr_repro_{dataset}"
    recipe: simclr_r50_1000ep
    evaluation: transfer_finetune
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "finetune_supervised_{dataset}"
    recipe: supervised_r50
    evaluation: transfer_finetune
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
  - id: "finetune_random_{dataset}"
    untrained: true
    evaluation: transfer_scratch
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
