name: Result of make bench-gpu
description: Share how fast your GPU is, so that we can correct the predicted times.
title: "make bench-gpu on "
body:
  - type: textarea
    id: table
    attributes:
      label: The table
      description: Paste the table that the command ended with, and any errors before it. No other process should have used the GPU.
    validations:
      required: true
  - type: textarea
    id: files
    attributes:
      label: The files
      description: Drag `results.json` and `kernels.csv` from `build/bench-gpu` into this box.
    validations:
      required: true
