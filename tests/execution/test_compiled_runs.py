"""Check which settings of the model give a run its own check of the compiled code."""

from dataclasses import fields, replace

import pytest

from harness.evaluation.linear.spec import LinearSpec
from harness.execution.compiled_runs import describe_compiled_code
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.pretraining import ModelSpec, PretrainSpec

RESNET = ModelSpec(encoder="resnet18", width=1, norm="batch", projector=(32, 16), predictor=(32, 16))
IMPORTED = ImportedEncoderSpec(kind="imported", encoder="resnet18", width=1, padding="same", tensors_sha256="0")
# for each setting that changes the compiled operations: a model, and a value that changes this model's operations
CHANGES = {
    "encoder": (RESNET, "resnet50"),
    "norm": (RESNET, "group"),
    "projector": (replace(RESNET, predictor=None), (16,)),
    "predictor": (replace(RESNET, projector=(16,)), (16,)),
    "output_norm": (RESNET, True),
    "projector_norm": (RESNET, False),
    "predictor_norm": (RESNET, False),
    "head_bias": (RESNET, True),
    "weights": (RESNET, IMPORTED),
    "definition": (RESNET, IMPORTED),
    "arguments": (replace(RESNET, encoder="timm/resnet18"), {"drop_path_rate": 0.1}),
}
# why each of the other settings needs no check of its own
EXCUSES = {
    "width": "the same operations get more or fewer numbers",
    "init": "it only sets initial weights",
    "initial_scale": "it only sets initial weights",
    "residual_scale": "it only sets initial weights",
    "predictor_start": "it only sets initial weights",
    "target_start": "it only sets initial weights",
    "calibrate_norms": "it only sets the initial values of the norm layers",
}


def test_no_new_model_setting_silently_shares_the_check_of_other_code() -> None:
    remedy = "add the setting to `describe_compiled_code` and CHANGES, or give a reason in EXCUSES"
    assert sorted([*CHANGES, *EXCUSES]) == sorted(field.name for field in fields(ModelSpec)), remedy


@pytest.mark.parametrize("setting", CHANGES)
def test_a_model_with_other_operations_gets_its_own_check(
    setting: str, tiny_specs: tuple[PretrainSpec, LinearSpec]
) -> None:
    model, value = CHANGES[setting]
    usual = replace(tiny_specs[0], model=model)
    changed = replace(usual, model=replace(model, **{setting: value}))
    assert describe_compiled_code(changed, changed) != describe_compiled_code(usual, usual)
