"""Pretraining methods, one per file. Start with byol.py.

This module exports what a custom method usually needs; docs/methods.md explains them.
"""

from harness.methods.base import Method, ParameterGroup
from harness.methods.byol import BYOL, MovingAverage, cosine_tau
from harness.models.heads import MLP, EncoderWithProjector, build_predictor, build_projector
from harness.models.norm import build_norm
from harness.specs.custom_method import method

__all__ = [
    "BYOL",
    "MLP",
    "EncoderWithProjector",
    "Method",
    "MovingAverage",
    "ParameterGroup",
    "build_norm",
    "build_predictor",
    "build_projector",
    "cosine_tau",
    "method",
]
