# The augmentations of MoCo v2 (arXiv:2003.04297), which SimSiam uses too; both views have the same distribution.
extends: byol
first: {crop_area: [0.2, 1.0], saturation: 0.4, blur: 0.5}
second: {crop_area: [0.2, 1.0], saturation: 0.4, blur: 0.5, solarize: 0.0}
