"""Execute a pretraining: train an encoder with its method, and save both."""

from __future__ import annotations

from dataclasses import replace

from harness.config.method_file import METHOD_COPY_NAME
from harness.evaluation.scorer import Scorer
from harness.evaluation.trivial_baseline import flag_trivial_scores
from harness.execution.active_run import ActiveRun
from harness.execution.method_check import check_at_first_use, check_shared_batch
from harness.execution.online_evaluation import OnlineEvaluation
from harness.models.resnet import enable_activation_checkpointing
from harness.models.tensor_files import tensors_sha256
from harness.specs.base import ENCODER_FILE
from harness.specs.pretraining import PretrainSpec
from harness.tracking.record import Record
from harness.tracking.runs_folder import STATE_FILE
from harness.training.checkpoint import LastState, save_last_state
from harness.training.pretraining import Pretraining


def pretrain(run: ActiveRun, spec: PretrainSpec) -> Record:
    """Pretrain an encoder, and save it and the last state of its method; return the final record."""
    online = OnlineEvaluation(run, spec)
    method_file = run.runs.run_folder(run.record.key) / METHOD_COPY_NAME
    if spec.objective.method is not None:
        check_at_first_use(spec, method_file, run.runs)
        if spec.objective.method.is_class and run.ranks.group is not None:  # a function always gets the whole batch
            check_shared_batch(spec, method_file, run.runs)
    task = Pretraining(spec, run.dataset, run.ranks, run.context.online_classifier, online.knn, method_file, run.runs)
    method = task.state.method
    online.observe_start(method)
    if run.context.recomputes:
        enable_activation_checkpointing(task.state.networks)
    cost = run.train(task)
    # The checkpoints stay until the record is written, so after a kill the next attempt writes these files again.
    if run.ranks.plan.rank == 0:
        task.save_encoder(run.folder / ENCODER_FILE)
        if not run.context.rehearsal:  # nothing would read it
            save_last_state(run.folder / STATE_FILE, LastState(method.state_dict(), task.total, run.dataset.classes))
    online.save_picture(method.encoder)
    output = tensors_sha256(method.encoder.state_dict())
    results, flags = task.results(), task.collapse_flags()
    if spec.is_scored:
        scorer = Scorer(run.dataset, spec.data.image_size, run.ranks, run.observer.meter)
        metrics = scorer.score_network(method.get_submodule("network"), "test")
        accuracy = {f"pretrain.{name}": metrics[name] for name in ("top1", "top5")}
        results |= accuracy
        flags |= flag_trivial_scores(accuracy, spec, run.dataset, run.context.threads)
    record = replace(run.record, output=output)
    return replace(record, state="done", results=results, flags=flags, cost=cost, directions=task.directions.results())
