# The layout of Table 6 and the paper's numbers, by cell and metric.
table: "6"
caption: Parameters of the image augmentations
metrics: [views.t, views.t_prime]
columns: {parameter: Parameter}
bold: {best: false}
rows:
  - {cell: crop, parameter: Random crop probability}
  - {cell: flip_prob, parameter: Flip probability}
  - {cell: color_jitter_prob, parameter: Color jittering probability}
  - {cell: brightness, parameter: Brightness adjustment max intensity}
  - {cell: contrast, parameter: Contrast adjustment max intensity}
  - {cell: saturation, parameter: Saturation adjustment max intensity}
  - {cell: hue, parameter: Hue adjustment max intensity}
  - {cell: grayscale_prob, parameter: Color dropping probability}
  - {cell: blur_prob, parameter: Gaussian blurring probability}
  - {cell: solarize_prob, parameter: Solarization probability}
paper:
  crop: {views.t: {mean: 1.0}, views.t_prime: {mean: 1.0}}
  flip_prob: {views.t: {mean: 0.5}, views.t_prime: {mean: 0.5}}
  color_jitter_prob: {views.t: {mean: 0.8}, views.t_prime: {mean: 0.8}}
  brightness: {views.t: {mean: 0.4}, views.t_prime: {mean: 0.4}}
  contrast: {views.t: {mean: 0.4}, views.t_prime: {mean: 0.4}}
  saturation: {views.t: {mean: 0.2}, views.t_prime: {mean: 0.2}}
  hue: {views.t: {mean: 0.1}, views.t_prime: {mean: 0.1}}
  grayscale_prob: {views.t: {mean: 0.2}, views.t_prime: {mean: 0.2}}
  blur_prob: {views.t: {mean: 1.0}, views.t_prime: {mean: 0.1}}
  solarize_prob: {views.t: {mean: 0.0}, views.t_prime: {mean: 0.2}}
source: Grill et al. 2020 (arXiv 2006.07733v3), Appendix B, Table 6
