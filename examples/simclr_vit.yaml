# SimCLR with a ViT for images of 16 to 32 px, where the usual 16 px patches would give only one or four tokens.
# docs/sweeps.md has the command.
extends: simclr_r50_300ep
model:
  encoder: timm/vit_tiny_patch16_224
  arguments: {patch_size: 4, embed_dim: 64, depth: 2, num_heads: 4}
optimizer: {name: adamw, base_lr: 1.86e-3, weight_decay: 0.05}   # for the few hundred steps of the laptop profile
