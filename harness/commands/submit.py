"""`--submit`: check a long command on a login node, and queue it as a SLURM job."""

from __future__ import annotations

import os
import shlex
from argparse import SUPPRESS, Action, ArgumentParser, Namespace
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import ConfigError
from harness.core.text import print_line, print_notice
from harness.launch.site import read_site
from harness.launch.slurm import count_gpus, find_gpu_type, prepare_job

JOB_OPTIONS = {
    "account": ("NAME", "the account that pays"),
    "partition": ("NAME", "the queue"),
    "nodes": ("N", "the number of nodes"),
    "gpus-per-node": ("[TYPE:]N", "GPUs on each node, such as 8 or h100:8; 0 for none"),
    "gpus": ("[TYPE:]N", "instead: GPUs in all, on as many nodes as SLURM chooses"),
    "time": ("HH:MM:SS", "the limit at which the job returns to the queue"),
    "sbatch": ("OPTIONS", "any others, as in --sbatch='--qos=long --exclusive'"),
}


@dataclass(frozen=True)
class JobCommand:
    """The words that a job executes, and what is done here once it has been accepted or refused."""

    words: Sequence[str]
    needs_gpus: bool = False
    on_accepted: Callable[[], None] = lambda: None
    on_refused: Callable[[], None] = lambda: None


@dataclass(frozen=True)
class Submission:
    """How the commands of one verb become jobs.

    Attributes:
        check: gets the job's GPUs, as the arguments `gpus` and `gpu` of `Study.plan`, the words of the command, and
            its parsed arguments. It raises the errors that can be found before the queue, prints the cost, and returns
            the job's command, or None if no work is left.
        uses_gpus: False for a verb that works on the cores of one node.
        overrides: the options of the job on the command line.

    """

    check: Callable[..., JobCommand | None]
    uses_gpus: bool = True
    overrides: Mapping[str, str] = field(default_factory=dict)

    def submit(self, words: Sequence[str], arguments: Mapping[str, Any]) -> int:
        """Queue the command line `words` without its options for the job; `arguments` are its other options, parsed."""
        parser = ArgumentParser(add_help=False)
        add_submit_arguments(parser, self)
        _, command = parser.parse_known_args(words)
        overrides = dict(self.overrides)
        if overrides.pop("submit", None) is None:
            remedy = (
                "add --submit, or give a run on this machine its GPUs with --devices"
                if "gpus" in overrides
                else "add --submit, or leave it out"
            )
            raise ConfigError(f"--{next(iter(overrides))} describes a SLURM job", remedy)
        job = prepare_job(read_site(), overrides, self.uses_gpus)

        os.environ[SITE_VARIABLES["ray_address"]] = "auto"  # as in the job, so that nothing is planned for this host
        gpus = {"gpus": count_gpus(job.options), "gpu": find_gpu_type(job.options)}
        checked = self.check(gpus, command, **arguments)
        if checked is None:
            print_line("nothing is left to do, so no job was submitted")
            return 0
        if checked.needs_gpus and not job.names_gpus:
            checked.on_refused()
            remedy = "add GPUS_PER_NODE=8 (without make, --gpus-per-node=8), or 0 if you mean to train on CPUs"
            raise ConfigError("--submit: these pretrainings are made for GPUs, but the job asks for none", remedy)
        if not job.asks_for_cores:
            print_notice("the job asks for no cores, so it may get one per node; see the site file in docs/cluster.md")

        try:
            number = job.submit(checked.words)
        except ConfigError:
            checked.on_refused()
            raise
        checked.on_accepted()
        print_line(f"submitted job {number}: {shlex.join(job.flags) or 'with the defaults of the cluster'}")
        print_line(f"  its place in the queue:  squeue --jobs={number}")
        print_line(f"  its progress:            tail -F {job.log_file(number)}")
        print_line(f"  to stop it:              scancel {number}")
        return 0


class _SetJobOption(Action):
    """Collects the options of the job apart from those of the command, as the argument `submission`."""

    def __call__(self, _parser: ArgumentParser, options: Namespace, value: object, _option: str | None = None) -> None:
        before: Submission = getattr(options, "submission", self.const)
        name = self.option_strings[0].removeprefix("--")
        options.submission = replace(before, overrides={**before.overrides, name: str(value)})


def add_submit_arguments(parser: ArgumentParser, submission: Submission) -> None:
    group = parser.add_argument_group("on SLURM; the defaults are `sbatch` in the site file (docs/cluster.md)")
    add = partial(group.add_argument, action=_SetJobOption, const=submission, default=SUPPRESS)
    add("--submit", nargs=0, help="check the command, and queue it as a job")
    for name, (metavar, meaning) in JOB_OPTIONS.items():
        add(f"--{name}", metavar=metavar, help=meaning)
