# Table 16: how small may a batch be, for BYOL and for SimCLR with its original head and loss?
# Batch statistics and negatives are shared within a batch. An optimizer step always uses 4096 images: smaller batches
# use gradient accumulation.
table: "16"
question: How do BYOL and SimCLR depend on the batch size?
recipe: byol_r50_300ep
seeds: [0, 1, 2]
evaluate: linear_imagenet
custom_cells: {"byol_*": "{custom}_*"}
custom_needs_method: true
custom_fixed: [schedule.batch_size, schedule.bn_batch_size]
baseline: simclr
cells:
  - id: "byol_{bn_batch_size}"
    grid: {schedule.bn_batch_size: [4096, 2048, 1024, 512, 256, 128, 64]}
  - id: "simclr_{bn_batch_size}"
    recipe: simclr_r50_300ep
    grid: {schedule.bn_batch_size: [4096, 2048, 1024, 512, 256, 128, 64]}
