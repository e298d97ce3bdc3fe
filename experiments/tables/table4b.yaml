# Table 4b: transfer of a ResNet-50 to depth estimation. The paper does not mention seeds.
table: 4b
question: How well does BYOL estimate depth?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: depth_nyu
custom_cells: {byol: "{custom}"}
baseline: simclr
cells:
  - {id: supervised, recipe: supervised_r50}
  - {id: simclr_repro, recipe: simclr_r50_1000ep}
  - {id: byol}
