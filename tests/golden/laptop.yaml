# A frozen copy of the laptop profile. The tests use it in place of experiments/profiles/laptop.yaml, so that tuning that
# profile changes no golden key, trajectory or transcript. laptop.json.gz has some runs with these values. Do not tune it.
profile: laptop
description: built-in digits at 16 px, a small network, two CPU cores
machine: cpu
seeds: 1
untrained: true
tuned_on: ["5a", "5b", "raft1"]
datasets: {imagenet: digits}
synthetic_datasets: true
image_size: 64
precision: float32
pretrain:
  data.image_size: {value: 16}
  data.views.first.crop_scale: {value: [0.4, 1.0], when: &toy {data.is_toy: true}}
  data.views.second.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.views.first.flip_prob: {value: 0.0, when: *toy}
  data.views.second.flip_prob: {value: 0.0, when: *toy}
  data.views.further.*.crop_scale: {value: [0.25, 0.6], when: *toy}
  data.views.further.*.flip_prob: {value: 0.0, when: *toy}
  data.views.further.*.multiple_of: {value: 4}
  model.encoder:
    table: {resnet50: resnet_tiny, resnet101: resnet_tiny, resnet152: resnet_tiny, resnet200: resnet_tiny, resnet18: resnet_tiny}
  model.width: {table: {1: 1, 2: 2, 3: 2, 4: 2}}
  model.projector: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}, when: *toy}
  model.predictor: {table: {4096: 256, 2048: 128, 512: 32, 256: 16, 128: 12, 64: 8, 32: 6, 16: 4}, when: *toy}
  objective.tau_base: {horizon: 1.0}
  optimizer.trust_coefficient: {travel: 0.15}
  optimizer.base_lr: {relative: 1.0}
  optimizer.weight_decay: {relative: 1.0e-4, when: *toy}
  schedule.epochs: {table: {300: 40, 1000: 80, 10: 10}}
  schedule.warmup_epochs: {table: {10: 2, 0: 0}}
  schedule.batch_size: {factor: 0.03125, floor: 16}
  schedule.bn_batch_size: {factor: 0.03125, floor: 4}
linear:
  data.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.flip_prob: {value: 0.0, when: *toy}
  learning_rates: {value: [100.0, 30.0, 10.0, 3.0, 1.0, 0.3, 0.1]}
  epochs: {value: 20}
  batch_size: {value: 128}
finetune:
  data.train:
    table:
      {simclr-1: balanced-1, simclr-10: balanced-10, balanced-1: balanced-1, balanced-2: balanced-2, balanced-5: balanced-5,
       balanced-10: balanced-10, balanced-20: balanced-20, balanced-50: balanced-50, train: train}
  data.crop_scale: {value: [0.4, 1.0], when: *toy}
  data.flip_prob: {value: 0.0, when: *toy}
  learning_rates: {value: [0.2, 0.8]}
  epochs: {value: [30], when: {steps: null}}
  batch_size: {factor: 0.03125, floor: 8}
segmentation:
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
  max_gradient_norm: {value: 2.0}
  samples: {value: 32}
  warmup_steps: {value: 40}
  steps: {value: 400}
  batch_size: {value: 4}
depth:
  frame: {value: [72, 72]}
  crop: {value: [64, 64]}
  brightness: {value: 0.02}
  saturation: {value: [0.8, 1.2]}
  learning_rate: {value: 0.02}
  steps: {value: 100}
  batch_size: {value: 8}
own:
  raft_r18_300ep:
    data.dataset: {value: digits}
    model.projector: {factor: 0.25, floor: 1, when: *toy}
    model.predictor: {factor: 0.25, floor: 1, when: *toy}
    objective.tau_base: {complement: 5.0}
    optimizer.base_lr: {relative: 1.0e-2}
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  byol_r50_300ep: &optimal_predictor
    model.projector:
      table: {4096: 4096, 2048: 2048, 512: 32, 256: 32, 128: 32, 64: 32, 32: 32, 16: 16}
      when: {data.is_toy: false, objective.predictor_fit: [least_squares, unit_least_squares]}
  byol_r50_300ep_optimal_predictor: *optimal_predictor
  byol_r50_1000ep: *optimal_predictor
  supervised_r50:
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
    schedule.epochs: {value: 20}
    schedule.warmup_epochs: {value: 1}
  byol_r50_1000ep_batch512:
    schedule.batch_size: {value: 64}
    schedule.bn_batch_size: {value: 64}
  byol_r50_1000ep_places365:
    schedule.epochs: {value: 400}
  simclr_r50_1000ep_places365:
    schedule.epochs: {value: 400}
  finetune_semi: &few_labels
    epochs: {value: [300], when: &few {data.train: [simclr-1, balanced-1, balanced-2, balanced-5]}}
    learning_rates: {value: [0.05, 0.2, 0.8], when: *few}
  finetune_imagenet: *few_labels
  linear_places365:
    epochs: {value: 200}
  linear_raft:
    data.dataset: {value: digits}
    learning_rates: {value: [5.0e-3]}
  transfer_finetune:
    learning_rates: {value: [0.1, 0.4]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}
    batch_size: {value: 32}
  transfer_scratch:
    learning_rates: {value: [0.1, 0.4]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 40}
    batch_size: {value: 32}
methods:
  MoCo:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}, when: *toy}
  DINO:
    objective.settings.head_norm: {value: true}
    model.projector: {table: {4096: 256, 2048: 128, 512: 512, 256: 256, 128: 128, 64: 64, 32: 32, 16: 16}, when: *toy}
    objective.tau_base: {horizon: 0.4}
