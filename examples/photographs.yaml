# BYOL on your own photographs, with the accuracy before and after the training (docs/data.md):
#   harness run examples/photographs.yaml --data ~/photos --evaluate-on ~/labelled
recipe: byol_r18.yaml
values: recipe   # no profile makes the network or the images smaller
labels: {byol_r18: BYOL}
