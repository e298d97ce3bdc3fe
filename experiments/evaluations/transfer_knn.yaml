# The nearest-neighbour classifier of knn_imagenet.yaml on the features of transfer_linear.yaml. The two evaluations
# share cached features. The BYOL paper has no such evaluation.
kind: knn
evaluation: transfer_knn
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: 224}
crop: largest
neighbours: [20, 200]
temperature: 0.07
precision: float32
