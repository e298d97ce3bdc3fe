# The first two epochs of a published SimCLR on CIFAR-10, whose losses docs/results/README.md compares with ours:
# github.com/nirbhay-design/RepresentationLearningAlgorithms at 19f7659, logs/simclr.c10.r18.e800.log.
# Fixed before the first run: a mean loss within 0.1 of theirs in both epochs counts as agreement.
# What still differs: their epochs end with a short batch, their GPU may use TF32, and they average the losses of all
# steps, whereas we log every third.
extends: simclr_r50_300ep
data:
  dataset: cifar10
  image_size: 32
  augmentation_style: torchvision
  interpolation: bilinear
  mean: [0.0, 0.0, 0.0]   # they do not normalise their images
  std: [1.0, 1.0, 1.0]
  views:
    first: {saturation: 0.4, blur_prob: 0.0}
    second: {saturation: 0.4, blur_prob: 0.0, solarize_prob: 0.0}
model: {encoder: resnet18_cifar, projector: [512, 128], output_norm: false, head_bias: true, init: torchvision}
objective: {temperature: 0.5}
# Our loss is twice theirs, so their learning rate of 0.5 is halved, and their weight decay of 1e-4 is doubled.
optimizer: {name: sgd, base_lr: 0.125, weight_decay: 2.0e-4, trust_coefficient: null, no_decay: []}
# A constant learning rate approximates the start of their cosine schedule over 800 epochs.
schedule: {epochs: 2, warmup_epochs: 0, decay: none, batch_size: 512, bn_batch_size: 512}
precision: float32
