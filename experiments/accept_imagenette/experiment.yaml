# `make accept-imagenette`: lightly's Imagenette benchmark, on CPUs or on one GPU.
# The source is docs/source/getting_started/benchmarks/imagenette_benchmark.py of github.com/lightly-ai/lightly at
# 3ea07361. Later commits change BYOL's augmentations, but keep the numbers.
name: accept-imagenette
caption: BYOL and SimCLR on Imagenette with the recipe of lightly's benchmark
methods: [byol.yaml, simclr.yaml]
evaluate: knn.yaml
values: recipe
seeds: 1
test: all
published: {byol: 70.5, simclr: 83.5}
source: one run each of lightly's Imagenette benchmark (imagenette_benchmark.py at commit 3ea07361)
legend:
  - With lightly's settings, a top-1 within 2.0 points of lightly's published number reproduces it.
notes:
  - The margin of 2.0 points was fixed before our first run.
  - lightly reports its best epoch, and we score the final encoder. docs/results/imagenette.md lists all differences.
