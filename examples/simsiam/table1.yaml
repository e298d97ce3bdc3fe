# A table from another paper: harness run examples/simsiam/table1.yaml
# The recipe is not tuned for the laptop profile; use --profile imagenet.
name: simsiam-table1
caption: Effect of SimSiam's prediction MLP
recipe: recipe.yaml
cells:
  - {id: baseline, method: ../methods/simsiam.py, set: {objective.settings.constant_predictor_rate: false}}
  - {id: no_predictor, method: ../methods/simsiam.py, set: {objective.settings.predict: false}}
  - {id: fixed_predictor, method: ../methods/simsiam.py, set: {optimizer.predictor_lr_multiplier: 0.0}}
  - {id: constant_rate, method: ../methods/simsiam.py}
labels:
  baseline: Baseline, cosine decay
  no_predictor: No predictor
  fixed_predictor: Fixed random predictor
  constant_rate: Predictor's rate not decayed
published: {baseline: 67.7, no_predictor: 0.1, fixed_predictor: 1.5, constant_rate: 68.1}
source: Chen and He 2021 (arXiv 2011.10566), Table 1
