# The detector of detection_voc.yaml, with the schedule of MoCo's released configuration for R50-C4 (used there on VOC
# 2007 and 2012): 24,000 steps of 16 images, which a machine with eight GPUs can process at once.
# MoCo's learning rate of 0.02 is for a detector that uses batch statistics. Our detector freezes the batch norm
# statistics, as PIRL does, so the learning rate and warm-up come from PIRL (docs/deviations.md).
kind: detection
evaluation: detection
evaluation_version: 1
data: {dataset: voc2007-boxes, train: train+valid, select: valid, test: test}
edges: [480, 1024]
test_edge: 1024
anchors: [32, 64, 128, 256, 512]
frozen: false
learning_rate: 3.0e-3
drops: [0.75, 0.9166666666666666]
steps: 24000
batch_size: 16
precision: tf32
momentum: 0.9
weight_decay: 1.0e-4
warmup_steps: 1000
