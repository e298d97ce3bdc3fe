# Table 17: no flips.
extends: byol
first: {flip: 0.0}
second: {flip: 0.0}
