# The layout of Table 8 and the paper's numbers, by cell and metric.
table: "8"
caption: Training with all labels of ImageNet, from scratch and from a pretrained ResNet-50
columns: {method: Method}
groups:
  supervised: {title: Supervised, metrics: [pretrain.top1, pretrain.top5]}
  finetuned: {title: Semi-supervised (100 %), metrics: [finetune.top1, finetune.top5]}
pivot: {group: Training, method: Method}
rows:
  - {cells: {supervised: supervised}, method: Supervised}
  - {cells: {supervised: autoaugment}, method: AutoAugment}
  - {cells: {supervised: maxup}, method: MaxUp}
  - {cells: {finetuned: simclr}, method: SimCLR}
  - {cells: {finetuned: simclr_repro}, method: SimCLR (repro)}
  - {cells: {finetuned: byol}, method: BYOL}
quoted: [autoaugment, maxup, simclr]
citations:
  Supervised: [chen2020]
  AutoAugment: [cubuk2019]
  MaxUp: [gong2020]
  SimCLR: [chen2020]
paper:
  supervised: {pretrain.top1: {mean: 76.5}}
  autoaugment: {pretrain.top1: {mean: 77.6}, pretrain.top5: {mean: 93.8}}
  maxup: {pretrain.top1: {mean: 78.9}, pretrain.top5: {mean: 94.2}}
  simclr: {finetune.top1: {mean: 76.0}, finetune.top5: {mean: 93.1}}
  simclr_repro: {finetune.top1: {mean: 76.5}, finetune.top5: {mean: 93.5}}
  byol: {finetune.top1: {mean: 77.7}, finetune.top5: {mean: 93.9}}
simclr: the BYOL paper's reproduction, with SimCLR's projector and BYOL's augmentations
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix C.1, Table 8
notes:
  - The paper quotes the row Supervised from SimCLR's paper. Our run is the supervised ResNet-50 of Table 9, which
    follows the BYOL paper's own recipe (76.4 in the paper).
