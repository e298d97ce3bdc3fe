# Table 17: neither blur nor solarization in the second view.
extends: byol
second: {blur: 0.0, solarize: 0.0}
