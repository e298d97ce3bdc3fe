# `make accept-deepmind`: the Imagenette run of DeepMind's released code, on one GPU.
# Unlike lightly's benchmark, it has the paper's optimizer, augmentations and schedule of tau.
name: accept-deepmind
caption: BYOL on Imagenette with the setup of DeepMind's released code
profile: imagenette
recipe: byol_r50_1000ep
cells: [{id: byol}]
evaluate: knn
seeds: 1
test: all
labels: {byol: BYOL}
published: {byol: {pretrain.online_top1: 92.3}}
source: the README of byol/ in github.com/google-deepmind/deepmind-research (commit f5de0ede)
legend:
  - With DeepMind's settings, an online top-1 within 1.5 points of DeepMind's published number reproduces it.
notes:
  - The margin of 1.5 points was fixed before our first run. Sampling error on the 3,925 test images alone is 0.43.
  - docs/deviations.md lists the differences from the released code.
