# The default for custom data: the logistic regression of transfer_linear, at the encoder's native image size. It needs
# one pass over the images and no learning rate, so it suits datasets of any size. On small datasets, the L2 penalty is
# selected by cross-validation.
kind: logistic
evaluation: transfer
evaluation_version: 1
data: {train: train, select: valid, test: test, image_size: encoder}
strengths: {count: 45, low: 1.0e-6, high: 1.0e+5}
cross_validate_below: 2000
