# Table 1b: Table 1a with wider and deeper encoders.
table: 1b
question: How much do larger encoders improve a linear probe?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: linear_imagenet
custom_cells: {byol_50x2: "{custom}"}
cells:
  - {id: byol_50x2, set: {model.width: 2}}
  - {id: byol_50x4, set: {model.width: 4}}
  - {id: byol_200x2, set: {model.encoder: resnet200, model.width: 2}}
