"""`--submit`: check a long command on a login node, and queue it as a SLURM job."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sysconfig
from argparse import SUPPRESS, Action, ArgumentParser, Namespace
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import ConfigError
from harness.core.notice import print_line, print_notice
from harness.core.paths import output_root, project_root
from harness.launch.machines import read_machines
from harness.launch.site import read_site

JOB_SCRIPT = "cluster/slurm/job.sbatch"
JOB_OPTIONS = {
    "account": ("NAME", "the account that pays"),
    "partition": ("NAME", "the queue"),
    "nodes": ("N", "the number of nodes"),
    "gpus-per-node": ("[TYPE:]N", "GPUs on each node, such as 8 or h100:8; 0 for none"),
    "gpus": ("[TYPE:]N", "instead: GPUs in all, on as many nodes as SLURM chooses"),
    "time": ("HH:MM:SS", "the limit at which the job returns to the queue"),
    "sbatch": ("OPTIONS", "any others, as in --sbatch='--qos=long --exclusive'"),
}
GPU_OPTIONS = ("gpus", "gpus-per-node", "gres")
CORE_OPTIONS = ("cpus-per-task", "cpus-per-gpu")
# sbatch refuses two options of one group, so a typed one replaces that of the site
ALTERNATIVES = (GPU_OPTIONS, ("mem", "mem-per-gpu", "mem-per-cpu"), CORE_OPTIONS)
WITHOUT_GPUS = {"cpus-per-gpu": "cpus-per-task", "mem-per-gpu": "mem"}


@dataclass(frozen=True)
class JobCommand:
    """The words that a job executes, and what is done here once SLURM has accepted or refused it."""

    words: Sequence[str]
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
        typed: the options of the job on the command line.

    """

    check: Callable[..., JobCommand | None]
    uses_gpus: bool = True
    typed: Mapping[str, str] = field(default_factory=dict)

    def submit(self, words: Sequence[str], arguments: Mapping[str, Any]) -> int:
        """Queue the command line `words` without its options for the job; `arguments` are its other options, parsed."""
        parser = ArgumentParser(add_help=False)
        add_submit_arguments(parser, self)
        command, typed = parser.parse_known_args(words)[1], dict(self.typed)
        if typed.pop("submit", None) is None:
            raise ConfigError(f"--{next(iter(typed))} describes a SLURM job", "add --submit, or leave it out")
        if job := os.environ.get("SLURM_JOB_ID"):
            raise ConfigError(f"--submit: this is already the SLURM job {job}", "submit from a login node")
        if shutil.which("sbatch") is None:
            raise ConfigError("--submit: there is no sbatch here", "use a login node of a SLURM cluster")
        site = read_site()
        of_site = _parse_options(site.sbatch or "", "`sbatch` of the site")
        options = choose_options(of_site, _parse_options(typed.pop("sbatch", ""), "--sbatch") | typed, self.uses_gpus)
        environment = {**os.environ, "PATH": f"{sysconfig.get_path('scripts')}{os.pathsep}{os.environ['PATH']}"}
        environment[SITE_VARIABLES["launcher"]] = site.launcher or ""
        if site.launcher and output_root() == project_root():  # a container has its own code, and trusts no checkout
            environment["HARNESS_ROOT"] = str(project_root())

        os.environ[SITE_VARIABLES["ray_address"]] = "auto"  # as in the job, so that nothing is planned for this host
        checked = self.check(count_gpus(options), command, **arguments)
        if checked is None:
            print_line("nothing is left to do, so no job was submitted")
            return 0
        if not options.keys() & {*CORE_OPTIONS, "exclusive"}:
            print_notice("the job asks for no cores, so it may get one per node; see the site file in docs/slurm.md")
        flags = [f"--{name}={value}" if value else f"--{name}" for name, value in options.items()]
        sbatch = [
            "sbatch",
            "--parsable",
            "--export=ALL",
            *flags,
            str(project_root() / JOB_SCRIPT),
            "harness",
            *checked.words,
        ]
        answer = subprocess.run(sbatch, env=environment, capture_output=True, text=True, check=False)
        if answer.returncode:
            checked.on_refused()
            reason = ", ".join(re.sub(r"sbatch: (error: )?", "", answer.stderr).splitlines())
            raise ConfigError(f"sbatch {shlex.join(flags)}: {reason}", "change these options or the site file")
        checked.on_accepted()
        job = answer.stdout.split()[-1].partition(";")[0]
        print_line(f"submitted job {job}: {shlex.join(flags) or 'with the defaults of the cluster'}")
        print_line(f"  its place in the queue:  squeue --jobs={job}")
        print_line(f"  its progress:            tail -F {options.get('output', 'slurm-%j.out').replace('%j', job)}")
        print_line(f"  to stop it:              scancel {job}")
        return 0


class _SetJobOption(Action):
    """Collects the options of the job apart from those of the command, as the argument `submission`."""

    def __call__(self, _parser: ArgumentParser, options: Namespace, value: object, _option: str | None = None) -> None:
        before: Submission = getattr(options, "submission", self.const)
        options.submission = replace(before, typed={**before.typed, self.option_strings[0][2:]: str(value)})


def add_submit_arguments(parser: ArgumentParser, submission: Submission) -> None:
    group = parser.add_argument_group("on SLURM; the defaults are `sbatch` in the site file (docs/slurm.md)")
    add = partial(group.add_argument, action=_SetJobOption, const=submission, default=SUPPRESS)
    add("--submit", nargs=0, help="check the command, and queue it as a job")
    for name, (metavar, meaning) in JOB_OPTIONS.items():
        add(f"--{name}", metavar=metavar, help=meaning)


def _parse_options(text: str, origin: str) -> dict[str, str]:
    """Return the value of each option of sbatch by its name; that of a switch is empty."""
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise ConfigError(f"{origin}: {error}") from None
    if wrong := [word for word in words if not word.startswith("--")]:
        raise ConfigError(f"{origin}: {wrong[0]} is no long option of sbatch", "write each like --nodes=2")
    return {name: value for name, _, value in (word[2:].partition("=") for word in words)}


def choose_options(of_site: Mapping[str, str], typed: Mapping[str, str], uses_gpus: bool) -> dict[str, str]:
    """Return the options for sbatch. A job without GPUs gets the cores and the memory that the site gives one GPU."""
    options = dict(of_site)
    limits = {} if uses_gpus else {"nodes": "1"}
    if not uses_gpus and count_gpus(of_site)["gpus"]:
        limits["gpus-per-node"] = "0"
    for changes in (limits, typed):
        replaced = {name for group in ALTERNATIVES if changes.keys() & group for name in group}
        replaced |= {"nodes"} if "gpus" in changes else set()
        options = {name: value for name, value in options.items() if name not in replaced} | dict(changes)
    if "0" in map(options.get, GPU_OPTIONS):
        options = {WITHOUT_GPUS.get(name, name): value for name, value in options.items() if name not in GPU_OPTIONS}
    return options


def count_gpus(options: Mapping[str, str]) -> dict[str, Any]:
    """Return the number `gpus` of a job's GPUs, and their type `gpu` if the plan knows it; each may be None."""
    gres = re.search(r"\bgpu:([^,]+)", options.get("gres", ""))
    kind, _, number = (options.get("gpus") or options.get("gpus-per-node") or (gres[1] if gres else "")).rpartition(":")
    nodes = "1" if "gpus" in options else options.get("nodes", "1").partition("-")[0]
    count = int(number) * int(nodes) if number.isdecimal() and nodes.isdecimal() else 0
    return {"gpus": count or None, "gpu": kind.lower() if kind.lower() in read_machines() else None}
