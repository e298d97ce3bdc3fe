"""Declare the options that change an experiment. Each is a keyword argument in Python, and a flag of the commands.

commands/grammar.py derives the flag from the name, its parsing from the type, and its help from the docstring. A text
in `Annotated` is the placeholder for the value in the help. options.py turns an option into a key of `Experiment`.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Literal, TypedDict

Reference = str | os.PathLike[str]
SweptValues = Mapping[str, Iterable[Any] | str]  # a list of values or a range for each setting


class ExperimentOptions(TypedDict, total=False):
    """The options that define the runs.

    Attributes:
        set: override a setting for all runs, such as epochs=100; same as `--epochs 100` or just `epochs=100`
        grid: values to sweep, such as lr=log:0.1:1:5 or just `tau=0.9,0.99`; several grids run all combinations
        paired: like --grid, but the value lists are zipped
        method: add a row for a method, recipe or .py file (docs/methods.md); repeatable
        encoder: add a row for a pretrained encoder: a file, or a model such as facebook/dinov2-small; repeatable
        data: the dataset for pretraining and evaluation
        evaluate_on: a different dataset for evaluation
        evaluate: linear (default), knn, logistic (default for custom data), another evaluation, or none; repeat the
            option to add columns; the first evaluation selects the best cell
        first_seed: start the seeds at N instead of 0; same as `--seed N`
        snapshot_every: save the encoder every N epochs; evaluate RUN@N or RUN@all
        name: name of the experiment (default: derived from the other arguments)

    """

    set: Annotated[Mapping[str, Any], "SETTING=VALUE"]
    grid: Annotated[SweptValues, "SETTING=VALUES"]
    paired: Annotated[SweptValues, "SETTING=VALUES"]
    method: Reference | Sequence[Reference]
    encoder: Reference | Sequence[Reference]
    data: Annotated[Reference, "FOLDER|DATASET"]
    evaluate_on: Annotated[Reference, "FOLDER|DATASET"]
    evaluate: Annotated[Reference | Sequence[Reference], "NAME|FILE"]
    first_seed: int
    snapshot_every: int
    name: str


class SearchOptions(TypedDict, total=False):
    """The options that set the keys of `SearchConfig`.

    Attributes:
        over: search range, such as log:0.05:1, linear:0:0.5, int:10:50, 1-log:0.001:0.1, or a list of values
        trials: number of trials per method (default: 20)
        stop_early: stop unpromising trials early with ASHA

    """

    over: Annotated[SweptValues, "SETTING=RANGE"]
    trials: int
    stop_early: bool


class DisplayOptions(TypedDict, total=False):
    """The options that set keys of `Display`, and so change only the table.

    Attributes:
        test: show test scores for each method's best cell (default) or all
        labels: display name of a setting, SETTING:VALUE, method, cell or metric; without NAME=, of the preceding
            --method or --encoder
        caption: the table caption; captions and labels with a $ or backslash are LaTeX
        baseline: the method, encoder or cell to compute paired differences against
        differences: add a column of differences with confidence intervals
        plus_minus: ± is half the range (default) or the std across seeds
        matrix: show one column per value of the second --grid, or per method
        wide: span both columns of a paper even if the table fits into one

    """

    test: Literal["chosen", "all"]
    labels: Annotated[Mapping[str, str], "[NAME=]TEXT"]
    caption: Annotated[str, "TEXT"]
    baseline: Annotated[Reference, "NAME"]
    differences: bool
    plus_minus: Literal["range", "std"]
    matrix: bool
    wide: bool


class RunOptions(ExperimentOptions, SearchOptions, DisplayOptions, total=False):
    """All options of `harness run` that change an experiment. The base classes describe the others.

    Attributes:
        seeds: number of seeds (in a search: for rerunning the best trials)

    """

    seeds: int | None


DISPLAY_OPTIONS = tuple(DisplayOptions.__annotations__)
_SINGULAR = {"methods": "method", "encoders": "encoder", "labels": "label"}  # these flags add one entry


def spell_flag(name: str) -> str:
    """Return the flag of an option, or of the key that it sets.

    >>> spell_flag("first_seed"), spell_flag("labels")
    ('--first-seed', '--label')
    """
    return f"--{_SINGULAR.get(name, name).replace('_', '-')}"
