"""Test evaluations whose main score is an error rate, which is better if lower, or an NMI, which is no accuracy."""

import math
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from matplotlib.figure import Figure
from sklearn.cluster import KMeans
from sklearn.metrics import normalized_mutual_info_score
from sklearn.neighbors import KNeighborsClassifier

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.evaluation import selection
from harness.evaluation.knn.spec import KnnSpec
from harness.evaluation.running import Run
from harness.evaluation.seal import Seal, Selection
from harness.planning.plan import Plan
from harness.specs.datasets import CUSTOM_SPLIT_PREFIX, dataset_facts
from harness.specs.kinds import find_metric
from harness.specs.metrics import Metric
from harness.study.report import Report
from harness.study.stages import report_study
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder
from harness.training.distributed import Ranks
from tests.support.messages import mentions, raises_naming
from tests.support.public_commands import SHORT, read_scores, read_table, run_here
from tests.support.sweeps import declare
from tests.support.written_runs import write_compared_accuracy

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
ERROR = Metric("error", "Error", "percent", 1, guesses=1, higher_is_better=False)
NMI = Metric("nmi", "NMI", "1", 3)
RECIPE = "byol_r50_300ep"
EVALUATION = "knn_imagenet"
UseMetric = Callable[[Metric], None]
# the validation score, or else the state of the pretraining run, by learning rate
Outcomes = dict[float, float | str]


@pytest.fixture
def use_metric(monkeypatch: pytest.MonkeyPatch) -> Iterator[UseMetric]:
    """Return a function that makes a metric the only one of the kNN evaluation."""

    def use(metric: Metric) -> None:
        monkeypatch.setattr(KnnSpec, "metrics", (metric,))
        find_metric.cache_clear()

    yield use
    find_metric.cache_clear()


@pytest.fixture
def outcomes(monkeypatch: pytest.MonkeyPatch, write_record: Callable[..., Record], runs: RunsFolder) -> Outcomes:
    """Let runs finish at once with the outcomes that a test enters; a test score is twice the validation score."""
    found: Outcomes = {}

    def run(plan: Plan, *_: object, **_options: bool) -> list[str]:
        for cell_seed in plan.table_specs[-1].cell_seeds:
            if spec := cell_seed.pretraining:
                outcome = found[spec.optimizer.base_lr]
                if isinstance(outcome, str):
                    write_record(spec, outcome)
                    write_compared_accuracy(runs, spec, 10)
                    continue
                write_record(spec, "done")
                write_compared_accuracy(runs, spec, 90)
                chosen = {"metric": cell_seed.validation_metric, "candidates": ["a"], "chosen": "a"}
                results = {cell_seed.test_metric: 2 * outcome}
                write_record(cell_seed.evaluation, "done", results=results, selection=chosen | {"scores": [outcome]})
        return []

    monkeypatch.setattr("harness.study.stages.execute_missing", run)
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Report({}))  # figures take seconds
    return found


def list_test_scores(name: str, metric: Metric) -> list[float]:
    return [value for (*_, shown), value in read_scores(name).items() if shown == f"knn.{metric.name}"]


@pytest.mark.parametrize(("metric", "best"), [(ERROR, "low"), (NMI, "high")])
def test_the_seal_records_the_best_candidate(metric: Metric, best: str, use_metric: UseMetric, tmp_path: Path) -> None:
    use_metric(metric)
    scores = {"nan": math.nan, "diverged": None, "high": 0.9, "low": 0.1, "equally low": 0.1}
    tried = Selection(f"{EVALUATION}.valid.{metric.name}", tuple(scores), tuple(scores.values()))
    assert Seal(tmp_path).record(tried)["chosen"] == best


def test_an_evaluation_that_lacks_its_validation_score_names_the_remedy(tmp_path: Path) -> None:
    declare(["sweep", RECIPE, "--evaluate", EVALUATION, "--name", "a"])
    config = expand_table("a", "laptop").cell_seeds[0].evaluation_config
    assert config is not None
    with raises_naming(ConfigError, "KnnSpec", "has_validation"):
        selection.score_only_candidate(config, dict, Seal(tmp_path), Ranks.split(1))


def test_no_evaluation_chooses_a_model_on_images_that_it_trained_on(tmp_path: Path) -> None:
    declare(["sweep", RECIPE, "--evaluate", "linear_raft", "--name", "a"])
    cell_seed = expand_table("a", "laptop").cell_seeds[0]
    config, data = cell_seed.evaluation_config, cell_seed.evaluation.data
    assert config is not None
    with raises_naming(ConfigError, "train+valid", "evaluate.data.train"):
        selection.choose_by_main_score(
            config,
            data,
            {"a": 1.0, "b": 2.0},
            lambda _, tried: [{"top1": one, "top5": one} for one in tried],
            Seal(tmp_path),
            Ranks.split(1),
        )


@pytest.mark.parametrize(("metric", "shown"), [(ERROR, 0.4), (NMI, 0.8)])
def test_a_sweep_shows_the_test_score_of_its_best_cell_although_another_diverged(
    metric: Metric, shown: float, use_metric: UseMetric, outcomes: Outcomes
) -> None:
    use_metric(metric)
    outcomes |= {0.1: "diverged", 0.2: 0.4, 0.3: 0.2, 0.4: 0.3}
    Study(RECIPE, evaluate=EVALUATION, grid={"optimizer.base_lr": list(outcomes)}, name="a").run()
    assert list_test_scores("a", metric) == [shown]


def test_a_diverged_encoder_has_the_error_rate_of_guessing() -> None:
    assert ERROR.chance(10) == 90


def test_a_search_with_early_stopping_prefers_the_lowest_error(
    use_metric: UseMetric, outcomes: Outcomes, drawn_figures: list[Figure]
) -> None:
    """Check the winner, the order of the trials, the figure and the page."""
    use_metric(ERROR)
    outcomes |= {0.1: 31.0, 0.2: 12.0, 0.3: "stopped", 0.4: 23.0}
    over = ["--over", "optimizer.base_lr=0.1,0.2,0.3,0.4", "--stop-early"]
    assert main(["search", RECIPE, "--evaluate", EVALUATION, *over, "--seeds", "1", "--name", "a"]) == 0
    assert list_test_scores("a", ERROR) == [24]

    report = report_study(Study("a").resolved)
    table = report.tables["a"]
    ranked = [table.numbers[str(row["cell"]), f"{EVALUATION}.valid.error"].ours for row in table.rows]
    assert ranked[:4] == [12, 23, 31, None]
    (page,) = [file for file in report.files if file.name == "index.html"]
    assert "<dd><strong>12.0</strong>" in page.read_text()
    (stopped,) = [line for line in drawn_figures[0].axes[0].lines if line.get_marker() == "x"]
    assert list(stopped.get_ydata()) == [1], "the top edge is the side of the high errors"


def test_the_best_error_so_far_falls(use_metric: UseMetric, outcomes: Outcomes, drawn_figures: list[Figure]) -> None:
    use_metric(ERROR)
    outcomes |= {0.1: 31.0, 0.2: 12.0}
    over = {"optimizer.base_lr": [0.1, 0.2], "optimizer.momentum": [0.8, 0.9]}
    Study(RECIPE, evaluate=EVALUATION, over=over, name="a").run()
    report_study(Study("a").resolved)
    trials, best_so_far = (list(line.get_ydata()) for line in drawn_figures[0].axes[0].lines[:2])
    assert best_so_far == [min(trials[: count + 1]) for count in range(4)]


@pytest.mark.parametrize(("metric", "named"), [(ERROR, ["24.0"]), (NMI, [])])
def test_a_small_test_split_gives_an_interval_only_for_a_share_of_images(
    metric: Metric, named: list[str], use_metric: UseMetric, outcomes: Outcomes, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_metric(metric)
    outcomes |= {0.1: 31.0, 0.2: 12.0}
    facts = replace(dataset_facts("digits"), split_id=CUSTOM_SPLIT_PREFIX)  # only custom datasets get the interval
    monkeypatch.setattr("harness.reporting.build_table.dataset_facts", lambda _: facts)
    study = Study(RECIPE, evaluate=EVALUATION, grid={"optimizer.base_lr": list(outcomes)}, test="all", name="a")
    study.run()
    lines = [
        line for line in str(report_study(study.resolved)).splitlines() if mentions(line, facts.test_images, "digits")
    ]
    assert len(lines) == len(named)
    assert all(map(mentions, lines, named, strict=True))


def measure_error(size: int, train: Any, scored: Any) -> float:
    classifier = KNeighborsClassifier(size).fit(train.values, train.labels)
    return float(100 * (1 - classifier.score(scored.values, scored.labels)))


def measure_nmi(size: int, train: Any, scored: Any) -> float:
    clusters = KMeans(size, n_init=1, random_state=0).fit(train.values).predict(scored.values)
    return float(normalized_mutual_info_score(scored.labels, clusters))


@pytest.mark.parametrize(
    ("metric", "measure", "sizes"),
    [(ERROR, measure_error, (1000, 3)), (NMI, measure_nmi, (2, 10))],
    ids=["error", "nmi"],
)
def test_a_real_run_reports_the_scores_of_the_better_model(
    metric: Metric,
    measure: Callable[[int, Any, Any], float],
    sizes: tuple[int, int],
    use_metric: UseMetric,
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Of the two `sizes`, which are numbers of neighbours or of clusters, the second is far better."""
    expected = {}

    def execute(run: Run, spec: KnnSpec) -> selection.EvaluationResult:
        features = run.open_features(spec.data.image_size)
        train = features.take(spec.data.train)

        def score(split: str, tried: list[int]) -> list[dict[str, float]]:
            expected[spec.subject, split] = measure(sizes[1], train, features.take(split))
            return [{metric.name: measure(size, train, features.take(split))} for size in tried]

        tried = {str(size): size for size in sizes}
        return selection.choose_by_main_score(spec, spec.data, tried, score, run.seal, run.ranks)

    use_metric(metric)
    monkeypatch.setattr("harness.evaluation.knn.run.execute", execute)
    monkeypatch.setenv("HARNESS_DATA", str(data))
    monkeypatch.setenv("HARNESS_HOME", "home")
    run_here(RECIPE, *SHORT, "--name", "a")
    shown = read_table("a")
    assert set(shown["status"]) == {"complete"}
    assert sorted(shown["ours"]) == pytest.approx(sorted(expected.values()), abs=1e-3)
