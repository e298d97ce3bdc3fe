# Fine-tuning as in finetune_semi.yaml, but on all labels of ImageNet (Table 8). For Figures 4 and 5, the cells of a
# table set `data.train` to a balanced subset of the labels.
kind: finetune
evaluation: finetune
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: encoder, crop_scale: [0.08, 1.0], flip_prob: 0.5}
learning_rates: [0.01, 0.02, 0.05, 0.1, 0.005]
epochs: [30, 50]
batch_size: 1024
precision: bfloat16
momentum: 0.9
weight_decays: [0.0]
