# This profile takes minutes on two CPU cores and needs no downloads: it trains a small residual network on
# scikit-learn's digits.
profile: laptop
description: built-in digits at 16 px, a small network, two CPU cores
machine: cpu
seeds: 1   # so that a first table takes minutes; SEEDS=3 gives as many as the paper has
untrained: true
tuned_on: ["5a", "5b", "raft1"]   # docs/profiles.md
datasets: {imagenet: digits}
synthetic_datasets: true   # for all other datasets
image_size: 64   # for transfer: stand-ins have about 72 px per side, and at 16 px the stripes of their classes would be lost
precision: float32   # CPUs only emulate bfloat16
notes:   # why rows are equal, trivial or collapsed; docs/profiles.md has the experiments
  1b: &networks One tiny ResNet stands in for all depths, and its double width for all larger widths, so their rows are equal.
  2a: &labels Of the digits, 1 % are about one image of each class.
  2b: *networks
  "3": >-
    The stand-ins are generated stripes or shapes, with 5 classes and 50 test images, and the encoders have seen only digits. For
    VOC2007, guessing gives 49.5.
  4a: &dense The images are generated shapes, and the encoders have seen only digits; their differences are no evidence.
  4b: &depth The generated depths vary so little that even their mean passes the two wider thresholds.
  5a: &stop_gradient On the digits, a predictor and a stop-gradient are enough against a collapse; a random target teaches much too.
  "7": *networks
  "9": *networks
  "11": *dense
  "12": *depth
  "13": >-
    The stand-in for Places365 has 150 images. With its 12 outputs, SimCLR can get stuck on them: with seed 0 its loss stayed near
    chance in our run, and with seeds 100 and 101 it learned.
  14a: With one layer in both heads, the projections collapse at first and recover only in part; the untrained encoder has about 80.
  15a: At the lowest rate, the encoder stays as good as an untrained one, which has about 80.
  15b: In 405 updates, the three smallest decays hardly move the weights.
  "16": No batch has fewer than 4 images, so the last two rows are one run.
  "17": >-
    Digits are never flipped, and are too small for blur and too grey for grayscale, hue and saturation. Rows that differ only in these
    are equal, or differ by the chance of rounding.
  "19": *stop_gradient
  "21": >-
    On the digits, a predictor and a stop-gradient are enough against a collapse. With λ = 0, the encoder fails as in the paper, although
    its projections keep enough spread to escape the mark.
  "22": The fastest projectors fail, as in the paper, but less clearly; the untrained encoder has about 80.
  extras: >-
    Group norm collapses at once, and recovers only with a slower target or a longer training. The optimal predictor collapses with the
    paper's formula, and learns if it is fitted to unit vectors.
  fractions: *labels
  fractions_encoders: *networks
  raft1: RAFT's linear probe has a single learning rate, and gives an untrained encoder about 20 points less than BYOL's.
  raft3: With the weight -0.1, RAFT does not escape a collapse in this short training, unlike in its paper.
pretrain:
  data.image_size: {value: 16}
  data.views.first.crop_scale: {value: [0.4, 1.0]}
  data.views.second.crop_scale: {value: [0.4, 1.0]}
  data.views.first.flip_prob: {value: 0.0}   # most mirrored digits are no longer digits
  data.views.second.flip_prob: {value: 0.0}
  data.views.further.*.crop_scale: {value: [0.25, 0.6]}   # not tuned
  data.views.further.*.flip_prob: {value: 0.0}
  data.views.further.*.multiple_of: {value: 4}
  model.encoder:
    table: {resnet50: resnet_tiny, resnet101: resnet_tiny, resnet152: resnet_tiny, resnet200: resnet_tiny, resnet18: resnet_tiny}
  model.width: {table: {1: 1, 2: 2, 3: 2, 4: 2}}
  # Table 14b uses the output widths from 512 to 16
  model.projector: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}}
  model.predictor: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}}
  objective.tau_base: {horizon: 1.0}   # like the travel, chosen for BYOL and SimCLR together (docs/profiles.md)
  optimizer.trust_coefficient: {travel: 0.15}
  optimizer.base_lr: {relative: 1.0}
  optimizer.weight_decay: {relative: 1.0e-4}
  schedule.epochs: {table: {300: 40, 1000: 80, 10: 10}}
  schedule.warmup_epochs: {table: {10: 2, 0: 0}}
  schedule.batch_size: {factor: 0.03125, floor: 16}
  schedule.bn_batch_size: {factor: 0.03125, floor: 4}   # 128 and 64 both become 4, so they are one run in Table 16
linear:
  data.crop_scale: {value: [0.4, 1.0]}
  data.flip_prob: {value: 0.0}
  learning_rates: {value: [100.0, 30.0, 10.0, 3.0, 1.0, 0.3, 0.1]}   # the paper's are too low for 171 updates
  epochs: {value: 20}
  batch_size: {value: 128}
finetune:
  data.train:   # SimCLR's lists contain ImageNet images, so balanced lists replace them
    table:
      {simclr-1: balanced-1, simclr-10: balanced-10, balanced-1: balanced-1, balanced-2: balanced-2, balanced-5: balanced-5,
       balanced-10: balanced-10, balanced-20: balanced-20, balanced-50: balanced-50, train: train}
  data.crop_scale: {value: [0.4, 1.0]}
  data.flip_prob: {value: 0.0}
  learning_rates: {value: [0.2, 0.8]}   # training multiplies them by batch / 256 = 32 / 256
  epochs: {value: [30], when: {steps: null}}
  batch_size: {factor: 0.03125, floor: 8}
segmentation:   # the generated images for segmentation, detection and depth have about 72 px per side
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
  max_gradient_norm: {value: 2.0}   # without a limit, some seeds diverge during the warm-up
  samples: {value: 32}
  warmup_steps: {value: 40}
  steps: {value: 400}
  batch_size: {value: 4}
depth:
  frame: {value: [72, 72]}
  crop: {value: [64, 64]}
  brightness: {value: 0.02}   # low, because the depths of the stand-in are computed from brightness
  saturation: {value: [0.8, 1.2]}
  learning_rate: {value: 0.02}
  steps: {value: 100}
  batch_size: {value: 8}
own:
  raft_r18_300ep:   # RAFT's CIFAR-10 plays the part of ImageNet; as a dataset for transfer, CIFAR-10 has a stand-in
    data.dataset: {value: digits}
    model.projector: {factor: 0.25, floor: 1}
    model.predictor: {factor: 0.25, floor: 1}
    objective.tau_base: {complement: 5.0}   # trains with Adam, for which no horizon was measured
    optimizer.base_lr: {relative: 1.0e-2}   # at a tenth of it, linear predictors need five times as many updates
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  supervised_r50:
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
    schedule.epochs: {value: 20}
    schedule.warmup_epochs: {value: 1}
  byol_r50_1000ep_batch512:   # half the usual batch; with an eighth, as in the paper, the run would need 6,485 updates
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  byol_r50_1000ep_places365:
    schedule.epochs: {value: 400}   # 400 epochs of 150 images are 468 updates
  simclr_r50_1000ep_places365:
    schedule.epochs: {value: 400}
  linear_places365:
    epochs: {value: 200}   # 200 epochs of 120 images are 187 updates
  linear_raft:
    data.dataset: {value: digits}
    learning_rates: {value: [5.0e-3]}   # 10 times the paper's value, because there are 20 epochs instead of 100
  transfer_finetune:
    learning_rates: {value: [0.1, 0.4]}   # training multiplies them by batch / 256 = 32 / 256
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}   # each update uses 32 of the 120 training images
    batch_size: {value: 32}
  transfer_scratch:   # the same as transfer_finetune, so that Table 3 stays short
    learning_rates: {value: [0.1, 0.4]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}
    batch_size: {value: 32}
methods:   # with the heads of their releases and the narrow outputs above, these two examples collapse (docs/methods.md)
  MoCo:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}}
  DINO:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}}
    objective.tau_base: {horizon: 0.4}   # gives BYOL's τ of 0.95
