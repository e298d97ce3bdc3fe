"""Skip the papers' tables and figures that cannot take the options of a command, so that `run all --method X` works."""

from collections import defaultdict
from collections.abc import Sequence

from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.built_in import read_table, table_ids
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import read_description
from harness.config.experiment.options import (
    Options,
)
from harness.config.find_files import PAPER_PROFILE, short_name
from harness.core.errors import ConfigError
from harness.core.text import join_words, print_notice
from harness.reporting.figures.papers import FIGURES


class SkippedTargets:
    """Selects the targets that can take some options, and remembers why the others cannot."""

    def __init__(self) -> None:
        self.names_by_reason = defaultdict[str, list[str]](list)

    def add(self, name: str, reason: str) -> None:
        self.names_by_reason[reason].append(name)

    def select_figures(self, figures: Sequence[str], options: Options) -> list[str]:
        """Return the figures that can be drawn with these options."""
        selected = []
        for figure in figures:
            unsupported = {"grid", "paired", "search", "evaluate"}
            if not FIGURES[figure].takes_rows:
                unsupported |= {"methods", "encoders"}
            if keys := sorted(unsupported.intersection(options.keys)):
                reason = f"the paper's figure does not support {join_words(keys)}; name a table instead"
                self.add(f"figure{figure}", reason)
            else:
                selected.append(figure)
        return selected

    def select_experiments(self, experiments: Sequence[Experiment], options: Options) -> list[Experiment]:
        """Return the experiments that can take these options, or at least their methods."""
        needs_runs = options.changes_runs or options.keys.keys() & {"labels", "caption"}
        row_keys = [key for key in ("methods", "encoders") if key in options.keys]
        selected = []
        for experiment in experiments:
            if experiment.table and not experiment.has_runs and needs_runs:
                self.add(experiment.name, "there are no runs to apply the options to")
                continue
            refused = [key for key in row_keys if not _takes_rows(experiment, key)]
            for key in refused:
                suited = ", ".join(table_id for table_id in table_ids() if _takes_rows(read_table(table_id), key))
                reason = f"--{key.removesuffix('s')} cannot add a row to an ablation of the papers' own training setup"
                self.add(experiment.name, f"{reason}; choose among the tables {suited}")
            if not refused or refused != row_keys:
                selected.append(experiment)
        return selected

    def report(self, *, is_any_left: bool) -> None:
        """Print a notice for each reason, or raise ConfigError if every target was skipped."""
        sentences = [f"{', '.join(names)}: {reason}" for reason, names in self.names_by_reason.items()]
        if sentences and not is_any_left:
            raise ConfigError("; ".join(sentences[-2:]))
        for sentence in sentences:
            print_notice(f"not applied to {sentence}")


def _takes_rows(experiment: Experiment, key: str) -> bool:
    """Return whether an experiment can get rows for `methods`, or for `encoders`."""
    if not experiment.table:
        return True
    return bool(experiment.custom_cells) and (key == "methods" or not experiment.custom_needs_method)


def drop_unfit_encoders(options: Options, target: Experiment) -> Options:
    """Drop the encoders that a table of the papers cannot evaluate, unless no row would remain."""
    if not target.table:
        return options
    if not _takes_rows(target, "encoders"):  # `select_experiments` has recorded the reason
        return options.with_keys(encoders=None)

    lacking = [name for name in options.encoders if not read_description(name).spec.has_feature_maps]
    kept = [name for name in options.encoders if name not in lacking]
    if not lacking or not (kept or "methods" in options.keys):
        return options
    evaluations = [seed.evaluation_config for seed in expand_experiment(target, PAPER_PROFILE).cell_seeds]
    if not any(evaluation and evaluation.needs_feature_maps for evaluation in evaluations):
        return options
    print_notice(
        f"no row for {join_words(lacking)} in {target.name}: the dense tasks need the feature maps of a ResNet"
    )
    rows = set(map(short_name, lacking))
    labels = {name: text for name, text in options.keys.get("labels", {}).items() if name not in rows}
    return options.with_keys(encoders=kept, labels=labels)
