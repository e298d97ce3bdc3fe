# Table 7: two changes to the linear evaluation, alone and together.
# 1. The augmentations of pretraining replace crops and flips. The paper does not say whether it uses those of the first
# view (T) or of the second view (T'); T is used here.
# 2. Logits are clipped to 20 * tanh(x / 20), and their mean square is penalised with weight 1e-2.
# The encoders, and their evaluations without these changes, are shared with Tables 1a, 1b and 9.
table: "7"
question: How much do two changes improve the linear probe?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: linear_imagenet
custom_cells: {"r50x1_*": "{custom}_*"}
cells:
  - {id: r50x1_plain, set: {}}
  - {id: r50x1_aug, set: {}, evaluate: {data.view: byol.first}}
  - {id: r50x1_reg, set: {}, evaluate: {logit_clip: 20.0, logit_penalty: 1.0e-2}}
  - {id: r50x1_aug_reg, set: {}, evaluate: {data.view: byol.first, logit_clip: 20.0, logit_penalty: 1.0e-2}}
  - {id: r50x4_plain, set: {model.width: 4}}
  - {id: r50x4_aug, set: {model.width: 4}, evaluate: {data.view: byol.first}}
  - {id: r50x4_reg, set: {model.width: 4}, evaluate: {logit_clip: 20.0, logit_penalty: 1.0e-2}}
  - id: r50x4_aug_reg
    set: {model.width: 4}
    evaluate: {data.view: byol.first, logit_clip: 20.0, logit_penalty: 1.0e-2}
  - {id: r200x2_plain, set: {model.encoder: resnet200, model.width: 2}}
  - {id: r200x2_aug, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.view: byol.first}}
  - id: r200x2_reg
    set: {model.encoder: resnet200, model.width: 2}
    evaluate: {logit_clip: 20.0, logit_penalty: 1.0e-2}
  - id: r200x2_aug_reg
    set: {model.encoder: resnet200, model.width: 2}
    evaluate: {data.view: byol.first, logit_clip: 20.0, logit_penalty: 1.0e-2}
