# Table 8: fine-tuning a ResNet-50 on all of ImageNet's labels. The supervised row is the run of Table 9.
table: "8"
question: Does pretraining help if all labels are used?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: finetune_imagenet
custom_cells: {byol: "{custom}"}
baseline: simclr
cells:
  - {id: supervised, recipe: supervised_r50, evaluation: none}
  - {id: simclr_repro, recipe: simclr_r50_1000ep}
  - {id: byol}
