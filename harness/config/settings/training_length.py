"""Scale the step size and the target network's EMA decay rate τ to a different training length.

In each step, LARS changes a layer's weights by the fraction `learning rate × trust` of their norm, where `trust` is the
trust coefficient. Gradients are mostly noise, so K steps add up like a random walk. We call the distance covered

    travel = peak learning rate × trust × √K.

Clipped LARS changes the weights by at most the fraction `trust` per step, so its travel is trust × √K.

SGD and Adam have no trust coefficient, so their learning rate is scaled instead:

    peak learning rate = gain × the recipe's base learning rate × travel / √K.

The target network averages over about H = -1 / ln τ ≈ 1 / (1 - τ) steps. Its lag behind the online network is
independent of the training length if H grows as the step size shrinks. We therefore define

    horizon = H / √K.

Travel and horizon vary far less between published recipes than the step size and τ do (docs/profiles.md), so profiles
specify travel and horizon.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from harness.config.settings.profile import LENGTH_RULES, Rule
from harness.config.settings.search import round_to_three_digits
from harness.specs.optimizers import peak_learning_rate
from harness.specs.pretraining import PretrainSpec

LEAST_TAU = 0.001  # τ = 0 would turn the EMA target into a stop-gradient target
# Reference values from the paper's ablations, used if a recipe has no trust coefficient or τ.
USUAL_TRUST = 0.001
USUAL_TAU = 0.99
GAIN = 1000  # chosen on validation images (docs/methods.md#example-methods)


def follow_training_length(
    spec: PretrainSpec, rules: Mapping[str, Rule], recipe: Mapping[str, Any], base_lr: float
) -> PretrainSpec:
    """Return the spec with the step size and τ that give the profile's travel and horizon.

    A cell's changes are kept relative to the recipe: twice the learning rate gives twice the travel, and a τ with ten
    times the recipe's H gives ten times the horizon.

    Args:
        spec: the scaled-down pretraining spec, which still has the paper's values for the settings in `rules`.
        rules: the length-dependent rules, by setting. Other settings are unchanged.
        recipe: the recipe at the paper's scale, without the changes of the cell.
        base_lr: the recipe's base learning rate with this profile. If it is 0, the trust coefficient is unchanged.

    """
    if not spec.updates:  # an empty split, which is rejected later
        return spec
    optimizer = spec.optimizer
    objective = spec.objective
    for key, rule in rules.items():
        if rule.horizon:
            tau = _find_tau(spec, rule.horizon, recipe.get(key))
            objective = replace(objective, tau_base=tau)
        elif rule.travel and key == LENGTH_RULES["travel"]:
            trust = _find_trust(spec, rule.travel, recipe.get(key) or USUAL_TRUST, base_lr)
            optimizer = replace(optimizer, trust_coefficient=trust)
        elif rule.travel:
            optimizer = replace(optimizer, base_lr=_find_base_rate(spec, rule.travel))
    return replace(spec, optimizer=optimizer, objective=objective)


def _find_trust(spec: PretrainSpec, travel: float, usual_trust: float, base_lr: float) -> float | None:
    trust = spec.optimizer.trust_coefficient
    if not trust or not base_lr:
        return trust
    peak = 1.0 if spec.optimizer.clip_lr else peak_learning_rate(base_lr, spec.schedule.batch_size, spec.optimizer.name)
    relative = trust / usual_trust
    return float(round_to_three_digits(relative * travel / (peak * math.sqrt(spec.updates))))


def _find_base_rate(spec: PretrainSpec, travel: float) -> float:
    optimizer = spec.optimizer
    peak = GAIN * optimizer.base_lr * travel / math.sqrt(spec.updates)
    peak_of_one = peak_learning_rate(1.0, spec.schedule.batch_size, optimizer.name)
    return float(round_to_three_digits(peak / peak_of_one))


def _find_tau(spec: PretrainSpec, horizon: float, usual_tau: float | None) -> float | None:
    tau = spec.objective.tau_base
    if not tau or tau >= 1:
        return tau
    if not usual_tau or usual_tau >= 1:
        usual_tau = USUAL_TAU
    relative = math.log(usual_tau) / math.log(tau)
    tau = math.exp(-1 / (relative * horizon * math.sqrt(spec.updates)))
    return max(LEAST_TAU, round(1.0 - round_to_three_digits(1 - tau), 12))
