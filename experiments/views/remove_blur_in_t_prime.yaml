# Table 17: no blur in the second view.
extends: byol
second: {blur: 0.0}
