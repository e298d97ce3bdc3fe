# The points that the papers leave open, or in which they differ from DeepMind's released code, and our choice for each.
# The texts are Markdown. `python -m tools.deviation_docs` copies them to docs/deviations.md; `make paper` prints them.
# With `of`, it prints a point only if it has runs of such a table, recipe, evaluation or dataset.
topics:
  Pretraining:
    - what: initial target network
      paper: the same parameters as the online network (pseudo-code)
      released: initialised separately
      ours: >-
        a copy of the online network; at the profile `imagenet-short` initialised separately (`model.target_start`)
    - what: running statistics of batch norm
      paper: decay 0.9
      released: updated with each of the two views, so twice in each training step
      ours: >-
        updated once per update, with the mean over both views and over all groups of images that share statistics
    - what: initial running averages of batch norm
      paper: not stated
      released: zero-debiased
      ours: a mean of 0 and a variance of 1
    - what: images that share batch statistics and negatives
      paper: all 4096
      released: all 4096
      ours: all 4096; at the profile `imagenet-node` 512, which fit on one GPU
    - what: gamma of the last batch norm in a residual block, at the start of training
      paper: 1 in the paper's runs (README of the release)
      released: "0"
      ours: 1; at the profile `imagenet-short` 0 (`model.residual_scale`)
    - what: precision of stored crops
      paper: not stated
      released: float from decoding to the network
      ours: uint8 after the crop, with a rounding error of at most 1 of 255 levels
    - what: arithmetic on a GPU
      paper: not stated
      released: float32 on TPUs, whose matrix units round factors to bfloat16
      ours: >-
        `precision: bfloat16`: networks compute in bfloat16, while parameters, optimizer, target, batch statistics,
        losses and linear classifiers use float32. Segmentation, detection and depth use `tf32`; the RAFT paper's
        tables, whose alignments are as small as 1e-10, the features for transfer, and the profiles `laptop` and
        `cpu-evening` use float32 throughout
    - what: padding of strided convolutions
      paper: not stated
      released: >-
        TensorFlow's `SAME`, which pads one row more at the bottom than at the top, and one column more on the right
        than on the left
      ours: symmetric, as in torchvision's ResNets; encoders imported from the release keep their padding
    - what: first shortcut of ResNet-18 and 34 (`cifar10`, RAFT's tables)
      of: [raft_*, cifar10, imagenette]
      paper: not stated
      released: a projection
      ours: the identity, as in torchvision, because the shape does not change there
    - what: number of updates
      paper: given as epochs
      released: epochs × images / batch, rounded down, over a continuous stream of images
      ours: as in the released code
    - what: online classifier
      paper: not mentioned
      released: trained during pretraining, behind a stop-gradient
      ours: optional, as in the release; reported, but never used for selection
  SimCLR and the supervised baseline:
    - what: batch norm after the projection head of the original SimCLR
      of: [simclr_*]
      paper: not stated
      released: "absent (SimCLR's code: batch norm with a scale but no offset)"
      ours: as in SimCLR's code; hidden layers as in BYOL
    - what: loss of the original SimCLR
      of: [simclr_*]
      paper: not stated; one of the paper's three changes to SimCLR multiplies the loss by 2 × temperature
      released: "absent (SimCLR's code: the sum over both directions)"
      ours: the sum over both directions, without the factor of 2 × temperature
    - what: SimCLR at 1000 epochs (the rows SimCLR (repro), except in the ablations)
      of: [simclr_r50_1000ep*]
      paper: learning rate and weight decay not stated
      released: "absent (the SimCLR paper: 0.3 and 0.000001)"
      ours: "those of BYOL at 1000 epochs: a base learning rate of 0.2 and a weight decay of 0.0000015"
    - what: supervised baseline
      of: [supervised_*]
      paper: >-
        up to 200 epochs, RandAugment for "all large ResNets"; not stated: the batch size, the learning rate, and which
        parameters have weight decay
      released: absent
      ours: >-
        200 epochs with crops and flips. All networks except ResNet-50 (1×) also use RandAugment. An update has 1024
        images, and the learning rate is 0.1 × batch / 256. Biases and norm parameters have no weight decay. The result
        is the test accuracy after the last update
    - what: RandAugment (Table 9)
      of: ["9"]
      paper: operations and magnitude not stated
      released: "absent (Google's code of RandAugment: 16 operations, with the magnitude divided by 10)"
      ours: >-
        two of the 16 operations of Google's code, at its magnitude 9, which is 27 on [our scale of
        30](evaluation.md#training-on-labels-table-9)
  Ablations:
    - what: Table 20 without normalization
      of: ["20"]
      paper: squared l2 distance, a sum over the 256 dimensions
      released: absent
      ours: the sum, as in the paper, although it [may diverge](#table-20-without-normalization)
    - what: variance in Table 20's layer and batch norm
      of: ["20"]
      paper: no epsilon
      released: absent
      ours: epsilon 1e-5
    - what: optimal predictor
      of: [byol_*_optimal_predictor]
      paper: computed on the batch
      released: absent
      ours: >-
        computed for each direction of the loss and each group of images that share batch statistics, from singular
        values in float64
    - what: training without any batch statistics
      of: [extras]
      paper: "described in a later paper (arXiv 2010.10241): group norm, weight standardisation"
      released: absent
      ours: group norm of 16 groups (at least 4 features each) in encoder and heads; convolutions and linear layers standardised with an epsilon of 1e-4
    - what: scale of the initial weights (table `extras`)
      of: [extras]
      paper: not stated
      released: absent
      ours: every initial weight times 0.1 or 10
    - what: tau_base = 0 with the cosine schedule
      of: [5a, "19", "21", "22"]
      paper: Table 5a's tau = 0 copies the online network in every update of the run
      released: absent
      ours: "not allowed, because the schedule would raise tau above 0; Table 5a's run uses `target: stop_gradient`"
  Evaluation on ImageNet:
    - what: "linear evaluation: learning rate"
      of: [linear_*]
      paper: five values; scaling and schedule not stated
      released: one value, times batch / 256, cosine to 0, no warm-up
      ours: >-
        five values, times batch / 256, cosine to 0, no warm-up; at the profile `imagenet-short`, the evaluation on
        ImageNet has the release's learning rate and batch size
    - what: "linear evaluation: test crop"
      of: [linear_*]
      paper: shorter side resized to 256, centre 224
      released: centre 224/256 of the shorter side, then one resize
      ours: >-
        as in the released code, not as in the paper: both crops show the same part of the image, but the released code
        resamples it only once
    - what: linear evaluation with pretraining's augmentations (Table 7)
      of: ["7"]
      paper: not stated whether those of the first view (T) or of the second view (T')
      released: absent
      ours: T, the augmentation of the first view
    - what: "linear evaluation: clipped logits (Table 7)"
      of: ["7"]
      paper: in the loss; not stated for the test
      released: absent
      ours: only in the loss, because tanh keeps the order of the logits
    - what: "fine-tuning (Tables 2 and 8, Figures 4 and 5): learning rate"
      of: [finetune_*]
      paper: five values with 30 or 50 epochs; scaling and schedule not stated
      released: >-
        the linear evaluation with `freeze_backbone=False`: one value, times batch / 256, cosine to 0, no warm-up. It
        has no settings of its own, and no subsets of the labels
      ours: five values, times batch / 256, cosine to 0, no warm-up
    - what: "fine-tuning: batch statistics"
      of: [finetune_*]
      paper: not stated
      released: those of each device's own images in training, running averages in the test
      ours: >-
        unlike the released code, statistics of all 1024 images of an update, so that the result does not depend on the
        number of GPUs; running averages in the test
    - what: "fine-tuning: validation images that are in SimCLR's lists of training images"
      of: [finetune_*]
      paper: not stated
      released: absent
      ours: used for training, as in SimCLR's lists, but not for model selection
    - what: "fine-tuning: the supervised rows of Table 2a"
      of: [finetune_*]
      paper: the numbers of Zhai et al. 2019
      released: absent
      ours: >-
        trained from random weights like the other rows, but for 1000 epochs (1 %) or 200 epochs (10 %), and with a
        weight decay of 1e-3 or 1e-2
  Transfer:
    - what: "transfer by linear evaluation: which pixels of an image are used"
      of: [transfer_*]
      paper: shorter side resized to 224, bicubic
      released: absent
      ours: the central 224 × 224 of the resized image
    - what: "transfer by linear evaluation: scale of the loss"
      of: [transfer_*]
      paper: L2 penalty, 45 strengths; whether losses are summed or averaged is not stated
      released: absent
      ours: the sum over the images, plus λ / 2 times the squared weights; the bias is not regularised
    - what: "transfer by fine-tuning: grid and schedule"
      of: [transfer_*]
      paper: >-
        7 learning rates and 8 weight decays (one of them is 0); neither their combination nor the schedule is stated
      released: absent
      ours: all 56 pairs of learning rate and weight decay, cosine to 0 without warm-up
    - what: "transfer by fine-tuning: crops"
      of: [transfer_*]
      paper: random crops to 224 and flips; sizes not stated
      released: absent
      ours: 8 to 100 % of the area, as in pretraining
    - what: the curve Supervised of Figure 4
      of: [fractions]
      paper: trained from scratch; no protocol is stated
      released: absent
      ours: as in Table 2a at 1 and 10 % (1000 and 200 epochs, with weight decay); on all labels, the 200 epochs and the
        weight decay of 1e-4 of the paper's supervised baselines, without their warm-up and label smoothing
    - what: "transfer: the row Random init (Table 3)"
      of: [transfer_*]
      paper: the numbers of the SimCLR paper; no protocol is stated
      released: absent
      ours: >-
        the protocol of the SimCLR paper's Appendix B.8.1: 40,000 updates, and larger learning rates and weight decays
        than in fine-tuning
    - what: "VOC 2007: objects marked as difficult"
      of: [voc2007*]
      paper: not stated
      released: absent
      ours: ignored in losses and scores
  Segmentation, detection and depth:
    - what: "segmentation: what is tested"
      of: [segmentation_*]
      paper: the network trained with the selected learning rate
      released: absent
      ours: >-
        a network trained again with the selected learning rate on training and validation images, as in all transfer
        evaluations
    - what: "segmentation: five seeds"
      of: [segmentation_*]
      paper: not stated whether these are seeds of the pretraining or of the evaluation
      released: absent
      ours: five seeds of the evaluation, with the same pretraining; each seed selects its own learning rate
    - what: "segmentation: pixels outside the central 513 × 513"
      of: [segmentation_*]
      paper: not stated
      released: absent
      ours: not scored
    - what: "segmentation: random scaling"
      of: [segmentation_*]
      paper: a factor between 0.5 and 2
      released: absent
      ours: >-
        a uniform factor; where a crop extends beyond the image, it has the mean colour and no class
    - what: "detection: encoder"
      of: [detection_*]
      paper: fine-tuned (Section 4, author response), frozen (Appendix D.5)
      released: absent
      ours: fine-tuned; table `detection` has both. Even in a frozen encoder, conv5 is trained, because it is the box head
    - what: "detection: asynchronous SGD, 9 workers, 1.5M steps"
      of: [detection_*]
      paper: images per step not stated
      released: absent
      ours: 1.5M updates of one image, one after the other, so no gradient is stale
    - what: "detection: anchors, test size, momentum, weight decay"
      of: [detection_*]
      paper: not stated
      released: absent
      ours: anchors of 32 to 512 pixels, a longest edge of 1024 pixels, Nesterov momentum of 0.9, weight decay of 1e-4
    - what: "detection: batch norm"
      of: [detection_*]
      paper: not stated
      released: absent
      ours: running statistics of pretraining; scales and offsets are trained
    - what: "detection: proposals"
      of: [detection_*]
      paper: not stated
      released: absent
      ours: >-
        12,000 before non-maximum suppression and 2,000 after it in training, 6,000 and 1,000 in the test; otherwise
        torchvision's defaults
    - what: "detection: objects marked as difficult"
      of: [detection_*]
      paper: not stated
      released: absent
      ours: >-
        used in training and ignored in the test, as in Detectron2
    - what: "detection: warm-up and gradient clipping"
      of: [detection_*]
      paper: not mentioned
      released: absent
      ours: >-
        none in `detection_voc` at the paper's scale; the small profiles use both
    - what: "detection: `detection_voc_practical`"
      of: [detection_*]
      paper: not in the paper
      released: absent
      ours: >-
        MoCo's schedule, but PIRL's learning rate of 0.003 and warm-up of 1000 updates, because [our detector lacks
        MoCo's batch norms](evaluation.md#the-practical-schedule)
    - what: "depth: optimizer, schedule"
      of: [depth_*]
      paper: >-
        "the same protocol as in [83]" (Laina et al. 2016), which lowers the learning rate whenever the loss stops
        falling; only a number of steps and a single learning rate are given
      released: absent
      ours: >-
        SGD with Nesterov momentum of 0.9. The learning rate rises to the paper's value over the first 5 % of the
        updates, and then falls to 0 as a cosine. This follows neither paper; at a constant rate, the score [depends on
        when the training ends](evaluation.md#depth)
    - what: "depth: network"
      of: [depth_*]
      paper: up-projections with 512 to 64 filters, for an encoder with 2048 features
      released: absent
      ours: >-
        a 1×1 convolution before them, as in Laina et al.; for other encoders, filters in proportion to their features
    - what: "depth: resolution of loss and errors"
      of: [depth_*]
      paper: not stated
      released: absent
      ours: >-
        the prediction is enlarged bilinearly to the 304 × 228 crop, also in the test; errors are averaged over the
        measured pixels of all frames
    - what: "parameters with weight decay, also in fine-tuning"
      of: [finetune_*, transfer_*, segmentation_*, detection_*, depth_*]
      paper: not stated
      released: absent
      ours: >-
        weights, but neither biases nor the scales and offsets of batch norm, as in pretraining
  Datasets:
    - what: ImageNet's validation split
      of: [imagenet, imagenet-*]
      paper: "10009"
      released: "10000"
      ours: >-
        10009: the last in ascending md5 of `train` + file name, which is the order of TFDS (inferred from its source
        code, not checked against its files)
    - what: other validation images
      paper: >-
        selected by the authors; Table 10 prints their number; 10 images per class for SUN397, 20 for Pets, 5 for
        Caltech-101
      released: only ImageNet
      ours: >-
        as many images as in Table 10, selected by the sha256 of the owner's file names: balanced if the size is a
        multiple of the number of classes (Food-101, CIFAR-10), otherwise random (CIFAR-100, Cars, Birdsnap, VOC 2012)
    - what: Birdsnap's validation images
      of: [birdsnap*]
      paper: >-
        according to the text as many per class as in the test split (2443 in total), but according to Table 10 4981 in
        total
      released: absent
      ours: 4981 images, chosen at random
    - what: Caltech-101's classes
      of: [caltech101*]
      paper: 101 classes, but the numbers of images fit only 102 classes
      released: absent
      ours: >-
        102, including the background; 25 training and 5 validation images per class, the rest for the test; one split
    - what: Places365's validation images
      of: [places365*]
      paper: none in Table 10
      released: absent
      ours: 50 training images of each class, about 1 %
    - what: NYU depth's training frames
      of: [depth_*]
      paper: not stated
      released: absent
      ours: the 47584 frames of the commonly distributed HDF5 files, of which 1000 are held out
    - what: images that are not RGB or grey JPEGs
      paper: not stated
      released: decoded directly
      ours: converted once to JPEG of quality 95 without chroma subsampling
  The RAFT paper:
    - what: "RAFT: predictor's batch norm"
      of: [raft*]
      paper: two descriptions contradict each other
      released: absent
      ours: with batch norm, as in Section 3 of the RAFT paper
    - what: "RAFT: weight decay, learning rate schedule"
      of: [raft*]
      paper: not stated
      released: absent
      ours: no weight decay, and a constant learning rate
    - what: "RAFT: linear evaluation"
      of: [raft*]
      paper: 100 epochs at a learning rate of 5e-4; other settings are not stated
      released: absent
      ours: Adam, batch 512, crop and flip, on all training labels
    - what: "RAFT: alignment in tables"
      of: [raft*]
      paper: squared distance
      released: absent
      ours: >-
        the squared distance divided by the number of dimensions, because the worst alignment in the paper's tables is
        0.0156 = 2 / 128
    - what: "RAFT: tangential variants"
      of: [raft*]
      paper: a loss of their own
      released: absent
      ours: >-
        a projection of the gradient. After l2 normalisation the gradient is already tangential, so these cells have the
        same updates as those without the projection
