"""Record where an experiment comes from. Each kind of origin has one loader.

| kind     | example                            | loader                                             |
|----------|------------------------------------|----------------------------------------------------|
| built-in | `harness run table5b`              | `built_in.read_table`                              |
| typed    | `harness run byol --grid tau=0,1`  | none: the options fill an empty `Experiment`       |
| file     | `harness run mine.yaml`            | `reading.read_experiment`                          |
| saved    | `harness run mine`                 | `reading.read_saved`                               |
| exported | `harness report mine --from FILE`  | `reading.read_exported`                            |

Options do not change the kind: `harness run mine --seeds 3` derives an experiment from a saved one.
"""

from dataclasses import dataclass, field
from typing import Literal

from harness.config.place import Place

OriginKind = Literal["built-in", "typed", "file", "saved", "exported"]
# maps a recipe's path to {encoder reference: name of the imported encoder}
Imports = dict[str, dict[str, str]]


@dataclass(frozen=True, kw_only=True)
class Origin:
    """Where an experiment and each of its values come from. The experiment's file does not contain this.

    Attributes:
        kind: how it was loaded. An exported experiment has descriptions in place of its Python files.
        places: the place of each dotted key, such as `grid.objective.tau_base`.
        new_options: the dotted keys of the table options that the user has just typed or written, and not inherited.
        files: the paths of the user's file, and of the user's files that it extends.
        imports: the encoders that the user's recipes name, once they have been imported.
        words: what the user has called each setting, such as `tau` for `objective.tau_base`.
        dropped: the settings that a later preset, or a later value for all views, has replaced.
        digest: the result of `hash_experiment` when the experiment was loaded or resolved.
        tuning: for a table NAME.best, a sentence on how its values were selected.

    """

    kind: OriginKind = "typed"
    places: dict[str, Place] = field(default_factory=dict)
    new_options: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    imports: Imports = field(default_factory=dict)
    words: dict[str, str] = field(default_factory=dict)
    dropped: tuple[str, ...] = ()
    digest: str = ""
    tuning: str = ""

    @property
    def was_saved(self) -> bool:
        """Return whether the experiment was saved, here or in the results directory that exported it."""
        return self.kind in ("saved", "exported")

    def is_option(self, key: str) -> bool:
        """Return whether an option of the command has set exactly this dotted key."""
        return key in self.places and self.places[key].is_option
