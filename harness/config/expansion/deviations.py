"""Find how the specs of a cell differ from the paper's protocol, and which values the profile has scaled."""

from collections.abc import Collection, Iterator
from dataclasses import replace

from harness.config.expansion.cell import EDITED, Deviations, ReplacedSetting
from harness.config.expansion.released import list_edited_files
from harness.config.expansion.resolve import ENCODER_IMAGE_SIZE, ResolvedCell, ResolvedRun, Resolver
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import Experiment
from harness.config.settings.layers import IMAGE_SIZE
from harness.config.settings.names import EVALUATION_PREFIX
from harness.specs.base import replace_settings
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import flatten_settings, to_json_value

Differences = tuple[ReplacedSetting, ...]


def compare_with_paper(cell: DeclaredCell, experiment: Experiment, resolver: Resolver) -> Deviations:
    """Compare a cell with itself at the paper's scale, where no profile can hide an invalid value."""
    here = resolver.resolve(cell)
    published = replace(cell, overrides={}) if experiment.has_protocol else cell
    paper = resolver.resolve_at_paper_scale(published)
    trained = None if cell.untrained else here.pretraining
    converted: list[ReplacedSetting] = []
    if not experiment.is_packaged:
        for run in filter(None, (trained, here.evaluation)):
            converted += _list_scaled(run)
    custom_probe: Differences = ()
    if cell.method and cell.method.probe:
        _, usual = resolver.resolve(replace(cell, method=replace(cell.method, probe={}))).specs
        custom_probe = _list_differences(usual, here.specs[1])
    return Deviations(
        from_paper=(*_list_edits(cell, paper), *_list_deviations(paper, here)) if experiment.has_protocol else (),
        from_files=tuple(converted),
        from_byols_probe=custom_probe,
        pretraining_size=None if cell.untrained else here.image_size,
        protocol_size=_find_protocol_size(paper, here),
    )


def _list_edits(cell: DeclaredCell, paper: ResolvedCell) -> Differences:
    """List the edited built-in files of a cell. Its specs cannot reveal them, because both sides read these files."""
    places = {cell.recipe_where, cell.evaluation_where}
    for run in filter(None, (paper.pretraining, paper.evaluation)):
        places.update(assignment.where for layer in run.merged.stack.layers for assignment in layer.values())
    edited = list_edited_files({place.built_in_file for place in places})
    return tuple(ReplacedSetting(file, "released", EDITED) for file in edited)


def _list_deviations(paper: ResolvedCell, here: ResolvedCell) -> Differences:
    deviations: Differences = ()
    encoder = paper.encoder
    if isinstance(here.encoder, UntrainedEncoderSpec):  # the pretrained cells already report a changed normalisation
        encoder = replace_settings(encoder, mean=here.encoder.mean, std=here.encoder.std)
    if here.pretraining and here.encoder.kind != "imported":
        deviations += _list_differences(encoder, here.encoder, here.pretraining.merged.scaling.tuned)
    if here.evaluation:
        tuned = here.evaluation.merged.scaling.tuned
        deviations += _list_differences(paper.specs[1], here.evaluation.spec, tuned, EVALUATION_PREFIX)
    return deviations


def _find_protocol_size(paper: ResolvedCell, here: ResolvedCell) -> int | None:
    """Return the image size of an evaluation's protocol, if the encoder's size replaces it."""
    if here.evaluation is None or IMAGE_SIZE not in here.evaluation.merged.stack.usual:
        return None
    stack, _, _, settings = here.evaluation.merged
    if here.pretraining and settings[IMAGE_SIZE] != here.pretraining.merged.stack.literal.get(IMAGE_SIZE):
        return None
    size: int | str = stack.usual[IMAGE_SIZE]
    return paper.image_size if size == ENCODER_IMAGE_SIZE else int(size)


def _list_scaled(run: ResolvedRun) -> Iterator[ReplacedSetting]:
    """Yield the values of a run that the profile has replaced."""
    stack, paper, scaling, settings = run.merged
    of_user = {
        assignment.where for assignment in stack.literal.values()
    }  # also the origin of the settings that follow these values
    used = dict(flatten_settings(to_json_value(run.spec)))
    used["precision"] = getattr(run.spec, "precision", None)  # the JSON form omits the default, float32
    for name in scaling.rules:
        value = paper[name].value if name in paper else stack.usual.get(name)
        is_users = name in settings and settings[name].where in of_user
        if not is_users and used.get(name) not in (None, value):
            is_own = name in paper and not paper[name].where.built_in_file
            yield ReplacedSetting(stack.prefix + name, value, used[name], is_own=is_own)


def _list_differences(paper: object, here: object, tuned: Collection[str] = (), prefix: str = "") -> Differences:
    """List the settings in which two specs differ; a setting that one of them lacks counts as None.

    Numeric precision is ignored, because the paper does not state it and the cells of a table never differ in it.
    """
    if paper == here:
        return ()
    theirs = dict(flatten_settings(to_json_value(paper)))
    ours = dict(flatten_settings(to_json_value(here)))
    names = [name for name in theirs | ours if theirs.get(name) != ours.get(name) and name != "precision"]
    if "data.views.transform.sha256" in ours:  # a custom transform does not use the settings of the built-in views
        names = [name for name in names if name == "data.views.transform.sha256" or not name.startswith("data.views.")]
    return tuple(ReplacedSetting(prefix + name, theirs.get(name), ours.get(name), name in tuned) for name in names)
