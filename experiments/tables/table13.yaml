# Table 13: pretraining on Places365 instead of ImageNet. The encoders are evaluated on both datasets by the linear
# evaluation for ImageNet, and on eleven datasets of Table 3 by the linear evaluation for transfer.
table: "13"
question: Does BYOL also learn on Places365?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: linear_imagenet
custom_cells: {"byol_imagenet_*": "{custom}_*"}
baseline: simclr
cells:
  - {id: byol_imagenet_places365, evaluation: linear_places365}
  - {id: byol_imagenet_imagenet}
  - {id: byol_places365_places365, recipe: byol_r50_1000ep_places365, evaluation: linear_places365}
  - {id: byol_places365_imagenet, recipe: byol_r50_1000ep_places365, evaluate: {data.dataset: imagenet}}
  - {id: simclr_places365_places365, recipe: simclr_r50_1000ep_places365, evaluation: linear_places365}
  - {id: simclr_places365_imagenet, recipe: simclr_r50_1000ep_places365, evaluate: {data.dataset: imagenet}}
  - id: "byol_imagenet_{dataset}"
    evaluation: transfer_linear
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, dtd, pets, caltech101, flowers]
  - id: "byol_places365_{dataset}"
    recipe: byol_r50_1000ep_places365
    evaluation: transfer_linear
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, dtd, pets, caltech101, flowers]
  - id: "simclr_places365_{dataset}"
    recipe: simclr_r50_1000ep_places365
    evaluation: transfer_linear
    grid:
      evaluate.data.dataset:
        [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, dtd, pets, caltech101, flowers]
