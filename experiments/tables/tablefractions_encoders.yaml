# The runs of Figure 5: twelve ResNets that BYOL pretrained, fine-tuned on balanced subsets of ImageNet's labels.
table: fractions_encoders
question: Which encoder size is best for each number of labels?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: finetune_imagenet
custom_cells: {"byol_50x1_*": "{custom}_*"}
cells:
  - {id: byol_50x1_2, evaluate: {data.train: balanced-2}}
  - {id: byol_50x1_5, evaluate: {data.train: balanced-5}}
  - {id: byol_50x1_10, evaluate: {data.train: balanced-10}}
  - {id: byol_50x1_20, evaluate: {data.train: balanced-20}}
  - {id: byol_50x1_50, evaluate: {data.train: balanced-50}}
  - {id: byol_50x1_100}
  - {id: byol_101x1_2, set: {model.encoder: resnet101}, evaluate: {data.train: balanced-2}}
  - {id: byol_101x1_5, set: {model.encoder: resnet101}, evaluate: {data.train: balanced-5}}
  - {id: byol_101x1_10, set: {model.encoder: resnet101}, evaluate: {data.train: balanced-10}}
  - {id: byol_101x1_20, set: {model.encoder: resnet101}, evaluate: {data.train: balanced-20}}
  - {id: byol_101x1_50, set: {model.encoder: resnet101}, evaluate: {data.train: balanced-50}}
  - {id: byol_101x1_100, set: {model.encoder: resnet101}}
  - {id: byol_152x1_2, set: {model.encoder: resnet152}, evaluate: {data.train: balanced-2}}
  - {id: byol_152x1_5, set: {model.encoder: resnet152}, evaluate: {data.train: balanced-5}}
  - {id: byol_152x1_10, set: {model.encoder: resnet152}, evaluate: {data.train: balanced-10}}
  - {id: byol_152x1_20, set: {model.encoder: resnet152}, evaluate: {data.train: balanced-20}}
  - {id: byol_152x1_50, set: {model.encoder: resnet152}, evaluate: {data.train: balanced-50}}
  - {id: byol_152x1_100, set: {model.encoder: resnet152}}
  - {id: byol_200x1_2, set: {model.encoder: resnet200}, evaluate: {data.train: balanced-2}}
  - {id: byol_200x1_5, set: {model.encoder: resnet200}, evaluate: {data.train: balanced-5}}
  - {id: byol_200x1_10, set: {model.encoder: resnet200}, evaluate: {data.train: balanced-10}}
  - {id: byol_200x1_20, set: {model.encoder: resnet200}, evaluate: {data.train: balanced-20}}
  - {id: byol_200x1_50, set: {model.encoder: resnet200}, evaluate: {data.train: balanced-50}}
  - {id: byol_200x1_100, set: {model.encoder: resnet200}}
  - {id: byol_50x2_2, set: {model.width: 2}, evaluate: {data.train: balanced-2}}
  - {id: byol_50x2_5, set: {model.width: 2}, evaluate: {data.train: balanced-5}}
  - {id: byol_50x2_10, set: {model.width: 2}, evaluate: {data.train: balanced-10}}
  - {id: byol_50x2_20, set: {model.width: 2}, evaluate: {data.train: balanced-20}}
  - {id: byol_50x2_50, set: {model.width: 2}, evaluate: {data.train: balanced-50}}
  - {id: byol_50x2_100, set: {model.width: 2}}
  - {id: byol_101x2_2, set: {model.encoder: resnet101, model.width: 2}, evaluate: {data.train: balanced-2}}
  - {id: byol_101x2_5, set: {model.encoder: resnet101, model.width: 2}, evaluate: {data.train: balanced-5}}
  - {id: byol_101x2_10, set: {model.encoder: resnet101, model.width: 2}, evaluate: {data.train: balanced-10}}
  - {id: byol_101x2_20, set: {model.encoder: resnet101, model.width: 2}, evaluate: {data.train: balanced-20}}
  - {id: byol_101x2_50, set: {model.encoder: resnet101, model.width: 2}, evaluate: {data.train: balanced-50}}
  - {id: byol_101x2_100, set: {model.encoder: resnet101, model.width: 2}}
  - {id: byol_50x3_2, set: {model.width: 3}, evaluate: {data.train: balanced-2}}
  - {id: byol_50x3_5, set: {model.width: 3}, evaluate: {data.train: balanced-5}}
  - {id: byol_50x3_10, set: {model.width: 3}, evaluate: {data.train: balanced-10}}
  - {id: byol_50x3_20, set: {model.width: 3}, evaluate: {data.train: balanced-20}}
  - {id: byol_50x3_50, set: {model.width: 3}, evaluate: {data.train: balanced-50}}
  - {id: byol_50x3_100, set: {model.width: 3}}
  - {id: byol_152x2_2, set: {model.encoder: resnet152, model.width: 2}, evaluate: {data.train: balanced-2}}
  - {id: byol_152x2_5, set: {model.encoder: resnet152, model.width: 2}, evaluate: {data.train: balanced-5}}
  - {id: byol_152x2_10, set: {model.encoder: resnet152, model.width: 2}, evaluate: {data.train: balanced-10}}
  - {id: byol_152x2_20, set: {model.encoder: resnet152, model.width: 2}, evaluate: {data.train: balanced-20}}
  - {id: byol_152x2_50, set: {model.encoder: resnet152, model.width: 2}, evaluate: {data.train: balanced-50}}
  - {id: byol_152x2_100, set: {model.encoder: resnet152, model.width: 2}}
  - {id: byol_200x2_2, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: balanced-2}}
  - {id: byol_200x2_5, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: balanced-5}}
  - {id: byol_200x2_10, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: balanced-10}}
  - {id: byol_200x2_20, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: balanced-20}}
  - {id: byol_200x2_50, set: {model.encoder: resnet200, model.width: 2}, evaluate: {data.train: balanced-50}}
  - {id: byol_200x2_100, set: {model.encoder: resnet200, model.width: 2}}
  - {id: byol_50x4_2, set: {model.width: 4}, evaluate: {data.train: balanced-2}}
  - {id: byol_50x4_5, set: {model.width: 4}, evaluate: {data.train: balanced-5}}
  - {id: byol_50x4_10, set: {model.width: 4}, evaluate: {data.train: balanced-10}}
  - {id: byol_50x4_20, set: {model.width: 4}, evaluate: {data.train: balanced-20}}
  - {id: byol_50x4_50, set: {model.width: 4}, evaluate: {data.train: balanced-50}}
  - {id: byol_50x4_100, set: {model.width: 4}}
  - {id: byol_101x3_2, set: {model.encoder: resnet101, model.width: 3}, evaluate: {data.train: balanced-2}}
  - {id: byol_101x3_5, set: {model.encoder: resnet101, model.width: 3}, evaluate: {data.train: balanced-5}}
  - {id: byol_101x3_10, set: {model.encoder: resnet101, model.width: 3}, evaluate: {data.train: balanced-10}}
  - {id: byol_101x3_20, set: {model.encoder: resnet101, model.width: 3}, evaluate: {data.train: balanced-20}}
  - {id: byol_101x3_50, set: {model.encoder: resnet101, model.width: 3}, evaluate: {data.train: balanced-50}}
  - {id: byol_101x3_100, set: {model.encoder: resnet101, model.width: 3}}
  - {id: byol_152x3_2, set: {model.encoder: resnet152, model.width: 3}, evaluate: {data.train: balanced-2}}
  - {id: byol_152x3_5, set: {model.encoder: resnet152, model.width: 3}, evaluate: {data.train: balanced-5}}
  - {id: byol_152x3_10, set: {model.encoder: resnet152, model.width: 3}, evaluate: {data.train: balanced-10}}
  - {id: byol_152x3_20, set: {model.encoder: resnet152, model.width: 3}, evaluate: {data.train: balanced-20}}
  - {id: byol_152x3_50, set: {model.encoder: resnet152, model.width: 3}, evaluate: {data.train: balanced-50}}
  - {id: byol_152x3_100, set: {model.encoder: resnet152, model.width: 3}}
