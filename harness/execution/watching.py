"""Watch a pretraining with a user's own images, method or backbone: measure its kNN accuracy, and draw its picture."""

from __future__ import annotations

from torch import Tensor

from harness.core.atomic_write import write_atomically
from harness.core.errors import first_line
from harness.evaluation.neighbour_picture import draw_neighbour_picture
from harness.evaluation.online_knn import build_online_knn, can_measure_knn
from harness.execution.active_run import ActiveRun
from harness.models.encoder import Encoder
from harness.specs.pretraining import PretrainSpec
from harness.tracking.runs_folder import PICTURE_FILE
from harness.training.pretraining import KNN_MEASUREMENTS, OnlineKnn

# Measurements that nobody has asked for are so many epochs apart, but there are at least two. An epoch costs at least
# six forward passes of each image, and a measurement about one.
EPOCHS_PER_KNN = 4


class Watcher:
    """Observes a pretraining without changing it; those of the papers' tables pay for nothing that is not requested.

    Attributes:
        knn: how the pretraining measures its accuracy; None if it does not.

    """

    def __init__(self, run: ActiveRun, spec: PretrainSpec) -> None:
        self._run, self._spec = run, spec
        is_own = run.dataset.facts.is_own or spec.objective.name == "own" or spec.describe_backbone() is not None
        is_watched = is_own and not run.context.rehearsal
        self._draws = is_watched and run.ranks.plan.rank == 0
        self._initial_weights: dict[str, Tensor] = {}
        self.knn: OnlineKnn | None = None
        if run.context.online_knn or (is_watched and can_measure_knn(run.dataset)):
            unasked = min(KNN_MEASUREMENTS, max(2, spec.schedule.epochs // EPOCHS_PER_KNN))
            if measure := build_online_knn(spec, run.dataset, run.ranks, run.observer.note):
                self.knn = OnlineKnn(measure, KNN_MEASUREMENTS if run.context.online_knn else unasked)

    def keep_initial_weights(self, encoder: Encoder) -> None:
        """Remember the encoder as it is built, before an update or a checkpoint changes it."""
        if self._draws:
            self._initial_weights = {name: tensor.cpu().clone() for name, tensor in encoder.state_dict().items()}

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
