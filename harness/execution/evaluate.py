"""Execute an evaluation: `RUNNERS`, at the end of this file, names the function for each kind.

A runner joins a spec (harness/specs) with the code that computes it (harness/evaluation). It loads the encoder, gives
the evaluation its dataset and its files, and returns the final record of the run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

from harness.core.files import shared_path_exists
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import knn
from harness.evaluation.depth import DepthTraining
from harness.evaluation.detection import DetectionTraining
from harness.evaluation.feature_cache import Extraction, FeatureCache
from harness.evaluation.finetune import Finetuning, load_finetuned_test
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.evaluation.linear import LinearProbe
from harness.evaluation.logistic import LogisticEvaluation
from harness.evaluation.logistic_solver import fit_regularisation_path
from harness.evaluation.seal import Seal
from harness.evaluation.segmentation import SegmentationTraining
from harness.evaluation.selection import (
    EvaluationResult,
    ScoredCandidate,
    candidate_names,
    choose_and_test,
    selection_metric,
)
from harness.evaluation.work_meter import WorkMeter
from harness.execution.active_run import ActiveRun, list_package_versions
from harness.execution.encoders import build_encoder, load_encoder
from harness.models.resnet import ResNet
from harness.models.tensor_files import tensors_sha256
from harness.specs.base import Crop, Precision
from harness.specs.choice import ChoiceSpec, as_candidate
from harness.specs.depth import DepthSpec
from harness.specs.detection import DetectionSpec
from harness.specs.finetune import FinetuneSpec
from harness.specs.knn import KnnSpec
from harness.specs.linear import LinearSpec
from harness.specs.logistic import LogisticSpec
from harness.specs.segmentation import SegmentationSpec
from harness.tracking.code_version import code_digest
from harness.tracking.records import FEATURES_FOLDER, FINISHED_STATES, NETWORK_FILE, Record, RunsFolder, read_spec
from harness.training import loop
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
    first = group[0]
    shared = first.spec.shared_features
    assert shared is not None, "only evaluations that share features are trained together"
    ranks = first.ranks
    encoder = load_encoder(first.runs, shared.encoder)
    encoder = prepare_for_inference(encoder, ranks.device, shared.precision, first.compiles)
    unfinished: dict[loop.Training, tuple[ActiveRun, LinearProbe]] = {}
    with ExitStack() as cleanup:
        _share_time(group)
        for run in group:
            assert isinstance(run.spec, LinearSpec), "only linear evaluations share features"
            meter = _expect_scoring(run, first.dataset, run.spec.data.select, run.spec.data.test)
            task = LinearProbe(run.spec, encoder, first.dataset, ranks, meter)
            cleanup.callback(task.close)
            unfinished[run.start_training(task)] = run, task
        for training, divergence in loop.train_on_shared_batches(list(unfinished)):
            run, _ = unfinished.pop(training)
            yield run, run.diverged_record(divergence)
            _share_time([other for other, _ in unfinished.values()])
        for training in list(unfinished):
            run, task = unfinished.pop(training)
            yield run, run.done_record(task.score(Seal(run.folder)), run.training_cost(task.total))
            _share_time([other for other, _ in unfinished.values()])


def _share_time(unfinished: Sequence[ActiveRun]) -> None:
    """From now on, divide the elapsed time equally among these runs."""
    for run in unfinished:
        run.observer.share_time(len(unfinished))


def run_knn(run: ActiveRun, spec: KnnSpec) -> Record:
    """Choose the number of neighbours, and test it."""
    store = _open_features(run, spec, spec.crop, spec.precision)
    return run.done_record(knn.evaluate_knn(spec, store, run.ranks, Seal(run.folder)), {})


def run_logistic(run: ActiveRun, spec: LogisticSpec) -> Record:
    """Compute the features and fit classifiers to them; if another run has stored the same features, use those."""
    store = _open_features(run, spec, "largest", "float32")
    evaluation = LogisticEvaluation(spec, store, fit_regularisation_path, run.observer)
    return run.done_record(evaluation.score(Seal(run.folder)), run.training_cost(evaluation.total))


def _open_features(run: ActiveRun, spec: KnnSpec | LogisticSpec, crop: Crop, precision: Precision) -> FeatureCache:
    """Return the features of the evaluated encoder, which are kept in its folder for all its evaluations."""
    folder = run.runs.attempt_folder(spec.subject) / FEATURES_FOLDER
    encoder = load_encoder(run.runs, spec.subject)
    observer = run.observer
    extraction = Extraction(
        crop=crop,
        precision=precision,
        code=" ".join([code_digest(), *list_package_versions(run.runs, spec)]),
        meter=observer.meter,
        stopping=observer.stopping,
        compiles=run.compiles,
    )
    return FeatureCache(folder, encoder, run.dataset, spec.data.image_size, run.ranks, observer.note, extraction)


def _expect_scoring(run: ActiveRun, dataset: Dataset, *splits: str) -> WorkMeter:
    """Return the meter of a run, after telling it on which splits the run will score its trained network."""
    run.observer.meter.expect("images", sum(len(dataset.positions(split)) for split in splits))
    return run.observer.meter


def run_finetune(run: ActiveRun, spec: FinetuneSpec) -> Record:
    """Train a candidate and score it on the validation split; save its network if that may later be tested."""
    scored = [spec.data.select]
    if spec.hopeless_points is not None:  # a fine-tuning that may end early is also scored halfway
        scored.append(spec.data.select)
    meter = _expect_scoring(run, run.dataset, *scored)
    task = Finetuning(spec, load_encoder(run.runs, spec.subject), run.dataset, run.ranks, meter)
    cost = run.train(task)
    if spec.epochs is not None and run.ranks.plan.rank == 0:
        task.save_network(run.folder / NETWORK_FILE)
    record = run.done_record(EvaluationResult(task.results(), {}), cost)
    return replace(record, output=tensors_sha256(task.network.state_dict()))


def run_segmentation(run: ActiveRun, spec: SegmentationSpec) -> Record:
    """Train a candidate and score it on the validation split."""
    encoder = _load_resnet(run, spec.subject)
    meter = _expect_scoring(run, run.dataset, spec.data.select)
    return run.train_and_score(SegmentationTraining(spec, encoder, run.dataset, run.ranks, meter))


def run_detection(run: ActiveRun, spec: DetectionSpec) -> Record:
    """Train a detector and test it."""
    encoder = _load_resnet(run, spec.subject)
    meter = _expect_scoring(run, run.dataset, spec.data.test)
    return run.train_and_score(DetectionTraining(spec, encoder, run.dataset, run.ranks, meter))


def run_depth(run: ActiveRun, spec: DepthSpec) -> Record:
    """Train a depth network and test it."""
    encoder = _load_resnet(run, spec.subject)
    meter = _expect_scoring(run, run.dataset, spec.data.test)
    return run.train_and_score(DepthTraining(spec, encoder, run.dataset, run.ranks, meter))


def _load_resnet(run: ActiveRun, key: str) -> ResNet:
    """Load the encoder of a dense task, which needs its feature maps."""
    encoder = load_encoder(run.runs, key)
    assert isinstance(encoder, ResNet), "experiments refuse other encoders when they are expanded"
    return encoder


def run_choice(run: ActiveRun, spec: ChoiceSpec) -> Record:
    """Select the best candidate and test it. If all candidates have diverged, this run counts as diverged.

    With `retrain`, the selection is recorded, and the best candidate is then trained again on the images that
    `retrain` names. The checkpoints of the repeated training are stored in the folder of this run. If the repeated
    training diverges, this run counts as diverged.
    """
    candidates = _read_candidates(spec, run.runs)
    seal = Seal(run.folder)
    cost: dict[str, float] = {}
    if all(candidate.score is None for candidate in candidates):
        return replace(run.record, state="diverged", error=f"all {len(candidates)} candidates diverged")

    def prepare_test(key: str) -> Callable[[], dict[str, float]]:
        if spec.retrain is None:
            return _load_saved_candidate(run, key)
        best = as_candidate(read_spec(run.runs, key)).with_training_images(spec.retrain)
        meter = _expect_scoring(run, run.dataset, spec.data.test)
        task = CANDIDATE_TRAININGS[best.kind](best, load_encoder(run.runs, best.subject), run.dataset, run.ranks, meter)
        cost.update(run.train(task))
        return lambda: task.scores(spec.data.test)

    try:
        return run.done_record(choose_and_test(spec, candidates, prepare_test, seal, run.ranks), cost)
    except Diverged as divergence:
        selection = seal.read_choice() or {}
        error = f"trained anew on {spec.retrain}, {selection.get('chosen')}: {divergence}"
        return replace(run.record, state="diverged", error=error, selection=selection)


def _read_candidates(spec: ChoiceSpec, runs: RunsFolder) -> list[ScoredCandidate]:
    """Return all candidates with their validation scores; a diverged candidate has no score."""
    records = []
    for key in spec.candidates:
        record = runs.read(key)
        if record is None or record.state not in FINISHED_STATES:
            raise RuntimeError(f"candidate {key} has not finished; run it first")
        records.append(record)
    specs = [as_candidate(read_spec(runs, key)) for key in spec.candidates]
    candidates = []
    for name, candidate, record in zip(candidate_names(specs), specs, records, strict=True):
        score = record.results[selection_metric(candidate)] if record.state == "done" else None
        candidates.append(ScoredCandidate(name, record.key, score))
    return candidates


def _load_saved_candidate(run: ActiveRun, key: str) -> Callable[[], dict[str, float]]:
    """Load the network that the fine-tuning `key` has saved, and return a function that tests it."""
    spec = read_spec(run.runs, key, FinetuneSpec)
    path = run.runs.attempt_folder(key) / NETWORK_FILE
    if not shared_path_exists(path):
        raise FileNotFoundError(f"{path} is missing; the next `harness run` trains it again")
    encoder = build_encoder(run.runs, spec.subject)
    return load_finetuned_test(spec, encoder, path, run.dataset, run.ranks, run.observer.meter)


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
