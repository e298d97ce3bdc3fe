# The layout of the table of three ways to train the detector, and the paper's numbers by cell and metric.
table: detection
title: Detection schedules
caption: Object detection with BYOL (VOC 2007) under the paper's two protocols and a common schedule
metrics: [detection.ap50]
columns: {encoder: Encoder, schedule: Schedule}
custom_row: {name_in: encoder, keep: [encoder, schedule]}
bold: {best: false}
rows:
  - {cell: finetuned, encoder: fine-tuned, schedule: 1.5M steps of 1 image}
  - {cell: frozen, encoder: frozen to conv4, schedule: 1.5M steps of 1 image}
  - {cell: practical, encoder: fine-tuned, schedule: 24k steps of 16 images}
paper:
  finetuned: {detection.ap50: {mean: 77.5}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Section 4 and Appendix D.5
notes:
  - The paper prints only one of these results, in BYOL's row of Table 4a. This table shows it in the first row, which
    follows the description in the paper's main text.
  - With smaller profiles, both schedules have the same number of steps and the same batch size. They differ only in
    when the learning rate is lowered.
