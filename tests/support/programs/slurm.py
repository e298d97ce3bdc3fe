"""Simulate SLURM with small programs that behave as the commands of real_slurm.py do."""

import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.support import CHECKOUT
from tests.support.processes import Child

# Node N has N + 1 cores and N + 1 GPUs. A step inherits the job's --gpus, and is refused if its node has fewer.
# GPUS_PER_TASK is the job's --gpus-per-task, which a step inherits too.
# UNUSABLE_OPTION names an option with which this version of SLURM does not start a step.
# UNREQUESTED_GPUS is the `Gres` of a node on which the job has no GPUs, and NODE_CORES is the size of that node.
SRUN = """
import os, sys
words, options = sys.argv[1:], {}
while words[0].startswith("--"):
    name, _, options[name] = words.pop(0)[2:].partition("=")
size = str(int(options["nodelist"][-1]) + 1)
per_node = options.get("gpus-per-node", os.environ.get("GPUS_PER_TASK", size))
gpus = options.get("gpus", os.environ.get("SLURM_GPUS", per_node)).removeprefix("a100:")
if int(gpus) > int(size) or os.environ.get("UNUSABLE_OPTION") in options:
    sys.exit("srun: error: Unable to create step: Invalid generic resource (gres) specification")
told = {"SLURMD_NODENAME": options["nodelist"], "SLURM_CPUS_ON_NODE": size, "SLURM_GPUS_ON_NODE": gpus}
if "UNREQUESTED_GPUS" in os.environ:
    del told["SLURM_GPUS_ON_NODE"]
os.execvpe(words[0], words, os.environ | told)
"""
SCONTROL = """
import os, pathlib, sys
if "hostnames" in sys.argv:
    print(sys.argv[-1].replace("node[0-1]", "node0\\nnode1"))
elif "node" in sys.argv:
    print(f"   CPUAlloc=2 CPUEfctv={os.environ['NODE_CORES']} CPUTot=64\\n   Gres={os.environ['UNREQUESTED_GPUS']}")
elif "--details" in sys.argv and "UNREQUESTED_GPUS" in os.environ:
    print("     Nodes=node[0-1] CPU_IDs=0 Mem=49152 GRES=")
elif "--details" in sys.argv:
    print("   JOB_GRES=gpu:a100:3")
    print("     Nodes=node0 CPU_IDs=0 Mem=49152 GRES=gpu:a100:1(IDX:0)")
    print("     Nodes=node1 CPU_IDs=0-1 Mem=98304 GRES=gpu:a100:1(IDX:0),gpu:h100:1(IDX:1)")
else:
    with (pathlib.Path(__file__).parent / "asked").open("a") as file:
        print(*sys.argv[1:], file=file)
"""
SBATCH = """
import json, os, pathlib, sys
if "--partition=mian" in sys.argv:
    print("sbatch: error: invalid partition specified: mian", file=sys.stderr)
    sys.exit("sbatch: error: Batch job submission failed: Invalid partition name specified")
(pathlib.Path(__file__).parent / "queued").write_text(json.dumps([sys.argv[1:], dict(os.environ)]))
print("17;test")
"""
SINFO = """
import os, sys
nodes = [f"node{index}" for index in range(int(os.environ.get("PARTITION_SIZE", "8")))]
if "--states=down" in sys.argv:
    sys.exit(print(os.environ.get("DOWN", "")))
print(*(nodes if "--Node" in sys.argv else ["127.0.0.1"]), sep="\\n")
"""
# The user has excluded node7.
SQUEUE = """
import os, pathlib, sys
if "--Format=PreemptTime" in sys.argv:
    print(os.environ.get("PREEMPT_TIME", "N/A"))
else:
    print("node7" if "--format=%x" in sys.argv else (pathlib.Path(__file__).parent / "state").read_text())
"""


def write_program(path: Path, program: str) -> None:
    """Write an executable Python program that uses only the standard library; without -S, it would start slowly."""
    path.write_text(f"#!{sys.executable} -S\n{program}")
    path.chmod(0o755)


class FakeSlurm:
    """A simulated SLURM; `asked` lists the calls of scontrol, and `state` sets the job state that squeue prints."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True)
        self.folder = folder
        programs = {"srun": SRUN, "scontrol": SCONTROL, "sinfo": SINFO, "squeue": SQUEUE}
        for name, program in (programs | {"sbatch": SBATCH}).items():
            write_program(folder / name, program)
        self.state("RUNNING")

    def state(self, state: str) -> None:
        (self.folder / "state").write_text(state)

    @property
    def asked(self) -> list[str]:
        file = self.folder / "asked"
        return file.read_text().splitlines() if file.exists() else []

    def variables(self, job: int) -> dict[str, str]:
        """Return the variables that SLURM adds to the environment of a batch script."""
        return {
            "PATH": f"{self.folder}:{os.defpath}",
            "SLURM_JOB_ID": str(job),
            "SLURMD_NODENAME": "node0",
            "SLURM_JOB_NODELIST": "node[0-1]",
            "SLURM_NNODES": "2",
        }

    def start_job(self, *words: str, job: int, root: Path, **variables: str) -> Child:
        """Start a copy of the batch script in the folder from which it was submitted, as slurmd does."""
        copy = self.folder / f"job{job}"
        copy.write_text((CHECKOUT / "cluster/slurm/job.sbatch").read_text())
        return Child(
            ["bash", copy, *words],
            cwd=root,
            env=variables | self.variables(job),
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )


def processes_with(text: str) -> list[int]:
    """Return the processes of this machine that have the text in their environment or command line."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            told = (folder / "environ").read_bytes() + (folder / "cmdline").read_bytes()
            ended = (folder / "stat").read_text().rpartition(")")[2].split()[0] == "Z"
        except OSError:  # the process has ended or belongs to another user
            continue
        if text.encode() in told and not ended:
            found.append(int(folder.name))
    return found


def kill_processes_with(text: str) -> None:
    """Kill the processes that a failed test left running."""
    for pid in processes_with(text):
        os.kill(pid, signal.SIGKILL)
