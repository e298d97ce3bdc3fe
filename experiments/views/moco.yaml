# The augmentations of MoCo v2 (arXiv:2003.04297), which SimSiam uses too; both views have the same distribution.
# The release uses them with `data.augmentation_style: torchvision` and `data.interpolation: bilinear`.
extends: byol
first: {crop_scale: [0.2, 1.0], saturation: 0.4, blur_prob: 0.5, solarize_prob: 0.0}
second: {crop_scale: [0.2, 1.0], saturation: 0.4, blur_prob: 0.5, solarize_prob: 0.0}
