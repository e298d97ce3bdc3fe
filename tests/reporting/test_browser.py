"""Check the HTML page of results in a real browser: layout, filters, dialogs, keyboard, printing, no console errors."""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from PIL import ImageColor

from harness.reporting.figures.colours import choose_colour
from harness.reporting.formats.text_table import format_our_number
from harness.reporting.page import Page, write_page
from harness.reporting.page_runs import CURVE_TITLES
from harness.tracking.records import MetricPoint
from tests.support.messages import mentions
from tests.support.programs.chromium import Chromium, find_chromium
from tests.support.sample_report import InMemoryResults, find_table, sample_report
from tests.support.tiers import soak_except

pytestmark = pytest.mark.browser
BYOL = '#table5b td[data-cell="5b:byol"] button'
HOSTILE = "</script><script>document.title = 'owned'</script><img src=x onerror=\"document.title = 'owned'\">"
TEXTS_OUTSIDE_THEIR_PLOT = (
    "[...document.querySelectorAll('.drawing text')].filter(text => {"
    "const [inner, outer] = [text, text.closest('svg')].map(element => element.getBoundingClientRect());"
    "return inner.left < outer.left || inner.right > outer.right"
    " || inner.top < outer.top || inner.bottom > outer.bottom;"
    "}).map(text => text.textContent)"
)


@dataclass(frozen=True)
class Opened:
    """The browser, the file of the HTML page, and the report that the page shows."""

    browser: Chromium
    file: Path
    report: Page


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chromium]:
    binary = find_chromium()
    if binary is None:
        pytest.skip(
            "Chromium is missing: install Debian's chromium-headless-shell, or name another with HARNESS_CHROMIUM"
        )
    made = Chromium(binary, tmp_path_factory.mktemp("browser"))
    yield made
    made.close()


@pytest.fixture(scope="module")
def written(browser: Chromium, tmp_path_factory: pytest.TempPathFactory) -> Opened:
    report = sample_report(tables=("3", "10", "5b", "16"))
    return Opened(browser, write_page(report, tmp_path_factory.mktemp("page")), report)


@pytest.fixture
def page(written: Opened) -> Iterator[Opened]:
    """Load the page again for each test, and check afterwards that the console has no errors."""
    written.browser.open(written.file)
    yield written
    assert written.browser.complaints == []


def ratio(first: str, second: str) -> float:
    """Return the contrast of two colours by WCAG 2, from 1 to 21."""

    def luminance(colour: str) -> float:
        channels = [int(part) / 255 for part in re.findall(r"\d+", colour)[:3]]
        linear = [c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in channels]
        return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]

    light, dark = sorted((luminance(first), luminance(second)), reverse=True)
    return (light + 0.05) / (dark + 0.05)


@pytest.mark.parametrize("width", soak_except([375, 768, 1400], 375))
def test_the_page_fits_any_screen_width(page: Opened, width: int) -> None:
    page.browser.open(page.file, width=width, height=800)
    assert page.browser.run("document.documentElement.scrollWidth") <= width
    moved = page.browser.run(
        "(() => { const box = document.querySelector('#table3 .box'); box.scrollLeft = 150;"
        "return [box.scrollLeft, box.querySelector('tbody th').getBoundingClientRect().left"
        " - box.getBoundingClientRect().left]; })()"
    )
    assert moved == [150, 0]
    page.browser.run("document.querySelectorAll('details:not([open]) > summary').forEach(fold => fold.click())")
    assert page.browser.run("document.querySelectorAll('.drawing svg').length") == 3
    assert page.browser.run("document.documentElement.scrollWidth") <= width
    assert page.browser.run(TEXTS_OUTSIDE_THEIR_PLOT) == []
    assert page.browser.run("document.querySelector('.drawing svg').getScreenCTM().a") > 0.95, "text must not shrink"


def show_curves(page: Opened, folder: Path, losses: dict[str, list[float]]) -> None:
    """Open a page of Table 5b alone, in which all seeds of these cells report these losses, at equal distances."""
    report = sample_report(tables=("5b",))
    by_key = {one.encoder_key: losses.get(one.cell_id, []) for one in report.table_specs[0].cell_seeds}

    class WithLosses(InMemoryResults):
        def curve(self, key: str) -> list[MetricPoint]:
            return [MetricPoint(0, 3000 * at, {"pretrain.loss": loss}) for at, loss in enumerate(by_key[key], start=1)]

    page.browser.open(write_page(replace(report, results=WithLosses(records=report.results.records.values())), folder))


def read_plot(page: Opened, logarithmic: bool = False) -> dict[str, list[float]]:
    """Read the values of the plot's lines as a person does: from their height between the labelled ticks."""
    ticks = page.browser.run(
        "[...document.querySelectorAll('.tick.y')].map(tick => [tick.textContent, Number(tick.getAttribute('y'))])"
    )

    def parse(label: str) -> float:
        plain = re.sub("(?:^|\N{MULTIPLICATION SIGN})10(?=[⁻⁰¹²³⁴⁵⁶⁷⁸⁹])", "e", label).translate(
            str.maketrans("\N{MINUS SIGN}⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "--0123456789")
        )
        value = float(f"1{plain}" if plain.startswith("e") else plain)
        return math.log10(value) if logarithmic else value

    (low, bottom), (high, top) = ((parse(label), height) for label, height in (ticks[0], ticks[-1]))
    lines = page.browser.run(
        "[...document.querySelectorAll('polyline')].map(line => [line.textContent, [...line.points].map(at => at.y)])"
    )
    values = {}
    for name, heights in lines:
        fractions = [(bottom - height) / (bottom - top) for height in heights[:-1]]
        values[name.split()[0]] = [low + (high - low) * fraction for fraction in fractions]
    return values


def test_chosen_cells_are_overlaid_in_one_plot(page: Opened, tmp_path: Path) -> None:
    byol = [4.14e-5, 2e-5, 1e-6]
    simclr = [6.0, 4.5, 3.0]
    show_curves(page, tmp_path, {"byol": byol, "simclr": simclr})
    texts = "[...document.querySelectorAll('{}')].map(element => element.textContent)"
    x_title, y_title = page.browser.run(texts.format(".drawing .title"))
    assert x_title
    assert y_title == CURVE_TITLES["pretrain.loss"]
    assert [name.split()[0] for name in page.browser.run(texts.format(".key label"))] == ["BYOL", "SimCLR"]
    assert read_plot(page) == {"BYOL": pytest.approx(byol, abs=0.01), "SimCLR": pytest.approx(simclr, abs=0.01)}
    colours = "[...new Set([...document.querySelectorAll('{}')].map(line => getComputedStyle(line).stroke))]"
    assert page.browser.run(colours.format("polyline")) == page.browser.run(colours.format(".key path"))
    of_figures = [f"rgb{ImageColor.getrgb(choose_colour(method))}" for method in ("BYOL", "SimCLR")]
    assert page.browser.run(colours.format("polyline")) == of_figures
    page.browser.click(".controls input")
    assert read_plot(page, logarithmic=True)["BYOL"] == pytest.approx([math.log10(loss) for loss in byol], abs=0.01)
    page.browser.click(".controls input")
    page.browser.click(".key label:last-child input")
    assert read_plot(page) == {"BYOL": pytest.approx(byol, abs=1e-7)}
    assert "2\N{MULTIPLICATION SIGN}10⁻⁵" in page.browser.run(texts.format(".tick.y"))
    assert page.browser.run(TEXTS_OUTSIDE_THEIR_PLOT) == []


@pytest.mark.soak
@pytest.mark.parametrize("losses", [[0.0], [-2.0, -2.0], [1e38, 0.5], [1.7e308, -1.7e308], [5e-324, 0.0]])
def test_any_finite_curve_can_be_drawn(page: Opened, tmp_path: Path, losses: list[float]) -> None:
    show_curves(page, tmp_path, {"byol": losses})
    assert page.browser.run("document.querySelectorAll('polyline').length") == 3
    assert not re.search("NaN|Infinity", page.browser.run("document.querySelector('.drawing').innerHTML"))


@pytest.mark.soak
def test_rows_of_different_tables_are_overlaid(page: Opened) -> None:
    page.browser.click('#table5b tr[data-name="SimCLR"] input')
    page.browser.click("#table16 tbody input")
    page.browser.click("#picked button")
    names = page.browser.run("[...document.querySelectorAll('dialog .key label')].map(label => label.textContent)")
    assert {name.partition(":")[0] for name in names} == {"Table 5b", "Table 16"}
    assert page.browser.run("document.querySelectorAll('dialog .drawing svg').length") == 1


@pytest.mark.soak
def test_decimal_points_line_up(page: Opened) -> None:
    places = page.browser.run(
        "[...document.querySelectorAll('#table5b td.paper:not(.best)')].map(td => { const range = new Range();"
        "range.setStart(td.firstChild, td.textContent.indexOf('.'));"
        "range.setEnd(td.firstChild, td.textContent.length);"
        "return range.getBoundingClientRect().left; })"
    )
    assert max(places) - min(places) < 1


@pytest.mark.soak
def test_filters_show_the_numbers_in_the_chosen_states(page: Opened) -> None:
    numbers = [number for table in page.report.tables for number in table.numbers.values()]
    shown = (
        "[...document.querySelectorAll('td[data-status]')]"
        ".filter(td => td.checkVisibility() && !td.classList.contains('dim')).map(td => td.dataset.status)"
    )
    statuses = [number.status for number in numbers]
    count = {status: statuses.count(status) for status in ("failed", "pending")}
    assert all(count.values())
    begun = []
    for table in page.report.tables:
        has_ours = any(number.ours is not None for number in table.numbers.values())
        if has_ours:
            begun.append(table)
    assert len(page.browser.run(shown)) == sum(len(table.numbers) for table in begun), (
        "tables without any number of ours must be folded"
    )
    page.browser.click("#filter summary")
    page.browser.click("#filter input[value=failed]")
    assert page.browser.run(shown) == ["failed"] * count["failed"]
    assert mentions(page.browser.run("document.querySelector('output').value"), count["failed"], len(numbers))
    assert page.browser.run("document.getElementById('table10').hidden")
    page.browser.click("#filter input[value=pending]")
    assert len(page.browser.run(shown)) == count["failed"] + count["pending"]
    page.browser.click("#filter [type=reset]")
    page.browser.run("new Promise(requestAnimationFrame)")
    assert len(page.browser.run(shown)) == sum(len(table.numbers) for table in begun)


def test_a_click_on_a_number_opens_its_dialog(page: Opened) -> None:
    number = find_table(page.report, "5b").numbers["byol", "linear_imagenet.top1"]
    page.browser.click(BYOL)
    assert page.browser.run("document.querySelector('dialog').open")
    text = page.browser.run("document.querySelector('dialog').innerText")
    headings = page.browser.run("[...document.querySelectorAll('dialog h3')].map(heading => heading.textContent)")
    for seed, value in number.values.items():
        assert any(mentions(heading, seed, f"{value:.6g}") for heading in headings)
    for key in number.run_keys:
        assert key in text
    for fact in ("0123456789abcdef", "NVIDIA A100", "harness explain 5b:byol --profile imagenet"):
        assert fact in text
    assert mentions(text, 24), "the cost in GPU-hours"
    assert page.browser.run("document.querySelectorAll('dialog polyline').length") == len(number.run_keys)
    link = f"https://mlflow.example.org/lab/#/experiments/7/runs/run-{number.run_keys[0]}"
    assert page.browser.run(f"!!document.querySelector('dialog a[href=\"{link}\"]')")
    page.browser.click("dialog summary")
    assert "objective.target" in page.browser.run("document.querySelector('dialog details').innerText")
    page.browser.click("dialog form button")
    assert not page.browser.run("document.querySelector('dialog').open")


@pytest.mark.soak
def test_a_click_on_a_heading_sorts_the_column(page: Opened) -> None:
    cells = (
        "[...document.querySelectorAll('#table3 tbody tr')].map(row => row.querySelector('[data-cell]').dataset.cell)"
    )
    as_printed = page.browser.run(cells)
    numbers = find_table(page.report, "3").numbers
    ours = {f"3:{cell}": number.ours for (cell, _), number in numbers.items() if f"3:{cell}" in as_printed}
    there = sorted((cell for cell in ours if ours[cell] is not None), key=lambda cell: ours[cell] or 0.0)
    assert 2 < len(there) < len(ours) == len(as_printed)
    heading = "#table3 thead tr:last-child th:first-child"
    for order, expected in (("descending", there[::-1]), ("ascending", there)):
        page.browser.click(f"{heading} button")
        assert page.browser.run(f"document.querySelector('{heading}').ariaSort") == order
        assert page.browser.run(cells)[: len(there)] == expected
    page.browser.click(f"{heading} button")
    assert page.browser.run(cells) == as_printed


@pytest.mark.soak
def test_powers_of_ten_are_sorted_by_size(page: Opened) -> None:
    key = "sortKey({ textContent: '1.95\u00d710⁻¹⁰ ± 2\u00d710⁻⁵ †' })"
    assert page.browser.run(key) == 1.95e-10


@pytest.mark.soak
def test_a_link_unfolds_its_table(page: Opened) -> None:
    seen = "document.getElementById('table10').checkVisibility()"
    assert not page.browser.run(seen)
    page.browser.run("location.hash = '#table10'; new Promise(requestAnimationFrame)")
    assert page.browser.run(seen)


@pytest.mark.soak
def test_two_rows_are_compared(page: Opened) -> None:
    compare = "#picked button"
    page.browser.click('#table5b tr[data-name="BYOL"] input')
    assert page.browser.run(f"document.querySelector('{compare}').hidden"), (
        "the button must be hidden until a second row is selected"
    )
    page.browser.click('#table5b tr[data-name="BYOL w/o target"] input')
    page.browser.click(compare)
    lines = page.browser.run(
        "[...document.querySelectorAll('dialog tbody tr')].map(row => [...row.cells].map(cell => cell.textContent))"
    )
    paper = [number.paper.mean for number in find_table(page.report, "5b").numbers.values() if number.paper]
    assert lines[1][1:] == [str(paper[0]), str(paper[5])]
    assert [line[0] for line in lines[2:]] == ["encoder.objective.target", "encoder.objective.tau_base"]
    page.browser.press("Escape")
    page.browser.click("#picked button:last-child")
    assert page.browser.run("document.getElementById('picked').hidden")


@pytest.mark.soak
@pytest.mark.parametrize("key", ["Enter", "Space"])
def test_the_page_can_be_used_with_the_keyboard(page: Opened, key: str) -> None:
    page.browser.run(f"document.querySelector('{BYOL}').closest('.box').focus()")
    for _ in range(8):  # before the number, the Tab key reaches the column headings and the checkbox of the row
        page.browser.press("Tab")
    assert page.browser.run(f"document.activeElement === document.querySelector('{BYOL}')")
    page.browser.press(key)
    assert page.browser.run("document.querySelector('dialog').open")
    assert page.browser.run("document.querySelector('dialog').contains(document.activeElement)")
    page.browser.press("Escape")
    assert not page.browser.run("document.querySelector('dialog').open")
    assert page.browser.run(f"document.activeElement === document.querySelector('{BYOL}')")


@pytest.mark.soak
def test_the_dialog_of_an_unfinished_number_has_its_error_or_progress(page: Opened) -> None:
    cells = list(find_table(page.report, "5b").cell_ids)
    for place, said in ((1, ["CUDA out of memory"]), (2, ["could not be read"]), (3, ["running", 25])):
        page.browser.click(f'#table5b td[data-cell="5b:{cells[place]}"] button')
        assert mentions(page.browser.run("document.querySelector('dialog').innerText"), *said)
        page.browser.press("Escape")


def test_html_in_texts_has_no_effect(page: Opened, tmp_path: Path) -> None:
    table = find_table(page.report, "5b")
    key = table.numbers["byol", "linear_imagenet.top1"].run_keys[0]
    results = page.report.results
    assert isinstance(results, InMemoryResults)
    held = InMemoryResults(results.uri, results.records.values())
    held.add(replace(results.records[key], error=HOSTILE, commit=HOSTILE))
    rows = ({**table.layout.rows[0], next(iter(table.layout.columns)): HOSTILE}, *table.layout.rows[1:])
    layout = replace(table.layout, caption=HOSTILE, rows=rows)
    page.browser.open(write_page(replace(page.report, tables=(replace(table, layout=layout),), results=held), tmp_path))
    assert HOSTILE in page.browser.run("document.querySelector('.key').textContent")
    page.browser.run(f"document.querySelector('{BYOL}').closest('tr').cells[0].hidden = true")  # it covers the number
    page.browser.click(BYOL)
    assert HOSTILE in page.browser.run("document.querySelector('dialog').innerText")
    assert page.browser.run("document.title") != "owned"
    assert page.browser.run("document.querySelectorAll('img').length") == 0


def test_the_legend_of_the_curves_has_the_subscripts_of_a_label(page: Opened, tmp_path: Path) -> None:
    table = find_table(page.report, "5b")
    rows = ({**table.layout.rows[0], "label": "$x_{low}$"}, *table.layout.rows[1:])
    table = replace(table, layout=replace(table.layout, rows=rows))
    page.browser.open(write_page(replace(page.report, tables=(table,)), tmp_path))
    assert page.browser.run("document.querySelector('.key sub').textContent") == "low"


def test_injected_scripts_are_blocked(page: Opened, tmp_path: Path) -> None:
    spoilt = tmp_path / "index.html"
    spoilt.write_text(page.file.read_text().replace("</body>", "<script>document.title = 'owned'</script></body>"))
    page.browser.open(spoilt)
    assert page.browser.run("document.title") != "owned"
    assert any("Content Security Policy" in complaint for complaint in page.browser.complaints)
    page.browser.complaints.clear()


@pytest.mark.soak
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_all_texts_have_enough_contrast(page: Opened, scheme: str) -> None:
    page.browser.open(page.file, media={"prefers-color-scheme": scheme})
    selectors = (
        "#filter span",
        ".ours small",
        ".paper",
        ".notes",
        ".legend",
        ".summary dt",
        "nav a",
        ".ours button",
        "td",
        "thead th",
    )
    for selector in selectors:
        pairs = page.browser.run(
            f"[...document.querySelectorAll({selector!r})].map(e => [getComputedStyle(e).color, (() => {{"
            "let at = e; while (getComputedStyle(at).backgroundColor === 'rgba(0, 0, 0, 0)') at = at.parentElement;"
            "return getComputedStyle(at).backgroundColor; })()])"
        )
        assert pairs
        assert min(ratio(*pair) for pair in map(tuple, pairs)) >= 4.5, selector
    dark = page.browser.run("getComputedStyle(document.body).backgroundColor")
    assert (ratio(dark, "rgb(255, 255, 255)") > 10) == (scheme == "dark")


@pytest.mark.soak
def test_all_numbers_are_readable_without_javascript(page: Opened) -> None:
    page.browser.call("Emulation.setScriptExecutionDisabled", value=True)
    try:
        page.browser.open(page.file)
        assert page.browser.run("getComputedStyle(document.getElementById('filter')).display") == "none"
        text = page.browser.run("document.getElementById('table5b').innerText")
        for number in find_table(page.report, "5b").numbers.values():
            assert format_our_number(number) in text
            assert number.status == "complete" or number.status in text
        assert "harness explain" in page.browser.run("document.getElementById('tables').innerText")
    finally:
        page.browser.call("Emulation.setScriptExecutionDisabled", value=False)


@pytest.mark.soak
def test_the_printed_page_has_no_filter_and_cuts_no_table(page: Opened) -> None:
    pdf = page.browser.pdf()
    assert pdf.startswith(b"%PDF")
    assert 2 <= len(re.findall(rb"/Type\s*/Page\b", pdf)) <= 8
    page.browser.call("Emulation.setEmulatedMedia", media="print")
    look = "getComputedStyle(document.querySelector('{}')).{}"
    assert page.browser.run(look.format("#filter", "display")) == "none"
    assert page.browser.run(look.format(".legend", "display")) == "block"
    assert page.browser.run(look.format(".box", "overflow")) == "visible"
    assert page.browser.run("document.querySelector('#table5b .notes').checkVisibility()"), (
        "notes must be folded only on the screen"
    )
    cut = "[...document.querySelectorAll('.box')].filter(b => b.scrollHeight > b.clientHeight + 1).length"
    assert page.browser.run(cut) == 0
