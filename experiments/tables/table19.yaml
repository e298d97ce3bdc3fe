# Table 19: Table 5b with additional rows, which show how much of the target network's effect is due to the
# stop-gradient alone.
# The target is a moving average, the online network behind a stop-gradient, or the online network itself.
table: "19"
question: Does the target need an EMA, or only a stop-gradient?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
baseline: simclr
cells:
  - {id: byol, set: {}}
  - {id: pred_ema_beta1, set: {objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: nopred_ema_beta1, set: {objective.predictor: false, objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: pred_sg_beta1, set: {objective.target: stop_gradient, objective.beta: 1.0, objective.temperature: 0.1}}
  - id: simclr
    set: {objective.predictor: false, objective.target: online, objective.beta: 1.0, objective.temperature: 0.1}
  - id: nopred_sg_beta1
    set: {objective.predictor: false, objective.target: stop_gradient, objective.beta: 1.0, objective.temperature: 0.1}
  - {id: pred_online_beta1, set: {objective.target: online, objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: pred_sg_beta0, set: {objective.target: stop_gradient}}
  - {id: pred_online_beta0, set: {objective.target: online}}
  - {id: nopred_ema_beta0, set: {objective.predictor: false}}
  - {id: nopred_sg_beta0, set: {objective.predictor: false, objective.target: stop_gradient}}
  - {id: nopred_online_beta0, set: {objective.predictor: false, objective.target: online}}
