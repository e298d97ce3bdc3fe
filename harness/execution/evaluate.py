"""Execute an evaluation: give the run.py of its kind a `Run`, and make a record of what it returns."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

from harness.core.files import shared_path_exists
from harness.evaluation.running import Run, import_runner
from harness.evaluation.seal import Seal
from harness.evaluation.selection import (
    EvaluationResult,
    ScoredCandidate,
    candidate_names,
    choose_and_test,
    flag_grid_edge,
    selection_metric,
)
from harness.evaluation.trivial_baseline import flag_trivial_scores
from harness.execution.active_run import ActiveRun, list_package_versions
from harness.execution.encoders import load_encoder
from harness.specs.base import EvaluationSpec
from harness.specs.choice import NETWORK_FILE, ChoiceSpec, as_candidate
from harness.tracking.code_version import digest_feature_code
from harness.tracking.records import FEATURES_FOLDER, FINISHED_STATES, Record, RunsFolder, read_spec
from harness.training import loop
from harness.training.loop import Diverged


def evaluate(active: ActiveRun) -> Record:
    """Execute an evaluation to its end, and return its final record."""
    spec = active.spec
    if isinstance(spec, ChoiceSpec):
        return _choose(active, spec)
    return _record_result(active, import_runner(spec.kind).execute(_describe_run(active), spec))


def evaluate_together(group: Sequence[ActiveRun]) -> Iterator[tuple[ActiveRun, Record]]:
    """Train probes on the same batches; yield each run with its record as soon as it has ended.

    Each evaluation writes its checkpoints, metrics, best candidate and scores to its own folder, with the same content
    as if it were trained separately.
    """
    first = group[0]
    runner = import_runner(first.spec.kind)
    encoder = runner.load_frozen_encoder(_describe_run(first), first.spec)
    unfinished: dict[loop.Training, tuple[ActiveRun, Any]] = {}
    with ExitStack() as cleanup:
        _share_time(group)
        for active in group:
            probe = runner.build_probe(_describe_run(active), active.spec, encoder)
            cleanup.callback(probe.close)
            unfinished[active.start_training(probe)] = active, probe
        for training, divergence in loop.train_on_shared_batches(list(unfinished)):
            active, _ = unfinished.pop(training)
            yield active, active.diverged_record(divergence)
            _share_time([other for other, _ in unfinished.values()])
        for training in list(unfinished):
            active, probe = unfinished.pop(training)
            yield active, _record_result(active, probe.score(Seal(active.folder)))
            _share_time([other for other, _ in unfinished.values()])


def _share_time(unfinished: Sequence[ActiveRun]) -> None:
    """From now on, divide the elapsed time equally among these runs."""
    for run in unfinished:
        run.observer.share_time(len(unfinished))


def _describe_run(active: ActiveRun) -> Run:
    spec = active.spec
    assert isinstance(spec, EvaluationSpec), "a run that is not a pretraining run is an evaluation run"
    return Run(
        dataset=active.dataset,
        style=spec.data.style,
        ranks=active.ranks,
        folder=active.folder,
        observer=active.observer,
        compiles=active.compiles,
        load_encoder=partial(load_encoder, active.store, spec.subject),
        train=active.train,
        features_folder=active.store.attempt_folder(spec.subject) / FEATURES_FOLDER,
        features_code=" ".join([digest_feature_code(), *list_package_versions(active.store, spec)]),
    )


def _record_result(active: ActiveRun, result: EvaluationResult) -> Record:
    """Return the final record of an evaluation that has succeeded."""
    selection = dict(result.selection)
    record = replace(active.record, state="done", results=result.results, selection=selection, output=result.output)
    if active.spec.is_candidate:  # tables show the scores of the choice among the candidates
        return record
    shown = record.validation_score | record.results
    trivial = flag_trivial_scores(shown, active.training_spec, active.dataset, active.context.threads)
    return replace(record, flags=trivial | flag_grid_edge(selection))


def _choose(active: ActiveRun, spec: ChoiceSpec) -> Record:
    """Select the best candidate and test it. If all candidates have diverged, this run counts as diverged.

    With `retrain`, the selection is recorded, and the best candidate is then trained again on the images that
    `retrain` names. The checkpoints of the repeated training are stored in the folder of this run. If the repeated
    training diverges, this run counts as diverged.
    """
    candidates = _read_candidates(spec, active.store)
    if all(candidate.score is None for candidate in candidates):
        return replace(active.record, state="diverged", error=f"all {len(candidates)} candidates diverged")
    run = _describe_run(active)

    def prepare_test(key: str) -> Any:
        best = as_candidate(read_spec(active.store, key))
        runner = import_runner(best.kind)
        if spec.retrain is not None:
            return runner.retrain_candidate(run, best.with_training_images(spec.retrain))
        file = active.store.attempt_folder(key) / NETWORK_FILE
        if not shared_path_exists(file):
            raise FileNotFoundError(f"{file} is missing; the next `harness run` trains it again")
        return runner.load_candidate(run, best, file)

    try:
        return _record_result(active, choose_and_test(spec, candidates, prepare_test, run.seal, run.ranks))
    except Diverged as divergence:
        selection = run.seal.read_choice() or {}
        error = f"retrained on {spec.retrain}, {selection.get('chosen')}: {divergence}"
        return replace(active.record, state="diverged", error=error, selection=selection)


def _read_candidates(spec: ChoiceSpec, store: RunsFolder) -> list[ScoredCandidate]:
    """Return all candidates with their validation scores; a diverged candidate has no score."""
    records = []
    for key in spec.candidates:
        record = store.read(key)
        if record is None or record.state not in FINISHED_STATES:
            raise RuntimeError(f"candidate {key} has not finished; run it first")
        records.append(record)
    specs = [as_candidate(read_spec(store, key)) for key in spec.candidates]
    candidates = []
    for name, candidate, record in zip(candidate_names(specs), specs, records, strict=True):
        score = record.results[selection_metric(candidate)] if record.state == "done" else None
        candidates.append(ScoredCandidate(name, record.key, score))
    return candidates
