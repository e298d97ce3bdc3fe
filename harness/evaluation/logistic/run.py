"""Execute a logistic regression."""

from harness.evaluation.logistic.compute import LogisticEvaluation
from harness.evaluation.logistic.solver import fit_regularisation_path
from harness.evaluation.logistic.spec import LogisticSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult


def execute(run: Run, spec: LogisticSpec) -> EvaluationResult:
    """Choose the regularisation strength, and test it."""
    features = run.open_features(spec.data.image_size)
    return LogisticEvaluation(spec, features, fit_regularisation_path, run.observer).score(run.seal)
