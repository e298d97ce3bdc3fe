# The paper's transfer by linear evaluation (its appendix D.2): logistic regression on frozen features with an L2
# penalty, fitted by LBFGS. The best of 45 penalty strengths on the validation split is used to fit the classifier again
# on train and validation images, and this classifier is tested once.
# Not stated in the paper and chosen here: the centre crop of the resized image, and the sum (not the mean) of the loss
# over the images.
# The cells of a table name the dataset.
kind: logistic
evaluation: transfer
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: 224}
strengths: {count: 45, low: 1.0e-6, high: 1.0e+5}
