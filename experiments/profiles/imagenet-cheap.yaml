# The paper's scale with shortcuts (docs/imagenet.md). Every training here is also one of the profile `imagenet`, with the
# same key, because the smaller grids are parts of the paper's. Delete an entry to do without its shortcut.
# UNTUNED: no run has shown that the candidates that are kept are the best ones.
profile: imagenet-cheap
description: the paper's scale, with fewer seeds and candidates
machine: a100
shortcuts:
  - name: one seed for ablations
    tables: [5a, 5b, 14a, 14b, 15a, 15b, "16", "17", "18", "19", "20", "21", "22", extras, simclr_steps]
    seeds: 1
  # The smallest ResNet keeps its ten candidates, because Figure 4 and Table 8 need them anyway. The learning rate is the
  # middle one of the grid.
  - name: one candidate for Figure 5 at 50 and 100 %
    tables: [fractions_encoders]
    cells: ["byol_[12]*_50", "byol_[12]*_100", "byol_50x[234]_50", "byol_50x[234]_100"]
    evaluate: {learning_rates: [0.02], epochs: [30]}
  # Eight candidates instead of 56: every second learning rate, with two weight decays.
  - name: smaller transfer grids
    tables: ["3"]
    cells: ["finetune_byol_*", "finetune_simclr_*", "finetune_supervised_*"]
    evaluate: {learning_rates: [1.0e-4, 1.0e-3, 1.0e-2, 1.0e-1], weight_decays: [0.0, 1.0e-4]}
  - name: smaller transfer grids
    tables: ["3"]
    cells: ["finetune_random_*"]
    evaluate: {learning_rates: [1.0e-3, 1.0e-2, 1.0e-1, 1.0], weight_decays: [1.0e-4, 1.0e-3]}
