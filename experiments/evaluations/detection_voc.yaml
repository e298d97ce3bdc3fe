# The paper's object detection (its appendix D.5): Faster R-CNN with an R50-C4 backbone, fine-tuned on VOC 2007's
# trainval images for 1.5 million steps, and tested once. No hyperparameters are selected. In the paper, nine workers
# made these steps asynchronously; here, each step is an ordinary optimizer step on one image.
# Not stated in the paper and chosen here: images per step, momentum, weight decay, anchors, and the image size in the
# test.
kind: detection
evaluation: detection
evaluation_version: 1
data: {dataset: voc2007-boxes, train: train+valid, select: valid, test: test}
edges: [480, 1024]
test_edge: 1024
anchors: [32, 64, 128, 256, 512]
frozen: false
learning_rate: 1.0e-3
drops: [0.6666666666666666, 0.8]
steps: 1500000
batch_size: 1
precision: tf32
momentum: 0.9
weight_decay: 1.0e-4
