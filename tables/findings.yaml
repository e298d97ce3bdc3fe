# Findings of the BYOL and RAFT papers, in our words. Each names cells of one table, and has one of three forms:
#
#   above: [a, b]             a is more accurate than b
#   above: [a, b]
#   by_more_than: [c, d]      a minus b is larger than c minus d
#   collapses: a              the pretraining of a collapses; or `learns: a`, if it does not
#
# The published difference is computed from the numbers in table<ID>.yaml. docs/protocol.md says how ours is judged.
findings:
  # BYOL against SimCLR
  - text: BYOL beats SimCLR after 300 epochs
    table: 5b
    above: [byol, simclr]
  - text: BYOL beats SimCLR after 1000 epochs
    table: 1a
    above: [byol, simclr]
  - text: BYOL beats SimCLR with 1 % of the labels
    table: 2a
    metric: semi.top1
    above: [byol_1pct, simclr_1pct]
  - text: BYOL beats SimCLR in transfer to CIFAR-100
    table: "3"
    metric: transfer.top1
    above: [linear_byol_cifar100, linear_simclr_repro_cifar100]
  - text: BYOL beats SimCLR in segmentation
    table: 4a
    metric: segmentation.miou
    above: [byol_segmentation, simclr_repro_segmentation]

  # The parts of BYOL
  - text: BYOL does not collapse
    table: 5b
    learns: byol
  - text: BYOL collapses without its predictor
    table: 5b
    collapses: nopred_ema_beta0
  - text: BYOL collapses without its target network
    table: 5b
    collapses: pred_online_beta0
  - text: Negatives make BYOL worse
    table: 5b
    above: [byol, pred_ema_beta1]
  - text: A target network improves SimCLR
    table: 5b
    above: [nopred_ema_beta1, simclr]

  # The decay rate of the target network
  - text: τ = 0.99 beats the slower target of τ = 0.999
    table: 5a
    above: [tau_0.99, tau_0.999]
  - text: τ = 0.99 beats the faster target of τ = 0.9
    table: 5a
    above: [tau_0.99, tau_0.9]
  - text: BYOL collapses with τ = 0
    table: 5a
    collapses: stop_gradient

  # The batch size
  - text: Batch 256 costs SimCLR more than BYOL
    table: "16"
    above: [simclr_4096, simclr_256]
    by_more_than: [byol_4096, byol_256]
  - text: BYOL is worse with batch 64 than with 256
    table: "16"
    above: [byol_256, byol_64]

  # The augmentations
  - text: SimCLR needs colour distortion more than BYOL
    table: "17"
    above: [simclr_baseline, simclr_remove_color]
    by_more_than: [byol_baseline, byol_remove_color]
  - text: Crops alone cost SimCLR more than BYOL
    table: "17"
    above: [simclr_baseline, simclr_crop_only]
    by_more_than: [byol_baseline, byol_crop_only]

  # The learning rates of predictor (λ) and projector (μ), without a target network
  - text: Without a target, predictor rate λ = 10 beats 1
    table: "21"
    above: [lambda_10.0, lambda_1.0]
  - text: A target beats a faster predictor (λ = 10)
    table: "21"
    above: [byol, lambda_10.0]
  - text: At λ = 10, projector rate μ = 1 beats 10
    table: "22"
    above: [mu_1.0_lambda_10.0, mu_10.0_lambda_10.0]

  # The weight β and the temperature α of negatives
  - text: With negatives (β = 1), α = 0.3 beats 0.1
    table: "18"
    above: [beta_1.0_temperature_0.3, beta_1.0_temperature_0.1]

  # RAFT, whose β/α is the ratio of its two losses
  - text: RAFT beats BYOL on CIFAR-10
    table: raft1
    metric: linear_raft.top1
    above: [raft, byol]
  - text: RAFT is better with β/α = −1 than with −0.1
    table: raft3
    metric: linear_raft.top1
    above: [raft_-1.0, raft_-0.1]
