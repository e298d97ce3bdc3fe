"""Check the progress of a dataset preparation: a bar on a terminal, plain lines elsewhere."""

import io

import pytest
from rich.console import Console

from harness.core import progress_bar
from harness.core.progress_bar import ProgressBar
from tests.support.messages import mentions


def test_without_a_terminal_there_are_occasional_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = iter(float(second) for second in range(1000))
    monkeypatch.setattr(progress_bar.time, "monotonic", lambda: next(clock))
    said: list[str] = []
    with ProgressBar("food101", said.append, Console(file=io.StringIO())) as bar:
        for done in range(1, 51):
            bar(done, 50)
    first, second = said
    assert mentions(first, "food101", 19, 50)
    assert mentions(second, "food101", 39, 50)


def test_on_a_terminal_there_is_a_bar(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress_bar, "REDRAW_INTERVAL_S", 0.0)
    screen = io.StringIO()
    said = []
    with ProgressBar("food101", said.append, Console(file=screen, force_terminal=True, width=100)) as bar:
        for done in range(1, 8):
            bar(done, 7)
    assert "food101" in screen.getvalue()
    assert "7/7" in screen.getvalue()
    assert "/s" in screen.getvalue()
    assert not said
