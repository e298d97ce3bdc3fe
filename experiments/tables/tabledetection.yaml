# Three ways to train the detector: as in the paper's main text, as in its appendix, and with another schedule. The
# comparison shows how much Table 4a depends on details that the paper leaves open.
table: detection
question: Do a frozen encoder and fewer steps hurt detection?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: detection_voc
custom_cells: {"*": "{custom}_*"}
cells:
  - {id: finetuned}
  - {id: frozen, evaluate: {frozen: true}}
  - {id: practical, evaluation: detection_voc_practical}
