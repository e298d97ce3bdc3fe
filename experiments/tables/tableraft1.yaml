# Table 1 of the RAFT paper: BYOL, BYOL' (whose loss is an upper bound of BYOL's), and RAFT, which moves away from its
# target, with different predictors.
# Names of methods contain LP for a linear predictor, LPI for a linear predictor that starts as the identity (only in
# the RAFT paper's figures), and NP for no predictor.
# Tan in the name of a method means that only the gradient tangential to the unit sphere is used.
table: raft1
question: Does RAFT, which repels its target, learn like BYOL?
recipe: raft_r18_300ep
seeds: [0, 1, 2]
evaluate: linear_raft
cells:
  - {id: rand_baseline, untrained: true}
  # the untrained weights, measured like all other rows: on the training batches of ten epochs
  - {id: rand_baseline_lp, set: {model.predictor: [128], optimizer.base_lr: 0.0, schedule.epochs: 10}}
  - {id: byol, set: {}}
  - {id: byol_prime, set: {objective.name: align, objective.cross_model: 1.0}}
  - {id: raft, set: {objective.name: align, objective.cross_model: -1.0}}
  - {id: byol_lp, set: {model.predictor: [128]}}
  - {id: byol_prime_lp, set: {objective.name: align, objective.cross_model: 1.0, model.predictor: [128]}}
  - {id: raft_lp, set: {objective.name: align, objective.cross_model: -1.0, model.predictor: [128]}}
  - {id: byol_np, set: {objective.predictor: false}}
  - {id: byol_prime_np, set: {objective.name: align, objective.cross_model: 1.0, objective.predictor: false}}
  - {id: raft_np, set: {objective.name: align, objective.cross_model: -1.0, objective.predictor: false}}
  - {id: tanbyol_lp, set: {model.predictor: [128], objective.tangential: true}}
  - id: tanbyol_prime_lp
    set: {objective.name: align, objective.cross_model: 1.0, model.predictor: [128], objective.tangential: true}
  - id: tanraft_lp
    set: {objective.name: align, objective.cross_model: -1.0, model.predictor: [128], objective.tangential: true}
  - {id: byol_lpi, set: {model.predictor: [128], model.predictor_start: identity}}
