# Table 9: linear evaluation of BYOL, and supervised training, for twelve ResNets (drawn in Figure 6). Supervised
# networks are measured by their own classifier and need no other evaluation. The paper uses RandAugment for "all large
# ResNets", which is taken to mean all but the smallest.
table: "9"
question: How close is BYOL to supervised training at each size?
recipe: byol_r50_1000ep
seeds: [0]
evaluate: linear_imagenet
cells:
  - {id: byol_50x1, set: {}}
  - {id: byol_101x1, set: {model.encoder: resnet101}}
  - {id: byol_152x1, set: {model.encoder: resnet152}}
  - {id: byol_200x1, set: {model.encoder: resnet200}}
  - {id: byol_50x2, set: {model.width: 2}}
  - {id: byol_101x2, set: {model.encoder: resnet101, model.width: 2}}
  - {id: byol_50x3, set: {model.width: 3}}
  - {id: byol_152x2, set: {model.encoder: resnet152, model.width: 2}}
  - {id: byol_200x2, set: {model.encoder: resnet200, model.width: 2}}
  - {id: byol_50x4, set: {model.width: 4}}
  - {id: byol_101x3, set: {model.encoder: resnet101, model.width: 3}}
  - {id: byol_152x3, set: {model.encoder: resnet152, model.width: 3}}
  - {id: supervised_50x1, recipe: supervised_r50, evaluation: none, set: {}}
  - {id: supervised_101x1, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet101}}
  - {id: supervised_152x1, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet152}}
  - {id: supervised_200x1, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet200}}
  - {id: supervised_50x2, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.width: 2}}
  - {id: supervised_101x2, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet101, model.width: 2}}
  - {id: supervised_50x3, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.width: 3}}
  - {id: supervised_152x2, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet152, model.width: 2}}
  - {id: supervised_200x2, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet200, model.width: 2}}
  - {id: supervised_50x4, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.width: 4}}
  - {id: supervised_101x3, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet101, model.width: 3}}
  - {id: supervised_152x3, recipe: supervised_r50, evaluation: none,
     set: {data.views: randaugment, model.encoder: resnet152, model.width: 3}}
