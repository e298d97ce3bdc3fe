# Training from random weights, for the row `Random init` of Table 3. The BYOL paper takes this row from the SimCLR
# paper, whose Appendix B.8.1 gives the protocol: transfer_finetune.yaml with twice as many steps, seven
# learning rates from 0.001 to 1, and eight weight decays from 1e-5 to 10^-1.5.
# The cells of a table name the dataset.
kind: finetune
evaluation: transfer
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: 224, crop_scale: [0.08, 1.0], flip_prob: 0.5}
learning_rates: [1.0e-3, 3.1623e-3, 1.0e-2, 3.1623e-2, 1.0e-1, 3.1623e-1, 1.0]
weight_decays: [1.0e-5, 3.1623e-5, 1.0e-4, 3.1623e-4, 1.0e-3, 3.1623e-3, 1.0e-2, 3.1623e-2]
over_learning_rate: true
steps: 40000
batch_size: 256
precision: bfloat16
momentum: 0.9
statistics_steps: 10.0
retrain: train+valid
