# The layout of Table 7 and the paper's numbers, by cell and metric.
table: "7"
caption: Two changes to the linear evaluation of BYOL on ImageNet (1000 epochs)
metrics: [linear_imagenet.top1, linear_imagenet.top5]
columns: {architecture: Architecture, augmentations: Pre-train augmentations, regularization: Logits regularization}
custom_row: {name_in: architecture, keep: [augmentations, regularization]}
merged: [architecture]
bold: {within: architecture}
rows:
  - {cell: r50x1_plain, architecture: ResNet-50 (1×), augmentations: false, regularization: false}
  - {cell: r50x1_aug, architecture: ResNet-50 (1×), augmentations: true, regularization: false}
  - {cell: r50x1_reg, architecture: ResNet-50 (1×), augmentations: false, regularization: true}
  - {cell: r50x1_aug_reg, architecture: ResNet-50 (1×), augmentations: true, regularization: true}
  - {cell: r50x4_plain, architecture: ResNet-50 (4×), augmentations: false, regularization: false}
  - {cell: r50x4_aug, architecture: ResNet-50 (4×), augmentations: true, regularization: false}
  - {cell: r50x4_reg, architecture: ResNet-50 (4×), augmentations: false, regularization: true}
  - {cell: r50x4_aug_reg, architecture: ResNet-50 (4×), augmentations: true, regularization: true}
  - {cell: r200x2_plain, architecture: ResNet-200 (2×), augmentations: false, regularization: false}
  - {cell: r200x2_aug, architecture: ResNet-200 (2×), augmentations: true, regularization: false}
  - {cell: r200x2_reg, architecture: ResNet-200 (2×), augmentations: false, regularization: true}
  - {cell: r200x2_aug_reg, architecture: ResNet-200 (2×), augmentations: true, regularization: true}
paper:
  r50x1_plain: {linear_imagenet.top1: {mean: 74.3}, linear_imagenet.top5: {mean: 91.6}}
  r50x1_aug: {linear_imagenet.top1: {mean: 74.4}, linear_imagenet.top5: {mean: 91.8}}
  r50x1_reg: {linear_imagenet.top1: {mean: 74.7}, linear_imagenet.top5: {mean: 91.8}}
  r50x1_aug_reg: {linear_imagenet.top1: {mean: 74.8}, linear_imagenet.top5: {mean: 91.8}}
  r50x4_plain: {linear_imagenet.top1: {mean: 78.6}, linear_imagenet.top5: {mean: 94.2}}
  r50x4_aug: {linear_imagenet.top1: {mean: 78.6}, linear_imagenet.top5: {mean: 94.3}}
  r50x4_reg: {linear_imagenet.top1: {mean: 78.9}, linear_imagenet.top5: {mean: 94.3}}
  r50x4_aug_reg: {linear_imagenet.top1: {mean: 79.0}, linear_imagenet.top5: {mean: 94.5}}
  r200x2_plain: {linear_imagenet.top1: {mean: 79.6}, linear_imagenet.top5: {mean: 94.8}}
  r200x2_aug: {linear_imagenet.top1: {mean: 79.6}, linear_imagenet.top5: {mean: 94.8}}
  r200x2_reg: {linear_imagenet.top1: {mean: 79.8}, linear_imagenet.top5: {mean: 95.0}}
  r200x2_aug_reg: {linear_imagenet.top1: {mean: 80.0}, linear_imagenet.top5: {mean: 95.0}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix C.1, Table 7
doubts:
  - The top-5 accuracy of ResNet-200 (2×) without these changes is 94.8 in this table and in Table 1b, but 94.9 in Table
    9.
