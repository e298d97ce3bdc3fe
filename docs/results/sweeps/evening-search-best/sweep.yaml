sweep: evening-search-best
recipe: byol_r50_300ep
first_seed: 101
also: [simclr_r50_300ep]
paired:
  optimizer.trust: [0.00593]
  objective.tau_base: [0.854]
  optimizer.weight_decay: [1.03e-06]
set: {schedule.epochs: 5}
test: all
best_of: evening-search
