# Reproduces a published self-supervised result without a GPU: harness run examples/conv4/experiment.yaml
# The source is github.com/mpatacchiola/self-supervised-relational-reasoning at 70bf129.
# Fixed before the first run: a top-1 accuracy within 1.5 points of the published one counts as agreement.
name: conv4
caption: SimCLR with Conv-4 on CIFAR-10 (200 epochs, linear probe)
recipe: recipe.yaml
methods: [simclr_variant.py]
evaluate: probe.yaml
values: recipe
labels: {simclr_variant: SimCLR}
published: {simclr_variant: 60.43}
source: the mean of three runs of Patacchiola and Storkey (2020), as quoted in issue 2 of their repository
notes:
  - >-
    The README of the source confirms the batch size and the epochs. That the published number belongs to Conv-4 is our
    inference, because we could not read the paper's table.
  - >-
    The source ends each epoch with a short batch, rounds colours to whole numbers after each operation, and starts its
    probe from PyTorch's default weights. Our batches continue across epochs, and our colours stay floats.
