# Figure 4: fine-tuning a ResNet-50 on subsets of ImageNet's labels. The paper drew balanced subsets for this figure, so
# its subsets of 1 % and 10 % differ from those of Table 2. The points for 100 % of the labels come from Table 8.
figure: "4"
caption: Fine-tuning a ResNet-50 on a part of ImageNet's labels
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix C.1, Figure 4; the points at 100 % are from Table 8
columns: 2
custom_series: BYOL
panels:
  - title: Top-1
    x: {title: Labels (%), scale: log, range: [0.9, 110], ticks: [1, 2, 5, 10, 20, 50, 100]}
    y: {title: ImageNet top-1 (%), range: [20, 80]}
    series:
      - label: Supervised
        table: fractions
        metric: finetune.top1
        points:
          - {x: 1, cell: supervised_1}
          - {x: 2, cell: supervised_2}
          - {x: 5, cell: supervised_5}
          - {x: 10, cell: supervised_10}
          - {x: 20, cell: supervised_20}
          - {x: 50, cell: supervised_50}
          - {x: 100, cell: supervised_100}
      - label: BYOL
        table: fractions
        metric: finetune.top1
        points:
          - {x: 1, cell: byol_1}
          - {x: 2, cell: byol_2}
          - {x: 5, cell: byol_5}
          - {x: 10, cell: byol_10}
          - {x: 20, cell: byol_20}
          - {x: 50, cell: byol_50}
          - {x: 100, cell: byol_100}
      - label: SimCLR (repro)
        table: fractions
        metric: finetune.top1
        points:
          - {x: 1, cell: simclr_repro_1}
          - {x: 2, cell: simclr_repro_2}
          - {x: 5, cell: simclr_repro_5}
          - {x: 10, cell: simclr_repro_10}
          - {x: 20, cell: simclr_repro_20}
          - {x: 50, cell: simclr_repro_50}
          - {x: 100, cell: simclr_repro_100}
  - title: Top-5
    x: {title: Labels (%), scale: log, range: [0.9, 110], ticks: [1, 2, 5, 10, 20, 50, 100]}
    y: {title: ImageNet top-5 (%), range: [40, 96]}
    series:
      - label: Supervised
        table: fractions
        metric: finetune.top5
        points:
          - {x: 1, cell: supervised_1}
          - {x: 2, cell: supervised_2}
          - {x: 5, cell: supervised_5}
          - {x: 10, cell: supervised_10}
          - {x: 20, cell: supervised_20}
          - {x: 50, cell: supervised_50}
          - {x: 100, cell: supervised_100}
      - label: BYOL
        table: fractions
        metric: finetune.top5
        points:
          - {x: 1, cell: byol_1}
          - {x: 2, cell: byol_2}
          - {x: 5, cell: byol_5}
          - {x: 10, cell: byol_10}
          - {x: 20, cell: byol_20}
          - {x: 50, cell: byol_50}
          - {x: 100, cell: byol_100}
      - label: SimCLR (repro)
        table: fractions
        metric: finetune.top5
        points:
          - {x: 1, cell: simclr_repro_1}
          - {x: 2, cell: simclr_repro_2}
          - {x: 5, cell: simclr_repro_5}
          - {x: 10, cell: simclr_repro_10}
          - {x: 20, cell: simclr_repro_20}
          - {x: 50, cell: simclr_repro_50}
          - {x: 100, cell: simclr_repro_100}
notes:
  - The paper prints no values of these curves, except the results of BYOL and SimCLR at 100 %, which are in Table 8.
