# SimCLR for the main results and transfer.
# Expect 90.5 top-1 on CIFAR-10 under linear evaluation (Table 3). The paper prints no ImageNet accuracy for this run.
# The paper does not state its learning rate and weight decay, so they are taken from the SimCLR paper.
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: byol}
model: {encoder: resnet50, width: 1, norm: batch, projector: [2048, 128], predictor: null, output_norm: true}
objective:
  {name: bootstrap, predictor: false, target: online, tau_base: null, beta: 1.0, temperature: 0.1, scaled: false}
optimizer: {name: lars, base_lr: 0.3, weight_decay: 1.0e-6, momentum: 0.9, trust_coefficient: 1.0e-3}
schedule: {epochs: 1000, warmup_epochs: 10, batch_size: 4096, bn_batch_size: 4096}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
