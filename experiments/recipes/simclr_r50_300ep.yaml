# SimCLR with its original head and loss.
# Expect 67.9 top-1 under linear evaluation (88.5 top-5): the baseline of Tables 16 and 17. The SimCLR of Table 5b
# differs (69.4).
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: byol}
model: {encoder: resnet50, width: 1, norm: batch, projector: [2048, 128], predictor: null, output_norm: true}
objective:
  {name: bootstrap, predictor: false, target: online, tau_base: null, beta: 1.0, temperature: 0.1, scaled: false}
optimizer: {name: lars, base_lr: 0.3, weight_decay: 1.0e-6, momentum: 0.9, trust_coefficient: 1.0e-3}
schedule: {epochs: 300, warmup_epochs: 10, batch_size: 4096, bn_batch_size: 4096}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
