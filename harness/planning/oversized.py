"""List the cells that do not fit on a cluster, and write the option that leaves them out."""

import math
import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from harness.planning.plan import Plan

EXCLUSION_PREFIX = "no-"  # as in `--cell no-table9:byol_152x3`


@dataclass(frozen=True)
class OversizedCells:
    """The cells of a plan that need more GPU memory than a cluster has.

    Attributes:
        plan: the whole plan, including these cells.
        needs: the fewest GPUs for each cell, such as `table9:byol_152x3`; infinite if no number of GPUs is enough.

    """

    plan: Plan
    needs: Mapping[str, float]

    @property
    def leaves_work(self) -> bool:
        """Return whether another cell has a missing run."""
        return any(address not in self.needs for run in self.plan.missing for address in run.cells)

    @property
    def exclusions(self) -> list[str]:
        """Return the values of `--cell` that leave out these cells."""
        return [EXCLUSION_PREFIX + address for address in self._abbreviate(self.needs)]

    @property
    def option(self) -> str:
        return shlex.join(["--cell", ",".join(self.exclusions)])

    def describe_needs(self) -> Iterator[str]:
        """Yield a line for each number of GPUs, with the cells that need it."""
        for count in sorted(set(self.needs.values())):
            addresses = {address for address, need in self.needs.items() if need == count}
            need = f"{count} GPUs" if math.isfinite(count) else "GPUs with more memory"
            yield f"needs {need}: {', '.join(self._abbreviate(addresses))}"

    def _abbreviate(self, addresses: Collection[str]) -> list[str]:
        """Return the cells in the order of the tables, with `table7:*` in place of all cells of a table."""
        abbreviated = []
        for table_spec in self.plan.table_specs:
            own = [f"{table_spec.name}:{cell.id}" for cell in table_spec.cells]
            listed = [address for address in own if address in addresses]
            abbreviated += [f"{table_spec.name}:*"] if listed == own else listed
        return abbreviated
