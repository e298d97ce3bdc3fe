# Figure 3 of the RAFT paper: how the representations spread during training. harness/training/directions.py counts them.
figure: raft3
caption: Directions of the representations during training (CIFAR-10)
source: Shi et al. 2020 (arXiv 2011.10944), Appendix F.1, Figure 3
columns: 2
panels:
  - {title: Supervised, x: {title: Training epochs}, rings: {table: raft_supervised, cell: supervised}}
  - {title: BYOL, x: {title: Training epochs}, rings: {table: raft1, cell: byol}}
  - {title: BYOL without predictor, x: {title: Training epochs}, rings: {table: raft1, cell: byol_np}}
  - {title: "BYOL'", x: {title: Training epochs}, rings: {table: raft1, cell: byol_prime}}
  - {title: RAFT, x: {title: Training epochs}, rings: {table: raft1, cell: raft}}
notes:
  - Representations are centred, projected on their first two principal components, and scaled to length 1. The width of
    a ring grows with the square root of the number of images in a sector. Centring hides how far apart the
    representations are, so an even ring does not rule out a collapse.
  - Each ring shows the first seed, and about 1024 augmented images of the last updates; the paper shows the training
    set, and also marks the two views of one image. It prints no values.
