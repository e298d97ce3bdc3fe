# Every example beside BYOL and SimCLR: harness sweep examples/methods/all_methods.yaml
# The examples have the heads, optimizers and batches of their papers, and BYOL's encoder and epochs.
sweep: all-methods
recipe: byol_r50_300ep
beside: [simclr_r50_300ep, barlow_twins.py, vicreg.py, simsiam.py, moco.py, dino.py, lejepa.py]
labels: {barlow_twins: Barlow Twins, vicreg: VICReg, simsiam: SimSiam, moco: MoCo v2, dino: DINO, lejepa: LeJEPA}
test: all   # the table describes the methods, and nothing is chosen by it
seeds: 3
