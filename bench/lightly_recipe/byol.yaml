# BYOL of lightly's CIFAR-10 benchmark (cifar10_benchmark.py at commit 03f534b3), with a smaller network and fewer epochs.
extends: byol
data: {dataset: cifar10, image_size: 32, views: simclr, augmentation_style: torchvision, interpolation: bilinear}
blur_prob: 0.0
brightness: 0.4
contrast: 0.4
saturation: 0.4
hue: 0.1
model: {encoder: resnet9.py, projector: [1024, 256], predictor: [1024, 256], head_bias: true, init: torchvision, target_start: copy}
objective: {tau_base: 0.99, tau_schedule: constant}
# Our gradients are four times lightly's, so its learning rate of 0.06 becomes 0.015 = 0.03 * 128 / 256, and its weight decay is quadrupled.
optimizer: {name: sgd, nesterov: false, base_lr: 0.03, weight_decay: 2.0e-3, trust_coefficient: null, no_decay: []}
schedule: {epochs: 10, warmup_epochs: 0, batch_size: 128, bn_batch_size: 128}
precision: float32
