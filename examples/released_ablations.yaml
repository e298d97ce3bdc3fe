# DeepMind's twelve ablation checkpoints, compared with BYOL's numbers in Tables 16 and 17: a check of the linear probe that
# needs no pretraining. Download them (CC BY-NC 4.0: not for commercial use) from
#   https://storage.googleapis.com/deepmind-byol/checkpoints/ablations/NAME
# with each name below, and run
#   harness run examples/released_ablations.yaml --profile imagenet
# The files are read from the working directory, and matched to the paper's numbers by file name.
name: released-ablations
caption: DeepMind's checkpoints of Tables 16 and 17
encoders:
  - res50x1_baseline.pkl
  - res50x1_batchsize_2048.pkl
  - res50x1_batchsize_1024.pkl
  - res50x1_batchsize_512.pkl
  - res50x1_batchsize_256.pkl
  - res50x1_batchsize_128.pkl
  - res50x1_batchsize_64.pkl
  - res50x1_no_grayscale.pkl
  - res50x1_no_color.pkl
  - res50x1_crop_and_blur_only.pkl
  - res50x1_crop_only.pkl
  - res50x1_crop_and_color_only.pkl
notes:
  - Each checkpoint is one of the three seeds whose mean the paper prints.
