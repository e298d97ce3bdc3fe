"""Execute a k-nearest-neighbour evaluation."""

from harness.evaluation.knn.compute import evaluate_knn
from harness.evaluation.knn.spec import KnnSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult


def execute(run: Run, spec: KnnSpec) -> EvaluationResult:
    """Choose the number of neighbours, and test it."""
    features = run.open_features(spec.data.image_size, spec.crop, spec.precision)
    return evaluate_knn(spec, features, run.ranks, run.seal)
