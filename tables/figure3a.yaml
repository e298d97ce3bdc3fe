# Figure 3a: loss of top-1 accuracy with smaller batches. The paper's axis ends at a batch size of 128; Table 16 also
# has a result for a batch size of 64.
figure: 3a
caption: Impact of the batch size (300 epochs)
source: Grill et al. 2020 (arXiv 2006.07733v3), Figure 3a; its points are differences between numbers of Table 16
custom_series: BYOL
panels:
  - x: {title: Batch size, scale: log2, range: [4096, 128], ticks: [4096, 2048, 1024, 512, 256, 128]}
    y: {title: Change of top-1 (points), range: [-4.5, 0.2]}
    series:
      - label: BYOL
        table: "16"
        metric: linear_imagenet.top1
        against: byol_4096
        points:
          - {x: 4096, cell: byol_4096}
          - {x: 2048, cell: byol_2048}
          - {x: 1024, cell: byol_1024}
          - {x: 512, cell: byol_512}
          - {x: 256, cell: byol_256}
          - {x: 128, cell: byol_128}
      - label: SimCLR (repro)
        table: "16"
        metric: linear_imagenet.top1
        against: simclr_4096
        points:
          - {x: 4096, cell: simclr_4096}
          - {x: 2048, cell: simclr_2048}
          - {x: 1024, cell: simclr_1024}
          - {x: 512, cell: simclr_512}
          - {x: 256, cell: simclr_256}
          - {x: 128, cell: simclr_128}
