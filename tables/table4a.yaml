# The layout of Table 4a and the paper's numbers, by cell and metric.
table: "4a"
caption: Transfer to object detection (VOC 2007) and semantic segmentation (VOC 2012)
columns: {method: Method}
groups:
  detection: {title: AP50, metrics: [detection.ap50]}
  segmentation: {title: mIoU, metrics: [segmentation.miou]}
rows:
  - {cells: "supervised_{group}", method: Supervised-IN}
  - {cells: "moco_{group}", method: MoCo}
  - {cells: "simclr_repro_{group}", method: SimCLR (repro)}
  - {cells: "byol_{group}", method: BYOL}
quoted: ["moco_{group}"]
citations:
  Supervised-IN: [he2019]
  MoCo: [he2019]
paper:
  supervised_detection: {detection.ap50: {mean: 74.4}}
  supervised_segmentation: {segmentation.miou: {mean: 74.4}}
  moco_detection: {detection.ap50: {mean: 74.9}}
  moco_segmentation: {segmentation.miou: {mean: 72.5}}
  simclr_repro_detection: {detection.ap50: {mean: 75.2}}
  simclr_repro_segmentation: {segmentation.miou: {mean: 75.2}}
  byol_detection: {detection.ap50: {mean: 77.5}}
  byol_segmentation: {segmentation.miou: {mean: 76.3}}
simclr: the BYOL paper's reproduction, with SimCLR's projector and BYOL's augmentations
source: Grill et al. 2020 (arXiv 2006.07733v3), Section 4, Table 4(a)
notes:
  - The paper quotes Supervised-IN from MoCo's paper, which has its own encoder and schedules. Our encoder is the
    supervised ResNet-50 of Table 9, and is evaluated like BYOL's.
  - For detection, we fine-tune the encoder, as the paper's main text describes.
doubts:
  - According to the paper's main text, the encoder is fine-tuned for detection; according to Appendix D.5, it is
    frozen.
