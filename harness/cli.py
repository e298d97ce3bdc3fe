"""Parse the command line and run the command.

Exit codes: 0 for success, 1 if a run or check failed or a dataset is missing, 2 for an error that the user has to fix.
"""

from __future__ import annotations

import argparse
import difflib
import io
import math
import os
import re
import signal
import sys
from pathlib import Path
from typing import NoReturn

from harness import __version__
from harness.core.errors import ConfigError, UserError, one_line
from harness.core.signals import KEPT

_NAMES = "tables (table5b or 5b; table14 for all its parts), figures (figure3a; `figures` for all), or `tables` for all"
_CELLS = "only these cells, such as byol or 'byol_*,simclr'; reports always include all cells"
_ADDRESS = "a run key or its first characters, or a cell such as table5b:byol, or table5b:byol:1 for seed 1"


class _Parser(argparse.ArgumentParser):
    """Parses arguments, and reports a wrong command in one line, like all other errors that the user can fix."""

    def error(self, message: str) -> NoReturn:
        if wrong := re.search(r"(invalid choice: '(.*)') \(choose from (.*)\)", message):
            near = difflib.get_close_matches(wrong[2], re.findall(r"[\w-]+", wrong[3]), n=1)
            message = f"{wrong[1]}; did you mean '{near[0]}'?" if near else message
        raise ConfigError(f"{message} (see {self.prog} --help)")


def _parser() -> _Parser:
    parser = _Parser(prog="harness", description="Reproduce the tables and figures of the BYOL paper.")
    parser.add_argument("--version", action="version", version=__version__)
    verbs = parser.add_subparsers(dest="verb", required=True, metavar="VERB")

    at_profile, scaled, restricted = _scale_options()
    addressed = _Parser(add_help=False, parents=[at_profile])
    addressed.add_argument("address", metavar="RUN", help=_ADDRESS)
    named = _Parser(add_help=False)
    named.add_argument("names", nargs="*", metavar="NAME", help=f"{_NAMES} (default: everything)")
    chosen = _Parser(add_help=False, parents=[restricted, named])
    as_json = _Parser(add_help=False)
    as_json.add_argument("--json", action="store_true", help="print JSON")

    run = verbs.add_parser("run", parents=[restricted], help="execute the missing runs, then write the report")
    # `harness run` requires a name, so that nobody starts the runs of all tables by accident
    run.add_argument("names", nargs="+", metavar="NAME", help=_NAMES)
    run.add_argument("--redo-changed", action="store_true", help="repeat finished runs if their code has changed")
    _add_sweep(verbs.add_parser("sweep", parents=[at_profile], help="compare your own values for settings of a recipe"))
    _add_search(verbs.add_parser("search", parents=[at_profile], help="look for the best values of settings"))
    _add_evaluate(verbs.add_parser("evaluate", parents=[at_profile], help="evaluate and compare imported encoders"))
    rehearsal = verbs.add_parser("rehearse", parents=[at_profile, named], help="find problems within minutes")
    rehearsal.add_argument("--cell", type=_cells, action="extend", default=[], metavar="CELL[,CELL]", help=_CELLS)
    plan = verbs.add_parser("plan", parents=[chosen, as_json], help="show what would run and its cost; start nothing")
    _add_plan(plan)
    report = verbs.add_parser("report", parents=[scaled, named], help="write tables and figures from finished runs")
    report.add_argument(
        "--from",
        dest="source",
        metavar="FILE|ADDRESS",
        help="read results from a file written by `export-results` or from an MLflow store, not from HARNESS_HOME",
    )
    verbs.add_parser("status", parents=[chosen, as_json], help="show the progress of the runs")
    verbs.add_parser(
        "doctor", parents=[chosen, as_json], help="check whether the runs can work here, and how to fix problems"
    )
    verbs.add_parser("explain", parents=[as_json, addressed], help="show which runs produced a number, and their costs")
    where = verbs.add_parser("site", help="show the settings of this site and where each is set")
    where.add_argument("key", nargs="?", metavar="KEY", help="print only this value: home, data, tracking_uri ...")
    prepare = verbs.add_parser("prepare", help="prepare a dataset; without a name, list all datasets")
    _add_prepare(prepare)
    results = verbs.add_parser("export-results", help="write a file with all data that reports need")
    results.add_argument("file", type=Path, metavar="FILE.json[.gz]")
    sync = verbs.add_parser("sync", help="send all records and metrics to MLflow")
    sync.add_argument("--rebuild", action="store_true", help="delete all runs from MLflow first, then send them again")
    sync.add_argument("--verify", action="store_true", help="compare every run with MLflow, even among thousands")
    verbs.add_parser("ui", help="show the runs in MLflow's web interface").add_argument(
        "--port", type=_positive, default=5000, metavar="N", help="default: %(default)s"
    )
    retire = verbs.add_parser("retire", parents=[addressed], help="exclude a run and its evaluations from the tables")
    retire.add_argument("--reason", required=True, help="the reason, stored in the record and in MLflow")
    gc = verbs.add_parser("gc", help="delete files that no table needs, such as old checkpoints, after confirmation")
    _add_gc(gc)
    imports = verbs.add_parser("import", help="import an encoder from another project, so that tables can use it")
    _add_import(imports)
    export = verbs.add_parser(
        "export", parents=[addressed], help="write the encoder of a run for use in other projects"
    )
    _add_export(export)
    _add_publish(verbs.add_parser("publish", parents=[at_profile], help="write an encoder or all results for the web"))
    _add_compare(verbs.add_parser("compare", parents=[at_profile], help="compare the results in two files"))
    train = verbs.add_parser("train", help="execute one run from its JSON file, in this process; needs only torch")
    _add_train(train)
    return parser


def _scale_options() -> tuple[_Parser, _Parser, _Parser]:
    """Return parsers for --profile, for --profile and --seeds, and for --profile, --seeds and --cell."""
    at_profile = _Parser(add_help=False)
    default = os.environ.get("PROFILE") or "laptop"
    at_profile.add_argument("--profile", default=default, help="scale (default: %(default)s)")
    scaled = _Parser(add_help=False, parents=[at_profile])
    scaled.add_argument("--seeds", type=_positive, default=None, help="number of seeds; may exceed the table's number")
    restricted = _Parser(add_help=False, parents=[scaled])
    restricted.add_argument("--cell", type=_cells, action="extend", default=[], metavar="CELL[,CELL]", help=_CELLS)
    return at_profile, scaled, restricted


def _add_sweep(sweep: argparse.ArgumentParser) -> None:
    sweep.add_argument(
        "what",
        nargs="?",
        metavar="RECIPE|FILE.yaml|SWEEP",
        help="a recipe such as byol_r50_300ep, a file that describes a sweep, or a sweep to continue; without it, list "
        "all sweeps",
    )
    settings = {
        "--grid": "values to try, such as objective.tau_base=0.9,0.99 or optimizer.base_lr=log:0.1:1:5; several "
        "options give all combinations; names of settings of the evaluation begin with evaluate.",
        "--paired": "values of several settings that belong together, in order",
    }
    _add_settings(sweep, settings)
    _add_training(sweep)
    sweep.add_argument(
        "--beside",
        type=_cells,
        action="extend",
        default=[],
        metavar="NAME[,NAME]",
        help="also train these recipes, or files of your own methods, as further rows",
    )
    sweep.add_argument("--seeds", type=_positive, metavar="N", help="seeds for each combination (default: 1)")
    sweep.add_argument(
        "--paper-scale", action="store_true", help="values are at the paper's scale, and the profile converts them"
    )
    sweep.add_argument(
        "--test",
        choices=["chosen", "all"],
        help="show the test result of only the best cell, chosen on held-out images (default), or of all cells",
    )
    sweep.add_argument("--write", type=Path, metavar="FILE.yaml", help="write the sweep to a file, and start nothing")


def _add_search(search: argparse.ArgumentParser) -> None:
    search.add_argument(
        "what",
        nargs="?",
        metavar="RECIPE|SEARCH",
        help="a recipe such as byol_r50_300ep, or a search to continue; without it, list all searches and sweeps",
    )
    ranges = "optimizer.base_lr=log:0.05:1, evaluate.epochs=int:10:50, objective.tau_base=1-log:0.001:0.1"
    _add_settings(search, {"--over": f"the range of a setting, such as {ranges}, or a list of values"})
    _add_training(search)
    length = search.add_mutually_exclusive_group()
    length.add_argument("--trials", type=_positive, metavar="N", help="combinations to try (default: 20)")
    length.add_argument(
        "--budget-gpu-hours", type=_hours, metavar="H", help="try as many combinations as H device-hours pay for"
    )
    search.add_argument(
        "--budget-hours", type=_hours, metavar="H", help="begin no more trainings after H hours of wall time"
    )
    search.add_argument("--metric", help="what trainings are compared by: knn.valid.top1 (default) or knn.valid.top5")
    search.add_argument(
        "--scheduler",
        choices=["asha", "median", "none"],
        help="stop trainings that are worse than others, as Ray Tune's ASHA (default) or its median rule does",
    )
    search.add_argument(
        "--algorithm", choices=["random", "optuna"], help="how combinations are chosen (default: random)"
    )
    search.add_argument(
        "--seeds", type=_positive, metavar="N", help="further seeds for the best combination (default: 3)"
    )


def _add_evaluate(evaluate: argparse.ArgumentParser) -> None:
    evaluate.add_argument("encoders", nargs="+", metavar="ENCODER", help="a file, or a name from `harness import --as`")
    settings = {"--grid": "values to try for a setting of the evaluation, such as evaluate.epochs=20,80"}
    _add_settings(evaluate, settings)
    _add_common(evaluate)
    evaluate.add_argument("--seeds", type=_positive, metavar="N", help="evaluations of each encoder (default: 1)")


def _add_settings(parser: argparse.ArgumentParser, options: dict[str, str]) -> None:
    """Add options that can be given several times, each for another setting; `options` has their help texts."""
    for option, text in {**options, "--set": "a new value for all runs"}.items():
        parser.add_argument(option, type=_setting, action="append", default=[], metavar="SETTING=VALUES", help=text)


def _add_training(parser: argparse.ArgumentParser) -> None:
    """Add the options of commands that train encoders with settings of the user."""
    parser.add_argument("--method", metavar="FILE.py", help="train with the loss of your own method (docs/methods.md)")
    _add_common(parser)


def _add_common(parser: argparse.ArgumentParser) -> None:
    """Add the options that sweeps, searches and evaluations have in common."""
    parser.add_argument("--data", metavar="DATASET", help="use this dataset for training and evaluation")
    parser.add_argument("--evaluate", metavar="NAME", help="the evaluation (default: linear_imagenet)")
    parser.add_argument("--name", help="default: made from the other arguments")
    parser.add_argument("--plan", action="store_true", help="show the runs and their cost, and start nothing")


def _add_plan(plan: argparse.ArgumentParser) -> None:
    plan.add_argument(
        "--gpu", metavar="NAME", help="estimate costs for this type of GPU in experiments/machines.yaml, such as h100"
    )
    plan.add_argument("--gpus", type=_positive, metavar="N", help="estimate the time on a cluster of N devices")
    plan.add_argument(
        "--gpus-per-run", type=_positive, metavar="N", help="devices for each run (default: chosen as in a sweep)"
    )
    plan.add_argument("--budget-gpu-hours", type=_hours, metavar="H", help="show which tables fit into H device-hours")
    plan.add_argument("--runs", action="store_true", help="list every run, even with several tables")


def _add_gc(gc: argparse.ArgumentParser) -> None:
    gc.add_argument(
        "--runs",
        action="store_true",
        help="also delete all files of runs that no table needs, and of finished runs that were retired",
    )
    gc.add_argument("--yes", action="store_true", help="delete without asking")


def _add_import(imports: argparse.ArgumentParser) -> None:
    imports.add_argument("file", type=Path, help="a BYOL (.pkl) or SimCLR (.index) checkpoint, or a ResNet state dict")
    imports.add_argument("--as", dest="name", required=True, metavar="NAME")


def _add_export(export: argparse.ArgumentParser) -> None:
    export.add_argument(
        "--format",
        dest="form",
        choices=["torchvision", "timm", "safetensors"],
        default="safetensors",
        help="default: %(default)s",
    )
    export.add_argument("--seed", type=int, metavar="N", help="the seed of the cell (default: its first seed)")
    export.add_argument(
        "--out",
        type=Path,
        default=None,
        metavar="FILE",
        help="default: named by encoder and key, in the current folder",
    )


def _add_publish(publish: argparse.ArgumentParser) -> None:
    publish.add_argument(
        "what",
        metavar="CELL|results",
        help="the encoder of a cell, such as table5b:byol, or table5b:byol:1 for seed 1; or all tables and figures",
    )
    publish.add_argument("--out", type=Path, required=True, metavar="FOLDER", help="the folder to write")
    publish.add_argument(
        "--license",
        dest="licence",
        default="apache-2.0",
        metavar="NAME",
        help="the licence of what is published, as the Hugging Face Hub names it (default: %(default)s)",
    )


def _add_compare(compare: argparse.ArgumentParser) -> None:
    for name in ("first", "second"):
        compare.add_argument(name, type=Path, metavar="FILE", help="a file written by `export-results`")
    compare.add_argument("--out", type=Path, metavar="FILE.md", help="also write the comparison as a Markdown table")
    compare.add_argument("names", nargs="*", metavar="NAME", help=f"{_NAMES} (default: everything)")


def _add_prepare(prepare: argparse.ArgumentParser) -> None:
    prepare.add_argument(
        "dataset", nargs="?", help="food101, food101-stand-in, food101-500px ..., or a new name for your images"
    )
    files = prepare.add_mutually_exclusive_group()
    files.add_argument("--source", type=Path, metavar="FOLDER", help="folder with the dataset's original files")
    files.add_argument("--stand-in", action="store_true", help="generate a small dataset in the same layout instead")
    files.add_argument(
        "--imagefolder", type=Path, metavar="FOLDER", help="make a new dataset from your images in FOLDER/<class>"
    )
    files.add_argument("--parquet", nargs="+", metavar="FILE", help="make a new dataset from parquet files")
    prepare.add_argument(
        "--longest-side", type=_positive, metavar="N", help="store images with at most N pixels per side"
    )
    prepare.add_argument("--skip-broken", action="store_true", help="leave out images that cannot be decoded")
    prepare.add_argument("--check", action="store_true", help="verify the prepared dataset, including every image")
    prepare.add_argument(
        "--list",
        dest="lists",
        type=_titled,
        action="append",
        default=[],
        metavar="LIST=FILE",
        help="add a list of training images, from a file with their names",
    )


def _add_train(train: argparse.ArgumentParser) -> None:
    train.add_argument("spec", type=Path, metavar="SPEC.json")
    train.add_argument("--device", default="cpu", help="cpu, cuda, cuda:1 ... (default: %(default)s)")
    train.add_argument("--threads", type=_positive, default=1, help="CPU threads (default: %(default)s)")
    home = Path(os.environ.get("HARNESS_HOME") or ".harness")
    train.add_argument("--home", type=Path, default=home, help="folder that contains runs/ (default: %(default)s)")
    data = os.environ.get("HARNESS_DATA")
    train.add_argument("--data", type=Path, default=Path(data) if data else None, help="default: data/ in --home")


def _titled(text: str) -> tuple[str, Path]:
    title, equals, file = text.partition("=")
    if not (title and equals and file):
        raise argparse.ArgumentTypeError(f"must be LIST=FILE, such as simclr-1=1percent.txt, not {text!r}")
    return title, Path(file)


def _setting(text: str) -> tuple[str, str]:
    setting, equals, values = text.partition("=")
    if not (setting and equals and values):
        raise argparse.ArgumentTypeError(f"must be SETTING=VALUES, such as objective.tau_base=0.9,0.99, not {text!r}")
    return setting, values


def _cells(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def _positive(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    return int(text)


def _hours(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not 0 <= number < math.inf:
        raise argparse.ArgumentTypeError(f"must be a number of hours, 0 or more, not {text!r}")
    return number


def main(arguments: list[str] | None = None) -> int:
    """Run one command and return its exit code; print errors that the user can fix as one line on stderr."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # print ? instead of letters that the terminal cannot show, such as β
    try:
        parsed = _parser().parse_args(arguments)
        options = {name: value for name, value in vars(parsed).items() if name != "verb"}
        if parsed.verb == "train":  # `harness train` must work without PyYAML, Ray and MLflow
            from harness.execution.standalone import train  # noqa: PLC0415

            return train(**options)
        from harness import commands  # noqa: PLC0415

        return commands.VERBS[parsed.verb](**options)
    except UserError as error:
        print(f"harness: {one_line(error)}", file=sys.stderr)
        return 2
    except BrokenPipeError:  # the program that reads our output has closed the pipe, as `head` does
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # discard the output that is still in the buffer
        return 0
    except KeyboardInterrupt as end:
        print(f"harness: stopped; {KEPT}", file=sys.stderr)
        return 128 + getattr(end, "signal", signal.SIGINT)
