# Table 17: no blur in either view.
extends: byol
first: {blur: 0.0}
second: {blur: 0.0}
