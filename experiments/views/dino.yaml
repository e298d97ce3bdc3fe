# Multi-crop as in DINO (Caron et al. 2021): two large crops with BYOL's augmentations, and eight small ones.
# These crop scales are for ViTs; examples/methods/dino.py overrides them for ResNets.
# The release uses them with `data.augmentation_style: torchvision`.
extends: byol
first: {crop_scale: [0.4, 1.0]}
second: {crop_scale: [0.4, 1.0]}
further:
  local:
    count: 8
    size: 0.43   # 96 px when the large crops have 224 px
    multiple_of: 16
    crop_scale: [0.05, 0.4]
    flip_prob: 0.5
    color_jitter_prob: 0.8
    brightness: 0.4
    contrast: 0.4
    saturation: 0.2
    hue: 0.1
    grayscale_prob: 0.2
    blur_prob: 0.5
    blur_sigma: [0.1, 2.0]
    solarize_prob: 0.0
