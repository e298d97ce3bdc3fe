# Table 17: only random crops, colour jitter and grayscale.
extends: byol
first: {flip_prob: 0.0, blur_prob: 0.0, solarize_prob: 0.0, operations: 0}
second: {flip_prob: 0.0, blur_prob: 0.0, solarize_prob: 0.0, operations: 0}
