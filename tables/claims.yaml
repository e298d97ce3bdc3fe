# Statements of the papers about their tables, in our words. Each claim has a condition that its cells must fulfil.
#
# A cell is written as table:cell, such as 5b:byol, and the difference of two cells as "a - b". The condition of a claim
# is one of above, below, within, falling and marked.
# The text says exactly what the condition tests. A statement that only repeats numbers of a table is no claim, because
# the verdicts compare those.
# `known_failure` says how the paper's own numbers contradict its text. docs/verdicts.md explains how claims are judged.
claims:
  # --- Section 4: linear evaluation on ImageNet (Tables 1, 7, 8, 9)
  - id: best_r50
    text: With a ResNet-50, BYOL is more accurate than every earlier self-supervised method.
    source: Section 4
    each: [local_agg, pirl, cpc_v2, cmc, simclr, moco_v2, infomin]
    above: {cells: ["1a:byol"], than: "1a:{each}"}
  - id: best_r50_top5
    text: With a ResNet-50, BYOL's top-5 accuracy is higher than that of the best earlier method.
    source: Section 4
    metric: linear_imagenet.top5
    above: {cells: ["1a:byol"], than: "1a:infomin"}
  - id: below_supervised_baselines
    text: The published supervised ResNet-50, with or without MaxUp, is more accurate than BYOL's.
    source: Section 4
    metric: "*.top1"
    above: {cells: ["8:maxup", "9:supervised_simclr_50x1"], than: "1a:byol"}
  - id: best_at_twice_the_width
    text: With a ResNet-50 (2×), BYOL is more accurate than the earlier methods with the same encoder.
    source: Section 4, Table 1(b)
    each: [simclr_50x2, cmc_50x2]
    above: {cells: ["1b:byol_50x2"], than: "1b:{each}"}
  - id: best_at_four_times_the_width
    text: With a ResNet-50 (4×), BYOL is more accurate than the earlier methods with the same encoder.
    source: Section 4, Table 1(b)
    each: [simclr_50x4, moco_50x4]
    above: {cells: ["1b:byol_50x4"], than: "1b:{each}"}
  - id: r200x2_best
    text: BYOL's ResNet-200 (2×) is the most accurate encoder in Table 1(b).
    source: Section 4
    each: [simclr_50x2, cmc_50x2, byol_50x2, cpc_v2_161, moco_50x4, simclr_50x4, byol_50x4]
    above: {cells: ["1b:byol_200x2"], than: "1b:{each}"}
  - id: r50x4_near_supervised
    text: BYOL's ResNet-50 (4×) is within half a point of the supervised one of the SimCLR paper.
    source: Section 4
    metric: "*.top1"
    within: {cells: ["1b:byol_50x4"], of: "9:supervised_simclr_50x4", points: 0.5}
  - id: modified_protocol_helps
    text: Linear evaluation of each encoder improves with pretraining's augmentations and regularised logits.
    source: Appendix C.1, Table 7
    each: [r50x1, r50x4, r200x2]
    above: {cells: ["7:{each}_aug_reg"], than: "7:{each}_plain"}
  - id: initialisation_beats_scratch
    text: With all labels, training from BYOL's weights is more accurate than training from random weights.
    source: Appendix C.1, Table 8
    metric: "*.top1"
    above: {cells: ["8:byol"], than: "8:supervised"}
  - id: simclr_initialisation_does_not
    text: With all labels, training from SimCLR's weights gains less than half a point over random weights.
    source: Appendix C.1, Table 8 (the limit is ours)
    metric: "*.top1"
    below: {cells: ["8:simclr_repro"], than: "8:supervised", by: -0.5}
  - id: matches_autoaugment
    text: With all labels, BYOL's fine-tuned encoder is within half a point of supervised training with AutoAugment.
    source: Appendix C.1, Table 8
    metric: "*.top1"
    within: {cells: ["8:byol"], of: "8:autoaugment", points: 0.5}
  - id: below_maxup
    text: With all labels, fine-tuning BYOL's encoder is less accurate than supervised training with MaxUp.
    source: Appendix C.1, Table 8
    metric: "*.top1"
    below: {cells: ["8:byol"], than: "8:maxup"}
  - id: gap_to_supervised_closed
    text: BYOL's ResNet-50 (2×) and (4×) are within 0.4 points of the supervised encoders of the SimCLR paper.
    source: Appendix C.2, Table 9
    metric: "*.top1"
    each: [50x2, 50x4]
    within: {cells: ["9:byol_{each}"], of: "9:supervised_simclr_{each}", points: 0.4}
  - id: supervised_stays_ahead
    text: For every encoder size, the authors' supervised baseline is more accurate than linear evaluation of BYOL.
    source: Appendix C.2, Table 9 and Figure 6
    metric: "*.top1"
    each: [50x1, 101x1, 152x1, 200x1, 50x2, 101x2, 50x3, 152x2, 200x2, 50x4, 101x3, 152x3]
    above: {cells: ["9:supervised_{each}"], than: "9:byol_{each}"}
  - id: deeper_is_better
    text: Among ResNets of width 1, each deeper one is more accurate with BYOL.
    source: Section 4 and Appendix C.2, Table 9
    falling: {cells: ["9:byol_200x1", "9:byol_152x1", "9:byol_101x1", "9:byol_50x1"]}
  - id: wider_is_better
    text: Among ResNets with 50 layers, each wider one is more accurate with BYOL.
    source: Section 4 and Appendix C.2, Table 9
    falling: {cells: ["9:byol_50x4", "9:byol_50x3", "9:byol_50x2", "9:byol_50x1"]}

  # --- Section 4: a fraction of the labels (Table 2)
  - id: semi_beats_simclr
    text: With 1 % and 10 % of the labels, BYOL is more accurate than SimCLR.
    source: Section 4, Table 2(a)
    metric: semi.top1
    each: [1pct, 10pct]
    above: {cells: ["2a:byol_{each}"], than: "2a:simclr_{each}"}
  - id: semi_beats_scratch
    text: With few labels, fine-tuning BYOL's encoder is more accurate than supervised training from scratch.
    source: Section 4, Table 2(a) and Appendix C.1
    metric: semi.top1
    each: [1pct, 10pct]
    above: {cells: ["2a:byol_{each}"], than: "2a:supervised_{each}"}
  - id: semi_top5_best_1pct
    text: With 1 % of the labels, BYOL has the highest top-5 accuracy of all methods.
    source: Section 4, Table 2(a)
    metric: semi.top5
    each: [supervised, instdisc, pirl, simclr]
    above: {cells: ["2a:byol_1pct"], than: "2a:{each}_1pct"}
  - id: semi_top5_best_10pct
    text: With 10 % of the labels, BYOL has the highest top-5 accuracy of all methods.
    source: Section 4, Table 2(a)
    metric: semi.top5
    each: [supervised, instdisc, pirl, simclr]
    above: {cells: ["2a:byol_10pct"], than: "2a:{each}_10pct"}
  - id: semi_larger_encoders_top1
    text: With wider encoders, BYOL's top-1 accuracy is higher than SimCLR's.
    source: Section 4, Table 2(b)
    metric: semi.top1
    each: [50x2_1pct, 50x2_10pct, 50x4_1pct, 50x4_10pct]
    above: {cells: ["2b:byol_{each}"], than: "2b:simclr_{each}"}
  - id: semi_larger_encoders_top5
    text: With wider encoders, BYOL's top-5 accuracy is higher than SimCLR's.
    source: Section 4, Table 2(b)
    metric: semi.top5
    each: [50x2_1pct, 50x2_10pct, 50x4_1pct, 50x4_10pct]
    above: {cells: ["2b:byol_{each}"], than: "2b:simclr_{each}"}
    known_failure: with a ResNet-50 (4×) and 10 % of the labels, BYOL has 92.5 and SimCLR 92.6

  # --- Section 4: transfer (Tables 3, 4, 13)
  - id: transfer_linear_beats_supervised
    text: In linear evaluation, BYOL is better than the supervised encoder on at least 7 of 12 datasets.
    source: Section 4, Table 3
    metric: transfer.*
    each: &datasets
      [food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, voc2007, dtd, pets, caltech101, flowers]
    at_least: 7
    above: {cells: ["3:linear_byol_{each}"], than: "3:linear_supervised_{each}"}
  - id: transfer_linear_slightly_worse
    text: Where BYOL is worse than the supervised encoder in linear evaluation, the difference is less than 2.5 points.
    source: Section 4, Table 3 (the paper says "slightly worse"; the limit is ours)
    metric: transfer.*
    each: *datasets
    above: {cells: ["3:linear_byol_{each}"], than: "3:linear_supervised_{each}", by: -2.5}
  - id: transfer_linear_beats_simclr
    text: In linear evaluation, BYOL is better than the published SimCLR on every dataset.
    source: Section 4, Table 3
    metric: transfer.*
    each: *datasets
    above: {cells: ["3:linear_byol_{each}"], than: "3:linear_simclr_{each}"}
  - id: transfer_linear_beats_simclr_repro
    text: In linear evaluation, BYOL is better than the authors' own SimCLR on every dataset.
    source: Section 4, Table 3
    metric: transfer.*
    each: *datasets
    above: {cells: ["3:linear_byol_{each}"], than: "3:linear_simclr_repro_{each}"}
    known_failure: on DTD, BYOL has 75.5 and the authors' SimCLR has 75.7
  - id: transfer_finetune_beats_supervised
    text: With fine-tuning, BYOL is better than the supervised encoder on at least 7 of 12 datasets.
    source: Section 4, Table 3
    metric: transfer.*
    each: *datasets
    at_least: 7
    above: {cells: ["3:finetune_byol_{each}"], than: "3:finetune_supervised_{each}"}
  - id: transfer_finetune_beats_simclr
    text: With fine-tuning, BYOL is better than the published SimCLR on every dataset.
    source: Section 4, Table 3
    metric: transfer.*
    each: *datasets
    above: {cells: ["3:finetune_byol_{each}"], than: "3:finetune_simclr_{each}"}
    known_failure: BYOL and SimCLR are equal on Aircraft (88.1) and Flowers (97.0)
  - id: transfer_finetune_beats_simclr_repro
    text: With fine-tuning, BYOL is better than the authors' own SimCLR on every dataset.
    source: Section 4, Table 3
    metric: transfer.*
    each: *datasets
    above: {cells: ["3:finetune_byol_{each}"], than: "3:finetune_simclr_repro_{each}"}
    known_failure: on SUN397, BYOL has 63.7 and the authors' SimCLR has 63.9
  - id: segmentation_best
    text: In segmentation, BYOL is better than SimCLR, and SimCLR is better than the supervised encoder.
    source: Section 4, Table 4(a)
    metric: segmentation.miou
    falling: {cells: ["4a:byol_segmentation", "4a:simclr_repro_segmentation", "4a:supervised_segmentation"]}
  - id: detection_best
    text: In object detection, BYOL is better than SimCLR, MoCo and the supervised encoder.
    source: Section 4, Table 4(a)
    metric: detection.ap50
    each: [simclr_repro, moco, supervised]
    above: {cells: ["4a:byol_detection"], than: "4a:{each}_detection"}
  - id: depth_share_best
    text: BYOL has more depths correct within a factor of 1.25 than SimCLR and the supervised encoder.
    source: Section 4, Table 4(b)
    metric: depth.pct_1.25
    each: [simclr_repro, supervised]
    above: {cells: ["4b:byol"], than: "4b:{each}"}
  - id: depth_rms_best
    text: In depth estimation, BYOL's root mean squared error is lower than that of SimCLR and the supervised encoder.
    source: Section 4, Table 4(b)
    metric: depth.rms
    each: [simclr_repro, supervised]
    below: {cells: ["4b:byol"], than: "4b:{each}"}
  - id: depth_rel_best
    text: In depth estimation, BYOL's relative error is no higher than that of SimCLR and the supervised encoder.
    source: Section 4, Table 4(b)
    metric: depth.rel
    each: [simclr_repro, supervised]
    below: {cells: ["4b:byol"], than: "4b:{each}", by: -0.0005}
    known_failure: BYOL's relative error is 0.129, and that of the supervised encoder is 0.127
  - id: places_beats_simclr
    text: After pretraining on Places365, BYOL is better than SimCLR on every dataset.
    source: Appendix E, Table 13
    metric: "*"
    each:
      [
        places365, imagenet, food101, cifar10, cifar100, birdsnap, sun397, cars, aircraft, dtd, pets, caltech101,
        flowers,
      ]
    above: {cells: ["13:byol_places365_{each}"], than: "13:simclr_places365_{each}"}
  - id: places_better_on_scenes
    text: For the two datasets of scenes, Places365 and SUN397, pretraining on Places365 is better than on ImageNet.
    source: Appendix E, Table 13
    metric: "*"
    each: [places365, sun397]
    above: {cells: ["13:byol_places365_{each}"], than: "13:byol_imagenet_{each}"}
  - id: places_worse_elsewhere
    text: For all datasets except Places365 and SUN397, pretraining on Places365 is worse than on ImageNet.
    source: Appendix E, Table 13
    metric: "*"
    each: [imagenet, food101, cifar10, cifar100, birdsnap, cars, aircraft, dtd, pets, caltech101, flowers]
    below: {cells: ["13:byol_places365_{each}"], than: "13:byol_imagenet_{each}"}

  # --- Section 5: the target network (Table 5a)
  - id: random_targets_teach
    text: A network that learns to predict a fixed random network is more accurate than that random network.
    source: Section 3
    above: {cells: ["5a:constant"], than: "extras:random_encoder"}
  - id: target_moves_at_a_middle_speed
    text: A target network with decay rate 0.99 is better than one that moves faster, slower or not at all.
    source: Section 5, Table 5(a)
    each: [tau_0.999, tau_0.9, constant, stop_gradient]
    above: {cells: ["5a:tau_0.99"], than: "5a:{each}"}
  - id: constant_target_is_stable
    text: Training with a target network that never changes does not collapse.
    source: Section 5, Table 5(a)
    marked: {cells: ["5a:constant"], mark: collapsed, present: false}
  - id: constant_target_is_poor
    text: A target network that never changes costs more than 20 points.
    source: Section 5, Table 5(a) (the limit is ours)
    below: {cells: ["5a:constant"], than: "5a:tau_0.99", by: 20}
  - id: no_average_collapses
    text: Training collapses if the target network is always equal to the online network.
    source: Section 5, Table 5(a)
    marked: {cells: ["5a:stop_gradient"], mark: collapsed}
  - id: tau_range
    text: Training does not collapse with any decay rate from 0.9 to 0.999.
    source: Section 5, Table 5(a)
    marked: {cells: ["5a:tau_0.9", "5a:tau_0.99", "5a:tau_0.999"], mark: collapsed, present: false}

  # --- Section 5 and Appendix F.4: from BYOL to SimCLR (Tables 5b, 18, 19)
  - id: no_negatives_needs_both
    text: Without negatives, training collapses if the predictor, the target network or both are missing.
    source: Section 5, Table 5(b)
    marked: {cells: ["5b:pred_online_beta0", "5b:nopred_ema_beta0", "5b:nopred_online_beta0"], mark: collapsed}
  - id: byol_does_not_collapse
    text: BYOL itself does not collapse.
    source: Section 3.2
    marked: {cells: ["5b:byol"], mark: collapsed, present: false}
  - id: mean_teacher_collapses
    text: BYOL without its predictor, which is a Mean Teacher without labels, collapses.
    source: Section 5 and author response
    marked: {cells: ["5b:nopred_ema_beta0"], mark: collapsed}
  - id: negatives_hurt
    text: BYOL becomes worse if negatives are added at SimCLR's temperature.
    source: Section 5, Table 5(b)
    above: {cells: ["5b:byol"], than: "5b:pred_ema_beta1"}
  - id: byol_beats_simclr
    text: BYOL is more accurate than SimCLR.
    source: Section 5, Table 5(b)
    above: {cells: ["5b:byol"], than: "5b:simclr"}
  - id: target_helps_simclr
    text: SimCLR improves if only a target network is added.
    source: Section 5, Table 5(b)
    above: {cells: ["5b:nopred_ema_beta1"], than: "5b:simclr"}
  - id: predictor_alone_changes_little
    text: SimCLR changes by at most one point if only a predictor is added.
    source: Section 5, Table 5(b) (the paper says "mildly"; the limit is ours)
    within: {cells: ["5b:pred_online_beta1"], of: "5b:simclr", points: 1}
  - id: no_negatives_beat_byol
    text: Adding negatives to BYOL gains less than 0.25 points, whatever their weight and temperature.
    source: Appendix F.4, Table 18 (we call more than 0.25 points significant; the paper prints only larger spreads)
    each: &temperatures ["0.01", "0.1", "0.3", "1.0", "3.0", "10.0"]
    below:
      cells:
        - "18:beta_0.1_temperature_{each}"
        - "18:beta_0.5_temperature_{each}"
        - "18:beta_1.0_temperature_{each}"
      than: "18:byol"
      by: -0.25
  - id: negatives_can_match
    text: With the right temperature, adding negatives costs BYOL less than 0.25 points.
    source: Section 5 and Appendix F.4, Table 18 (the limit is ours)
    each: *temperatures
    at_least: 1
    above: {cells: ["18:beta_1.0_temperature_{each}"], than: "18:byol", by: -0.25}
  - id: best_temperature
    text: If negatives are added to BYOL, some temperature above 0.3 is better than 0.3.
    source: Appendix F.4, Table 18
    each: ["1.0", "3.0", "10.0"]
    at_least: 1
    above: {cells: ["18:beta_1.0_temperature_{each}"], than: "18:beta_1.0_temperature_0.3"}
    known_failure: the best top-1 accuracy, 72.7, is also reached at 0.3
  - id: low_temperature_hurts
    text: Negatives at full weight make BYOL worse at a temperature of 0.1, and worse still at 0.01.
    source: Appendix F.4, Table 18
    falling:
      cells: ["18:byol", "18:beta_1.0_temperature_0.1", "18:beta_1.0_temperature_0.01"]
  - id: averaging_matters_more
    text: Without a predictor, SimCLR gains more from a moving average as its target than from a stop-gradient.
    source: Appendix F.4, Table 19
    above: {cells: ["19:nopred_ema_beta1 - 19:nopred_sg_beta1"], than: "19:nopred_sg_beta1 - 19:simclr"}
  - id: averaging_matters_more_with_predictor
    text: With a predictor, SimCLR gains more from a moving average as its target than from a stop-gradient.
    source: Appendix F.4, Table 19
    above: {cells: ["19:pred_ema_beta1 - 19:pred_sg_beta1"], than: "19:pred_sg_beta1 - 19:pred_online_beta1"}
    known_failure: the stop-gradient adds 1.2 points (69.0 to 70.2), and the moving average only 0.7 more (70.9)
  - id: stopped_gradient_collapses
    text: Without negatives, training collapses if the target has only a stop-gradient and no moving average.
    source: Appendix F.4, Table 19
    marked: {cells: ["19:pred_sg_beta0", "19:nopred_sg_beta0"], mark: collapsed}
  - id: simclr_changes_help
    text: SimCLR improves if its loss is scaled and it gets BYOL's projector.
    source: Appendix F.5
    above: {cells: ["simclr_steps:section_5"], than: "simclr_steps:original"}

  # --- Section 5 and Appendix F.2: batch size (Table 16)
  - id: byol_stable_in_batch_size
    text: With batches of 256 to 2048 images instead of 4096, BYOL changes by at most one point.
    source: Section 5, Table 16 and Figure 3a (the paper says "stable"; the limit is ours)
    each: ["2048", "1024", "512", "256"]
    within: {cells: ["16:byol_{each}"], of: "16:byol_4096", points: 1}
  - id: byol_drops_at_small_batches
    text: With batches of fewer than 256 images, BYOL becomes worse.
    source: Section 5, Table 16 and Figure 3a
    falling: {cells: ["16:byol_256", "16:byol_128", "16:byol_64"]}
  - id: simclr_needs_large_batches
    text: SimCLR becomes worse with each smaller batch size.
    source: Section 5, Table 16 and Figure 3a
    falling:
      cells:
        [
          "16:simclr_4096", "16:simclr_2048", "16:simclr_1024", "16:simclr_512", "16:simclr_256", "16:simclr_128",
          "16:simclr_64",
        ]
  - id: simclr_loses_more_by_batch_size
    text: With batches of 128 to 1024 images instead of 4096, SimCLR loses more accuracy than BYOL.
    source: Section 5, Table 16 and Figure 3a
    each: ["1024", "512", "256", "128"]
    above: {cells: ["16:simclr_4096 - 16:simclr_{each}"], than: "16:byol_4096 - 16:byol_{each}"}
  - id: simclr_loses_more_at_64
    text: With batches of 64 images instead of 4096, SimCLR loses more accuracy than BYOL.
    source: Appendix F.2, Table 16
    above: {cells: ["16:simclr_4096 - 16:simclr_64"], than: "16:byol_4096 - 16:byol_64"}
    known_failure: BYOL loses 12.8 points, and SimCLR loses 8.7
  - id: byol_ahead_at_every_batch_size
    text: BYOL is more accurate than SimCLR at every batch size.
    source: Section 5, Table 16
    each: ["4096", "2048", "1024", "512", "256", "128", "64"]
    above: {cells: ["16:byol_{each}"], than: "16:simclr_{each}"}

  # --- Section 5 and Appendix F.3: image transformations (Table 17)
  - id: simclr_needs_colour
    text: Without colour distortion, SimCLR loses more accuracy than BYOL.
    source: Section 5, Table 17 and Figure 3b
    above: {cells: ["17:simclr_baseline - 17:simclr_remove_color"], than: "17:byol_baseline - 17:byol_remove_color"}
  - id: crops_suffice_for_byol
    text: With random crops as the only transformation, BYOL loses less accuracy than SimCLR.
    source: Section 5, Table 17 and Figure 3b
    below: {cells: ["17:byol_baseline - 17:byol_crop_only"], than: "17:simclr_baseline - 17:simclr_crop_only"}
  - id: resilient_across_the_board
    text: Each change of the image transformations costs BYOL less accuracy than SimCLR.
    source: Appendix F.3, Table 17
    each:
      [
        remove_flip, remove_blur, remove_color, remove_color_jitter, remove_grayscale, remove_blur_in_t_prime,
        remove_solarize_in_t_prime, remove_blur_and_solarize_in_t_prime, symmetric_blur_and_solarize, crop_only,
        crop_and_flip_only, crop_and_color_only, crop_and_blur_only,
      ]
    above: {cells: ["17:simclr_baseline - 17:simclr_{each}"], than: "17:byol_baseline - 17:byol_{each}"}
    known_failure: >-
      both lose 0.6 without flips and 0.2 without solarization, and if both views have the same distribution, SimCLR
      gains 0.2 and BYOL gains nothing
  - id: symmetric_views_suffice
    text: BYOL changes by less than half a point if both views have the same probabilities of blur and solarization.
    source: Appendix F.3, Table 17
    within: {cells: ["17:byol_symmetric_blur_and_solarize"], of: "17:byol_baseline", points: 0.5}

  # --- Appendix F.1 and F.6: architecture, optimisation, normalisation (Tables 14, 15, 20)
  - id: two_layers_are_best
    text: BYOL is most accurate if projector and predictor have two layers each.
    source: Appendix F.1, Table 14(a)
    each:
      [
        projector_1_predictor_1, projector_1_predictor_2, projector_1_predictor_3, projector_2_predictor_1,
        projector_2_predictor_3, projector_3_predictor_1, projector_3_predictor_2, projector_3_predictor_3,
      ]
    above: {cells: ["14a:projector_2_predictor_2"], than: "14a:{each}"}
  - id: projector_of_one_layer_is_worse
    text: With any predictor, a projector with one layer is worse than one with two.
    source: Appendix F.1, Table 14(a)
    each: [predictor_1, predictor_2, predictor_3]
    above: {cells: ["14a:projector_2_{each}"], than: "14a:projector_1_{each}"}
  - id: projection_size_matters_little
    text: With projections of 64 to 512 dimensions instead of 256, BYOL changes by less than half a point.
    source: Appendix F.1, Table 14(b) (the paper says "not drastically"; the limit of half a point is ours)
    each: ["64", "128", "512"]
    within: {cells: ["14b:dim_{each}"], of: "14b:dim_256", points: 0.5}
  - id: learning_rate_is_robust
    text: With base learning rates from 0.2 to 0.5, BYOL stays within one point of its accuracy at 0.3.
    source: Appendix F.1, Table 15(a) (the paper says "quite robust"; the limit is ours)
    each: ["0.2", "0.4", "0.5"]
    within: {cells: ["15a:lr_{each}"], of: "15a:lr_0.3", points: 1}
  - id: weight_decay_is_robust
    text: With a weight decay of 1e-7 or 5e-7 instead of 1e-6, BYOL changes by less than half a point.
    source: Appendix F.1, Table 15(b) (the paper says "quite robust"; the limit is ours)
    within: {cells: ["15b:wd_1e-07", "15b:wd_5e-07"], of: "15b:wd_1e-06", points: 0.5}
  - id: byol_diverges_without_weight_decay
    text: BYOL diverges without weight decay.
    source: Section 5 and Appendix F.1 (the paper does not define divergence; we require a loss that is not finite)
    marked: {cells: ["extras:byol_no_weight_decay"], mark: diverged}
  - id: simclr_diverges_without_weight_decay
    text: SimCLR diverges without weight decay.
    source: Section 5 and Appendix F.1 (the paper does not define divergence; we require a loss that is not finite)
    marked: {cells: ["extras:simclr_no_weight_decay"], mark: diverged}
  - id: batch_512_suffices
    text: After 1000 epochs, BYOL loses less than a point with updates of 512 images instead of 4096.
    source: Appendix H of the NeurIPS version (the limit is ours)
    above: {cells: ["extras:batch_512"], than: "extras:byol_1000ep", by: -1}
  - id: group_norm_suffices
    text: BYOL loses less than a point with group norm and weight standardisation instead of batch norm.
    source: Richemond et al. 2020 (arXiv 2010.10241), abstract (the limit is ours)
    above: {cells: ["extras:group_norm_1000ep"], than: "extras:byol_1000ep", by: -1}
  - id: initial_scale_matters_little
    text: BYOL reaches more than 72 % with initial weights that are ten times smaller or larger.
    source: Section 5 and Appendix F.1
    above: {cells: ["extras:initial_scale_0.1", "extras:initial_scale_10.0"], than: 72}
  - id: l2_is_best
    text: The l2 norm is the best normalisation of predictions and targets in the loss.
    source: Appendix F.6, Table 20
    each: [layer, none, batch]
    above: {cells: ["20:l2"], than: "20:{each}"}
    known_failure: layer norm has the same top-1 accuracy, 72.5; only its top-5 accuracy is lower (90.1, not 90.8)
  - id: no_normalisation_works
    text: Without any normalisation in the loss, BYOL does not collapse.
    source: Appendix F.6, Table 20
    marked: {cells: ["20:none"], mark: collapsed, present: false}

  # --- Section 5 and Appendix I: a near-optimal predictor (Tables 21, 22)
  - id: fast_predictor_replaces_target
    text: Without a target network, BYOL does not collapse if its predictor learns faster.
    source: Section 5 and Appendix I.1, Table 21
    marked: {cells: ["21:lambda_2.0", "21:lambda_10.0", "21:lambda_20.0"], mark: collapsed, present: false}
  - id: fast_predictor_helps
    text: Without a target network, BYOL improves as the predictor's learning rate rises from 0 to 10 times the usual.
    source: Appendix I.1, Table 21
    falling: {cells: ["21:lambda_10.0", "21:lambda_2.0", "21:lambda_1.0", "21:lambda_0.0"]}
  - id: fast_predictor_below_byol
    text: BYOL is worse without a target network than with one, however fast its predictor learns.
    source: Appendix I.1, Table 21
    below: {cells: ["21:lambda_2.0", "21:lambda_10.0", "21:lambda_20.0"], than: "21:byol"}
  - id: still_predictor_collapses
    text: Without a target network, BYOL collapses if its predictor does not learn.
    source: Appendix I.1, Table 21
    marked: {cells: ["21:lambda_0.0"], mark: collapsed}
  - id: predictor_must_lead
    text: Without a target network, a higher learning rate of the predictor is better if the projector learns at a moderate rate.
    source: Appendix I.1, Table 22
    each: ["1.0", "1.5", "2.0"]
    falling:
      cells:
        - "22:mu_{each}_lambda_10.0"
        - "22:mu_{each}_lambda_5.0"
        - "22:mu_{each}_lambda_2.0"
        - "22:mu_{each}_lambda_1.5"
        - "22:mu_{each}_lambda_1.0"
  - id: predictor_that_does_not_lead
    text: Without a target network, BYOL stays below 30 % if its predictor learns no faster than its projector.
    source: Appendix I.1, Table 22 (the paper says "collapses or performs poorly"; the limit is ours)
    below:
      cells:
        [
          "22:mu_1.0_lambda_1.0", "22:mu_1.5_lambda_1.0", "22:mu_1.5_lambda_1.5", "22:mu_2.0_lambda_1.0",
          "22:mu_2.0_lambda_1.5", "22:mu_2.0_lambda_2.0", "22:mu_5.0_lambda_1.0", "22:mu_5.0_lambda_1.5",
          "22:mu_5.0_lambda_2.0", "22:mu_5.0_lambda_5.0", "22:mu_10.0_lambda_1.0", "22:mu_10.0_lambda_1.5",
          "22:mu_10.0_lambda_2.0", "22:mu_10.0_lambda_5.0", "22:mu_10.0_lambda_10.0",
        ]
      than: 30
  - id: optimal_predictor_prevents_collapse
    text: Without a target network, BYOL does not collapse if an optimal linear predictor is computed for each batch.
    source: Section 5 and Appendix I.2
    marked: {cells: ["extras:optimal_linear_predictor"], mark: collapsed, present: false}

  # --- RAFT (Shi et al. 2020): Tables 1 and 3, on CIFAR-10
  - id: raft_no_predictor_fails
    text: Without a predictor, BYOL, BYOL' and RAFT are worse than an untrained encoder.
    source: RAFT, Sections 3 and 4.2, Table 1
    metric: linear_raft.top1
    below: {cells: ["raft1:byol_np", "raft1:byol_prime_np", "raft1:raft_np"], than: "raft1:rand_baseline"}
  - id: raft_linear_predictor_suffices
    text: With a linear predictor, BYOL, BYOL' and RAFT are better than an untrained encoder.
    source: RAFT, Section 3, Table 1
    metric: linear_raft.top1
    above: {cells: ["raft1:byol_lp", "raft1:byol_prime_lp", "raft1:raft_lp"], than: "raft1:rand_baseline"}
  - id: raft_linear_predictors_alike
    text: With a linear predictor, BYOL and BYOL' are within 1.5 points of each other.
    source: RAFT, Section 4.1, Table 1 (the paper says "subtle"; the limit of 1.5 points is ours)
    metric: linear_raft.top1
    within: {cells: ["raft1:byol_prime_lp"], of: "raft1:byol_lp", points: 1.5}
  - id: raft_byol_prime_alike
    text: With any predictor, BYOL and BYOL' are within 1.5 points of each other.
    source: RAFT, Section 4.1, Table 1 (the limit of 1.5 points is ours)
    metric: linear_raft.top1
    each: ["", _lp]
    within: {cells: ["raft1:byol_prime{each}"], of: "raft1:byol{each}", points: 1.5}
    known_failure: with the MLP, BYOL has 64.32 and BYOL' has 69.21
  - id: raft_works
    text: RAFT, which moves away from its target, is more accurate than BYOL, which follows its target.
    source: RAFT, Section 4.2, Table 1
    metric: linear_raft.top1
    above: {cells: ["raft1:raft"], than: "raft1:byol"}
  - id: raft_tangential_works
    text: With only the tangential part of the gradient, BYOL, BYOL' and RAFT are better than an untrained encoder.
    source: RAFT, Section 5, Table 1
    metric: linear_raft.top1
    above: {cells: ["raft1:tanbyol_lp", "raft1:tanbyol_prime_lp", "raft1:tanraft_lp"], than: "raft1:rand_baseline"}
  - id: raft_equivalence
    text: If only the tangential part of the gradient is used, BYOL' and RAFT are equally accurate within two points.
    source: RAFT, Theorem 5.1, Table 1 (the theorem says that the encoders are equal; the limit is ours)
    metric: linear_raft.top1
    within: {cells: ["raft1:tanraft_lp"], of: "raft1:tanbyol_prime_lp", points: 2}
  - id: raft_alignment_overdone
    text: Without a predictor, BYOL and BYOL' align their views more than BYOL with a linear predictor.
    source: RAFT, Sections 3 and 4.1, Table 1
    metric: pretrain.align
    below: {cells: ["raft1:byol_np", "raft1:byol_prime_np"], than: "raft1:byol_lp"}
  - id: raft_restrains_alignment
    text: Without a predictor, RAFT aligns its views less than BYOL.
    source: RAFT, Section 4.2, Table 1
    metric: pretrain.align
    above: {cells: ["raft1:raft_np"], than: "raft1:byol_np"}
  - id: raft_uniformity_needs_predictor
    text: With a predictor, the representations are spread more uniformly than without one.
    source: RAFT, Section 3, Table 1
    metric: pretrain.uniform
    each: [byol, byol_prime, raft]
    below: {cells: ["raft1:{each}", "raft1:{each}_lp"], than: "raft1:{each}_np"}
  - id: raft_weights_without_predictor
    text: Without a predictor, no weight of the cross-model loss makes BYOL' or RAFT better than an untrained encoder.
    source: RAFT, Section 4.2, Table 3
    metric: linear_raft.top1
    below:
      cells:
        - "raft3:raft_np_-1.0"
        - "raft3:raft_np_-10.0"
        - "raft3:raft_np_-100.0"
        - "raft3:byol_prime_np_1.0"
        - "raft3:byol_prime_np_10.0"
        - "raft3:byol_prime_np_100.0"
      than: "raft3:rand_baseline"
  - id: raft_weight_must_balance
    text: RAFT is better if its two losses have the same weight than if the cross-model loss has a tenth of it.
    source: RAFT, Section 4.2, Table 3
    metric: linear_raft.top1
    above: {cells: ["raft3:raft_-1.0"], than: "raft3:raft_-0.1"}
