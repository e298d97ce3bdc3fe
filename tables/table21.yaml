# The layout of Table 21 and the paper's numbers, by cell and metric.
table: "21"
caption: Predictor learning rate without an EMA target (300 epochs, linear evaluation on ImageNet)
metrics: [linear_imagenet.top1]
columns: {label: Setting, multiplier: λ}
bold: {best: false}
rows:
  - {cell: lambda_0.0, label: No moving average, multiplier: 0}
  - {cell: lambda_1.0, label: No moving average, multiplier: 1}
  - {cell: lambda_2.0, label: No moving average, multiplier: 2}
  - {cell: lambda_10.0, label: No moving average, multiplier: 10}
  - {cell: lambda_20.0, label: No moving average, multiplier: 20}
  - {cell: byol, label: Baseline (moving average)}
paper:
  lambda_0.0: {linear_imagenet.top1: {mean: 0.01}}
  lambda_1.0: {linear_imagenet.top1: {mean: 5.5, across_tables: [0.3, 3.2, 5.5]}}
  lambda_2.0: {linear_imagenet.top1: {mean: 62.8, half_range: 1.5, across_tables: [60.8, 62.8]}}
  lambda_10.0: {linear_imagenet.top1: {mean: 66.6}}
  lambda_20.0: {linear_imagenet.top1: {mean: 66.3, half_range: 0.3}}
  byol: {linear_imagenet.top1: {mean: 72.5}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix I.1, Table 21; means of three seeds
doubts:
  - The result for λ = 1 is 5.5 in this table and in Table 19, but 0.3 in Table 5a and 3.2 ± 2.9 in Table 22.
  - The paper prints 0.01 for λ = 0, although chance level is 0.1.
  - The results for λ = 2 and λ = 10 are 62.8 ± 1.5 and 66.6 in this table, but 60.8 ± 2.9 and 66.9 in Table 22.
  - According to the paper's text, a higher learning rate for the predictor gives 66.5, but the nearest results in this
    table are 66.6 and 66.3.
