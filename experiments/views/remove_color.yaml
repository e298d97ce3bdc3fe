# Table 17: no colour jitter and no grayscale.
extends: byol
first: {jitter: 0.0, grayscale: 0.0}
second: {jitter: 0.0, grayscale: 0.0}
