# The crops of LeJEPA (Balestriero and LeCun 2025): those of DINO, with six small ones and other areas.
extends: dino
first: {crop_area: [0.3, 1.0]}
second: {crop_area: [0.3, 1.0]}
further:
  local: {count: 6, crop_area: [0.05, 0.3]}
