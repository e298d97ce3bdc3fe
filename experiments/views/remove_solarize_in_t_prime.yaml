# Table 17: no solarization in the second view.
extends: byol
second: {solarize: 0.0}
