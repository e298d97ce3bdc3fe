"""Use the real SLURM of slurm_hosts.sh as an ordinary user on its login node."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.support import CHECKOUT

HOSTS = Path(__file__).with_name("slurm_hosts.sh")
USER, NODES = "researcher", ("n1", "n2", "n3")
ACTIVE_STATES = ("PENDING", "CONFIGURING", "RUNNING", "COMPLETING")


class RealSlurm:
    """A cluster in a folder. Commands run in the user's checkout, after those in `preamble`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.checkout, self.preamble = folder, folder / "root" / "home" / USER / "harness", ""

    def control(self, *words: str, check: bool = True) -> str:
        """Call slurm_hosts.sh, and return all that it has printed."""
        command = ["bash", str(HOSTS), str(self.folder), *words]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        assert not (check and done.returncode), f"{words} ended with {done.returncode}:\n{done.stdout[-5000:]}"
        return done.stdout

    def install(self) -> None:
        """Build the system, and let the user set up a copy of this checkout; an earlier .venv is kept."""
        self.control("build")
        self.control("online", USER, "mkdir -p ~/harness; cd ~/harness; rm -rf -- *")
        listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
        for name in subprocess.check_output(listing, cwd=CHECKOUT, text=True).splitlines():
            if (CHECKOUT / name).is_file():
                (self.checkout / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(CHECKOUT / name, self.checkout / name)
        self.control("online", "root", f"chown -R {USER} ~{USER}/harness/*")
        self.control("online", USER, "cd ~/harness; HARNESS_TORCH=cuda make .venv/ffcv")

    def run(self, command: str, check: bool = True) -> str:
        return self.control("on", "login", USER, f"cd ~/harness\n{self.preamble}\n{command}", check=check)

    def submit(self, command: str) -> str:
        """Execute a command that submits a job, and return the number of the job."""
        printed = self.run(command)
        found = re.search(r"(?:Submitted batch job |squeue --jobs=)(\d+)", printed)
        assert found, printed
        return found[1]

    def query(self, job: str, field: str) -> str:
        return self.run(f"squeue --noheader --states=all --jobs={job} --Format={field}:0").strip()

    def list_nodes(self, job: str) -> list[str]:
        return self.run(f"scontrol show hostnames '{self.query(job, 'NodeList')}'").split()

    def log(self, job: str) -> str:
        file = self.checkout / f"slurm-{job}.out"
        return file.read_text() if file.exists() else ""

    def wait_until(self, job: str, condition: Callable[[], object]) -> None:
        while not condition():
            state = self.query(job, "State")
            assert state in ACTIVE_STATES or condition(), f"job {job} is {state}:\n{self.log(job)}"
            time.sleep(1)

    def finish(self, job: str, state: str = "COMPLETED") -> str:
        """Wait for the end of a job, check its state, and return its log."""
        while (reached := self.query(job, "State")) in ACTIVE_STATES:
            time.sleep(2)
        assert reached == state, self.log(job)
        return self.log(job)

    def find_files(self, home: str, pattern: str, action: str = "") -> str:
        """List or use files of the runs in /shared/`home`, through a mount without caches."""
        return self.run(f"find /mnt/{home}/runs -path '{pattern}' {action} 2>/dev/null", check=False)

    def read_done(self, home: str) -> list[dict[str, Any]]:
        """Return the records of the finished runs."""
        texts = self.find_files(home, "*/record.json", r"-exec cat {} \; -printf '\0'").split("\0")[:-1]
        return [record for record in map(json.loads, texts) if record["state"] == "done"]

    def read_results(self, home: str) -> dict[str, Any]:
        """Return the metrics and the digest of the weights of each finished run, by its key."""
        done = self.read_done(home)
        assert len({record["key"] for record in done}) == len(done), "a run was executed twice"
        return {record["key"]: (record["results"], record["output"]) for record in done}

    def list_leftovers(self) -> str:
        """Return the user's processes on the nodes, and the temporary folders of jobs."""
        command = f"pgrep --list-full --uid {USER} || true; find /tmp -maxdepth 1 -name 'ray-*' -o -name 'job-*'"
        return "".join(self.control("on", node, "root", command) for node in NODES)
