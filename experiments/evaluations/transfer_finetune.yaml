# The paper's transfer by fine-tuning (its appendix D.3): 20,000 steps with Nesterov momentum. The candidates are
# seven learning rates, each with seven weight decays and with none; weight decays are divided by the learning rate.
# With the best pair on the validation split, the network is trained once more on train and validation images, and
# tested once.
# Not stated in the paper and chosen here: all 56 pairs, a cosine schedule that ends at 0, and crops of 8 to 100 % of
# the area.
# The cells of a table name the dataset.
kind: finetune
evaluation: transfer
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: 224, crop_scale: [0.08, 1.0], flip_prob: 0.5}
learning_rates: [1.0e-4, 3.1623e-4, 1.0e-3, 3.1623e-3, 1.0e-2, 3.1623e-2, 1.0e-1]
weight_decays: [0.0, 1.0e-6, 3.1623e-6, 1.0e-5, 3.1623e-5, 1.0e-4, 3.1623e-4, 1.0e-3]
over_learning_rate: true
steps: 20000
batch_size: 256
precision: bfloat16
momentum: 0.9
statistics_steps: 10.0
retrain: train+valid
