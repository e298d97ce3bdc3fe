# Table 5a: how fast should the target network move?
# The target has the initial weights, one of three moving averages of the online network, or the weights of the online
# network.
table: "5a"
question: How quickly should the target network be updated?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
cells:
  - {id: constant, set: {objective.tau_base: 1.0}}
  - {id: "tau_{tau_base}", grid: {objective.tau_base: [0.999, 0.99, 0.9]}}
  - {id: stop_gradient, set: {objective.target: stop_gradient}}
