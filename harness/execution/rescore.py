"""Score the saved classifier of a finished pretraining run on a changed test split, without training again.

This begins no attempt, because the encoder and its evaluations must stay valid whatever happens here. Only the record
is replaced, atomically. Two commands that rescore a run at the same time compute the same scores.
"""

from dataclasses import replace
from pathlib import Path

import torch
from torch import nn

from harness.core.files import write_json
from harness.data.storage.prepared_dataset import open_dataset
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.pretrain import add_test_scores
from harness.execution.run_dataset import check_opened_dataset
from harness.models.interop.backbones import TRAIN_AGAIN
from harness.models.tensor_files import load_tensors
from harness.specs.pretraining import PretrainSpec
from harness.tracking.inputs import drop_classifier_scores
from harness.tracking.records import CLASSIFIER_FILE, RECORD_FILE, Record, add_checksum
from harness.training.distributed import Ranks, world_and_rank
from harness.training.precision import parameter_dtype


def rescore(record: Record, spec: PretrainSpec, context: RunContext) -> Record:
    """Replace the test scores in the record of a finished pretraining run, and return the new record."""
    store = context.runs_folder
    folder = store.attempt_folder(record.key)
    dataset = open_dataset(spec.data.dataset, Path(context.data))
    check_opened_dataset(dataset, spec, record)
    world, rank = world_and_rank()
    ranks = Ranks.split(world, torch.device(context.device), context.threads)

    encoder = load_encoder(store, record.key)
    classifier = nn.Linear(encoder.features, dataset.classes)
    remedy = f"delete it to continue without it, or {TRAIN_AGAIN.format(key=record.key)}"
    classifier.load_state_dict(load_tensors(folder / CLASSIFIER_FILE, remedy))
    network = nn.Sequential(encoder, classifier).to(ranks.device, parameter_dtype(spec.precision))
    rescored = add_test_scores(drop_classifier_scores(record), spec, network, dataset, ranks)
    note = f"the classifier was re-evaluated on the current test split, at commit {context.commit}"
    rescored = replace(rescored, notes=(*record.notes, note))

    present = store.read(record.key)
    if rank == 0 and present is not None and present.state == "done":  # the user may have retired the run meanwhile
        write_json(folder / RECORD_FILE, add_checksum(rescored))
    return rescored
