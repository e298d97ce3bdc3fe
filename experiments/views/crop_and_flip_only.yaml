# Table 17: only random crops and flips.
extends: byol
first: {jitter: 0.0, grayscale: 0.0, blur: 0.0}
second: {jitter: 0.0, grayscale: 0.0, blur: 0.0, solarize: 0.0}
