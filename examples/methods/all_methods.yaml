# Compare every example method with BYOL and SimCLR: harness run examples/methods/all_methods.yaml
# The examples use the augmentations, initialisation, heads, optimizers and batch sizes of their official code, and BYOL's
# encoder and epochs.
name: all-methods
recipe: byol_r50_300ep
methods: [byol, simclr, barlow_twins.py, vicreg.py, simsiam.py, moco.py, dino.py, lejepa.py]
labels: {moco: MoCo v2}
seeds: 3
