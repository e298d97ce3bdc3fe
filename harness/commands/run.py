"""`harness run` and its aliases `sweep`, `search` and `evaluate`: start the missing runs, then write the report."""

import os
import shutil
from argparse import ArgumentParser
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from harness.commands.grammar import add_study_arguments, has_target, resolve_arguments
from harness.commands.output import confirm, print_lines
from harness.commands.plan import print_plan, write_command_for_rest
from harness.commands.submit import JobCommand, Submission, add_submit_arguments
from harness.core.errors import ConfigError
from harness.core.text import print_line, print_notice, unique_notices
from harness.launch.driver import NoGpuError
from harness.launch.slurm.job_array import LeftToPeersError
from harness.launch.slurm.submit import Job, name_program, prepare_job
from harness.planning.estimate import Estimate
from harness.planning.starvation import describe_few_cores, price_with_cores
from harness.study.changed_code import announce_changed_runs, retire_changed_runs
from harness.study.encoders.evaluating import refuse_pretraining, translate_evaluation
from harness.study.resolve import Trust
from harness.study.resolved import ResolvedStudy
from harness.study.slurm_job import JOBS_FOLDER, open_job, record_submission, write_job
from harness.study.stages import RunsFailedError, check_study, plan_study, record_job, run_study
from harness.tracking.cleanup import restore_runs


@dataclass(frozen=True, kw_only=True)
class DryRun:
    """The options that a dry run shares with `plan`."""

    lists_runs: bool
    gpu: str | None
    gpus: int | None


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    parser.add_argument("--debug", action="store_true", help="run in this process, where print and breakpoint() work")
    parser.add_argument("--dry-run", action="store_true", help="only print the summary and the cost, as `plan` does")
    parser.add_argument("--runs", action="store_true", help="with --dry-run: list every run with its key and cost")
    parser.add_argument(
        "--gpu", metavar="NAME", help="with --dry-run: estimate for this GPU and --gpus N, as `plan` does"
    )
    parser.add_argument(
        "--redo-changed", action="store_true", help="repeat runs from the start if their code has changed"
    )
    parser.add_argument("--yes", action="store_true", help="skip the confirmation for --redo-changed")
    parser.add_argument("--frozen-config", type=Path, metavar="FOLDER", help="run the config that --submit has saved")
    add_submit_arguments(parser, Submission(check_job, allows_array=True, has_own_dry_run=True))
    parser.set_defaults(command=run, command_name=parser.prog.split()[-1], command_line="", uses_ray=True)


@unique_notices()
def run(
    command_name: str,
    command_line: str,
    debug: bool,
    redo_changed: bool,
    yes: bool,
    frozen_config: Path | None,
    **arguments: Any,
) -> int:
    """Run a study and print its tables; return 1 if a run has failed or lacks its data."""
    if dry_run := _pop_dry_run(arguments):
        study = _select_study(command_name, arguments, "command", redo_changed)
        estimate = plan_study(study, gpus=dry_run.gpus, gpu=dry_run.gpu)
        command = write_command_for_rest(command_line, estimate.oversized) if estimate.oversized else ""
        print_plan(study, estimate, runs=dry_run.lists_runs, command_for_rest=command)
        if redo_changed:
            announce_changed_runs(estimate.plan, study.site, print_line)
        return 0
    if frozen_config is None:
        study = _select_study(command_name, arguments, "files", redo_changed)
        return _run_and_print(study, command_line, debug, redo_changed, yes)
    if any(value for name, value in arguments.items() if name != "profile"):
        raise ConfigError("--frozen-config already has its targets and options", "remove the other arguments")
    with open_job(frozen_config) as study:
        return _run_and_print(study, "", debug, redo_changed, yes)


def _pop_dry_run(arguments: dict[str, Any]) -> DryRun | None:
    """Remove the options of a dry run from the arguments, and return them; None without `--dry-run`."""
    options = DryRun(lists_runs=arguments.pop("runs"), gpu=arguments.pop("gpu"), gpus=arguments.pop("gpus", None))
    if arguments.pop("dry_run"):
        return options
    if options.lists_runs:
        raise ConfigError("--runs lists the runs of a dry run", "add --dry-run; --seeds N repeats each run")
    if options.gpu:
        remedy = f"add --dry-run; to request GPUs from SLURM, use --submit --gpus {options.gpu}:N"
        raise ConfigError("--gpu names the GPU for the estimate of a dry run", remedy)
    return None


def _run_and_print(study: ResolvedStudy, command_line: str, debug: bool, redo_changed: bool, yes: bool) -> int:
    # the code may have changed again since the first start, and the user has not agreed to repeat further runs
    if redo_changed and os.environ.get("SLURM_RESTART_COUNT", "0") != "0":
        print_notice("--redo-changed is ignored because this job was requeued; submit a new job to repeat more runs")
        redo_changed = False
    redo = partial(_confirm_redo, yes) if redo_changed else None
    try:
        print_lines(run_study(study, print_line, command_line, debug=debug, redo_changed=redo).lines)
    except RunsFailedError as error:
        print_lines(error.report.lines)
        return 1
    except NoGpuError as error:
        if debug or not command_line or "SLURM_JOB_ID" in os.environ:
            raise
        gpus = "" if prepare_job(study.site, {}, uses_gpus=True).gets_gpus else " --nodes 8 --gpus-per-node 8"
        command = f"{name_program()}{command_line.removeprefix('harness')} --submit{gpus}"
        raise ConfigError(error.problem, f"on a SLURM cluster, run `{command}`; {error.remedy}") from None
    except LeftToPeersError as end:
        print_line(f"{end}, and the last job writes the report; `harness status` shows their progress")
    return 0


def _confirm_redo(yes: bool) -> bool:
    return yes or confirm("Repeat them? [y/N] ")


@unique_notices()
def check_job(
    job: Job, words: list[str], /, command_name: str, command_line: str, redo_changed: bool, yes: bool, **arguments: Any
) -> JobCommand | None:
    """Validate a job before submission and print its cost. If all runs have finished, print the tables instead.

    `--redo-changed` retires runs at submission, so a requeued job does not repeat them a second time.
    """
    if arguments.pop("debug"):
        raise ConfigError("--debug needs a terminal, but a batch job has none", "remove --debug or --submit")
    dry_run = _pop_dry_run(arguments)
    if frozen := arguments.pop("frozen_config"):  # it was checked when it was first submitted
        if redo_changed:
            raise ConfigError("--frozen-config: the runs were fixed at submission", "remove --redo-changed")
        return JobCommand(words, on_accepted=partial(record_submission, frozen))
    study = _select_study(command_name, arguments, "command" if dry_run else "files", redo_changed)
    if dry_run:  # unlike `check`, `plan` needs neither the data nor the cluster's folders
        estimate = plan_study(study, gpus=job.gpus["gpus"], gpu=dry_run.gpu or job.gpus["gpu"])
        _print_job_plan(study, estimate, job, runs=dry_run.lists_runs)
        if estimate.oversized:
            problem = "--submit would be refused, because some cells do not fit on the GPUs of a job"
            raise ConfigError(problem, f"request more GPUs, or leave these cells out with {estimate.oversized.option}")
        changed = announce_changed_runs(estimate.plan, study.site, print_line) if redo_changed else set()
        if not (estimate.todo or estimate.later_runs or changed):
            return None
        command = ["run", "--frozen-config", str(study.site.home / JOBS_FOLDER / "DATE-TIME")]
        return JobCommand(command, needs_gpus=estimate.needs_gpus)
    estimate = check_study(study, print_line, **job.gpus)
    with ExitStack() as undo:
        if redo_changed:
            retired = retire_changed_runs(estimate.plan, study.site, print_line, partial(_confirm_redo, yes))
            undo.callback(restore_runs, study.site.store, retired)
            study = study.with_finals(study.read_results())  # a search may have lost its best trials
            estimate = check_study(study, print_line, **job.gpus)
        if not (estimate.todo or estimate.later_runs):
            _print_finished_study(study, command_line)
            return None
        _print_job_plan(study, estimate, job, runs=False)
        folder = write_job(study, study.site.home)
        undo.callback(shutil.rmtree, folder)

        def save(number: str) -> None:
            try:
                record_job(study, estimate.plan, print_line, command_line, folder.name)
            finally:  # afterwards, because a queued job keeps its names from being replaced
                record_submission(folder, number)

        return JobCommand(
            ["run", "--frozen-config", str(folder)],
            needs_gpus=estimate.needs_gpus,
            on_accepted=save,
            on_refused=undo.pop_all().close,
        )


def _print_finished_study(study: ResolvedStudy, command_line: str) -> None:
    """Print the tables of a study without missing runs; raise ConfigError if they are incomplete nevertheless."""
    try:
        print_lines(run_study(study, print_line, command_line).lines)
    except RunsFailedError as error:
        print_lines(error.report.lines)
        raise ConfigError(f"no job was submitted, because no run can complete the tables: {error}") from None


def _print_job_plan(study: ResolvedStudy, estimate: Estimate, job: Job, runs: bool) -> None:
    """Print the cost with the job's cores, and if all jobs of an array start at once."""
    if estimate.gpus:
        estimate = replace(estimate, gpus=estimate.gpus * job.count, jobs=job.count)
    cores = None if study.site.threads else job.cores_per_gpu  # the plan has counted HARNESS_THREADS
    if cores:
        reruns = price_with_cores(estimate.reruns, cores) if estimate.reruns else None
        estimate = replace(estimate, plan=price_with_cores(estimate.plan, cores), reruns=reruns)
    print_plan(study, estimate, runs=runs)
    if cores and (warning := describe_few_cores(estimate.plan, cores)):
        print_notice(warning)


def _select_study(command_name: str, arguments: dict[str, Any], trust: Trust, redo_changed: bool) -> ResolvedStudy:
    if command_name == "evaluate":
        return _select_evaluation(arguments, trust, redo_changed)
    if not has_target(arguments):  # avoid running every table by accident
        if command_name != "sweep" or not (arguments["set"] or arguments["data"]):
            _refuse_no_target(command_name, arguments)
        arguments |= {"targets": ["byol"]}
    study = resolve_arguments(arguments, trust, print_line)
    if command_name == "search" and not (
        arguments["over"] or any(experiment.search for experiment in study.request.experiments)
    ):
        raise ConfigError("a search needs at least one range", "add --over lr=log:0.05:1")
    return study


def _select_evaluation(arguments: dict[str, Any], trust: Trust, redo_changed: bool) -> ResolvedStudy:
    encoders = [*arguments["targets"], *(arguments["encoder"] or ())]
    if not (encoders or arguments["method"]):
        _refuse_no_target("evaluate", arguments)
    shared, options = translate_evaluation(encoders, arguments)
    study = resolve_arguments(options | {"targets": shared}, trust, print_line)
    if shared:
        refuse_pretraining(study, encoders[0], redoes_changed=redo_changed)
    return study


def _refuse_no_target(command_name: str, arguments: dict[str, Any]) -> NoReturn:
    remedy = f"`harness {command_name} --help` has an example"
    for typed in arguments["shorthands"].values():
        if typed.startswith("-"):  # an unknown flag takes the target as its value
            remedy = f"`{typed}` was read as a setting and its value, because there is no such option"
    raise ConfigError(f"specify what to {command_name}", remedy)
