"""Execute an evaluation: `RUNNERS`, at the end of this file, names the function for each kind.

A runner joins a spec (harness/specs) with the code that computes it (harness/evaluation). It loads the encoder, gives
the evaluation its dataset and its files, and returns the final record of the run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

import torch

from harness.evaluation import knn
from harness.evaluation.depth import DepthTraining
from harness.evaluation.detection import DetectionTraining
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.finetune import Finetuning, load_finetuned_test
from harness.evaluation.linear import LinearEvaluation
from harness.evaluation.logistic import LogisticEvaluation
from harness.evaluation.logistic_regression.solver import fit_regularisation_path
from harness.evaluation.seal import Seal
from harness.evaluation.segmentation import SegmentationTraining
from harness.evaluation.selection import (
    EvaluationResult,
    ScoredCandidate,
    candidate_names,
    choose_and_test,
    selection_metric,
)
from harness.execution.active_run import ActiveRun
from harness.execution.encoders import build_encoder, load_encoder
from harness.models.tensor_files import tensors_sha256
from harness.specs.candidate import as_candidate
from harness.specs.choice import ChoiceSpec
from harness.specs.depth import DepthSpec
from harness.specs.detection import DetectionSpec
from harness.specs.finetune import FinetuneSpec
from harness.specs.knn import KnnSpec
from harness.specs.linear import LinearSpec
from harness.specs.logistic import LogisticSpec
from harness.specs.segmentation import SegmentationSpec
from harness.tracking.record import FINISHED_STATES, Record
from harness.tracking.runs_folder import FEATURES_FOLDER, NETWORK_FILE, RunsFolder
from harness.tracking.spec_file import read_spec
from harness.training import loop
from harness.training.batches import noise_images
from harness.training.compilation import all_ranks_can_compile, compile_encoder
from harness.training.loop import Diverged


def run_linear(run: ActiveRun, _spec: LinearSpec) -> Record:
    """Train and test the classifiers of a linear evaluation that shares its features with no other run."""
    ((_, record),) = run_linear_group([run])
    return record


def run_linear_group(group: Sequence[ActiveRun]) -> Iterator[tuple[ActiveRun, Record]]:
    """Train linear evaluations on the same batches; yield each run with its record as soon as it has ended.

    Each evaluation writes its checkpoints, metrics, best candidate and scores to its own folder, with the same content
    as if it were trained separately.
    """
    first, shared = group[0], group[0].spec.shared_features
    assert shared is not None, "only evaluations that share features are trained together"
    ranks, encoder = first.ranks, load_encoder(first.runs, shared.encoder)
    if all_ranks_can_compile(ranks.device, first.compile_options):
        view = noise_images((ranks.plan.microbatch, 3, *2 * [shared.image_size]), 0, ranks.device, torch.float32)
        encoder = compile_encoder(encoder.to(ranks.device).eval(), view, shared.precision, first.compile_options)
    unfinished: dict[loop.Training, tuple[ActiveRun, LinearEvaluation]] = {}
    with ExitStack() as cleanup:
        _share_time(group)
        for run in group:
            assert isinstance(run.spec, LinearSpec), "only linear evaluations share features"
            task = LinearEvaluation(run.spec, encoder, first.dataset, ranks)
            cleanup.callback(task.close)
            unfinished[run.start_training(task)] = run, task
        for training, divergence in loop.train_on_shared_batches(list(unfinished)):
            run, _ = unfinished.pop(training)
            yield run, run.diverged_record(divergence)
            _share_time([other for other, _ in unfinished.values()])
        while unfinished:
            run, task = unfinished.pop(next(iter(unfinished)))
            yield run, run.done_record(task.score(Seal(run.folder)), run.training_cost(task.total))
            _share_time([other for other, _ in unfinished.values()])


def _share_time(unfinished: Sequence[ActiveRun]) -> None:
    """From now on, divide the elapsed time equally among these runs."""
    for run in unfinished:
        run.observer.share_time(len(unfinished))


def run_knn(run: ActiveRun, spec: KnnSpec) -> Record:
    """Choose the number of neighbours, and test it."""
    encoder = load_encoder(run.runs, spec.subject)
    return run.done_record(knn.evaluate_knn(spec, encoder, run.dataset, run.ranks, Seal(run.folder)), {})


def run_logistic(run: ActiveRun, spec: LogisticSpec) -> Record:
    """Compute the features and fit classifiers to them; if another run has stored the same features, use those."""
    folder, encoder = run.runs.attempt_folder(spec.subject) / FEATURES_FOLDER, load_encoder(run.runs, spec.subject)
    store = FeatureCache(folder, encoder, run.dataset, spec.data.image_size, run.ranks, run.observer.note)
    evaluation = LogisticEvaluation(spec, store, fit_regularisation_path, run.observer)
    return run.done_record(evaluation.score(Seal(run.folder)), run.training_cost(evaluation.total))


def run_finetune(run: ActiveRun, spec: FinetuneSpec) -> Record:
    """Train a candidate and score it on the held-out split; save its network if that may later be tested."""
    task = Finetuning(spec, load_encoder(run.runs, spec.subject), run.dataset, run.ranks)
    cost = run.train(task)
    if spec.epochs is not None and run.ranks.plan.rank == 0:
        task.save_network(run.folder / NETWORK_FILE)
    record = run.done_record(EvaluationResult(task.results(), {}), cost)
    return replace(record, output=tensors_sha256(task.network.state_dict()))


def run_segmentation(run: ActiveRun, spec: SegmentationSpec) -> Record:
    """Train a candidate and score it on the held-out split."""
    return run.train_and_score(SegmentationTraining(spec, load_encoder(run.runs, spec.subject), run.dataset, run.ranks))


def run_detection(run: ActiveRun, spec: DetectionSpec) -> Record:
    """Train a detector and test it."""
    return run.train_and_score(DetectionTraining(spec, load_encoder(run.runs, spec.subject), run.dataset, run.ranks))


def run_depth(run: ActiveRun, spec: DepthSpec) -> Record:
    """Train a depth network and test it."""
    return run.train_and_score(DepthTraining(spec, load_encoder(run.runs, spec.subject), run.dataset, run.ranks))


def run_choice(run: ActiveRun, spec: ChoiceSpec) -> Record:
    """Select the best candidate and test it. If all candidates have diverged, this run counts as diverged.

    With `retrain`, the selection is recorded, and the best candidate is then trained again on the images that
    `retrain` names. The checkpoints of the repeated training are stored in the folder of this run. If the repeated
    training diverges, this run counts as diverged.
    """
    candidates, seal, cost = _read_candidates(spec, run.runs), Seal(run.folder), dict[str, float]()
    if all(candidate.score is None for candidate in candidates):
        return replace(run.record, state="diverged", error=f"all {len(candidates)} candidates diverged")

    def prepare_test(key: str) -> Callable[[], dict[str, float]]:
        if spec.retrain is None:
            return _load_saved_candidate(run, key)
        best = as_candidate(read_spec(run.runs, key)).with_training_images(spec.retrain)
        task = CANDIDATE_TRAININGS[best.kind](best, load_encoder(run.runs, best.subject), run.dataset, run.ranks)
        cost.update(run.train(task))
        return lambda: task.scores(spec.data.test)

    try:
        return run.done_record(choose_and_test(spec, candidates, prepare_test, seal, run.ranks), cost)
    except Diverged as divergence:
        selection = seal.read_choice() or {}
        error = f"trained anew on {spec.retrain}, {selection.get('chosen')}: {divergence}"
        return replace(run.record, state="diverged", error=error, selection=selection)


def _read_candidates(spec: ChoiceSpec, runs: RunsFolder) -> list[ScoredCandidate]:
    """Return all candidates with their held-out scores; a diverged candidate has no score."""
    records = [runs.read(key) for key in spec.candidates]
    for key, record in zip(spec.candidates, records, strict=True):
        if record is None or record.state not in FINISHED_STATES:
            raise RuntimeError(f"candidate {key} has not finished; run it first")
    specs = [as_candidate(read_spec(runs, key)) for key in spec.candidates]
    return [
        ScoredCandidate(
            name, record.key, record.results[selection_metric(own_spec)] if record.state == "done" else None
        )
        for name, own_spec, record in zip(candidate_names(specs), specs, filter(None, records), strict=True)
    ]


def _load_saved_candidate(run: ActiveRun, key: str) -> Callable[[], dict[str, float]]:
    """Load the network that the fine-tuning `key` has saved, and return a function that tests it."""
    spec, path = read_spec(run.runs, key, FinetuneSpec), run.runs.attempt_folder(key) / NETWORK_FILE
    if not path.exists():
        raise FileNotFoundError(f"{path} is missing; the next `harness run` trains it again")
    return load_finetuned_test(spec, build_encoder(run.runs, spec.subject), path, run.dataset, run.ranks)


# The runner of each kind of evaluation; harness/specs/kinds.py has the class of its spec.
RUNNERS: dict[str, Callable[[ActiveRun, Any], Record]] = {
    "linear": run_linear,
    "knn": run_knn,
    "logistic": run_logistic,
    "finetune": run_finetune,
    "segmentation": run_segmentation,
    "detection": run_detection,
    "depth": run_depth,
    "choice": run_choice,
}
# The training with which `run_choice` trains the best candidate again, by the kind of the candidates.
CANDIDATE_TRAININGS: dict[str, Callable[..., Finetuning | SegmentationTraining]] = {
    "finetune": Finetuning,
    "segmentation": SegmentationTraining,
}
