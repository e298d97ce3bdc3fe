"""Online evaluation of a custom pretraining: its kNN accuracy while it trains, and a picture of nearest neighbours."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from torch import Tensor

from harness.core.errors import DataError, first_line
from harness.core.files import write_atomically
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.evaluation.neighbour_picture import draw_neighbour_picture
from harness.evaluation.online_knn import build_online_knn, can_measure_knn
from harness.execution.active_run import ActiveRun
from harness.methods.base import Method
from harness.models.encoder import Encoder
from harness.specs.pretraining import PretrainSpec
from harness.tracking.runs_folder import PICTURE_FILE
from harness.training.distributed import broadcast_from_rank0, gather_objects
from harness.training.pretraining import KNN_MEASUREMENTS, OnlineKnn

# Measurements that nobody has asked for are so many epochs apart, but there are at least two. An epoch costs at least
# six forward passes of each image, and a measurement about one.
EPOCHS_PER_KNN = 4
# Of each split of another dataset, a measurement reads as many images as an epoch has, or this many if that is more.
OTHER_IMAGES = 2000


class OnlineEvaluation:
    """Evaluates a pretraining without changing it; in the papers' tables, only on request.

    Attributes:
        knn: how the pretraining measures its accuracy; None if it does not.

    """

    def __init__(self, run: ActiveRun, spec: PretrainSpec) -> None:
        self._run, self._spec = run, spec
        is_custom = run.dataset.facts.is_custom or spec.objective.name == "own" or spec.describe_backbone() is not None
        is_by_default = is_custom and not run.context.rehearsal
        self._draws = is_by_default and run.ranks.plan.rank == 0
        self._initial_weights: dict[str, Tensor] = {}
        self.knn: OnlineKnn | None = None
        labelled = run.dataset
        if is_by_default and not can_measure_knn(labelled):
            labelled = self._open_evaluated_dataset() or labelled
        if run.context.online_knn or (is_by_default and can_measure_knn(labelled)):
            unasked = min(KNN_MEASUREMENTS, max(2, spec.schedule.epochs // EPOCHS_PER_KNN))
            if measure := build_online_knn(spec, labelled, run.ranks, run.observer.note):
                self.knn = OnlineKnn(measure, KNN_MEASUREMENTS if run.context.online_knn else unasked)

    def _open_evaluated_dataset(self) -> Dataset | None:
        """Return the dataset on which the encoder will be evaluated; None if there is none, or a node lacks it."""
        run = self._run
        if (name := run.context.evaluated_on.get(run.record.key)) is None:
            return None
        dataset, problem = None, ""
        try:
            most = max(OTHER_IMAGES, self._spec.images)
            dataset = replace(open_dataset(name, Path(run.context.data)), rehearsal_images=most)
        except (DataError, OSError) as error:
            problem = first_line(error)
        # the processes measure together, so all of them must do without it if one has to
        if problems := [text for text in gather_objects(problem) if text]:
            run.observer.note(f"the training goes on without kNN accuracy on {name}: {problems[0]}")
            return None
        return dataset

    def observe_start(self, method: Method) -> None:
        """Observe the encoder as it is built, before an update or a checkpoint changes it."""
        if self._draws:
            self._initial_weights = {name: tensor.cpu().clone() for name, tensor in method.encoder.state_dict().items()}
        if not method.uses_labels:
            self._report_initial_knn(method.encoder)

    def _report_initial_knn(self, encoder: Encoder) -> None:
        """Report the accuracy of the newly built encoder at update 0, unless the run has reported before."""
        observer = self._run.observer
        if self.knn is None or broadcast_from_rank0(observer.has_reported):
            return
        metrics = self.knn.measure_metrics(encoder)
        if self._run.ranks.plan.rank == 0:
            observer.resumed(0)  # a crash may have left an incomplete line
            observer.report(0, {f"pretrain.{name}": value for name, value in metrics.items()})

    def save_picture(self, encoder: Encoder) -> None:
        """Draw the picture; if this fails, as on a full GPU, the finished training gets a note and still counts."""
        if not self._draws:
            return
        run = self._run
        try:
            picture = draw_neighbour_picture(self._spec, run.dataset, run.ranks, encoder, self._initial_weights)
            write_atomically(run.folder / PICTURE_FILE, picture)
        except (OSError, RuntimeError) as error:
            run.observer.note(f"the picture of nearest neighbours was not drawn: {first_line(error)}")
