"""Build the experiment that options make of one target, with its inputs, profile and name, and expand it into runs."""

from dataclasses import dataclass, replace

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.copies import describe_runs, hash_experiment
from harness.config.experiment.definition import Experiment
from harness.config.experiment.naming import choose_default_name, has_default_name
from harness.config.experiment.options import (
    Options,
    modify_experiment,
    use_default_seeds,
)
from harness.config.find_files import ACCEPTANCE_FILES
from harness.config.saving import describe_differences, mention_earlier_version, read_if_valid, refuse_taken_name
from harness.config.settings.profile import DEFAULT_PRECISION, choose_precision
from harness.core.errors import ConfigError
from harness.core.text import pluralize
from harness.specs.datasets import dataset_facts
from harness.study.encoders.evaluating import use_training_data
from harness.study.inputs import Importer
from harness.study.kept_values import warn_of_kept_values
from harness.study.table_options import (
    check_stated_options,
    drop_inherited_captions,
    drop_unfit_options,
    inherit_options,
    mention_ambiguous_labels,
    mention_lost_options,
)


@dataclass(frozen=True)
class Built:
    """A target, the experiment that the options make of it, and its runs. A table of settings has no runs."""

    target: Experiment
    experiment: Experiment
    table_spec: TableSpec | None = None


@dataclass(frozen=True, kw_only=True)
class Builder:
    """Builds the experiments of a command. It saves nothing.

    Attributes:
        replaces: whether an experiment may take a name that is saved with other runs.
        reads_source: whether the results come from `--from`, so that the names that are saved here do not matter.
        only_runs: whether the command neither saves an experiment nor shows its table.

    """

    importer: Importer
    replaces: bool
    reads_source: bool
    only_runs: bool

    def build(self, target: Experiment, options: Options) -> Built:
        """Apply options to a target; raise ConfigError if the result is invalid, or if its name is taken."""
        profile = self.importer.profile
        # What to run. The options may add recipes, so their encoders are imported afterwards.
        experiment = self.importer.import_from_file(target, options)
        experiment = use_default_seeds(experiment, profile)
        experiment = modify_experiment(experiment, options)
        experiment = self.importer.import_from_recipes(experiment)
        if options.encoders or target.origin.kind == "file":
            experiment = use_training_data(experiment, profile)
        experiment = set_scale(experiment, profile)
        if target.name in ACCEPTANCE_FILES and target.origin.kind == "file":
            experiment = _separate_variant(experiment, target)
        if not experiment.is_packaged:
            experiment = _identify(experiment, target, profile, is_named="name" in options.keys)
        if not experiment.has_runs:
            return Built(target, experiment)

        # How to show it.
        saved = self._read_namesake(experiment)
        if saved:
            experiment = inherit_options(experiment, saved, replaces=self.replaces)

        # The central step: each cell and seed becomes the specs of its runs.
        table_spec = expand_experiment(experiment, profile)

        # Only the runs can tell which table options fit.
        fitting = drop_unfit_options(experiment, table_spec)
        if fitting != experiment:
            if saved and not self.replaces:
                _check_saved_options(saved, profile)
            experiment = fitting
            table_spec = expand_experiment(experiment, profile)  # the same runs, without the dropped labels
        if not experiment.is_packaged:
            _check_label_shares(table_spec)
            _check_batches(table_spec)
        if not self.only_runs:
            mention_ambiguous_labels(table_spec)
            mention_lost_options(experiment, target, saved)
            warn_of_kept_values(table_spec, target)
        return Built(target, experiment, table_spec)

    def _read_namesake(self, experiment: Experiment) -> Experiment | None:
        """Return the saved experiment that this one continues or replaces, if any."""
        if experiment.is_packaged or self.reads_source or self.only_runs:
            return None
        if not self.replaces:
            refuse_taken_name(experiment)
            mention_earlier_version(experiment)
        return read_if_valid(experiment.name)


def set_scale(experiment: Experiment, profile: str) -> Experiment:
    """Return an experiment that states its profile and its precision, but only if they affect its runs."""
    saved_profile = "" if experiment.values == "recipe" else profile  # no profile scales `values: recipe`
    chosen = replace(experiment, profile=saved_profile, precision=choose_precision(experiment.precision))
    if chosen == experiment and experiment.origin.was_saved:  # it may have been edited by hand
        return experiment
    usual = replace(chosen, precision=DEFAULT_PRECISION)
    if chosen == usual or not usual.has_runs:
        return usual
    # the precision replaces only bfloat16, which the runs of this profile may not use
    has_effect = expand_experiment(usual, profile).runs() != expand_experiment(chosen, profile).runs()
    return chosen if has_effect else usual


def _separate_variant(experiment: Experiment, acceptance: Experiment) -> Experiment:
    """Take an acceptance experiment's name and caption from a variant that changes more than seeds and precision."""
    comparable = replace(experiment, seeds=acceptance.seeds, precision=acceptance.precision)
    if describe_runs(comparable) == describe_runs(acceptance):
        return experiment
    if not experiment.origin.is_option("caption"):
        experiment = experiment.with_display(caption="")
    return experiment if experiment.origin.is_option("name") else replace(experiment, name="")


def _identify(experiment: Experiment, target: Experiment, profile: str, *, is_named: bool) -> Experiment:
    """Give an experiment its hash and its name. `is_named` says whether the command has `--name`."""
    if target.origin.kind == "exported":  # it has no hash, because its Python files are missing
        has_other_runs = describe_runs(experiment) != describe_runs(target)
        if has_other_runs and not is_named:
            problem = f"{target.name} is saved with other runs ({describe_differences(target, experiment)})"
            raise ConfigError(problem, "choose another name with --name")
    else:
        try:
            experiment = experiment.with_origin(digest=hash_experiment(experiment))
        except ConfigError:
            expand_experiment(experiment, profile)  # its error has the line that names the faulty file
            raise
        has_other_runs = target.origin.was_saved and experiment.origin.digest != target.origin.digest

    if has_other_runs:
        experiment = drop_inherited_captions(experiment)
    has_outdated_name = has_other_runs and not is_named and has_default_name(target)
    if has_outdated_name or not experiment.name:
        return replace(experiment, name=choose_default_name(experiment))
    return experiment


def _check_saved_options(saved: Experiment, profile: str) -> None:
    """Raise ConfigError for a mistake in the table options of a hand-edited file, which would fail the report."""
    stated = saved.mark_options_as_new(vars(saved.display))
    check_stated_options(stated, expand_experiment(stated, profile))


def _check_label_shares(table_spec: TableSpec) -> None:
    """Raise ConfigError if a run would fine-tune on too few images to see every class."""
    for cell_seed in table_spec.cell_seeds:
        for run in cell_seed.candidates:
            facts = dataset_facts(run.data.dataset)
            images = facts.images(run.data.train)
            if facts.record == "class" and images < facts.classes:
                problem = f"the list {run.data.train} of {run.data.dataset} has {pluralize(images, 'image')}"
                remedy = "set evaluate.data.train to a larger list, such as balanced-50, or to train"
                raise ConfigError(f"{problem}, fewer than the {facts.classes} classes", remedy)


def _check_batches(table_spec: TableSpec) -> None:
    """Raise ConfigError if a batch would contain duplicate images, or a run would end before its first step."""
    for cell_seed in table_spec.cell_seeds:
        spec = cell_seed.pretraining
        if spec is not None and dataset_facts(spec.data.dataset).is_custom and spec.images < spec.global_batch_size:
            problem = f"{spec.data.dataset} has {pluralize(spec.images, 'image')} to train on"
            remedy = "add images"
            if spec.images > 1:
                remedy += f", or use a batch size of at most {spec.images} (--set schedule.batch_size)"
            raise ConfigError(f"{problem}, fewer than the batch size of {spec.global_batch_size}", remedy)
        for run in filter(None, (spec, cell_seed.evaluation, *cell_seed.candidates)):
            if 0 < run.updates < 1:
                problem = f"the {run.kind} run sees fewer images in total than one batch of {run.global_batch_size}"
                raise ConfigError(f"cell '{cell_seed.cell_id}': {problem}", "reduce the batch size, or train longer")
