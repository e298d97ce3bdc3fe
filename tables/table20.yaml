# The layout of Table 20 and the paper's numbers, by cell and metric.
table: "20"
caption: Normalization of predictions and targets in the loss (300 epochs, linear evaluation on ImageNet)
metrics: [linear_imagenet.top1, linear_imagenet.top5]
columns: {normalization: Normalization}
rows:
  - {cell: l2, normalization: l2 norm}
  - {cell: layer, normalization: Layer norm}
  - {cell: none, normalization: No normalization}
  - {cell: batch, normalization: Batch norm}
paper:
  l2: {linear_imagenet.top1: {mean: 72.5}, linear_imagenet.top5: {mean: 90.8}}
  layer: {linear_imagenet.top1: {mean: 72.5, half_range: 0.4}, linear_imagenet.top5: {mean: 90.1}}
  none: {linear_imagenet.top1: {mean: 67.4}, linear_imagenet.top5: {mean: 87.1}}
  batch: {linear_imagenet.top1: {mean: 65.3}, linear_imagenet.top5: {mean: 85.3}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix F.6, Table 20; means of three seeds
notes:
  - Without normalization, the loss is a sum over the dimensions, as in the paper.
