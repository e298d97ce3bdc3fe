# Table 11: the same runs as in Table 4a, compared with more results from other papers.
table: "11"
question: How do other methods compare on the tasks of Table 4a?
recipe: byol_r50_1000ep
seeds: [0, 1, 2, 3, 4]
seeds_of: evaluation
evaluate: segmentation_voc
custom_cells: {"byol_*": "{custom}_*"}
baseline: simclr
cells:
  - {id: supervised_detection, recipe: supervised_r50, evaluation: detection_voc, seeds: 1}
  - {id: supervised_segmentation, recipe: supervised_r50}
  - {id: simclr_repro_detection, recipe: simclr_r50_1000ep, evaluation: detection_voc, seeds: 1}
  - {id: simclr_repro_segmentation, recipe: simclr_r50_1000ep}
  - {id: byol_detection, evaluation: detection_voc, seeds: 1}
  - {id: byol_segmentation}
