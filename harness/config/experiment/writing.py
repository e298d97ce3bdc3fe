"""Turn an experiment into its one written form, which is saved, printed by `plan --yaml`, exported and run by jobs."""

import json
from collections.abc import Mapping
from dataclasses import asdict, replace
from typing import Any

import yaml

from harness.config.experiment.built_in import find_base
from harness.config.experiment.definition import (
    CellEntry,
    Experiment,
)
from harness.config.experiment.file_keys import list_keys


def to_file_content(experiment: Experiment) -> dict[str, Any]:
    """Return the content of the experiment's file, which keeps the order of rows and of swept settings.

    It states the seeds and the evaluation even if they are the usual ones, because a reader of the file would choose
    them by the profile and the dataset. The name comes from the file's folder.

    >>> to_file_content(Experiment(name="mine", profile="laptop", methods=("byol",)))
    {'profile': 'laptop', 'methods': ['byol'], 'seeds': [0], 'evaluate': 'linear_imagenet'}
    """
    content = list_changed_keys(experiment)
    content["seeds"] = list(experiment.seeds)
    if "extends" not in content:
        content.setdefault("evaluate", experiment.evaluate)
    return content


def list_changed_keys(experiment: Experiment) -> dict[str, Any]:
    """Return the keys of the experiment's file, without defaults and without the values of a table that it extends.

    >>> from harness.config.experiment.built_in import read_table
    >>> list_changed_keys(replace(read_table("5b"), name="short", set={"schedule.epochs": 5}))
    {'extends': 'table5b', 'set': {'schedule.epochs': 5}, 'seeds': [0, 1, 2]}
    """
    table = find_base(experiment)  # the paper's table with whose cells the experiment's cells begin, if any
    base = table or Experiment()
    content: dict[str, Any] = {"extends": table.name} if table else {}
    written = replace(experiment, name=base.name, snapshot_every=None, cells=base.cells)
    content |= _omit_unchanged(list_keys(written), list_keys(base))
    if table:  # a table's usual seeds depend on the profile
        content["seeds"] = experiment.seeds

    own_cells = experiment.cells[len(base.cells) :]
    if own_cells:
        content["cells"] = [_omit_unchanged(vars(cell), vars(CellEntry(id=""))) for cell in own_cells]
    return dict(json.loads(json.dumps(content, default=asdict)))  # turns tuples and dataclasses into plain data


def format_yaml(data: Mapping[str, Any]) -> str:
    return yaml.safe_dump(data, sort_keys=False, default_flow_style=False, width=120, allow_unicode=True)


def _omit_unchanged(values: Mapping[str, Any], usual: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in values.items() if value != usual[key]}
