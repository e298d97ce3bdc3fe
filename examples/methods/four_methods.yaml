# Barlow Twins and VICReg beside BYOL and SimCLR: harness sweep examples/methods/four_methods.yaml
# The two own methods have the heads, rates and batches of their papers, and BYOL's encoder, augmentations and epochs.
sweep: four-methods
recipe: byol_r50_300ep
beside: [simclr_r50_300ep, barlow_twins.py, vicreg.py]
labels: {barlow_twins: Barlow Twins, vicreg: VICReg}
test: all   # the table describes the methods, and nothing is chosen by it
