# bash_files/pretrain/cifar/simclr.sh of solo-learn at fca55e3, which published an online top-1 of 90.74.
extends: simclr_r50_1000ep
data:
  dataset: cifar10
  image_size: 32
  augmentation_style: torchvision
  interpolation: bicubic
  mean: [0.4914, 0.4822, 0.4465]
  std: [0.247, 0.243, 0.261]
  views: simclr
model:
  encoder: resnet18_cifar
  projector: [2048, 256]
  projector_norm: false
  output_norm: false
  head_bias: true
  init: torchvision
objective: {temperature: 0.2}
# solo-learn averages the losses of both views, and we add them. So its learning rate of 0.4 is halved here, and its
# weight decay of 1e-5 is doubled. Its current config has a weight decay of 1e-4, which is 2e-4 here.
optimizer: {name: lars, base_lr: 0.2, weight_decay: 2.0e-5, trust_coefficient: 0.02, clip_lr: true}
schedule: {epochs: 1000, warmup_epochs: 10, batch_size: 256}
precision: float16
