# Table 12: the same runs as in Table 4b, compared with more results from other papers.
table: "12"
question: How do other methods compare on depth estimation?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: depth_nyu
custom_cells: {byol: "{custom}"}
baseline: simclr
cells:
  - {id: supervised, recipe: supervised_r50}
  - {id: simclr_repro, recipe: simclr_r50_1000ep}
  - {id: byol}
