# Experiments that the paper mentions only in its text: other scales of the initial weights, networks without batch
# statistics, an optimal linear predictor that is computed for every batch (its target is the online network behind a
# stop-gradient), no weight decay, and supervised training. The cells with 1000 epochs have one seed, like Table 1a.
table: extras
question: Does BYOL work with other scales, norms and predictors?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
baseline: simclr
cells:
  - {id: byol, set: {}}
  - {id: "initial_scale_{initial_scale}", grid: {model.initial_scale: [0.1, 10.0]}}
  - {id: group_norm, set: {model.norm: group, recipe_version: 2}}   # in version 1, linear layers were not standardised
  - id: optimal_linear_predictor
    set:
      objective.target: stop_gradient
      objective.predictor_fit: least_squares
      model.projector: [4096, 16]
      model.predictor: null
  - {id: optimal_linear_predictor_256, recipe: byol_r50_300ep_optimal_predictor}
  - id: optimal_unit_predictor_256
    recipe: byol_r50_300ep_optimal_predictor
    set: {objective.predictor_fit: unit_least_squares}
  - {id: byol_no_weight_decay, set: {optimizer.weight_decay: 0.0}}
  - {id: simclr_no_weight_decay, recipe: simclr_r50_300ep, set: {optimizer.weight_decay: 0.0}}
  - {id: supervised, recipe: supervised_r50}
  - {id: random_encoder, untrained: true}
  - {id: byol_1000ep, recipe: byol_r50_1000ep, seeds: 1}
  - {id: batch_512, recipe: byol_r50_1000ep_batch512, seeds: 1}
  - id: group_norm_1000ep
    recipe: byol_r50_1000ep
    seeds: 1
    set:
      {model.norm: group, recipe_version: 2, optimizer.base_lr: 0.24, optimizer.weight_decay: 3.0e-8, objective.tau_base: 0.999}
