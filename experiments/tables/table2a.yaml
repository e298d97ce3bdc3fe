# Table 2a: fine-tuning a ResNet-50 on 1 % and 10 % of ImageNet's labels, with SimCLR's fixed lists of images.
# The supervised rows start from random weights, because a supervised encoder has seen all labels. Training from
# scratch needs more epochs than fine-tuning, and weight decay; the values are chosen here.
table: 2a
question: How accurate is fine-tuning with few labels?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: finetune_semi
custom_cells: {"byol_*": "{custom}_*"}
baseline: simclr
cells:
  - id: supervised_1pct
    untrained: true
    evaluate: {data.train: simclr-1, epochs: [1000], weight_decays: [1.0e-3, 1.0e-2]}
  - id: supervised_10pct
    untrained: true
    evaluate: {data.train: simclr-10, epochs: [200], weight_decays: [1.0e-3, 1.0e-2]}
  - {id: simclr_1pct, recipe: simclr_r50_1000ep, evaluate: {data.train: simclr-1}}
  - {id: simclr_10pct, recipe: simclr_r50_1000ep, evaluate: {data.train: simclr-10}}
  - {id: byol_1pct, evaluate: {data.train: simclr-1}}
  - {id: byol_10pct, evaluate: {data.train: simclr-10}}
