"""`harness accept`: train BYOL once, compare it with a published number, and write a file to attach to an issue."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from argparse import ArgumentParser
from dataclasses import asdict
from pathlib import Path
from statistics import mean
from typing import Any

from harness.commands.arguments import positive_int
from harness.commands.output import print_lines
from harness.commands.plan_text import print_cost
from harness.commands.submit import Submission, add_submit_arguments
from harness.config.expand import expand_table
from harness.config.profile import PublishedResult, read_profile
from harness.core.atomic_write import write_user_file
from harness.core.check_result import fail_result
from harness.core.notice import print_line, print_notice
from harness.core.paths import display_path, output_root
from harness.core.version import VERSION
from harness.core.wording import pluralize
from harness.planning.site import Site, read_site
from harness.reporting.acceptance import Acceptance, describe_run, judge_acceptance, make_shareable
from harness.reporting.seed_results import collect_results
from harness.study.plans import plan_runs, read_planned_results
from harness.study.report import report_folder
from harness.study.study import RunsFailedError, Study

TABLE, CELL, METRIC = "5b", "byol", "linear_imagenet.top1"
ISSUE_FORM = "Result of make accept"  # the name in .github/ISSUE_TEMPLATE/acceptance.yml
_SECRET_VARIABLE = re.compile(r"TOKEN|PASSWORD|SECRET|_KEY")
_SHORTEST_SECRET = 4  # shorter values are switches such as 1, and replacing them would damage every number in a text


def add_arguments(parser: ArgumentParser) -> None:
    # PROFILE is ignored: whoever has exported PROFILE=imagenet for the tables does not want 300 epochs here
    parser.add_argument("--profile", default="imagenet-short", help="scale (default: %(default)s)")
    parser.add_argument("--seeds", type=positive_int, default=1, help="number of seeds (default: %(default)s)")
    add_submit_arguments(parser, Submission(check_job))
    parser.set_defaults(command=accept)


def accept(profile: str, seeds: int) -> int:
    """Execute the missing runs of BYOL's cell in Table 5b, print the verdict, and write acceptance.json.

    The file is also written if a run has failed. Return 1 unless the verdict is `accepted` or `finished`.
    """
    published = read_profile(profile)[0].published
    print_line("checking the machines for the report; `make doctor` prints the same checks")
    checks = run_doctor(profile, seeds)  # first, because GPUs, cores and data are checked only for missing runs
    for check in checks:
        if check["state"] != "ok":  # such as a missing GPU, of which nobody should learn hours later from the file
            print_notice("; ".join(filter(None, (f"{check['name']}: {check['found']}", check["remedy"]))))
    try:
        print_lines(Study(TABLE, profile=profile, seeds=seeds, cell=CELL).run().lines)
    except RunsFailedError as error:  # the verdict says so too
        print_lines(error.report.lines)
    site, expansion = read_site(), expand_table(TABLE, profile, seeds, CELL)
    results = read_planned_results(plan_runs([expansion], profile, site, measured=False), site, sync=False)
    acceptance = judge_acceptance(collect_results(expansion, results)[CELL], METRIC, published)
    _print_verdict(acceptance, published)
    report = {
        "harness": VERSION,
        "profile": profile,
        **asdict(acceptance),
        "published": asdict(published) if published else None,
        "checks": checks,
        "runs": [describe_run(key, spec, results) for key, spec in expansion.runs().items()],
    }
    file = report_folder(profile) / "acceptance.json"
    content = json.dumps(make_shareable(report, _private_texts(site)), indent=1, allow_nan=False)
    write_user_file(file, f"{content}\n".encode(), "the runs are kept; try again")
    print_line(f'hardware, speeds, checks and curves, for the issue form "{ISSUE_FORM}": {display_path(file)}')
    return 0 if acceptance.verdict in ("accepted", "finished") else 1


def _print_verdict(acceptance: Acceptance, published: PublishedResult | None) -> None:
    ours = f"{mean(acceptance.ours):.2f} ({pluralize(len(acceptance.ours), 'seed')})" if acceptance.ours else "--"
    print_line(f"BYOL's top-1, ours: {'; '.join((ours, *acceptance.marks))}")
    if published is not None:
        print_line(f"published: {published.top1} ± {published.half_range}, by {published.source}")
    print_line(f"{acceptance.verdict}: {acceptance.reason}")


def run_doctor(profile: str, seeds: int) -> list[dict[str, Any]]:
    """Return the checks of `harness doctor`, with numbers in place of the names of their nodes.

    The doctor gets a process of its own, because it connects to Ray, and leaves checks that hang behind in threads.
    """
    words = ["doctor", TABLE, "--cell", CELL, "--profile", profile, "--seeds", str(seeds), "--json"]
    done = subprocess.run([sys.executable, "-P", "-m", "harness", *words], capture_output=True, text=True, check=False)
    try:
        checks: list[dict[str, Any]] = json.loads(done.stdout)
    except json.JSONDecodeError:
        last_line = done.stderr.strip().rpartition("\n")[2]
        return [asdict(fail_result("doctor", f"ended with code {done.returncode}: {last_line}", "run `make doctor`"))]
    nodes = list(dict.fromkeys(check["node"] for check in checks if check["node"]))
    return [check | {"node": f"node {nodes.index(check['node']) + 1}"} if check["node"] else check for check in checks]


def _private_texts(site: Site) -> dict[str, str]:
    """Return what messages may contain but the file must not: secrets in variables, and folders that name the user."""
    folders: dict[str, str | Path] = {
        "~": os.path.expanduser("~"),
        "CHECKOUT": output_root(),
        "HARNESS_SCRATCH": site.scratch,
        "HARNESS_DATA": site.data,
        "HARNESS_HOME": site.home,
    }
    secrets = (value for name, value in os.environ.items() if _SECRET_VARIABLE.search(name))
    return {
        **{str(folder): name for name, folder in folders.items() if folder and len(Path(folder).parts) > 1},
        **{secret: "***" for secret in secrets if len(secret) >= _SHORTEST_SECRET},
    }


def check_job(gpus: dict[str, Any], profile: str, seeds: int) -> bool:
    study = Study(TABLE, profile=profile, seeds=seeds, cell=CELL)
    study.check()
    print_cost(study.plan(**gpus))
    return True
