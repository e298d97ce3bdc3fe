# Table 17: only random crops and blur.
extends: byol
first: {flip: 0.0, jitter: 0.0, grayscale: 0.0}
second: {flip: 0.0, jitter: 0.0, grayscale: 0.0, solarize: 0.0}
