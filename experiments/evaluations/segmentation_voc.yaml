# The paper's semantic segmentation (its appendix D.4): a fully convolutional network on top of the encoder, trained as
# a whole on VOC 2012's augmented training set. The learning rate is the best of five on 2119 validation images. With this
# learning rate, the network is trained once more on all images, and tested once, on the official validation set.
# Not stated in appendix D.4 and chosen here: momentum, and retraining with the selected learning rate, which
# the paper describes in its appendix D.1.
kind: segmentation
evaluation: segmentation
evaluation_version: 1
data: {dataset: voc2012, train: train, select: valid, test: test}
crop: 513
scales: [0.5, 2.0]
flip_prob: 0.5
learning_rates: [1.0e-3, 3.1623e-3, 1.0e-2, 3.1623e-2, 1.0e-1]
drops: [0.7, 0.9]
steps: 30000
batch_size: 16
precision: tf32
momentum: 0.9
weight_decay: 1.0e-4
retrain: train+valid
