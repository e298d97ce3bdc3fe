"""Choose the combinations of values that a search tries next, evenly spread or proposed by Optuna."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import scipy

from harness.config.search import RUNG_METRICS, SearchConfig, SearchRange, parse_search_space
from harness.core.errors import ConfigError
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.inputs import inputs_differ, read_inputs
from harness.tracking.runs_folder import RunsFolder

# Optuna proposes this many combinations at a time, and gets their results before it proposes the next ones
OPTUNA_PROPOSALS_PER_ROUND = 8
MAX_DRAWS = 100  # how many times a combination is drawn again if it has been tried already
# a combination of values, and the score of its training; None without a score
ScoredCombination = tuple[Mapping[str, Any], float | None]


def read_accuracies(runs: RunsFolder, spec: PretrainSpec, search: SearchConfig) -> list[tuple[int, float]]:
    """Return the accuracies that a training of a search has reported so far, each after its number of updates.

    A training whose inputs have changed has none, because it will start again.
    """
    key = run_key(spec)
    record = runs.read(key)
    if record is not None and inputs_differ(record.inputs, read_inputs(runs, spec)):
        return []
    name, points = RUNG_METRICS[search.metric], runs.metric_log(key).read()
    # the accuracy before the first update says nothing about the settings that are compared
    return [(point.step, point.metrics[name]) for point in points if name in point.metrics and point.step > 0]


def next_combinations(search: SearchConfig, tried: Sequence[ScoredCombination], count: int) -> list[dict[str, Any]]:
    """Return at most `count` combinations that a search tries next; none if it has tried all that there are.

    `tried` contains all earlier combinations in order. The same arguments
    always give the same combinations, and with a larger `count`, a search draws the same ones first.
    """
    if search.algorithm == "optuna":
        count = min(count, OPTUNA_PROPOSALS_PER_ROUND)
    known, combinations = [dict(values) for values, _ in tried], list[dict[str, Any]]()
    draws = _propose_by_optuna(search, tried) if search.algorithm == "optuna" else _draw_evenly(search)
    while len(combinations) < count:
        new = next((drawn for drawn in itertools.islice(draws, MAX_DRAWS + len(tried)) if drawn not in known), None)
        if new is None:
            break
        known.append(new)
        combinations.append(new)
    return combinations


def _draw_evenly(search: SearchConfig) -> Iterator[dict[str, Any]]:
    """Yield combinations without end, always the same ones, which may contain repetitions.

    A few independent draws often lie close together. The first 2^n points of a scrambled Sobol sequence fall into each
    of 2^n equal parts of every range.
    """
    ranges = parse_search_space(search.over)
    sequence = scipy.stats.qmc.Sobol(len(ranges), seed=0)
    while True:
        shares = zip(ranges.items(), sequence.random()[0].tolist(), strict=True)
        yield _to_setting_values(ranges, {name: _pick_value(options, share) for (name, options), share in shares})


def _propose_by_optuna(search: SearchConfig, tried: Sequence[ScoredCombination]) -> Iterator[dict[str, Any]]:
    """Yield combinations without end, which depend on the scores so far, and may contain repetitions."""
    from ray import tune  # noqa: PLC0415  # takes seconds

    ranges = parse_search_space(search.over)
    domains = {setting: _tune_domain(tune, options) for setting, options in ranges.items()}
    optuna = _make_optuna_search(
        ranges, domains, [(values, score) for values, score in tried if score is not None], len(tried)
    )
    for number in itertools.count():
        yield _to_setting_values(ranges, optuna.suggest(str(number)))


def _pick_value(options: SearchRange | list[Any], share: float) -> Any:
    """Return the value below which this share of a range or list lies; `share` is at least 0 and less than 1."""
    if isinstance(options, list):
        return options[int(share * len(options))]
    low, high = options.low, options.high
    if options.distribution == "int":
        return math.ceil(low) + int(share * (math.floor(high) + 1 - math.ceil(low)))
    return low * (high / low) ** share if options.distribution == "log" else low + share * (high - low)


def _tune_domain(tune: Any, options: SearchRange | list[Any]) -> Any:
    """Return a range as Ray Tune describes it."""
    if isinstance(options, list):
        return tune.choice(options)
    if options.distribution == "int":
        return tune.randint(math.ceil(options.low), math.floor(options.high) + 1)  # without the upper end
    return (tune.loguniform if options.distribution == "log" else tune.uniform)(options.low, options.high)


def _to_setting_values(ranges: Mapping[str, SearchRange | list[Any]], drawn: Mapping[str, Any]) -> dict[str, Any]:
    return {
        setting: options.to_setting_value(float(drawn[setting])) if isinstance(options, SearchRange) else drawn[setting]
        for setting, options in ranges.items()
    }


def _make_optuna_search(
    ranges: Mapping[str, SearchRange | list[Any]],
    domains: Mapping[str, Any],
    scored: Sequence[tuple[Mapping[str, Any], float]],
    seed: int,
) -> Any:
    """Return Optuna's search algorithm, which knows the scores of earlier combinations."""
    try:
        import optuna  # noqa: PLC0415  # an optional package
    except ImportError:
        raise ConfigError(
            "--algorithm optuna needs the package optuna", "install it with `pip install optuna`"
        ) from None
    from ray.tune.search.optuna import OptunaSearch  # noqa: PLC0415  # takes seconds

    optuna.logging.set_verbosity(optuna.logging.WARNING)
    points = [
        {
            setting: options.to_drawn_number(values[setting]) if isinstance(options, SearchRange) else values[setting]
            for setting, options in ranges.items()
        }
        for values, _ in scored
    ]
    return OptunaSearch(
        OptunaSearch.convert_search_space(dict(domains)),
        metric="accuracy",
        mode="max",
        seed=seed,
        points_to_evaluate=points or None,
        evaluated_rewards=[score for _, score in scored] or None,
    )
