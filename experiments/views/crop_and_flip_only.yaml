# Table 17: only random crops and flips.
extends: byol
first: {color_jitter_prob: 0.0, grayscale_prob: 0.0, blur_prob: 0.0, solarize_prob: 0.0, operations: 0}
second: {color_jitter_prob: 0.0, grayscale_prob: 0.0, blur_prob: 0.0, solarize_prob: 0.0, operations: 0}
