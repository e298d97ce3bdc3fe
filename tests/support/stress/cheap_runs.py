"""Replace training and scoring by hashes of everything that a real result depends on.

The rest of a command is real: planning, attempts, records, the files of encoders, reports and MLflow.
"""

import hashlib
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import pytest
import torch

from harness.core.paths import PACKAGE_FOLDER
from harness.core.sources import read_sources
from harness.execution.active_run import ActiveRun
from harness.execution.encoders import build_encoder, load_encoder
from harness.execution.snapshot_writer import choose_epochs
from harness.models.encoder import Encoder
from harness.models.interop.backbones import build_initial_backbone
from harness.models.tensor_files import tensors_sha256
from harness.specs.base import ENCODER_FILE
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import CHECKPOINTS_FOLDER, Record, list_code_copies, snapshot_file
from harness.training.checkpoint import save_encoder
from harness.training.loop import Diverged

TRAINING_CODE = "execution/pretrain.py"  # each of these files counts for only one kind of run
SCORING_CODE = "execution/evaluate.py"
SHARED_CODE = "training/lars.py"
DIVERGING_LR = 9.0  # such a run diverges after its first half


@dataclass
class CheapRuns:
    """Executes runs in a few milliseconds.

    Attributes:
        work: how many halves of pretraining runs, and how many evaluation runs, have been computed.
        interrupt_at: the value of `work` at which the user presses Ctrl-C.

    """

    work: int = 0
    interrupt_at: int | None = None

    def install(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr("harness.execution.run.pretrain", self.pretrain)
        patch.setattr("harness.execution.run.evaluate", self.evaluate)
        patch.setattr("harness.execution.run.evaluate_together", self.evaluate_together)
        # these checks train for a few steps
        patch.setattr("harness.execution.method_check.check_at_first_use", lambda *_: [])
        patch.setattr("harness.execution.transform_check.check_if_prepared", lambda *_: None)

    def pretrain(self, run: ActiveRun, spec: PretrainSpec) -> Record:
        """Train in two halves, with a checkpoint and the requested snapshots between them."""
        backbone = spec.describe_backbone()
        encoder = build_initial_backbone(backbone, run.store) if backbone else build_encoder(run.store, run.record.key)
        checkpoint = run.folder / CHECKPOINTS_FOLDER / "half"
        if not checkpoint.exists():
            initial = tensors_sha256(encoder.state_dict()) if spec.model.weights else ""
            state = self._train_half(run, spec, encoder, initial)
            requested = run.context.snapshot_epochs.get(run.record.key)
            for epoch in choose_epochs(run.folder, requested):
                save_encoder(snapshot_file(run.folder, epoch), encoder)
            checkpoint.parent.mkdir(exist_ok=True)
            checkpoint.write_text(state)
        self._train_half(run, spec, encoder, checkpoint.read_text())
        if spec.optimizer.base_lr == DIVERGING_LR:
            raise Diverged(100, {})
        save_encoder(run.folder / ENCODER_FILE, encoder)
        return replace(run.record, state="done", output=tensors_sha256(encoder.state_dict()))

    def _train_half(self, run: ActiveRun, spec: PretrainSpec, encoder: Encoder, state: str) -> str:
        self._count_work()
        files = [(run.store.run_folder(run.record.key) / name).read_bytes() for name in list_code_copies(spec)]
        settings = spec.objective, spec.optimizer, spec.schedule, spec.data.views, spec.seed
        state = _hash(state, settings, files, _read_images(run), _read_code(TRAINING_CODE))
        with torch.no_grad():
            for parameter in encoder.parameters():
                parameter.fill_(random.Random(state).random())
        return state

    def evaluate(self, run: ActiveRun) -> Record:
        self._count_work()
        spec: Any = run.spec
        weights = tensors_sha256(load_encoder(run.store, spec.subject).state_dict())
        state = _hash(spec.kind, getattr(spec, "seed", 0), weights, _read_images(run), _read_code(SCORING_CODE))
        scores = random.Random(state)
        results = {f"{spec.evaluation}.{split}top1": scores.uniform(20, 90) for split in ("valid.", "")}
        return replace(run.record, state="done", results=results)

    def evaluate_together(self, group: Sequence[ActiveRun]) -> Iterator[tuple[ActiveRun, Record]]:
        for run in group:
            yield run, self.evaluate(run)

    def _count_work(self) -> None:
        if self.work == self.interrupt_at:
            raise KeyboardInterrupt
        self.work += 1


def _read_images(run: ActiveRun) -> list[str]:
    """Return the content of a run's dataset, whose name depends on what else has been prepared."""
    files = run.dataset.manifest.files
    return [files[name]["content"] for name in sorted(files) if name.endswith(".beton")]


def _read_code(file: str) -> tuple[bytes, bytes]:
    sources = read_sources(PACKAGE_FOLDER)
    return sources[file], sources[SHARED_CODE]


def _hash(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()
