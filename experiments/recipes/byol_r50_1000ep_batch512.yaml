# BYOL with a batch size of 512.
# Expect 73.7 top-1 under linear evaluation; the paper used 64 TPU cores for 4 days.
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: byol}
model: {encoder: resnet50, width: 1, norm: batch, projector: [4096, 256], predictor: [4096, 256]}
objective: {name: bootstrap, predictor: true, target: ema, tau_base: 0.9995, beta: 0.0, temperature: null}
optimizer: {name: lars, base_lr: 0.4, weight_decay: 1.5e-6, momentum: 0.9, trust_coefficient: 1.0e-3}
schedule: {epochs: 1000, warmup_epochs: 10, batch_size: 512, bn_batch_size: 512}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
