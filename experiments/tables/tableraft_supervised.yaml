# The supervised network in Figure 3 of the RAFT paper, which does not say how it was trained. Chosen here: encoder,
# optimizer and schedule of that paper's other runs, with crops and flips as the only augmentations.
table: raft_supervised
question: How good is RAFT's encoder if it is trained on labels?
recipe: raft_r18_300ep
seeds: [0]
evaluate: linear_raft
cells:
  - id: supervised
    set:
      data.views: crop_and_flip_only
      model.projector: []
      model.predictor: null
      objective.name: supervised
      objective.predictor: false
      objective.target: null
      objective.tau_base: null
      objective.tau_schedule: cosine
