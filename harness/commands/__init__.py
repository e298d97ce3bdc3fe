"""Map each command of the command line to the function that executes it."""

from __future__ import annotations

from collections.abc import Callable

from harness.commands.doctor import doctor
from harness.commands.maintenance import (
    export_encoder,
    export_results,
    gc,
    import_encoder,
    prepare,
    retire,
    show_site,
    sync_all,
    ui,
)
from harness.commands.plan import plan, status
from harness.commands.publish import compare, publish
from harness.commands.rehearse import rehearse
from harness.commands.report import explain, report
from harness.commands.run import run
from harness.commands.search import search
from harness.commands.sweep import evaluate, sweep

VERBS: dict[str, Callable[..., int]] = {
    "run": run,
    "sweep": sweep,
    "search": search,
    "evaluate": evaluate,
    "rehearse": rehearse,
    "plan": plan,
    "report": report,
    "status": status,
    "explain": explain,
    "doctor": doctor,
    "site": show_site,
    "prepare": prepare,
    "import": import_encoder,
    "export": export_encoder,
    "export-results": export_results,
    "publish": publish,
    "compare": compare,
    "sync": sync_all,
    "ui": ui,
    "retire": retire,
    "gc": gc,
}
