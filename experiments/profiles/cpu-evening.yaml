# Two CPU cores for an evening: photographs instead of the digits of the profile `laptop`.
# docs/results/README.md has its results, and the search on validation images that chose its settings.
# All other settings are inherited from `cifar10`.
profile: cpu-evening
description: CIFAR-10 at 32 px, a small network, two CPU cores
machine: cpu
extends: cifar10
untrained: true
precision: float32   # bfloat16 is faster only on CPUs with instructions for it, and slower on all others
pretrain:
  model.encoder: &encoder
    table:
      {resnet50: resnet_tiny, resnet101: resnet_tiny, resnet152: resnet_tiny, resnet200: resnet_tiny, resnet18: resnet_tiny,
       resnet18_cifar: resnet_tiny}
  # only the hidden layers shrink: with 16 outputs, SimCLR diverged
  model.projector: {table: {4096: 512, 2048: 256, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}}
  model.predictor: {table: {4096: 512, 2048: 256, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}}
  # the best trial of a search for BYOL and SimCLR together; its weight decay, 1.03e-6, is practically the paper's value
  objective.tau_base: {horizon: 0.143}
  optimizer.trust_coefficient: {travel: 0.262}
  schedule.epochs: &epochs {table: {300: 10, 1000: 20, 200: 10, 10: 1}}   # so that two rows take at most 40 minutes on slow cores
  schedule.warmup_epochs: {table: {10: 1, 5: 1, 0: 0}}
  schedule.batch_size: {factor: 0.03125, floor: 16}
  schedule.bn_batch_size: {factor: 0.03125, floor: 2}
linear:
  learning_rates: {value: [100.0, 30.0, 10.0, 3.0, 1.0, 0.3, 0.1]}
  epochs: {value: 10}
  batch_size: {value: 128}
own:
  raft_r18_300ep:   # `cifar10` does not scale it down
    data.image_size: {value: 32}
    model.encoder: *encoder
    schedule.epochs: *epochs
  byol_r50_300ep_optimal_predictor:   # with more outputs than images in a batch, least squares would fit any target
    model.projector: {factor: 0.125, floor: 1}
methods:   # copied from the laptop profile; not tested with this profile
  MoCo:
    objective.settings.head_norm: {value: true}
  DINO:
    objective.settings.head_norm: {value: true}
