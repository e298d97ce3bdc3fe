# The layout of the table with the supervised run of the RAFT paper's Figure 3.
table: raft_supervised
title: Supervised baseline of RAFT
caption: Supervised training on CIFAR-10 (300 epochs, linear evaluation)
metrics: [linear_raft.top1]
columns: {model: Model}
rows:
  - {cell: supervised, model: Supervised}
paper: {}
source: Shi et al. 2020 (arXiv 2011.10944), Appendix F.1, Figure 3(a)
notes:
  - The paper prints neither the settings nor the accuracy of this run.
