# Table 17: the same distribution for both views, with blur probability 0.5 and solarization probability 0.2.
extends: byol
first: {blur_prob: 0.5, solarize_prob: 0.2}
second: {blur_prob: 0.5, solarize_prob: 0.2}
