"""Pretraining methods, one per file. Start with byol.py.

This module exports what a custom method usually needs; docs/methods.md explains them.
"""

from harness.methods.base import Method, ParameterGroup
from harness.methods.byol import MovingAverage, build_target, cosine_tau, regression_loss
from harness.methods.siamese import Batch, Siamese
from harness.models.heads import MLP, EncoderWithProjector, build_predictor, build_projector
from harness.models.norm import build_norm
from harness.specs.custom_method import method

__all__ = [
    "MLP",
    "Batch",
    "EncoderWithProjector",
    "Method",
    "MovingAverage",
    "ParameterGroup",
    "Siamese",
    "build_norm",
    "build_predictor",
    "build_projector",
    "build_target",
    "cosine_tau",
    "method",
    "regression_loss",
]
