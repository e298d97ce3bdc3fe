# The supervised baselines of Table 9 (the paper's appendix C.2): random crops, flips and RandAugment.
# Not stated in the BYOL paper and chosen here: the two operations at magnitude 9 that the RandAugment paper uses for a
# ResNet-50. The code of that paper divides magnitudes by 10, and ours by 30, so its 9 is our 27.
extends: crop_and_flip_only
first: {operations: 2, magnitude: 27}
second: {operations: 2, magnitude: 27}
