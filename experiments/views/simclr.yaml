# The augmentations of SimCLR (arXiv:2002.05709, appendix A) with colour strength 1; both views have the same
# distribution. Set `data.augmentation_style: torchvision` with them, as in the paper's PyTorch code: the default style
# adds up to 0.8 to the brightness instead of multiplying it, which turns many images almost black or white.
extends: byol
first: {brightness: 0.8, contrast: 0.8, saturation: 0.8, hue: 0.2, blur_prob: 0.5, solarize_prob: 0.0}
second: {brightness: 0.8, contrast: 0.8, saturation: 0.8, hue: 0.2, blur_prob: 0.5, solarize_prob: 0.0}
