# The scale at which most papers compare methods: a hundred classes of ImageNet, and ResNet-18 at 224 px. The main
# results train for 400 epochs, as in solo-learn, and the ablations for 200. That is about as many steps as the paper's
# ablations have, so `travel` and `horizon` (defined in docs/profiles.md) match the paper.
# UNTUNED: this profile has not been run on a GPU yet. All other settings are inherited from `imagenette`, including
# the batch size of 256 and the shorter schedules for transfer, segmentation, detection and depth.
profile: imagenet100
description: ImageNet-100 at 224 px, ResNet-18, one GPU
machine: a100
extends: imagenette
untrained: true
tuned_on: []
notes:
  1a: >-
    solo-learn reports a linear top-1 of 80.32 for BYOL with ResNet-18 after 400 epochs on these classes. Its recipe has
    a wider predictor, a different LARS variant and a different linear probe.
datasets: {imagenet: imagenet100, places365: imagenet100}
image_size: 224
pretrain:
  objective.tau_base: {horizon: 0.32}
  optimizer.trust_coefficient: {travel: 1.47}
  schedule.epochs: {table: {300: 200, 1000: 400, 200: 100, 10: 10}}
own:
  raft_r18_300ep:   # RAFT's main dataset, CIFAR-10, is replaced like ImageNet
    data.dataset: {value: imagenet100}
    objective.tau_base: {complement: 1.0}   # trains with Adam, for which no horizon was measured
