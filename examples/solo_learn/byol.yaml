# bash_files/pretrain/cifar/byol.sh of solo-learn at fca55e3, which published an online top-1 of 92.58.
extends: byol_r50_1000ep
data:
  dataset: cifar10
  image_size: 32
  augmentation_style: torchvision
  interpolation: bicubic
  mean: [0.4914, 0.4822, 0.4465]
  std: [0.247, 0.243, 0.261]
  views:   # other settings follow the BYOL paper
    first: {blur_prob: 0.0}
    second: {blur_prob: 0.0}
model: {encoder: resnet18_cifar, projector: [4096, 256], predictor: [4096, 256], head_bias: true, init: torchvision}
objective: {tau_base: 0.99}
# That commit averages the losses of both views, and we add them. So its learning rate of 1.0 is halved here, and its
# weight decay of 1e-5 is doubled. solo-learn now adds them too: for its current config, use 1.0 and 1e-5.
optimizer: {name: lars, base_lr: 0.5, weight_decay: 2.0e-5, trust_coefficient: 0.02, clip_lr: true}
schedule: {epochs: 1000, warmup_epochs: 10, batch_size: 256}
precision: float16
