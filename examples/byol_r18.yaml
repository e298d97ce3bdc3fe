# A recipe for one GPU: the encoder, batch size and learning rate follow the small setup in DeepMind's released code, and
# the rest follows the paper's 300-epoch recipe at 224 px. It is untuned and has not been run on a GPU.
extends: byol_r50_300ep
model: {encoder: resnet18}
optimizer: {name: lars, base_lr: 2.0, trust_coefficient: 1.0e-3}   # small profiles would otherwise scale the trust coefficient
schedule: {batch_size: 256}
