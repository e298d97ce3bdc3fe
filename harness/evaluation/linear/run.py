"""Run a linear evaluation."""

from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult
from harness.models.encoder import Encoder


def execute(run: Run, spec: LinearSpec) -> EvaluationResult:
    """Train a classifier for each learning rate, and test the best one."""
    probe = build_probe(run, spec, load_frozen_encoder(run, spec))
    run.train(probe)
    return probe.score(run.seal)


def load_frozen_encoder(run: Run, spec: LinearSpec) -> Encoder:
    return prepare_for_inference(run.load_encoder(), run.ranks.device, spec.precision, run.compiles)


def build_probe(run: Run, spec: LinearSpec, encoder: Encoder) -> LinearProbe:
    data = spec.data
    if spec.augment:
        scored = [data.test] if data.trains_on_validation else [data.select, data.test]
        meter = run.expect_scoring(*scored)
        return LinearProbe(spec, encoder, run.dataset, run.ranks, meter)
    cache = run.open_features(data.image_size, spec.crop, spec.precision)
    cache.expect([*data.train.split("+"), data.select, data.test])
    return LinearProbe(spec, encoder, run.dataset, run.ranks, cache.meter, cache)
