# The scale at which most papers compare methods: a hundred classes of ImageNet, and ResNet-18 at 224 px. The main
# results train for solo-learn's 400 epochs, and the ablations for 200. These have about as many updates as the paper's
# ablations, whose travel and horizon they therefore get (docs/profiles.md).
# UNTUNED: no GPU has executed this profile yet. All settings that are not in this file are those of `imagenette`, such
# as the updates of 256 images, and the shorter transfer, segmentation, detection and depth.
profile: imagenet100
description: ImageNet-100 at 224 px, ResNet-18, one GPU
machine: a100
extends: imagenette
untrained: true
tuned_on: []
notes:
  1a: >-
    solo-learn publishes a linear top-1 of 80.32 for BYOL with ResNet-18 after 400 epochs on these classes. Its recipe is
    its own: it has a wider predictor, another LARS and another linear probe.
pretrain:
  data.dataset: {table: {imagenet: imagenet100, places365: imagenet100, cifar10: imagenet100}}
  data.image_size: {value: 224}
  objective.tau_base: {horizon: 0.32}
  optimizer.trust: {travel: 1.47}
  schedule.epochs: {table: {300: 200, 1000: 400, 200: 100, 10: 10}}
linear:
  data.dataset: {table: {imagenet: imagenet100, places365: imagenet100, cifar10: imagenet100}}
knn:
  data.dataset: {table: {imagenet: imagenet100, places365: imagenet100, cifar10: imagenet100}}
logistic:
  data.image_size: {value: 224, when: {data.image_size: 224}}
finetune:
  data.dataset: {value: imagenet100, when: {data.dataset: imagenet}}
  data.image_size: {value: 224, when: {data.image_size: 224}}
own:
  transfer_knn:   # on the features of the logistic regression
    data.dataset:
      table:
        {food101: food101, cifar10: cifar10, cifar100: cifar100, birdsnap: birdsnap,
         sun397: sun397, cars: cars, aircraft: aircraft, voc2007: voc2007,
         dtd: dtd, pets: pets, caltech101: caltech101, flowers: flowers}
    data.image_size: {value: 224}
  raft_r18_300ep:   # trains with Adam, for which no horizon was measured
    objective.tau_base: {complement: 1.0}
