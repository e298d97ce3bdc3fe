# This profile takes minutes on two CPU cores and needs no downloads: it trains a small residual network on
# scikit-learn's digits.
profile: laptop
description: built-in digits at 16 px, a small network, two CPU cores
machine: cpu
seeds: 1   # so that a first table takes minutes; SEEDS=3 matches the paper
untrained: true
tuned_on: ["5a", "5b", "raft1"]   # docs/results/tuning.md
datasets: {imagenet: digits}
synthetic_datasets: true   # for all other datasets
image_size: 64   # for transfer: synthetic images are about 72 px wide, and their class-specific stripes would vanish at 16 px
precision: float32   # bfloat16 is faster only on CPUs with instructions for it, and slower on all others
notes:   # only the setup, because they are printed with any results; docs/results/README.md describes our outcomes
  1b: &networks All depths use the same tiny ResNet, and widths above 2 are reduced to 2, so some rows share one run.
  2a: &labels >-
    On the digits, 1 % of the labels is about one image per class. With less than 10 %, all rows train for 300 epochs instead of 30, which
    gives every run at least 100 steps.
  2b: *networks
  "3": >-
    The synthetic datasets show stripes or shapes, with 5 classes and 50 test images, and the encoders were pretrained only on
    digits. Chance level on VOC2007 is 49.5.
  4a: &dense The images are synthetic shapes, and the encoders were pretrained only on digits.
  4b: &depth The synthetic depths vary so little that the mean depth is within the two wider thresholds.
  "7": *networks
  "9": *networks
  "11": *dense
  "12": *depth
  "13": The synthetic version of Places365 has 150 images.
  "16": The minimum batch size is 4, so the last two rows share one run.
  "17": Digits are never flipped, are too small to blur, and have no colour for grayscale, hue and saturation to change.
  fractions: *labels
  fractions_encoders: *networks
  raft1: RAFT's linear probe uses a single learning rate.
pretrain:   # crops, flips, head sizes and weight decay were tuned for the digits, so real images keep the paper's values
  data.image_size: {value: 16}
  data.views.first.crop_scale: {value: [0.4, 1.0], when: &toy {data.is_toy: true}}
  data.views.second.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.views.first.flip_prob: {value: 0.0, when: *toy}   # most mirrored digits are no longer digits
  data.views.second.flip_prob: {value: 0.0, when: *toy}
  data.views.further.*.crop_scale: {value: [0.25, 0.6], when: *toy}   # not tuned
  data.views.further.*.flip_prob: {value: 0.0, when: *toy}
  data.views.further.*.multiple_of: {value: 4}
  model.encoder:
    table: {resnet50: resnet_tiny, resnet101: resnet_tiny, resnet152: resnet_tiny, resnet200: resnet_tiny, resnet18: resnet_tiny}
  model.width: {table: {1: 1, 2: 2, 3: 2, 4: 2}}
  # Table 14b uses the output widths from 512 to 16
  model.projector: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}, when: *toy}
  model.predictor: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}, when: *toy}
  objective.tau_base: {horizon: 1.0}   # `horizon` and `travel` were tuned for BYOL and SimCLR together (docs/results/tuning.md)
  optimizer.trust_coefficient: {travel: 0.15}
  optimizer.base_lr: {relative: 1.0}
  optimizer.weight_decay: {relative: 1.0e-4, when: *toy}
  schedule.epochs: {table: {300: 35, 1000: 80, 10: 10}}
  schedule.warmup_epochs: {table: {10: 2, 0: 0}}
  schedule.batch_size: {factor: 0.03125, floor: 16}
  schedule.bn_batch_size: {factor: 0.03125, floor: 4}   # 128 and 64 both become 4, so they are one run in Table 16
linear:
  data.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.flip_prob: {value: 0.0, when: *toy}
  learning_rates: {value: [100.0, 30.0, 10.0, 3.0, 1.0, 0.3, 0.1]}   # the paper's values are too low for 171 steps
  epochs: {value: 20}
  batch_size: {value: 128}
finetune:
  data.train:   # SimCLR's lists contain ImageNet images, so balanced lists replace them
    table:
      {simclr-1: balanced-1, simclr-10: balanced-10, balanced-1: balanced-1, balanced-2: balanced-2, balanced-5: balanced-5,
       balanced-10: balanced-10, balanced-20: balanced-20, balanced-50: balanced-50, train: train}
  data.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.flip_prob: {value: 0.0, when: *toy}
  learning_rates: {value: [0.2, 0.8]}   # training multiplies them by batch size / 256 = 32 / 256
  epochs: {value: [30], when: {steps: null}}
  batch_size: {factor: 0.03125, floor: 8}
segmentation:   # the synthetic images for segmentation, detection and depth have about 72 px per side
  crop: {value: 49}
  scales: {value: [0.8, 1.25]}
  learning_rates: {value: [0.03, 0.1]}
  steps: {value: 80}
  batch_size: {value: 8}
detection:
  edges: {value: [48, 64]}
  test_edge: {value: 56}
  anchors: {value: [12, 24, 36]}
  learning_rate: {value: 0.02}
  max_gradient_norm: {value: 2.0}   # without clipping, some seeds diverge during the warm-up
  samples: {value: 32}
  warmup_steps: {value: 40}
  steps: {value: 400}
  batch_size: {value: 4}
depth:
  frame: {value: [72, 72]}
  crop: {value: [64, 64]}
  brightness: {value: 0.02}   # low, because the synthetic depths are computed from brightness
  saturation: {value: [0.8, 1.2]}
  learning_rate: {value: 0.02}
  steps: {value: 100}
  batch_size: {value: 8}
own:
  raft_r18_300ep:   # RAFT's main dataset, CIFAR-10, is replaced like ImageNet; transfer uses a synthetic CIFAR-10
    data.dataset: {value: digits}
    model.projector: {factor: 0.25, floor: 1, when: *toy}
    model.predictor: {factor: 0.25, floor: 1, when: *toy}
    objective.tau_base: {complement: 5.0}   # trains with Adam, for which no horizon was measured
    optimizer.base_lr: {relative: 1.0e-2}   # at 1e-3, linear predictors need five times as many steps
    schedule.epochs: {table: {300: 40, 10: 10}}   # the length at which that learning rate was chosen
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  byol_r50_300ep: &ablations
    objective.tau_base: {horizon: 0.5}   # with a slower EMA, an encoder without a predictor has too little time to collapse
    model.projector: &optimal_predictor   # least squares needs fewer dimensions than the batch size
      table: {4096: 4096, 2048: 2048, 512: 32, 256: 32, 128: 32, 64: 32, 32: 32, 16: 16}
      when: {data.is_toy: false, objective.predictor_fit: [least_squares, unit_least_squares]}
  byol_r50_300ep_optimal_predictor: *ablations
  byol_r50_1000ep:
    model.projector: *optimal_predictor
  supervised_r50:
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
    schedule.epochs: {value: 20}
    schedule.warmup_epochs: {value: 1}
  byol_r50_1000ep_batch512:   # half the usual batch size; with an eighth, as in the paper, the run would need 6,485 steps
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  byol_r50_1000ep_places365:
    schedule.epochs: {value: 400}   # 400 epochs of 150 images are 468 steps
  simclr_r50_1000ep_places365:
    schedule.epochs: {value: 400}
  finetune_semi: &few_labels   # 30 epochs would be only 10 to 51 steps; chosen for all methods together (docs/results/tuning.md)
    epochs: {value: [300], when: &few {data.train: [simclr-1, balanced-1, balanced-2, balanced-5]}}
    learning_rates: {value: [0.05, 0.2, 0.8], when: *few}
  finetune_imagenet: *few_labels
  linear_places365:
    epochs: {value: 200}   # 200 epochs of 120 images are 187 steps
  linear_raft:
    learning_rates: {value: [5.0e-3]}   # 10 times the paper's value, because there are 20 epochs instead of 100
  transfer_finetune:
    learning_rates: {value: [0.1, 0.4]}   # training multiplies them by batch size / 256 = 32 / 256
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}   # each step uses 32 of the 120 training images
    batch_size: {value: 32}
  transfer_scratch:   # the same as transfer_finetune, so that Table 3 stays short
    learning_rates: {value: [0.1, 0.4]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}
    batch_size: {value: 32}
methods:   # with their original heads and the narrow outputs above, these two examples collapse (docs/methods.md)
  MoCo:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}, when: *toy}
  DINO:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}, when: *toy}
    objective.tau_base: {horizon: 0.4}   # gives τ = 0.95
