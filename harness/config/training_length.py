"""Carry LARS's trust and the decay rate τ of the target network over to a training of another length.

In each update, LARS moves a layer's weights by the fraction `learning rate × trust` of their length. Gradients are
mostly noise, so K such steps add up like a random walk, and the weights get as far as

    travel = peak learning rate × trust × √K.

The target network averages over about H = -1 / ln τ ≈ 1 / (1 - τ) updates. It lags equally far behind in any training
if H grows as the steps shrink:

    horizon = H / √K.

Published recipes differ far less in these numbers than in their steps and τ (docs/profiles.md), so profiles state
these numbers.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace

from harness.config.layered_config import LayeredConfig
from harness.config.profile import LENGTH_RULES, SettingConversion
from harness.config.search import round_to_three_digits
from harness.specs.pretraining import PretrainSpec, peak_learning_rate

LEAST_TAU = 0.001  # a run needs a τ above 0, also after rounding
# what a cell's values are compared with if its recipe has none: those of the paper's ablations
USUAL_TRUST, USUAL_TAU = 0.001, 0.99


def follow_training_length(
    spec: PretrainSpec, rules: Mapping[str, SettingConversion], recipe: LayeredConfig, base_lr: float
) -> PretrainSpec:
    """Return a pretraining with the trust and τ that give it the travel and the horizon of a profile.

    A cell keeps what it changes: with twice the recipe's learning rate, it travels twice as far, and with a τ whose H
    is ten times the recipe's, it has ten times the horizon.

    Args:
        spec: the pretraining at the profile's scale, but still with the paper's values of the settings in `rules`.
        rules: the conversions of trust and τ, by their keys; a setting without one stays as it is.
        recipe: the recipe at the paper's scale, without the changes of the cell.
        base_lr: the base learning rate that the profile gives this recipe; if it is 0, no trust gives any travel.

    """
    optimizer, objective, root = spec.optimizer, spec.objective, math.sqrt(spec.updates)
    if not root:  # a split without images, which is refused later
        return spec
    trust_key, tau_key = LENGTH_RULES["travel"], LENGTH_RULES["horizon"]
    if trust_key in rules and (travel := rules[trust_key].travel) and optimizer.trust and base_lr:
        peak = peak_learning_rate(base_lr, spec.schedule.update_batch)
        relative = optimizer.trust / (recipe.get(trust_key) or USUAL_TRUST)
        optimizer = replace(optimizer, trust=float(round_to_three_digits(relative * travel / (peak * root))))
    if tau_key in rules and (horizon := rules[tau_key].horizon) and (own := objective.tau_base) and own < 1:
        usual = recipe.get(tau_key)
        relative = math.log(usual if usual and usual < 1 else USUAL_TAU) / math.log(own)
        tau = math.exp(-1 / (relative * horizon * root))
        objective = replace(objective, tau_base=max(LEAST_TAU, round(1.0 - round_to_three_digits(1 - tau), 12)))
    return replace(spec, optimizer=optimizer, objective=objective)
