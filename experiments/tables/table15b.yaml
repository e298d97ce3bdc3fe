# Table 15b: the weight decay. The table `extras` has the runs without weight decay.
table: "15b"
question: Which weight decay is best at 300 epochs?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
cells:
  - {id: "wd_{weight_decay}", grid: {optimizer.weight_decay: [1.0e-07, 5.0e-07, 1.0e-06, 5.0e-06, 1.0e-05]}}
