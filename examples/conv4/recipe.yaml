# SimCLR pretraining as in train_unsupervised.py, datamanager.py and methods/simclr.py of the source.
extends: simclr_r50_300ep
data:
  dataset: cifar10
  image_size: 32
  views: simclr
  augmentation_style: torchvision
  interpolation: bilinear
blur_prob: 0.0
model: {encoder: conv4.py, projector: [256, 64], output_norm: false}
optimizer: {name: adam, base_lr: 1.0e-3, weight_decay: 0.0, trust_coefficient: null}
schedule: {epochs: 200, warmup_epochs: 0, decay: none, batch_size: 128}
precision: float32
