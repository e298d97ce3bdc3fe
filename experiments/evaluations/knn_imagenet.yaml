# The weighted k-nearest-neighbour classifier of Wu et al. (2018, arXiv 1805.01978), which trains nothing: the training
# images with the most similar features vote for their class. The BYOL paper has no such evaluation.
# The better number of neighbours on the validation split is tested once, on the official validation
# set.
kind: knn
evaluation: knn_imagenet
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: encoder}
neighbours: [20, 200]
temperature: 0.07
precision: bfloat16
