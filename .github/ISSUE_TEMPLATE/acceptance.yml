name: Result of make accept
description: Share the result of `make accept-imagenette`, `make accept-deepmind` or `make accept` on your hardware, whether it passed or not.
title: "make accept on "
body:
  - type: markdown
    attributes:
      value: >-
        `make accept-imagenette` trains BYOL and SimCLR on Imagenette, and `make accept` trains BYOL on ImageNet for 40 epochs.
        Both compare their results with published numbers. A run that fails or misses a
        number helps as much as one that reaches it, and the speeds in the file show how good the predicted costs are.
  - type: textarea
    id: table
    attributes:
      label: The table
      description: Paste the table that the command ended with, or its last lines if it failed.
    validations:
      required: true
  - type: textarea
    id: file
    attributes:
      label: The file
      description: >-
        Run `harness export results`, and drag `results.json.gz` into this box. The file holds the settings, commit, hardware, speeds
        and learning curves of all your runs, and its messages may name your folders and machines. It is public as soon as you drop it here.
    validations:
      required: true
  - type: textarea
    id: remarks
    attributes:
      label: Additional context
      description: For example the kind of cluster and storage, where your images came from, what you changed, or any problems you ran into.
