# Figure 3b: loss of top-1 accuracy when image transformations are removed. The figure shows five of the fourteen
# rows of Table 17.
figure: 3b
caption: Impact of removing image transformations (300 epochs)
source: Grill et al. 2020 (arXiv 2006.07733v3), Figure 3b; its points are differences between numbers of Table 17
custom_series: BYOL
panels:
  - x:
      title: Transformations
      range: [-0.15, 4.15]
      ticks: [0, 1, 2, 3, 4]
      labels: [Baseline, "Remove\ngrayscale", "Remove\ncolor", "Crop +\nblur only", "Crop\nonly"]
    y: {title: Change of top-1 (points), range: [-29, 1]}
    series:
      - label: BYOL
        table: "17"
        metric: linear_imagenet.top1
        against: byol_baseline
        points:
          - {x: 0, cell: byol_baseline}
          - {x: 1, cell: byol_remove_grayscale}
          - {x: 2, cell: byol_remove_color}
          - {x: 3, cell: byol_crop_and_blur_only}
          - {x: 4, cell: byol_crop_only}
      - label: SimCLR (repro)
        table: "17"
        metric: linear_imagenet.top1
        against: simclr_baseline
        points:
          - {x: 0, cell: simclr_baseline}
          - {x: 1, cell: simclr_remove_grayscale}
          - {x: 2, cell: simclr_remove_color}
          - {x: 3, cell: simclr_crop_and_blur_only}
          - {x: 4, cell: simclr_crop_only}
