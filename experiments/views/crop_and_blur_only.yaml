# Table 17: only random crops and blur.
extends: byol
first: {flip_prob: 0.0, color_jitter_prob: 0.0, grayscale_prob: 0.0, solarize_prob: 0.0, operations: 0}
second: {flip_prob: 0.0, color_jitter_prob: 0.0, grayscale_prob: 0.0, solarize_prob: 0.0, operations: 0}
