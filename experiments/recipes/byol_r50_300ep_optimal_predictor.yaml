# BYOL with an optimal linear predictor, no EMA.
# Expect 52.5 top-1 under linear evaluation. Not stated in the paper and chosen here: BYOL's usual projector.
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: byol}
model: {encoder: resnet50, width: 1, norm: batch, projector: [4096, 256], predictor: null}
objective:
  {name: bootstrap, predictor: true, predictor_fit: least_squares, target: stop_gradient, tau_base: null, beta: 0.0,
   temperature: null}
optimizer: {name: lars, base_lr: 0.3, weight_decay: 1.0e-6, momentum: 0.9, trust_coefficient: 1.0e-3}
schedule: {epochs: 300, warmup_epochs: 10, batch_size: 4096, bn_batch_size: 4096}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
