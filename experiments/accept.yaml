# `make accept`: train BYOL with the 40-epoch preset of DeepMind's released code, and compare with an author's top-1.
# These runs are shared with the cell table5b:byol of the imagenet-short profile.
name: accept
caption: BYOL on ImageNet with the short preset of the released code
profile: imagenet
recipe: byol_r50_300ep
cells:
  - id: byol
    set:
      model.residual_scale: 0.0
      model.target_start: random
      objective.tau_base: 0.97
      optimizer.base_lr: 0.45
      schedule.epochs: 40
    evaluate: {learning_rates: [0.2], batch_size: 4096}
labels: {byol: BYOL}
# If only the online classifier is on target, suspect the linear evaluation; if both are off, suspect pretraining.
published: {byol: {linear_imagenet.top1: 61.5, pretrain.online_top1: 62.0}}
source: an author of BYOL, who reports 61.5 ± 0.5 and 62 ± 0.5 (github.com/google-deepmind/deepmind-research/issues/76)
legend:
  - An author of BYOL reports a top-1 of 61.5 ± 0.5 and an online top-1 of 62 ± 0.5 for these settings.
