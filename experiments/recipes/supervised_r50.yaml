# Supervised training, the baseline of Table 9.
# Expect 76.4 top-1 (92.9 top-5) on the test images, from the network's classifier after the last step.
# Table 9's rows with wider or deeper encoders set model.width and model.encoder. The paper has "up to 200 epochs", the
# weight decay and label smoothing below, and RandAugment for "all large ResNets", which the rows of these networks set
# with data.views: randaugment.
# Not stated in the paper and chosen here: batch size 1024 with shared batch statistics, a learning rate of 0.1 *
# batch size / 256, and no weight decay on biases and norm parameters.
recipe_version: 1
data: {dataset: imagenet, split: train+valid, image_size: 224, views: crop_and_flip_only}
model: {encoder: resnet50, width: 1, norm: batch, projector: [], predictor: null}
objective:
  {name: supervised, label_smoothing: 0.1, predictor: false, target: null, tau_base: null, beta: 0.0, temperature: null}
optimizer: {name: sgd, base_lr: 0.1, weight_decay: 1.0e-4, momentum: 0.9, trust_coefficient: null}
schedule: {epochs: 200, warmup_epochs: 5, batch_size: 1024, bn_batch_size: 1024}
precision: bfloat16   # like the BYOL paper's TPUs, which multiply in bfloat16
