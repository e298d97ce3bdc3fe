# The paper's semi-supervised evaluation (its Appendix C.1): the whole network is trained on SimCLR's 1 % or 10 % of
# ImageNet's labels. There are ten candidates: five learning rates, in the paper's order, each with 30 and with 50
# epochs. The best candidate on the validation split is tested once, on the official validation set.
kind: finetune
evaluation: semi
evaluation_version: 1
data: {train: simclr-1, select: valid, test: test, image_size: encoder, crop_scale: [0.08, 1.0], flip_prob: 0.5}
learning_rates: [0.01, 0.02, 0.05, 0.1, 0.005]
epochs: [30, 50]
batch_size: 1024
precision: bfloat16
momentum: 0.9
weight_decays: [0.0]
