# The 40-epoch preset of DeepMind's released code (byol/configs/byol.py), on ImageNet with ResNet-50: base learning
# rate 0.45, weight decay 1e-6, tau 0.97, and still ten epochs of warm-up. An author has reported BYOL's result for this
# preset (see ../accept.yaml). Because that number comes from the released code, three things follow the code instead of
# the paper: residual blocks start with a scale of 0, the target network is initialised independently, and the
# linear evaluation follows byol/configs/eval.py. docs/deviations.md lists the differences that remain.
# This profile has not been run on a GPU yet. The release has a preset only for BYOL; other methods get the same values.
profile: imagenet-short
description: ImageNet and ResNet-50 for 40 epochs, as in the released code
machine: h100
tuned_on: []
notes:
  5b: An author of BYOL reports a top-1 of 61.5 ± 0.5 for BYOL with these settings and the released code.
pretrain:
  model.residual_scale: {value: 0.0}
  model.target_start: {value: random}
  objective.tau_base: {complement: 3.0}   # 0.99 becomes 0.97
  optimizer.base_lr: {relative: 0.45}
  optimizer.weight_decay: {relative: 1.0e-6}
  schedule.epochs: {value: 40}
own:
  linear_imagenet:
    learning_rates: {value: [0.2]}
    batch_size: {value: 4096}
  byol_r50_300ep:   # `relative` gives 0.45000000000000007 here, and so a different run key from the 1000-epoch recipe
    optimizer.base_lr: {factor: 1.5}
  byol_r50_300ep_optimal_predictor:
    optimizer.base_lr: {factor: 1.5}
  simclr_r50_300ep:
    optimizer.base_lr: {factor: 1.5}
  simclr_r50_1000ep:
    optimizer.base_lr: {factor: 1.5}
  simclr_r50_1000ep_places365:
    optimizer.base_lr: {factor: 1.5}
  byol_r50_1000ep:
    objective.tau_base: {complement: 7.5}   # 0.996 becomes 0.97
  byol_r50_1000ep_places365:
    objective.tau_base: {complement: 7.5}
  byol_r50_1000ep_batch512:
    objective.tau_base: {complement: 7.5}
  supervised_r50:
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
  raft_r18_300ep:   # RAFT's tables use CIFAR-10, and stay as in their paper
    model.residual_scale: {factor: 1.0}
    model.target_start: {value: copy}
    objective.tau_base: {factor: 1.0}
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
    schedule.epochs: {factor: 1.0, floor: 1}
