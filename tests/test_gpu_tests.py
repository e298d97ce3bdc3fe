"""Run the tests marked `gpu` on the mock CUDA runtime, in a separate process that loads the mock first."""

import json
import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
import torch

from tests.support import CHECKOUT
from tests.support.mock_cuda import describe_gpus

pytestmark = pytest.mark.timeout(3000)

WRONG_USES = """
import pytest, torch

there = torch.ones(2, 3, 4, 4, device="cuda:0")
for mistake, complaint in (
    (lambda: there + there.cpu(), "same device"),
    (lambda: there + there.to("cuda:1"), "same device"),
    (lambda: there @ there.half(), "type"),
    (lambda: torch.nn.Conv2d(3, 3, 1)(there), "weight type"),
    (lambda: there.normal_(generator=torch.Generator()), "generator"),
    (lambda: torch.empty(10**11, device="cuda"), "out of memory"),
    (lambda: torch.cuda._sleep(1), "not supported"),  # a kernel whose result nobody computes
):
    with pytest.raises(RuntimeError, match=complaint):
        mistake()
"""


def test_the_mock_cuda_refuses_what_a_gpu_refuses(mock_cuda: Path) -> None:
    subprocess.run([sys.executable, "-c", WRONG_USES], env=os.environ | describe_gpus(mock_cuda), check=True)


@pytest.mark.soak
def test_the_kernels_for_an_h100_can_be_built(mock_cuda: Path, tmp_path: Path) -> None:
    report = tmp_path / "graphs.json"
    caches = {"TORCHINDUCTOR_CACHE_DIR": str(tmp_path / "inductor"), "TRITON_CACHE_DIR": str(tmp_path / "triton")}
    command = [sys.executable, "-m", "tests.support.mock_cuda.build_kernels", report]
    subprocess.run(command, cwd=CHECKOUT, env=os.environ | describe_gpus(mock_cuda, "h100") | caches, check=True)
    graphs = json.loads(report.read_text())
    assert {graph["kind"] for graph in graphs["augmentation"]} == {"inference"}
    assert {graph["kind"] for graph in graphs["step"]} == {"forward", "backward", "inference"}
    for graph in graphs["augmentation"] + graphs["step"]:
        assert set(graph["capabilities"]) == {90}, graph
        assert not graph["mixes_orders"], "such reductions can corrupt gradients"


@pytest.mark.skipif(torch.cuda.is_available(), reason="they run on this machine's GPU")
@pytest.mark.parametrize("tier", ["not soak", pytest.param("soak", marks=pytest.mark.soak)])
def test_the_tests_marked_gpu_pass(tier: str, mock_cuda: Path, tmp_path: Path) -> None:
    # to import all files of tests would take longer than most of these tests
    files = [path for path in sorted(CHECKOUT.glob("tests/*/**/test_*.py")) if "mark.gpu" in path.read_text()]
    report = tmp_path / "report.xml"
    options = ["-m", f"gpu and {tier}", "--timeout=1200", "--durations=0", "-p", "no:cacheprovider"]
    options += [f"--basetemp={tmp_path / 'temp'}", f"--junit-xml={report}"]
    command = [sys.executable, "-m", "pytest", *options, *files]
    subprocess.run(command, cwd=CHECKOUT, env=os.environ | describe_gpus(mock_cuda), check=True)
    assert ElementTree.parse(report).find("testsuite").get("skipped") == "0"
