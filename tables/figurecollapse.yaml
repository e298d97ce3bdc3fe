# The learning curves of Table 5b, which the paper does not show. docs/collapse.md defines the spread.
figure: collapse
caption: Training of the variants between BYOL and SimCLR
source: Grill et al. 2020 (arXiv 2006.07733v3), the rows of Table 5(b), drawn like Figure 4 of Shi et al. 2020
columns: 2
panels:
  - title: Loss without negatives
    x: {title: Training epochs}
    y: {title: Loss}
    curves:
      - {label: Predictor and target network, colour: BYOL, table: "5b", cell: byol, metric: pretrain.loss}
      - {label: Target network only, table: "5b", cell: nopred_ema_beta0, metric: pretrain.loss}
      - {label: Predictor only, table: "5b", cell: pred_online_beta0, metric: pretrain.loss}
      - {label: Neither, colour: SimCLR, table: "5b", cell: nopred_online_beta0, metric: pretrain.loss}
  - title: Loss with negatives
    x: {title: Training epochs}
    y: {title: Loss}
    curves:
      - {label: Predictor and target network, colour: BYOL, table: "5b", cell: pred_ema_beta1, metric: pretrain.loss}
      - {label: Target network only, table: "5b", cell: nopred_ema_beta1, metric: pretrain.loss}
      - {label: Predictor only, table: "5b", cell: pred_online_beta1, metric: pretrain.loss}
      - {label: Neither, colour: SimCLR, table: "5b", cell: simclr, metric: pretrain.loss}
  - title: Spread without negatives
    x: {title: Training epochs}
    y: {title: Spread of the projections, range: [0, 1]}
    curves:
      - {label: Predictor and target network, colour: BYOL, table: "5b", cell: byol, metric: pretrain.spread}
      - {label: Target network only, table: "5b", cell: nopred_ema_beta0, metric: pretrain.spread}
      - {label: Predictor only, table: "5b", cell: pred_online_beta0, metric: pretrain.spread}
      - {label: Neither, colour: SimCLR, table: "5b", cell: nopred_online_beta0, metric: pretrain.spread}
  - title: Spread with negatives
    x: {title: Training epochs}
    y: {title: Spread of the projections, range: [0, 1]}
    curves:
      - {label: Predictor and target network, colour: BYOL, table: "5b", cell: pred_ema_beta1, metric: pretrain.spread}
      - {label: Target network only, table: "5b", cell: nopred_ema_beta1, metric: pretrain.spread}
      - {label: Predictor only, table: "5b", cell: pred_online_beta1, metric: pretrain.spread}
      - {label: Neither, colour: SimCLR, table: "5b", cell: simclr, metric: pretrain.spread}
notes:
  - BYOL has a predictor and a target network, and no negatives. SimCLR has neither, but negatives.
