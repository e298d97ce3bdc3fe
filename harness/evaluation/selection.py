"""Choose the best candidate on the validation split, test it through the seal, and flag a choice at a grid's edge."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from harness.core.errors import ConfigError, CustomCodeError
from harness.evaluation.seal import Seal, Selection
from harness.specs.base import EvaluationConfig, EvaluationData
from harness.specs.choice import CandidateSpec, ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import GRID_EDGE_FLAG
from harness.training.distributed import Ranks

# The learning rate and the settings that regularise, as the names of candidates state them: `learning_rate=0.1`.
_SETTING = re.compile(r"\b(learning_rate|weight_decay|lambda|neighbours)=([^,]+)")
_LOWEST_POSSIBLE = {"weight_decay": 0.0, "neighbours": 1.0}  # no grid can go further
MIN_GRID_VALUES = 3  # a smaller grid has nothing but edges, so a choice in it says nothing about its range


@dataclass(frozen=True)
class EvaluationResult:
    """The results of an evaluation by metric name, and the record of which candidate was chosen and tested.

    `output` is the hash of a network that another run may test.
    """

    results: dict[str, float]
    selection: dict[str, object]
    output: str = ""


@dataclass(frozen=True)
class ScoredCandidate:
    """A trained network that may be chosen: its name, its run key, and its validation score (None if it diverged)."""

    name: str
    key: str
    score: float | None


def selection_metric(spec: CandidateSpec) -> str:
    """Return the metric by which candidates are compared: the dataset's main metric on the validation split."""
    return f"{spec.kind}.{spec.data.select}.{dataset_facts(spec.data.dataset).metric}"


def candidate_names(specs: Sequence[CandidateSpec]) -> list[str]:
    """Return a name for each candidate that states its hyperparameters; weight decay is included only if it varies."""
    decay_varies = len({spec.weight_decay for spec in specs}) > 1
    names = []
    for spec in specs:
        settings = [f"learning_rate={spec.learning_rate}"]
        if decay_varies:
            settings.append(f"weight_decay={spec.weight_decay}")
        names.append(", ".join([*settings, spec.length_label]))
    return names


def compare_candidates(spec: ChoiceSpec, candidates: Sequence[ScoredCandidate]) -> Selection:
    """Return which of the candidates is the best, without recording it."""
    return Selection(
        metric=f"{spec.evaluation}.{spec.data.select}.{dataset_facts(spec.data.dataset).metric}",
        candidates=tuple(f"{candidate.name}, run {candidate.key}" for candidate in candidates),
        scores=tuple(candidate.score for candidate in candidates),
    )


def choose_and_test(
    spec: ChoiceSpec,
    candidates: Sequence[ScoredCandidate],
    prepare_test: Callable[[str], Callable[[], dict[str, float]]],
    seal: Seal,
    ranks: Ranks,
) -> EvaluationResult:
    """Record the best candidate, then open the test split for it.

    Args:
        spec: The evaluation and the dataset for which a network is chosen.
        candidates: The trained networks, at least one of which has a score.
        prepare_test: A function that loads the network with the given run key, and returns a function that tests it.
        seal: The object that records the best candidate and guards the test split.
        ranks: The processes that work on the evaluation; the first of them records the choice.

    """
    selection = compare_candidates(spec, candidates)
    record = ranks.rank0_first(lambda: seal.record(selection))
    chosen = str(record["chosen"])
    best = candidates[selection.candidates.index(chosen)]
    metrics = seal.open(chosen, prepare_test(best.key))
    return EvaluationResult({f"{spec.evaluation}.{name}": value for name, value in metrics.items()}, record)


def choose_by_main_score[T](
    config: EvaluationConfig,
    data: EvaluationData,
    tried: Mapping[str, T],
    score: Callable[[str, list[T]], list[dict[str, float]]],
    seal: Seal,
    ranks: Ranks,
) -> EvaluationResult:
    """Choose the model with the best main score on the validation split, record the choice, and test it.

    A model that was trained on the validation split gets no validation score, so it must be the only one.

    Args:
        config: The evaluation, which declares its metrics and its main score.
        data: The names of the splits.
        tried: The models by the names under which they are recorded.
        score: A function of a split and some models; it returns the metrics of each.
        seal: The object that records the choice and guards the test split.
        ranks: The processes that work on the evaluation; the first of them records the choice.

    """
    scores: tuple[float | None, ...] = (None,)
    if not data.trains_on_validation:
        scores = tuple(metrics[config.main_score] for metrics in score(data.select, list(tried.values())))
    elif len(tried) > 1:
        problem = f"{config.evaluation} trains on {data.train}, so no validation images are left to choose a model"
        raise ConfigError(problem, "set evaluate.data.train=train")
    selection = Selection(f"{config.evaluation}.{data.select}.{config.main_score}", tuple(tried), scores)
    record = ranks.rank0_first(lambda: seal.record(selection))
    chosen = str(record["chosen"])
    (metrics,) = seal.open(chosen, lambda: score(data.test, [tried[chosen]]))
    results = {f"{config.evaluation}.{metric.name}": metrics[metric.name] for metric in config.metrics}
    return EvaluationResult(results, record)


def score_only_candidate(
    config: EvaluationConfig, test: Callable[[], dict[str, float]], seal: Seal, ranks: Ranks
) -> EvaluationResult:
    """Test the network of an evaluation that has only one candidate, after recording this candidate as the choice."""
    if config.has_validation:  # tables would show the missing validation score as a failure
        problem = f"{config.evaluation} calls score_only_candidate, which records no validation score"
        remedy = f"call choose_by_main_score, or set has_validation = False in {type(config).__name__}"
        raise CustomCodeError(problem, remedy)
    selection = Selection(f"{config.evaluation}.{config.main_score}", ("as printed",), (None,))
    record = ranks.rank0_first(lambda: seal.record(selection))
    metrics = seal.open("as printed", test)
    return EvaluationResult({f"{config.evaluation}.{name}": value for name, value in metrics.items()}, record)


def flag_grid_edge(choice: Mapping[str, Any]) -> dict[str, bool]:
    """Return a flag if a setting of the chosen candidate is at an edge of its grid; `choice` is what `Seal` records.

    There is no flag if a candidate with another value has the same score, because the scores then no longer rise
    towards the edge.
    """
    names = choice.get("candidates", ())
    if not names:
        return {}
    candidates = [_parse_settings(name) for name in names]
    place = names.index(choice["chosen"])
    chosen, best_score = candidates[place], choice["scores"][place]
    for setting, value in chosen.items():
        rivals = []
        for candidate, score in zip(candidates, choice["scores"], strict=True):
            # each learning rate may have its own weight decays (`over_learning_rate`)
            if setting != "weight_decay" or candidate["learning_rate"] == chosen["learning_rate"]:
                rivals.append((candidate[setting], score))
        grid = sorted({tried for tried, _ in rivals})
        at_edge = len(grid) >= MIN_GRID_VALUES and value in (grid[0], grid[-1])
        tied = any(tried != value and score == best_score for tried, score in rivals)
        if at_edge and not tied and value != _LOWEST_POSSIBLE.get(setting):
            return {GRID_EDGE_FLAG: True}
    return {}


def _parse_settings(candidate_name: str) -> dict[str, float]:
    return {setting: float(value) for setting, value in _SETTING.findall(candidate_name)}
