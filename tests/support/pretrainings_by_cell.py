"""Look up the pretraining runs of a table by the ids of their cells."""

from harness.config.expansion.table_spec import TableSpec
from harness.specs.pretraining import PretrainSpec


def pretrainings_by_cell(table_spec: TableSpec) -> dict[str, PretrainSpec]:
    """Return the pretraining run with seed 0 of each cell that has one."""
    return {m.cell_id: m.encoder for m in table_spec.cell_seeds if m.seed == 0 and isinstance(m.encoder, PretrainSpec)}
