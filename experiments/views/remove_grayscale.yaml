# Table 17: no grayscale; colour jitter remains.
extends: byol
first: {grayscale: 0.0}
second: {grayscale: 0.0}
