"""Build tables with other seeds than their own, as in `python -m tools.other_seeds 5a 5b --seeds 100 101 102`.

A profile can thus be tuned on other seeds, and then be evaluated on the seeds of the tables. The script works on a copy
of experiments/ and tables/. It stores its runs in HARNESS_HOME like all other runs, and does not change the tables
built in the checkout. Other options, such as `--cell`, are passed on to `harness run`.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tables", nargs="+", help="such as 5b")
    parser.add_argument("--seeds", type=int, nargs="+", required=True)
    parser.add_argument("--profile-file", type=Path, help="a profile that is not in experiments/profiles")
    chosen, options = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        for name in ("experiments", "tables"):
            shutil.copytree(ROOT / name, root / name, ignore=shutil.ignore_patterns("built"))
        for table in chosen.tables:
            path = root / "experiments" / "tables" / f"table{table}.yaml"
            declared = path.read_text() if path.exists() else ""
            text, changed = re.subn(r"^seeds: .*$", f"seeds: {chosen.seeds}", declared, flags=re.MULTILINE)
            if changed != 1:
                parser.error(f"{path.relative_to(root)} must exist, and declare its seeds on one line")
            path.write_text(text)
        if chosen.profile_file:
            shutil.copy(chosen.profile_file, root / "experiments" / "profiles")
            options += ["--profile", chosen.profile_file.stem]
        home = os.environ.get("HARNESS_HOME") or str(ROOT / ".harness")
        environment = {**os.environ, "HARNESS_ROOT": str(root), "HARNESS_HOME": home}
        command = [sys.executable, "-m", "harness", "run", *chosen.tables, *options]
        return subprocess.run(command, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
