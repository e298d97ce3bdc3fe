"""Execute a fine-tuning, and test the one that is chosen."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.evaluation.classification import Scorer
from harness.evaluation.finetune.compute import Finetuning, build_classifier
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult
from harness.models.encoder import Encoder
from harness.models.heads import Classifier
from harness.models.interop.backbones import TRAIN_AGAIN
from harness.models.tensor_files import load_tensors, tensors_sha256
from harness.specs.choice import NETWORK_FILE
from harness.specs.run_key import run_key


def execute(run: Run, spec: FinetuneSpec) -> EvaluationResult:
    """Train a candidate and score it on the validation split; save its network if that may later be tested."""
    scored = [spec.data.select]
    if spec.hopeless_points is not None:  # a fine-tuning that may end early is also scored halfway
        scored.append(spec.data.select)
    task = _train(run, spec, *scored)
    if spec.epochs is not None and run.ranks.plan.rank == 0:
        task.save_network(run.folder / NETWORK_FILE)
    return EvaluationResult(task.results(), {}, tensors_sha256(task.network.state_dict()))


def retrain_candidate(run: Run, spec: FinetuneSpec) -> Callable[[], dict[str, float]]:
    """Train the best candidate again, and return the function that tests it."""
    return partial(_train(run, spec, spec.data.test).scores, spec.data.test)


def load_candidate(run: Run, spec: FinetuneSpec, file: Path) -> Callable[[], dict[str, float]]:
    """Load the network that the best candidate has saved, and return the function that tests it."""
    network = Classifier(run.load_encoder(), run.dataset.classes)
    network.load_state_dict(load_tensors(file, TRAIN_AGAIN.format(key=run_key(spec))))
    scorer = Scorer(run.dataset, spec.data.image_size, run.ranks, run.observer.meter, spec.data.style)
    return partial(scorer.score_network, network.to(run.ranks.device), spec.data.test)


def _train(run: Run, spec: FinetuneSpec, *scored: str) -> Finetuning:
    task = Finetuning(spec, run.load_encoder(), run.dataset, run.ranks, run.expect_scoring(*scored))
    run.train(task)
    return task


def build_network(encoder: Encoder, classes: int) -> Classifier:
    return build_classifier(encoder, classes)
