# Table 1a: how good is an encoder that was trained without labels? ResNet-50, 1000 epochs.
table: 1a
question: How good is a linear probe on BYOL's ResNet-50?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: linear_imagenet
custom_cells: {byol: "{custom}"}
baseline: simclr
cells:
  - {id: simclr, recipe: simclr_r50_1000ep}
  - {id: byol, set: {}}
