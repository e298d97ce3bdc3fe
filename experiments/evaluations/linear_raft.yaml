# The RAFT paper's linear evaluation (its appendix C): Adam on all training labels, with one constant learning rate.
# Not stated in the RAFT paper and chosen here: batches of 512, and the crops and flips of BYOL's linear evaluation, at
# the image size of pretraining.
kind: linear
evaluation: linear_raft
evaluation_version: 1
data: {train: train+valid, select: valid, test: test, image_size: encoder, crop_scale: [0.08, 1.0], flip_prob: 0.5}
optimizer: adam
learning_rates: [5.0e-4]
momentum: 0.9
epochs: 100
batch_size: 512
precision: float32   # as in the pretraining
