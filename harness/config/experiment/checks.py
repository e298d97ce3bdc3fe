"""Check that the keys of an experiment do not contradict each other."""

from harness.config.experiment.definition import (
    MAX_SEEDS,
    NO_EVALUATION,
    Experiment,
)
from harness.config.experiment.display import Display
from harness.config.experiment.flags import DISPLAY_OPTIONS
from harness.config.find_files import (
    short_name,
)
from harness.config.settings.profile import SELECTABLE_PRECISIONS
from harness.config.settings.search import parse_search_space
from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError, from_dict, unknown_name_message
from harness.core.text import escape_controls

MAX_TRIALS = 1000  # more is almost certainly a typo


def check_experiment(experiment: Experiment) -> None:
    """Raise ConfigError for an invalid key. Settings are checked when the runs are derived."""
    seeds = experiment.seeds
    if not 1 <= len(seeds) <= MAX_SEEDS or len(set(seeds)) < len(seeds) or min(seeds) < 0:
        raise experiment.error("seeds", "must list one or more distinct whole numbers, each at least 0")
    if not experiment.has_runs:
        raise experiment.error("", "is not an experiment; add `recipe`, `methods`, `encoders`, `cells` or `extends`")
    if (experiment.table or experiment.custom_cells) and not experiment.cells:
        raise experiment.error("cells", "must declare at least one cell")
    if experiment.precision not in SELECTABLE_PRECISIONS:
        raise experiment.error("precision", f"must be one of {', '.join(SELECTABLE_PRECISIONS)}")
    _check_evaluations(experiment)
    _check_final_table(experiment)
    _check_search(experiment)
    if experiment.display.published and not experiment.display.source:
        raise experiment.error("published", "needs `source`, the publication that reports these numbers")
    _check_texts(experiment)


def _check_evaluations(experiment: Experiment) -> None:
    names = [short_name(evaluation) for evaluation in experiment.evaluations]
    if not names or len(set(names)) < len(names) or (len(names) > 1 and NO_EVALUATION in experiment.evaluations):
        raise experiment.error("evaluate", f"must be {NO_EVALUATION}, or one or more distinct evaluations")
    if NO_EVALUATION in experiment.evaluations and (experiment.search or experiment.encoders or experiment.evaluate_on):
        problem = f"{NO_EVALUATION} cannot be combined with a search, imported encoders or --evaluate-on"
        raise experiment.error("evaluate", f"{problem}; name an evaluation")


def _check_final_table(experiment: Experiment) -> None:
    for key in experiment.display.best:
        if key not in DISPLAY_OPTIONS:
            raise experiment.error(f"best.{key}", unknown_name_message(key, DISPLAY_OPTIONS))
    try:
        from_dict(Display, experiment.display.best)
    except StructureError as error:
        raise experiment.error(f"best.{error.key}", error.problem) from None


def _check_search(experiment: Experiment) -> None:
    if experiment.search is None:
        return
    if not experiment.search.over:
        raise experiment.error("search", "a search needs at least one range, such as --over lr=log:0.05:1")
    try:
        parse_search_space(experiment.search.over)
    except StructureError as error:
        raise ConfigError(f"{experiment.where(f'search.over.{error.key}')}: {error}") from None
    for key in ("grid", "paired", "row_combinations"):
        if getattr(experiment, key):
            raise experiment.error(key, "cannot be combined with a search; pass these values with --over too")
    if not 1 <= experiment.search.trials <= MAX_TRIALS:
        where = experiment.where("search.trials")
        raise ConfigError(f"{where}: a search has 1 to {MAX_TRIALS} trials, not {experiment.search.trials}")
    if not 1 <= experiment.search.seeds <= MAX_SEEDS:
        raise experiment.error("search.seeds", f"must be 1 to {MAX_SEEDS}")


def _check_texts(experiment: Experiment) -> None:
    texts = experiment.display.texts
    texts["source"] = experiment.display.source
    texts["notes"] = " ".join(experiment.display.notes)
    texts["methods"] = " ".join(experiment.methods)
    for key, text in texts.items():
        if escape_controls(text) != text or "\n" in text:
            raise experiment.error(key, "must be one line without control characters")
