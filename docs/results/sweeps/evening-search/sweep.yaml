sweep: evening-search
recipe: byol_r50_300ep
first_seed: 100
also: [simclr_r50_300ep]
paired:
  optimizer.trust: [0.017, 0.00335, 0.00593, 0.00843, 0.0131, 0.00716, 0.00458, 0.018]
  objective.tau_base: [0.665, 0.9143, 0.854, 0.9625, 0.794, 0.9476, 0.762, 0.9396]
  optimizer.weight_decay: [1.23e-05, 0.000468, 1.03e-06, 0.000169, 0.000239, 2.41e-05, 5.92e-05, 2.96e-06]
set: {schedule.epochs: 5}
search:
  over: {optimizer.trust: 'log:0.003:0.023', objective.tau_base: '1-log:0.03:0.4', optimizer.weight_decay: 'log:0.000001:0.001'}
  trials: 8
  budget_gpu_hours: null
  budget_hours: 1.75
  metric: knn.valid.top1
  algorithm: random
  scheduler: none
  seeds: 1
