# One GPU for a day: CIFAR-10 at its native size with the standard CIFAR ResNet-18, for comparison with published
# results (docs/profiles.md). The number of epochs is chosen so that all tables with one seed take a day and a half on
# an H100, as estimated by `harness plan`, plus another day for the small batches of Table 16.
# UNTUNED: this profile has not been run on a GPU yet. All other settings are inherited from `cifar10`.
profile: gpu-day
description: CIFAR-10 at 32 px, ResNet-18 without a stride in its stem, one GPU
machine: h100
extends: cifar10
untrained: true
tuned_on: []
notes:
  1a: >-
    Published top-1 of BYOL on CIFAR-10 with this ResNet-18: 86.9 with k-NN after 200 epochs (lightly); with a linear
    classifier, 91.92 after 800 epochs (ADevillers/BYOL) and 92.58 after 1,000 epochs (solo-learn).
image_size: 32
pretrain:
  model.encoder:
    table:
      {resnet50: resnet18_cifar, resnet101: resnet18_cifar, resnet152: resnet18_cifar, resnet200: resnet18_cifar,
       resnet18: resnet18_cifar, resnet18_cifar: resnet18_cifar}
  schedule.epochs: {table: {300: 150, 1000: 200, 200: 100, 10: 10}}
