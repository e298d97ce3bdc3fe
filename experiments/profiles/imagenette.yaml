# One GPU: the small setup of DeepMind's released code, whose README says that 1000 epochs take about 4 hours on a V100.
# The recipe byol_r50_1000ep reproduces that run. The release reports a top-1 of about 92.3 % for its online classifier,
# which is `pretrain.online_top1` in `harness explain`.
# Taken from the release: ResNet-18, 128 px, batch size 256, base learning rate 2.0 and weight decay 1e-6. Epochs
# and tau come from the recipes, which match the release's presets for 300 and 1000 epochs. Chosen here: the
# evaluation at 128 px, and its batch size and learning rates.
profile: imagenette
description: Imagenette at 128 px, ResNet-18, one GPU
machine: a100
untrained: true
tuned_on: []
datasets: {imagenet: imagenette, places365: imagenette}   # transfer uses the real datasets, if they are prepared
image_size: 128
pretrain:
  model.encoder:
    table: {resnet50: resnet18, resnet101: resnet18, resnet152: resnet18, resnet200: resnet18, resnet18: resnet18}
  model.width: {table: {1: 1, 2: 2, 3: 2, 4: 2}}
  optimizer.base_lr: {relative: 2.0}
  optimizer.trust_coefficient: {travel: 0.385}   # the release's 0.001 for 1000 epochs, and more for fewer (docs/profiles.md)
  optimizer.weight_decay: {relative: 1.0e-6}
  schedule.batch_size: {factor: 0.0625, floor: 32}
  schedule.bn_batch_size: {factor: 0.0625, floor: 2}
linear:
  learning_rates: {value: [100.0, 30.0, 10.0, 3.0, 1.0, 0.3, 0.1]}   # as in cpu-evening: the paper's values need far more steps
  batch_size: {value: 256}
finetune:
  data.train:   # SimCLR's lists contain ImageNet images, so balanced lists replace them
    table:
      {simclr-1: balanced-1, simclr-10: balanced-10, balanced-1: balanced-1, balanced-2: balanced-2, balanced-5: balanced-5,
       balanced-10: balanced-10, balanced-20: balanced-20, balanced-50: balanced-50, train: train}
  epochs: {value: [30], when: {steps: null}}
  batch_size: {factor: 0.0625, floor: 32}
segmentation:   # like detection and depth: the real dataset, with images about as large as in pretraining
  crop: {value: 193}
  scales: {value: [0.25, 1.0]}
  learning_rates: {value: [1.0e-3, 1.0e-2, 1.0e-1]}
  steps: {value: 5000}
detection:
  edges: {value: [240, 400]}
  test_edge: {value: 400}
  anchors: {value: [16, 32, 64, 128, 256]}
  learning_rate: {value: 1.0e-2}
  max_gradient_norm: {value: 2.0}   # copied from the laptop profile; not tested with this profile
  warmup_steps: {value: 100}
  steps: {value: 12000}
  batch_size: {value: 8}
depth:
  frame: {value: [120, 160]}
  crop: {value: [114, 152]}
  learning_rate: {value: 0.02}
  steps: {value: 3000}
  batch_size: {value: 32}
own:
  transfer_finetune:   # 4 training runs per dataset instead of 57
    learning_rates: {value: [1.0e-3, 1.0e-2, 1.0e-1]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 2000}
    batch_size: {value: 256}
  transfer_scratch:   # as in the papers: ten times the learning rates of fine-tuning, and twice the steps
    learning_rates: {value: [1.0e-2, 1.0e-1, 1.0]}
    weight_decays: {value: [0.0]}
    over_learning_rate: {value: false}
    steps: {value: 4000}
    batch_size: {value: 256}
  byol_r50_300ep_optimal_predictor:   # least squares needs fewer dimensions than the batch size, here 256
    model.projector: {table: {4096: 4096, 256: 128}}
  linear_raft:
    learning_rates: {factor: 1.0}   # Adam, with the RAFT paper's learning rate and batch size
    batch_size: {factor: 1.0, floor: 1}
  raft_r18_300ep:   # RAFT's main dataset, CIFAR-10, is replaced like ImageNet
    data.dataset: {value: imagenette}
    optimizer.base_lr: {relative: 3.0e-4}
    schedule.batch_size: {value: 128}
    schedule.bn_batch_size: {value: 128}
  supervised_r50:
    optimizer.base_lr: {factor: 1.0}
    optimizer.weight_decay: {factor: 1.0}
    schedule.batch_size: {factor: 0.25, floor: 32}
    schedule.bn_batch_size: {factor: 0.25, floor: 2}
