# BYOL on your own photographs, with the accuracy before and after training (docs/data.md):
#   harness run examples/photographs.yaml --data ~/photos --evaluate-on ~/labelled
recipe: byol_r18.yaml
values: recipe   # profiles do not scale down the network or the images
labels: {byol_r18: BYOL}
