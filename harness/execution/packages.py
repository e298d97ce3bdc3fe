"""Find the versions of the installed packages that the method and the encoder of a run import."""

from __future__ import annotations

from harness.config.method_file import METHOD_COPY_NAME, read_method_copy
from harness.core.custom_code import find_versions, list_packages
from harness.core.errors import UserError
from harness.interop.backbones import define_backbone
from harness.specs.base import EncoderSpec, Spec, find_encoder_key
from harness.specs.encoders import find_backbone
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import read_spec


def list_package_versions(runs: RunsFolder, spec: Spec) -> list[str]:
    """Return texts such as `einops==0.8.0`; none for a built-in method with one of our ResNets."""
    try:
        modules = _list_modules(runs, spec)
    except (FileNotFoundError, UserError):  # the run needs the same files, and records why it fails
        return []
    return [f"{name}=={version}" for name, version in find_versions(frozenset(modules)).items()]


def _list_modules(runs: RunsFolder, spec: Spec) -> set[str]:
    modules = set[str]()
    if isinstance(spec, PretrainSpec) and (method := spec.objective.method):
        modules = list_packages(read_method_copy(runs.run_folder(run_key(spec)) / METHOD_COPY_NAME, method.sha256))
    encoder = read_spec(runs, encoder_key) if (encoder_key := find_encoder_key(spec)) else spec
    if isinstance(encoder, EncoderSpec) and (backbone := find_backbone(encoder)):
        library = backbone.imported.library if backbone.imported else "timm"
        modules |= list_packages(define_backbone(backbone, runs)[1]) if library == "python" else {library}
    return modules - {"harness"}
