"""Compare each estimate that the README and the guides quote with the output of its command, with and without FFCV.

The numbers are read from the pages. After a change of the cost model, a failure names the page and the new numbers.
"""

import json
import re
import shlex
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.find_files import profile_names
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from tests.support import CHECKOUT

pytestmark = pytest.mark.usefixtures("real_laptop_profile", "ffcv_or_not")

RANGE = r"([\d.,]+ to [\d.,]+)(?: (?:core-)?(minutes|hours))?"
ACCEPT_IMAGENETTE = "plan accept-imagenette --gpu a100"
ACCEPT_DEEPMIND = "plan accept-deepmind --gpu a100"
TABLE_5B = "plan 5b --profile imagenet --gpu h100 --gpus 64"


@dataclass(frozen=True)
class Quote:
    """A range of times on a page. `pattern` finds it, with `{}` in its place, and `command` prints it."""

    page: str
    pattern: str
    command: str
    precision: str = "bfloat16"

    def find(self) -> re.Match[str]:
        (match,) = re.finditer(self.pattern.format(RANGE), read_page(self.page))
        return match


QUOTES = [
    Quote("README.md", "make accept-imagenette .*predicted: {} on an A100", ACCEPT_IMAGENETTE),
    Quote("README.md", "make accept-deepmind .*predicted: {} on an A100", ACCEPT_DEEPMIND),
    Quote("README.md", "PROFILE=cifar10 .*predicted: {} on an A100", "plan 5b --profile cifar10 --gpu a100"),
    Quote("README.md", "PROFILE=imagenet .*predicted: {} on 64 H100s", TABLE_5B),
    Quote("docs/cluster.md", "Expect {} on an A100", ACCEPT_IMAGENETTE),
    Quote("docs/cluster.md", " {} on a CPU with bfloat16", "plan accept-imagenette --gpu cpu"),
    Quote("docs/cluster.md", "other CPUs need {}", "plan accept-imagenette --gpu cpu", precision="float32"),
    Quote("docs/cluster.md", "`make accept-deepmind` .* in {} on an A100", ACCEPT_DEEPMIND),
    Quote("docs/cluster.md", "`accept` .* {} on 8 H100s", "plan accept --gpu h100 --gpus 8"),
    Quote("docs/cluster.md", "`table5b` .* {} on 64 H100s", TABLE_5B),
    Quote("docs/cluster.md", "Table 5b takes {} on 8 A100s", "plan 5b --profile imagenet100 --gpu a100 --gpus 8"),
]


def read_page(page: str) -> str:
    return (CHECKOUT / page).read_text()


@pytest.fixture(params=[True, False], ids=["with FFCV", "without FFCV"])
def ffcv_or_not(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Plan on a machine with or without FFCV, whose CPU has bfloat16 instructions."""
    monkeypatch.setattr("harness.planning.estimate.find_spec", lambda _name: request.param or None)
    monkeypatch.setattr("harness.planning.estimate.has_bfloat16_cpu", lambda: True)


def print_plan(command: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert main(shlex.split(command)) == 0
    return capsys.readouterr().out


def check_quote(quote: Quote, capsys: pytest.CaptureFixture[str]) -> None:
    """Compare a quote with the time on the cluster if its command names one, and otherwise with the total time."""
    line_start = r"on \d+ x .+?" if "--gpus" in quote.command else "time"
    (printed,) = re.findall(rf"^{line_start}: (?:about )?{RANGE}", print_plan(quote.command, capsys), re.MULTILINE)
    numbers, unit = quote.find().groups(default="hours")
    assert (numbers.rstrip(","), unit) == printed, f"{quote.page} must say {' '.join(printed)}: {quote.find()[0]}"


@pytest.mark.parametrize("quote", QUOTES, ids=lambda quote: f"{quote.page}: {quote.command} in {quote.precision}")
def test_a_quoted_time_is_the_planned_time(
    quote: Quote, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_PRECISION", quote.precision)
    check_quote(quote, capsys)


def test_the_plan_of_table_5b_is_the_one_shown(capsys: pytest.CaptureFixture[str]) -> None:
    shown = read_page("docs/cluster.md").partition("$ harness ")[2].partition("```")[0]
    command, _, output = shown.partition("\n")
    assert output.splitlines() == print_plan(command, capsys).splitlines(), "update the plan in docs/cluster.md"


def test_the_saving_from_fewer_seeds_is_the_quoted_one(capsys: pytest.CaptureFixture[str]) -> None:
    ((quoted, cells),) = re.findall(r"save a predicted (\d+) %.*?CELL=(\S+)", read_page("docs/cluster.md"), re.DOTALL)
    runs = json.loads(print_plan(f"{TABLE_5B} --json", capsys))["runs"]
    repeated = {f"table5b:{cell}" for cell in cells.split(",")}
    saved = [run for run in runs if run["seed"] > 0 and repeated.isdisjoint(run["cells"])]
    percent = round(100 * sum(run["gpu_hours"] for run in saved) / sum(run["gpu_hours"] for run in runs))
    assert int(quoted) == percent, f"docs/cluster.md must say that fewer seeds save {percent} %"


def test_the_hours_of_each_profile_are_the_planned_hours(capsys: pytest.CaptureFixture[str]) -> None:
    rows = re.findall(r"^\| `([\w-]+)` \|.* \| ([\d.]+) (\w+)-hours \|", read_page("docs/profiles.md"), re.MULTILINE)
    quoted = {profile: (float(hours), device) for profile, hours, device in rows}
    planned = {}
    for profile in profile_names():
        plan = json.loads(print_plan(f"plan 5b --profile {profile} --seeds 1 --json", capsys))
        planned[profile] = (float(f"{plan['gpu_hours']:.2g}"), plan["machine"]["device"].removeprefix("CPU "))
    assert quoted == planned, f"docs/profiles.md must say {planned}"


def test_the_walkthrough_quotes_the_times_of_its_sweeps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = read_page("docs/walkthrough.md")
    (method,) = re.findall(r"^# uniform_byol.py\n.+?(?=```)", page, re.MULTILINE | re.DOTALL)
    pilot, on_a_gpu = re.findall(r"^harness (sweep .+)", page, re.MULTILINE)
    (images,) = re.findall(r"On ([\d,]+) images", page)
    monkeypatch.chdir(tmp_path)
    Path("uniform_byol.py").write_text(method)
    for number in range(int(images.replace(",", ""))):
        write_file(Path(f"birds/class{number % 2}/{number}.jpg"), encode_jpeg(generate_picture(number % 2, number)))
    check_quote(Quote("docs/walkthrough.md", "time: {} on one RTX 4090", on_a_gpu), capsys)
    check_quote(Quote("docs/walkthrough.md", "a predicted {} on one core", f"{pilot} --dry-run"), capsys)


def test_no_other_time_is_quoted() -> None:
    """A new estimate on a page needs an entry in QUOTES."""
    compared = defaultdict[str, set[int]](set)
    for quote in QUOTES:
        compared[quote.page].add(quote.find().start(1))
    others = []
    for path in (CHECKOUT / "README.md", *sorted((CHECKOUT / "docs").glob("*.md"))):
        page = str(path.relative_to(CHECKOUT))
        times = [match for match in re.finditer(RANGE, path.read_text()) if match[2]]
        others += [page for match in times if match.start() not in compared[page]]
    # the smoke test, which prints its duration only on GPUs; three times in the plan of Table 5b; the two sweeps
    assert others == ["docs/cluster.md"] * 4 + ["docs/walkthrough.md"] * 2
