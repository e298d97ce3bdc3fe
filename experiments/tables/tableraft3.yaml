# Table 3 of the RAFT paper: the weight of the cross-model loss, which is negative for RAFT and positive for BYOL'.
table: raft3
question: How does the weight of RAFT's cross-model loss matter?
recipe: raft_r18_300ep
seeds: [0, 1, 2]
evaluate: linear_raft
cells:
  - {id: rand_baseline, untrained: true}
  # the untrained weights, measured like all other rows: on the training batches of ten epochs
  - {id: rand_baseline_lp, set: {model.predictor: [128], optimizer.base_lr: 0.0, schedule.epochs: 10}}
  - id: "raft_{cross_model}"
    set: {objective.name: align}
    grid: {objective.cross_model: [-0.1, -1.0, -10.0]}
  - id: "raft_lp_{cross_model}"
    set: {objective.name: align, model.predictor: [128]}
    grid: {objective.cross_model: [-0.1, -1.0, -10.0]}
  - id: "raft_np_{cross_model}"
    set: {objective.name: align, objective.predictor: false}
    grid: {objective.cross_model: [-1.0, -10.0, -100.0]}
  - id: "byol_prime_np_{cross_model}"
    set: {objective.name: align, objective.predictor: false}
    grid: {objective.cross_model: [1.0, 10.0, 100.0]}
