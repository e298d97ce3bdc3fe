# Table 17: only random crops, colour jitter and grayscale.
extends: byol
first: {flip: 0.0, blur: 0.0}
second: {flip: 0.0, blur: 0.0, solarize: 0.0}
