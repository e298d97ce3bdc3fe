# Table 2b: Table 2a with wider and deeper encoders.
table: 2b
question: How much do larger encoders help with few labels?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: finetune_semi
custom_cells: {"byol_50x2_*": "{custom}_*"}
cells:
  - {id: byol_50x2_1pct, set: {model.width: 2}, evaluate: {data.train: simclr-1}}
  - {id: byol_50x2_10pct, set: {model.width: 2}, evaluate: {data.train: simclr-10}}
  - {id: byol_50x4_1pct, set: {model.width: 4}, evaluate: {data.train: simclr-1}}
  - {id: byol_50x4_10pct, set: {model.width: 4}, evaluate: {data.train: simclr-10}}
  - {id: byol_200x2_1pct, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: simclr-1}}
  - {id: byol_200x2_10pct, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: simclr-10}}
