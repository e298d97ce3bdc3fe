# The paper's scale on one node. The batch size is still 4096, but only 512 images at a time share batch statistics
# and negatives. One GPU is then enough for a run, and GPUs do not wait for each other's statistics. Table 16 shows the
# effect on the accuracy: BYOL reaches 72.2 instead of 72.5, and SimCLR, which also has fewer negatives, 66.5 instead of
# 67.9.
profile: imagenet-node
description: the paper's scale, batch statistics over 512 images
machine: a100
pretrain:
  schedule.bn_batch_size: {table: {4096: 512, 2048: 512, 1024: 512, 512: 512, 256: 256, 128: 128, 64: 64}}
