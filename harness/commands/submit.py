"""`--submit`: validate a command on a login node, and queue it as a SLURM job."""

import os
import shlex
from argparse import SUPPRESS, Action, ArgumentParser, Namespace
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from harness.commands.arguments import positive_int
from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import CPU_BUILD_REMEDY, ConfigError
from harness.core.text import print_line, print_notice
from harness.launch.slurm.submit import prepare_job, require_login_node
from harness.planning.site import read_site

JOB_OPTIONS = {
    "account": ("NAME", "the account to charge"),
    "partition": ("NAME", "the partition to submit to"),
    "nodes": ("N", "the number of nodes"),
    "gpus-per-node": ("[TYPE:]N", "GPUs per node, such as 8 or h100:8; 0 for none"),
    "gpus": ("[TYPE:]N", "alternatively, the total number of GPUs; SLURM chooses the number of nodes"),
    "time": ("HH:MM:SS", "the time limit, after which the job is requeued"),
    "sbatch": ("OPTIONS", "other sbatch options, as in --sbatch='--qos=long --exclusive'"),
}


@dataclass(frozen=True)
class JobCommand:
    """The command line of a job, and callbacks for when the submission is accepted or rejected."""

    words: Sequence[str]
    needs_gpus: bool = False
    on_accepted: Callable[[str], None] = lambda _number: None
    on_refused: Callable[[], None] = lambda: None


@dataclass(frozen=True)
class Submission:
    """Describes how a command is submitted as a job.

    Attributes:
        check: called with the job, the command line, and the parsed arguments with `dry_run`. It raises the errors that
            can be found before submission, prints the cost, and returns the job's command, or None if no work is left.
        uses_gpus: False for a command that only uses the CPU cores of one node.
        allows_array: whether several jobs can share the work.
        has_own_dry_run: whether the command has `--dry-run` without `--submit` too, which takes `--gpus N` as `plan`
            does. In any other command, `--dry-run` is one of the SLURM options.
        overrides: the SLURM options given on the command line.

    """

    check: Callable[..., JobCommand | None]
    uses_gpus: bool = True
    allows_array: bool = False
    has_own_dry_run: bool = False
    overrides: Mapping[str, str] = field(default_factory=dict)

    def count_planned_gpus(self, arguments: Mapping[str, Any]) -> int:
        """Return N for `--dry-run --gpus N` without other SLURM options, which describes no job; otherwise 0."""
        if not (self.has_own_dry_run and arguments["dry_run"] and self.overrides.keys() == {"gpus"}):
            return 0
        count = self.overrides["gpus"]
        return int(count) if count.isdecimal() else 0

    def submit(self, words: Sequence[str], arguments: Mapping[str, Any]) -> int:
        """Submit the command line `words` without its SLURM options; `arguments` holds the other options, parsed."""
        parser = ArgumentParser(add_help=False)
        add_submit_arguments(parser, self)
        parser.add_argument("--gpu")  # otherwise it is read as an abbreviation
        _, command = parser.parse_known_args(words)
        overrides = dict(self.overrides)
        if overrides.pop("submit", None) is None:
            remedy = (
                "add --submit, or use --devices to set the GPUs per run on this machine"
                if "gpus" in overrides
                else "add --submit, or leave it out"
            )
            raise ConfigError(f"--{next(iter(overrides))} only applies to SLURM jobs", remedy)
        if "jobs" in overrides and not self.allows_array:
            raise ConfigError("--jobs: this command cannot be divided among jobs", "leave it out")
        is_dry_run = arguments["dry_run"] if self.has_own_dry_run else overrides.pop("dry-run", None) is not None
        if not is_dry_run:
            require_login_node()
        job = prepare_job(read_site(), overrides, self.uses_gpus)

        os.environ[SITE_VARIABLES["ray_address"]] = "auto"  # as in the job, so that nothing is planned for this host
        checked = self.check(job, command, **{**arguments, "dry_run": is_dry_run})
        if checked is None:
            print_line("nothing is left to do, so no job was submitted")
            return 0
        if checked.needs_gpus and not (job.names_gpus or job.has_whole_nodes):
            checked.on_refused()
            remedy = "add GPUS_PER_NODE=8 (without make, --gpus-per-node=8), or 0 if you mean to train on CPUs"
            raise ConfigError("--submit: these runs are meant for GPUs, but the job requests none", remedy)
        if not job.asks_for_cores:
            option = "--cpus-per-gpu" if job.gets_gpus else "--cpus-per-task"
            print_notice(f"the job requests no CPUs and may get only one per node; add {option} to the site file")
        if is_dry_run:
            print_line(f"would submit: {shlex.join(job.sbatch_command(checked.words))}")
            return 0
        if self.uses_gpus and job.sends_cpu_build_to_gpus():
            checked.on_refused()
            raise ConfigError("--submit: the job requests GPUs, but torch is built for CPUs only", CPU_BUILD_REMEDY)

        try:
            number = job.submit(checked.words)
        except ConfigError:
            checked.on_refused()
            raise
        checked.on_accepted(number)
        print_line(f"submitted job {number}: {shlex.join(job.flags) or 'with the defaults of the cluster'}")
        print_line(f"  queue status:  squeue --jobs={number}")
        print_line(f"  progress:      tail -F {job.log_file(number)}")
        print_line(f"  cancel:        scancel {number}")
        return 0


class _SetJobOption(Action):
    """Collects the SLURM options in `submission`, separately from the command's other options."""

    def __call__(self, _parser: ArgumentParser, options: Namespace, value: object, _option: str | None = None) -> None:
        before: Submission = getattr(options, "submission", self.const)
        name = self.option_strings[0].removeprefix("--")
        options.submission = replace(before, overrides={**before.overrides, name: str(value)})


def add_submit_arguments(parser: ArgumentParser, submission: Submission) -> None:
    group = parser.add_argument_group("SLURM options (defaults: `sbatch` in the site file; see docs/cluster.md)")
    add = partial(group.add_argument, action=_SetJobOption, const=submission, default=SUPPRESS)
    add("--submit", nargs=0, help="validate the command and submit it as a job")
    if not submission.has_own_dry_run:
        add("--dry-run", nargs=0, help="with --submit: only print the sbatch command")
    add("--jobs", type=positive_int, metavar="N", help="for `run`: submit an array of N jobs, which share the runs")
    for name, (metavar, meaning) in JOB_OPTIONS.items():
        add(f"--{name}", metavar=metavar, help=meaning)
