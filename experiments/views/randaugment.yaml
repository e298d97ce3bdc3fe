# The supervised baselines of Table 9 (the paper's appendix C.2): random crops, flips and RandAugment.
# Not stated in the BYOL paper and chosen here: two operations at magnitude 9, which the RandAugment paper uses for a
# ResNet-50.
extends: crop_and_flip_only
first: {operations: 2, magnitude: 9}
second: {operations: 2, magnitude: 9}
