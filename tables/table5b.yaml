# The layout of Table 5b and the paper's numbers, by cell and metric.
table: "5b"
caption: Variants between BYOL and SimCLR (300 epochs, linear evaluation on ImageNet)
metrics: [linear_imagenet.top1]
columns: {label: Method, predictor: Predictor, target: Target network, beta: β}
rows:
  - {cell: byol, label: BYOL, predictor: true, target: true, beta: 0}
  - {cell: pred_ema_beta1, label: BYOL + negatives, predictor: true, target: true, beta: 1}
  - {cell: nopred_ema_beta1, label: SimCLR + target, predictor: false, target: true, beta: 1}
  - {cell: simclr, label: SimCLR, predictor: false, target: false, beta: 1}
  - {cell: pred_online_beta1, label: SimCLR + predictor, predictor: true, target: false, beta: 1}
  - {cell: pred_online_beta0, label: BYOL w/o target, predictor: true, target: false, beta: 0}
  - {cell: nopred_ema_beta0, label: BYOL w/o predictor, predictor: false, target: true, beta: 0}
  - {cell: nopred_online_beta0, label: BYOL w/o both, predictor: false, target: false, beta: 0}
paper:
  byol: {linear_imagenet.top1: {mean: 72.5}}
  pred_ema_beta1: {linear_imagenet.top1: {mean: 70.9}}
  nopred_ema_beta1: {linear_imagenet.top1: {mean: 70.7}}
  simclr: {linear_imagenet.top1: {mean: 69.4}}
  pred_online_beta1: {linear_imagenet.top1: {mean: 69.1}}
  pred_online_beta0: {linear_imagenet.top1: {mean: 0.3}}
  nopred_ema_beta0: {linear_imagenet.top1: {mean: 0.2}}
  nopred_online_beta0: {linear_imagenet.top1: {mean: 0.1}}
shows_collapse: true
simclr: the variant with BYOL's projector and loss scale, 69.4 in the paper, not its reproduction with 67.9
source: Grill et al. 2020 (arXiv 2006.07733v3), Section 5, Table 5(b); means of three seeds
doubts:
  - The result of SimCLR with a predictor is 69.1 in this table, but 69.0 in Table 19.
  - The result of SimCLR is 69.4 in this table and in Table 19, but 69.2 in Appendix F.5.
  - According to the paper's text, a target network improves SimCLR by 1.6 points. In this table, it improves SimCLR by
    only 1.3 points, from 69.4 to 70.7.
