# The layout of Table 1a and the paper's numbers, by cell and metric.
table: "1a"
caption: Linear evaluation on ImageNet with a ResNet-50 (1000 epochs)
metrics: [linear_imagenet.top1, linear_imagenet.top5]
columns: {method: Method}
rows:
  - {cell: local_agg, method: Local Agg.}
  - {cell: pirl, method: PIRL}
  - {cell: cpc_v2, method: CPC v2}
  - {cell: cmc, method: CMC}
  - {cell: simclr, method: SimCLR}
  - {cell: moco_v2, method: MoCo v2}
  - {cell: infomin, method: InfoMin Aug.}
  - {cell: byol, method: BYOL}
quoted: [local_agg, pirl, cpc_v2, cmc, moco_v2, infomin]
citations:
  Local Agg.: [zhuang2019]
  PIRL: [misra2019]
  CPC v2: [henaff2019]
  CMC: [tian2019]
  SimCLR: [chen2020]
  MoCo v2: [chen2020moco]
  InfoMin Aug.: [tian2020]
paper:
  local_agg: {linear_imagenet.top1: {mean: 60.2}}
  pirl: {linear_imagenet.top1: {mean: 63.6}}
  cpc_v2: {linear_imagenet.top1: {mean: 63.8}, linear_imagenet.top5: {mean: 85.3}}
  cmc: {linear_imagenet.top1: {mean: 66.2}, linear_imagenet.top5: {mean: 87.0}}
  simclr: {linear_imagenet.top1: {mean: 69.3}, linear_imagenet.top5: {mean: 89.0}}
  moco_v2: {linear_imagenet.top1: {mean: 71.1}}
  infomin: {linear_imagenet.top1: {mean: 73.0}, linear_imagenet.top5: {mean: 91.1}}
  byol: {linear_imagenet.top1: {mean: 74.3}, linear_imagenet.top5: {mean: 91.6}}
simclr: trained like the BYOL paper's reproduction, whereas the published number is from SimCLR's own paper
source: Grill et al. 2020 (arXiv 2006.07733v3), Section 4, Table 1(a)
notes:
  - The paper quotes SimCLR's numbers from SimCLR's own paper. We use the same encoder as "SimCLR (repro)" in other
    tables. It has BYOL's augmentations and evaluation, and the SimCLR paper's base learning rate (0.3) and weight decay
    (1e-6), because the BYOL paper states neither for this run.
