# The runs of Figure 4: a ResNet-50 fine-tuned on balanced subsets of ImageNet's labels. The run on all labels is shared
# with Table 8. The paper's 30 or 50 epochs without weight decay are for pretrained networks; its supervised baseline is
# described only as "trained from scratch". At 1 and 10 %, our baseline is trained as in Table 2a. On all labels, it uses
# the 200 epochs and the weight decay of the paper's supervised baselines (Table 9). The values in between are our choice.
table: fractions
question: How does fine-tuning depend on the number of labels?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: finetune_imagenet
custom_cells: {"byol_*": "{custom}_*"}
baseline: simclr
cells:
  - {id: supervised_1, untrained: true, evaluate: {data.train: balanced-1, epochs: [1000], weight_decays: [1.0e-3, 1.0e-2]}}
  - {id: supervised_2, untrained: true, evaluate: {data.train: balanced-2, epochs: [500], weight_decays: [1.0e-3, 1.0e-2]}}
  - {id: supervised_5, untrained: true, evaluate: {data.train: balanced-5, epochs: [200], weight_decays: [1.0e-3, 1.0e-2]}}
  - {id: supervised_10, untrained: true, evaluate: {data.train: balanced-10, epochs: [200], weight_decays: [1.0e-3, 1.0e-2]}}
  - {id: supervised_20, untrained: true, evaluate: {data.train: balanced-20, epochs: [200], weight_decays: [1.0e-4, 1.0e-3]}}
  - {id: supervised_50, untrained: true, evaluate: {data.train: balanced-50, epochs: [200], weight_decays: [1.0e-4, 1.0e-3]}}
  - {id: supervised_100, untrained: true, evaluate: {epochs: [200], weight_decays: [1.0e-4]}}
  - {id: simclr_repro_1, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-1}}
  - {id: simclr_repro_2, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-2}}
  - {id: simclr_repro_5, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-5}}
  - {id: simclr_repro_10, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-10}}
  - {id: simclr_repro_20, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-20}}
  - {id: simclr_repro_50, recipe: simclr_r50_1000ep, evaluate: {data.train: balanced-50}}
  - {id: simclr_repro_100, recipe: simclr_r50_1000ep}
  - {id: byol_1, evaluate: {data.train: balanced-1}}
  - {id: byol_2, evaluate: {data.train: balanced-2}}
  - {id: byol_5, evaluate: {data.train: balanced-5}}
  - {id: byol_10, evaluate: {data.train: balanced-10}}
  - {id: byol_20, evaluate: {data.train: balanced-20}}
  - {id: byol_50, evaluate: {data.train: balanced-50}}
  - {id: byol_100}
