# The layout of Table 5a and the paper's numbers, by cell and metric.
table: "5a"
caption: Choice of the target network (300 epochs, linear evaluation on ImageNet)
metrics: [linear_imagenet.top1]
columns: {target: Target, tau: τ_base}
settings: {tau: objective.tau_base}
rows:
  - {cell: constant, target: Constant random network, tau: 1}
  - {cell: tau_0.999, target: Moving average of online, tau: 0.999}
  - {cell: tau_0.99, target: Moving average of online, tau: 0.99}
  - {cell: tau_0.9, target: Moving average of online, tau: 0.9}
  - {cell: stop_gradient, target: Stop gradient of online, tau: 0}
paper:
  constant: {linear_imagenet.top1: {mean: 18.8, half_range: 0.7}}
  tau_0.999: {linear_imagenet.top1: {mean: 69.8}}
  tau_0.99: {linear_imagenet.top1: {mean: 72.5}}
  tau_0.9: {linear_imagenet.top1: {mean: 68.4}}
  stop_gradient: {linear_imagenet.top1: {mean: 0.3, across_tables: [0.3, 3.2, 5.5]}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Section 5, Table 5(a); means of three seeds
doubts:
  - The result with a stop gradient (τ = 0) is 0.3 in this table, but 5.5 in Tables 19 and 21, and 3.2 ± 2.9 in Table
    22.
  - According to the paper's text, every τ from 0.9 to 0.999 gives more than 68.4. However, τ = 0.9 gives exactly 68.4.
