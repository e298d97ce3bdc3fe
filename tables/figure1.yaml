# Figure 1: accuracy under linear evaluation against model size, with the numbers of Tables 1a, 1b and 9. The paper does
# not say which number each point shows, so we have inferred the number of each point.
figure: "1"
caption: Linear evaluation on ImageNet against the number of parameters
source: Grill et al. 2020 (arXiv 2006.07733v3), Figure 1; the points are from its Tables 1a, 1b and 9
panels:
  - x:
      title: Number of parameters
      scale: log2
      range: [12, 620]
      ticks: [25, 50, 100, 200, 400]
      labels: [25M, 50M, 100M, 200M, 400M]
    y: {title: ImageNet top-1 (%), range: [68, 81]}
    series:
      - label: BYOL
        table: "9"
        metric: linear_imagenet.top1
        points:
          - {x: 24, cell: byol_50x1, label: 50-1×, side: right}
          - {x: 94, cell: byol_50x2, label: 50-2×, side: left}
          - {x: 375, cell: byol_50x4}   # nearly on the supervised point, whose label serves both
          - {x: 250, cell: byol_200x2, label: 200-2×, side: left, apart: true}
      - label: Supervised
        table: "9"
        metric: pretrain.top1
        points:
          - {x: 24, cell: supervised_simclr_50x1, label: 50-1×, side: left}
          - {x: 94, cell: supervised_simclr_50x2, label: 50-2×, side: above}
          - {x: 375, cell: supervised_simclr_50x4, label: 50-4×, side: right}
          - {x: 250, cell: supervised_200x2, label: 200-2×, side: above, apart: true}
      - label: SimCLR
        table: 1b
        metric: linear_imagenet.top1
        points:
          - {x: 24, table: 1a, cell: simclr, label: 50-1×, side: left}
          - {x: 94, cell: simclr_50x2, label: 50-2×, side: right}
          - {x: 375, cell: simclr_50x4, label: 50-4×, side: below}
      - label: Other methods
        table: 1b
        metric: linear_imagenet.top1
        points:
          - {x: 24, table: 1a, cell: infomin, label: InfoMin, side: left, apart: true}
          - {x: 24, table: 1a, cell: moco_v2, label: MoCo v2, side: right, apart: true}
          - {x: 305, cell: cpc_v2_161, label: CPC v2, side: left, apart: true}
          - {x: 375, cell: moco_50x4, label: MoCo, side: left, apart: true}
          - {x: 94, cell: cmc_50x2, label: CMC, apart: true}
notes:
  - The paper's figure also shows AMDIM, whose result is in none of the paper's tables.
