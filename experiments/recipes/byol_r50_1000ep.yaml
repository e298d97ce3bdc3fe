# BYOL for the main results and transfer.
# Expect 74.3 top-1 under linear evaluation (91.6 top-5); the paper used 512 TPU v3 cores for 8 hours.
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: byol}
model: {encoder: resnet50, width: 1, norm: batch, projector: [4096, 256], predictor: [4096, 256]}
objective: {name: bootstrap, predictor: true, target: ema, tau_base: 0.996, beta: 0.0, temperature: null}
optimizer: {name: lars, base_lr: 0.2, weight_decay: 1.5e-6, momentum: 0.9, trust_coefficient: 1.0e-3}
schedule: {epochs: 1000, warmup_epochs: 10, batch_size: 4096, bn_batch_size: 4096}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
