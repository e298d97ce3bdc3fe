# Table 5b: which components distinguish BYOL from SimCLR?
# Predictor, target network and negatives (beta) are switched on and off one by one, at 300 epochs.
table: "5b"
question: Do the predictor, target network and negatives matter?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
baseline: simclr
cells:
  - {id: byol, set: {}}
  - {id: pred_ema_beta1, set: {objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: nopred_ema_beta1, set: {objective.predictor: false, objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: simclr, set: {objective.predictor: false, objective.target: online, objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: pred_online_beta1, set: {objective.target: online, objective.beta: 1.0, objective.temperature: 0.1}}
  - {id: pred_online_beta0, set: {objective.target: online}}
  - {id: nopred_ema_beta0, set: {objective.predictor: false}}
  - {id: nopred_online_beta0, set: {objective.predictor: false, objective.target: online}}
