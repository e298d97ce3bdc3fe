# The paper's depth estimation (its appendix D.6): fast up-projections on top of the encoder. The whole network is
# trained with the reverse Huber loss on the frames of NYU v2 at half their size, and tested once on the official 654
# test frames. No hyperparameters are selected.
# Not stated in the paper and chosen here: SGD with momentum, and the learning-rate schedule. The paper's learning rate is
# the peak of this schedule; with a constant learning rate, the score would depend on exactly when training ends.
kind: depth
evaluation: depth
evaluation_version: 1
data: {dataset: nyu-depth, train: train+valid, select: valid, test: test}
frame: [240, 320]
crop: [228, 304]
flip_prob: 0.5
grayscale_prob: 0.3
brightness: 0.1255
saturation: [0.5, 1.5]
hue: 0.2
learning_rate: 0.16
warmup_fraction: 0.05
decay: cosine
steps: 7500
batch_size: 256
precision: tf32
momentum: 0.9
weight_decay: 5.0e-4
