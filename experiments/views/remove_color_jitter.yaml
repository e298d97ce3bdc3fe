# Table 17: no colour jitter; grayscale remains.
extends: byol
first: {jitter: 0.0}
second: {jitter: 0.0}
