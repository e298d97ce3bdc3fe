sweep: length
recipe: byol_r50_300ep
also: [simclr_r50_300ep]
grid:
  schedule.epochs: [40, 20, 10]
test: all
