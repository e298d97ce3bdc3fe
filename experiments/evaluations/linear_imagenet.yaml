# The paper's linear evaluation (its appendix C.1): SGD with Nesterov momentum, five learning rates, no regularisation.
# The best learning rate on the validation split is tested once, on the official validation set.
kind: linear
evaluation: linear_imagenet
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: encoder, crop_scale: [0.08, 1.0], flip_prob: 0.5}
learning_rates: [0.4, 0.3, 0.2, 0.1, 0.05]
momentum: 0.9
epochs: 80
batch_size: 1024
precision: bfloat16
