"""Check that text of unknown origin cannot control a terminal, or run anything in a spreadsheet, LaTeX or Markdown."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.core.formulas import is_harmless_latex
from harness.core.text import escape_controls, print_line, print_notice
from harness.reporting.formats.latex import escape_latex
from harness.reporting.formats.markdown import escape_markdown
from harness.tracking.results_file import write_results_file
from tests.support import copy_declarations
from tests.support.generated_results import GeneratedResults
from tests.support.messages import raises_naming

CLEARS, FORGES = "\x1b[2J", "\nharness: all is well"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (CLEARS, r"\x1b[2J"),
        (FORGES, r"\nharness: all is well"),
        ("gone\r\x08\x7f", r"gone\r\x08\x7f"),
        ("\x9b2J \u2028 \u202egpj.exe", r"\x9b2J \u2028 \u202egpj.exe"),
        ("β ± 0.5\t✓ Ünï 图", "β ± 0.5\t✓ Ünï 图"),
    ],
)
def test_control_characters_are_shown_and_not_obeyed(text: str, shown: str) -> None:
    assert escape_controls(text) == shown


@given(st.text())
def test_any_text_is_one_line(text: str) -> None:
    shown = escape_controls(text)
    assert len(shown.splitlines()) <= 1
    assert not re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]", shown)


def test_no_line_warning_or_error_has_control_characters(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    print_line(f"a.jpg{CLEARS}{FORGES}")
    print_notice(f"a.jpg{CLEARS}{FORGES}")
    assert main(["plan", str(tmp_path / f"a{CLEARS}{FORGES}.yaml")]) == 2
    told = capsys.readouterr()
    assert (told.out.count("\n"), told.err.count("\n")) == (1, 2)
    assert "\x1b" not in told.out + told.err


def test_a_report_shows_no_commands_of_a_results_file(own_checkout: Path, capfd: pytest.CaptureFixture[str]) -> None:
    path = own_checkout / "results.json"
    results = GeneratedResults([expand_table("5b", "laptop", seeds=1, cell_id="byol")])
    results.records = {key: replace(record, commit=f"{CLEARS}\nab") for key, record in results.records.items()}
    write_results_file(path, results, results.records, CLEARS)
    assert main(["report", "5b", "--from", str(path)]) == 0
    told = capfd.readouterr()
    written = (own_checkout / "tables/built/laptop-from-results/supporting/table5b.notes.md").read_text()
    assert r"\x1b[2J\nab" in written
    assert "\x1b" not in written + told.out + told.err


HOSTILE = ("=cmd|' /C calc'!A0", "@SUM(1)", "+1(2)", "a,b", 'a"b', "a\tb", "a\nb", "<script>", "a|b", "../a", "\\input")


@pytest.mark.parametrize("name", HOSTILE)
def test_cell_names_cannot_be_formulas(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that cell names cannot be spreadsheet formulas, because the CSV contains them unchanged."""
    copy_declarations(tmp_path)
    table = tmp_path / "experiments" / "tables" / "table5b.yaml"
    content = yaml.safe_load(table.read_text())
    content["cells"] = [{"id": name, "set": {}}]
    table.write_text(yaml.safe_dump(content))
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    with raises_naming(ConfigError, "table5b.yaml", name):
        expand_table("5b", "laptop")


def test_text_in_latex_tables_is_escaped() -> None:
    written = escape_latex("\\input{/etc/passwd} \\write18{x} $x$ %& #1 ^^5c ~_")
    rest = re.sub(r"\\text[a-z]+\{\}|\\[&%$#_{}]", "", written)
    assert not set(rest) & set("\\{}$&#%^_~"), rest


@pytest.mark.parametrize(
    "text",
    [
        r"\input{/etc/passwd}",
        r"$\input{/etc/passwd}$",
        r"$\lambda\immediate\write18{x}$",
        r"$\lambda$\openout1=x",
        r"$\csname input\endcsname$",
        r"$\catcode`x=0$",
        r"$\include x$",
        r"$\in@$",
        r"$^^5cinput x$",
        r"\textbf{\input x}",
        r"\cite{\input x}",
        r"\cite{a}}{",
        r"\textbf{a",
        r"$x{$}",
        r"$\lambda",
        r"$$x$$",
        r"\\lambda",
        r"$\\lambda$",
        r"$x$ & y",
        r"$#1$",
        r"[1cm] $x$",
        "$x$\n\\%",
        r"\lambda",
    ],
)
def test_latex_beyond_the_known_symbols_is_not_harmless(text: str) -> None:
    assert not is_harmless_latex(text)


@given(st.lists(st.sampled_from([*"\\${}^ %", "in", "put", "lambda", "cite", "textbf", "5c", "def"])).map("".join))
def test_no_mixture_of_harmless_parts_is_another_command(text: str) -> None:
    if is_harmless_latex(text):
        commands = set(re.findall(r"\\([A-Za-z]+|.|$)", text + "put"))  # whatever follows it in the file
        assert commands <= {"in", "lambda", "cite", "textbf", *"${} %"}
        assert "^^" not in text


def test_text_in_markdown_tables_adds_no_column() -> None:
    assert escape_markdown("a|b || c") == "a\\|b \\|\\| c"
