# Findings of the BYOL and RAFT papers, in our words. Each has one of four forms:
#
#   above: [a, b]             a is higher than b
#   above: [a, b]
#   by_more_than: [c, d]      a minus b is larger than c minus d
#   matches: [a, b]           a and b do not differ
#   collapses: a              a collapses during pretraining; or `learns: a`, if it does not
#
# `section` is where the paper makes the claim (appendix letters follow arXiv 2006.07733v3). Cells belong to `table`,
# unless written as TABLE:CELL. `metric` defaults to the first metric that the table shows for the cell.
# The published difference is computed from table<ID>.yaml. See docs/protocol.md for how our results are judged.
findings:
  # BYOL against SimCLR
  - text: BYOL beats SimCLR after 300 epochs
    section: "5"
    table: 5b
    above: [byol, simclr]
  - text: BYOL beats SimCLR after 1000 epochs
    section: "4"
    table: 1a
    above: [byol, simclr]
  - text: BYOL beats SimCLR with 1 % of the labels
    section: "4"
    table: 2a
    above: [byol_1pct, simclr_1pct]
  - text: BYOL beats SimCLR in transfer to CIFAR-100
    section: "4"
    table: "3"
    above: [linear_byol_cifar100, linear_simclr_repro_cifar100]
  - text: BYOL beats SimCLR in segmentation
    section: "4"
    table: 4a
    above: [byol_segmentation, simclr_repro_segmentation]

  # BYOL against supervised training
  - text: BYOL beats supervised pretraining in segmentation
    section: "4"
    table: 4a
    above: [byol_segmentation, supervised_segmentation]
  - text: Supervised training beats BYOL's linear probe
    section: 4, C.2
    table: "9"
    above: [supervised_50x1, byol_50x1]

  # The parts of BYOL
  - text: BYOL does not collapse
    section: "3.2"
    table: 5b
    learns: byol
  - text: BYOL collapses without its predictor
    section: "5"
    table: 5b
    collapses: nopred_ema_beta0
  - text: BYOL collapses without its target network
    section: "5"
    table: 5b
    collapses: pred_online_beta0
  - text: A target network improves SimCLR
    section: "5"
    table: 5b
    above: [nopred_ema_beta1, simclr]

  # Negatives, and their temperature α
  - text: Negatives hurt BYOL at SimCLR's temperature, α = 0.1
    section: "5"
    table: 5b
    above: [byol, pred_ema_beta1]
  - text: With negatives, temperature α = 0.3 beats 0.1
    section: F.4
    table: "18"
    above: [beta_1.0_temperature_0.3, beta_1.0_temperature_0.1]
  - text: With α = 0.3, BYOL with negatives matches BYOL
    section: 5, F.4
    table: "18"
    matches: [beta_1.0_temperature_0.3, byol]

  # The exponential moving average (EMA) decay of the target network
  - text: A fixed random target beats the untrained encoder
    section: "3"
    table: 5a
    above: [constant, "extras:random_encoder"]
  - text: EMA decay τ = 0.99 beats 0.999
    section: "5"
    table: 5a
    above: [tau_0.99, tau_0.999]
  - text: EMA decay τ = 0.99 beats 0.9
    section: "5"
    table: 5a
    above: [tau_0.99, tau_0.9]
  - text: BYOL collapses with τ = 0
    section: 5, I.1
    table: 5a
    collapses: stop_gradient

  # The batch size. At 256, the paper's SimCLR seeds span four points, which is too noisy to judge with three seeds.
  - text: Reducing the batch size to 512 hurts SimCLR more than BYOL
    section: 5, F.2
    table: "16"
    above: [simclr_4096, simclr_512]
    by_more_than: [byol_4096, byol_512]
  - text: BYOL is worse with batch size 64 than with 256
    section: F.2
    table: "16"
    above: [byol_256, byol_64]

  # The augmentations
  - text: SimCLR needs colour distortion more than BYOL
    section: "5"
    table: "17"
    above: [simclr_baseline, simclr_remove_color]
    by_more_than: [byol_baseline, byol_remove_color]
  - text: Crop-only augmentation hurts SimCLR more than BYOL
    section: "5"
    table: "17"
    above: [simclr_baseline, simclr_crop_only]
    by_more_than: [byol_baseline, byol_crop_only]

  # A good predictor instead of the EMA; λ and μ multiply the learning rates of the predictor and the projector
  - text: At τ = 0, an optimal predictor prevents collapse
    section: 5, I.2
    table: extras
    learns: optimal_linear_predictor
  - text: At τ = 0, predictor learning rate multiplier λ = 10 beats 1
    section: 5, I.1
    table: "21"
    above: [lambda_10.0, lambda_1.0]
  - text: At τ = 0 and λ = 10, projector learning rate multiplier μ = 1 beats 10
    section: 5, I.1
    table: "22"
    above: [mu_1.0_lambda_10.0, mu_10.0_lambda_10.0]

  # RAFT. The first finding is Theorem 5.1; the authors measure a gap of 1.65 points, with ± 0.8 on each row.
  - text: With a linear predictor and tangential gradients, RAFT matches BYOL'
    section: R5
    table: raft1
    metric: linear_raft.top1
    matches: [tanraft_lp, tanbyol_prime_lp]
  - text: Without a predictor, RAFT has a higher alignment loss than BYOL'
    section: R4.2
    table: raft1
    metric: pretrain.align
    above: [raft_np, byol_prime_np]
