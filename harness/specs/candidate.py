"""Define the base class of runs that compete with others on the validation split."""

from __future__ import annotations

from typing import ClassVar, Self

from harness.specs.base import EndToEndSpec, Spec, replace_settings


class CandidateSpec(EndToEndSpec):
    """Trains one of several candidate networks, and scores it on validation images, but not on test images.

    A run of the kind `choice` then selects the best of these networks, and tests it.
    """

    is_candidate: ClassVar[bool] = True

    @property
    def scored_split(self) -> str:
        return self.data.select

    @property
    def length_label(self) -> str:
        """Return the length of the training as text, which becomes a part of the candidate's name."""
        return f"steps={self.steps}"

    def with_training_images(self, images: str) -> Self:
        """Return a copy of these settings with another split or list of training images."""
        return replace_settings(self, data=replace_settings(self.data, train=images))


def as_candidate(spec: Spec) -> CandidateSpec:
    assert isinstance(spec, CandidateSpec), "a run of the kind `choice` can compare only runs that are candidates"
    return spec
