"""Check that the HTML page shows what the tables contain, escapes all texts, and loads nothing from the network."""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from html.parser import HTMLParser
from pathlib import Path

import pytest

from harness.reporting.figures.drawing import FigureFile
from harness.reporting.findings import Finding, Judgement
from harness.reporting.notes import MISPRINTS_HEADING
from harness.reporting.page import Page, render_page, typeset_powers, write_page
from harness.reporting.page_runs import server_address
from harness.reporting.table import Table
from harness.reporting.table_files import render_csv
from harness.reporting.text_table import format_paper_number
from harness.specs.metrics import METRICS
from tests.support.sample_report import InMemoryResults, find_table, sample_report

VOID = ("meta", "input", "img", "br")
HOSTILE = "</script><script>document.title = 'owned'</script><img src=x onerror=\"document.title = 'owned'\"> & 'b'"


@dataclass
class Element:
    """An HTML element; `text` contains all text within it."""

    tag: str
    attributes: dict[str, str | None]
    parent: Element | None
    children: list[Element] = field(default_factory=list)
    text: str = ""

    def all(self, tag: str) -> Iterator[Element]:
        for child in self.children:
            if child.tag == tag:
                yield child
            yield from child.all(tag)

    def one(self, tag: str, **attributes: str) -> Element:
        found = [e for e in self.all(tag) if attributes.items() <= e.attributes.items()]
        assert len(found) == 1, f"{len(found)} of {tag} {attributes}"
        return found[0]


class Reader(HTMLParser):
    """Parses a page into elements and fails if tags do not match."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.root = self.open = Element("", {}, None)
        self.feed(page)
        self.close()
        assert self.open is self.root, f"{self.open.tag} is not closed"

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        element = Element(tag, dict(attrs), self.open)
        self.open.children.append(element)
        if tag not in VOID:
            self.open = element

    def handle_endtag(self, tag: str) -> None:
        assert self.open.tag == tag, f"{tag} closes {self.open.tag}"
        assert self.open.parent is not None
        self.open = self.open.parent

    def handle_data(self, data: str) -> None:
        at: Element | None = self.open
        while at is not None:
            at.text += data
            at = at.parent


def read(report: Page) -> Element:
    return Reader(render_page(report)).root


@pytest.fixture(scope="module")
def report() -> Page:
    """Return a report with every table at the paper's scale."""
    return sample_report()


@pytest.fixture(scope="module")
def page(report: Page) -> Element:
    return read(report)


@pytest.fixture(scope="module")
def small() -> Page:
    return sample_report(tables=("5b", "10"))


def test_every_number_is_on_the_page(report: Page, page: Element) -> None:
    """Check that each row of the CSV files appears once on the page, with its state and number."""
    for table in report.tables:
        places = {
            (td.attributes["data-cell"], td.attributes["data-metric"]): td
            for td in page.one("article", id=f"table{table.layout.table}").all("td")
            if "data-status" in td.attributes
        }
        rows = list(csv.DictReader(render_csv(table).splitlines()))
        assert len(places) == len(rows)
        for row in rows:
            td = places[f"{row['table']}:{row['cell']}", row["metric"]]
            assert td.attributes["data-status"] == row["status"]
            if row["ours"]:
                printed = METRICS[row["metric"]].format_value(float(row["ours"]))
                assert td.text.strip().startswith(typeset_powers(printed))
            assert any(td.all("button")) == bool(row["run_keys"])


def test_powers_of_ten_are_typeset(page: Element) -> None:
    """Check that no number or label of a table is printed as in a program, and that run keys are left alone."""
    cells = [cell.text.strip() for body in page.all("tbody") for tag in ("th", "td") for cell in body.all(tag)]
    assert not [text for text in cells if re.search(r"\de[+-]\d", text)]
    assert any("\u00d710⁻" in text for text in cells)
    assert typeset_powers("1.95e-05 ± 1e-10, 2e+03, 12e45") == "1.95\u00d710⁻⁵ ± 1\u00d710⁻¹⁰, 2\u00d710³, 12e45"


def test_the_loss_of_every_pretraining_is_stored(small: Page) -> None:
    """Check that the page has the loss of every pretraining, 2 / report, up to the last of its 100 reports."""
    curves = json.loads(read(small).one("script", id="data").text)["curves"]
    (expansion,) = small.expansions
    for cell in expansion.cells:
        keys = {replicate.encoder_key for replicate in expansion.replicates if replicate.cell == cell}
        assert set(curves["cells"][f"5b:{cell}"]["keys"].values()) == set(filter(small.results.record, keys))
    (epochs,) = ([float(epoch) for epoch in text.split()] for text in curves["epochs"])
    assert len(epochs) <= 61
    assert epochs[-1] == pytest.approx(100 * epochs[0], rel=1e-3)
    for lines in curves["lines"].values():
        losses = [float(loss) for loss in lines["Loss"][1].split()]
        assert losses == pytest.approx([2 * epochs[0] / epoch for epoch in epochs], rel=2e-3)


def test_the_legend_is_shown_and_the_notes_are_folded(small: Page) -> None:
    """Check that the legend stands below its table, and that the paper's misprints have their own heading."""
    table = find_table(small, "5b")
    table = replace(table, layout=replace(table.layout, doubts=("The text says 0.2.",)))
    article = read(replace(small, tables=(table,))).one("article")
    (legend,) = (child for child in article.children if child.attributes.get("class") == "legend")
    assert legend.text.startswith("Legend:")
    assert "† collapsed" in legend.text
    notes = next(article.all("details"))
    assert "open" not in notes.attributes
    assert [child.text.strip() for child in notes.children[-2:]] == [MISPRINTS_HEADING, "The text says 0.2."]


def test_the_paper_s_number_is_beside_ours(report: Page, page: Element) -> None:
    """Check that the paper's number is beside our number."""
    for table in report.tables:
        for row in page.one("article", id=f"table{table.layout.table}").one("tbody").all("tr"):
            places = list(row.all("td"))
            for at, td in enumerate(places):
                if "data-status" in td.attributes:
                    cell = td.attributes["data-cell"].partition(":")[2]  # type: ignore[union-attr]
                    number = table.numbers[cell, td.attributes["data-metric"]]  # type: ignore[index]
                    if number.paper is None:
                        continue
                    beside = td if td.attributes["class"].split()[0] == "paper" else places[at + 1]  # type: ignore[union-attr]
                    assert beside.text == typeset_powers(format_paper_number(number))


def test_tables_are_valid(page: Element) -> None:
    """Check that each table has a caption, headings with a scope, and rows of equal width."""
    tables = list(page.all("table"))
    assert len(tables) > 30
    for table in tables:
        assert table.one("caption").text.strip()
        assert all(th.attributes.get("scope") for th in table.all("th"))
        levels = [list(tr.all("th")) for tr in table.one("thead").all("tr")]
        wide = sum(int(th.attributes.get("colspan") or 1) for th in levels[0])
        from_above = sum(int(th.attributes.get("rowspan") or 1) > 1 for th in levels[0])
        for level in levels[1:]:
            assert sum(int(th.attributes.get("colspan") or 1) for th in level) == wide - from_above
        for tr in table.one("tbody").all("tr"):
            assert len(tr.children) == wide
            assert tr.children[0].attributes["scope"] == "row"


def test_ids_are_unique_and_links_are_valid(page: Element) -> None:
    """Check that ids are unique and links lead to an id or to a file that `write_table` writes."""
    ids = [
        e.attributes["id"]
        for tag in ("section", "article", "h2", "form", "dialog")
        for e in page.all(tag)
        if "id" in e.attributes
    ]
    assert len(ids) == len(set(ids))
    links = [a.attributes["href"] or "" for a in page.all("a")]
    assert {link[1:] for link in links if link.startswith("#")} <= set(ids)
    assert all(link.startswith(("#", "table")) for link in links)


def test_the_page_loads_nothing_from_the_network(report: Page) -> None:
    """Check that the page contains its style, script and pictures, and that its security policy allows nothing else."""
    html = render_page(report)
    root = Reader(html).root
    for tag in ("link", "iframe", "object", "embed", "base", "audio", "video", "source"):
        assert not list(root.all(tag))
    assert not [
        e
        for tag in ("script", "img", "input", "form")
        for e in root.all(tag)
        if "src" in e.attributes or "action" in e.attributes
    ]
    style = root.one("style").text
    assert "url(" not in style
    assert "@import" not in style
    policy = next(m.attributes["content"] for m in root.all("meta") if m.attributes.get("http-equiv"))
    assert policy is not None
    assert policy.startswith("default-src 'none'; img-src data:; style-src 'sha256-")


def test_html_in_texts_is_escaped(small: Page) -> None:
    """Check that HTML in YAML files, errors and notes is shown as text."""
    table = find_table(small, "5b")
    rows = ({**table.layout.rows[0], "label": HOSTILE}, *table.layout.rows[1:])
    layout = replace(table.layout, rows=rows, caption=HOSTILE, source=HOSTILE, doubts=(HOSTILE,))
    results = small.results
    assert isinstance(results, InMemoryResults)
    key = table.numbers["byol", "linear_imagenet.top1"].run_keys[1]
    held = InMemoryResults(f"http://{HOSTILE}", results.records.values())
    held.add(replace(results.records[key], error=HOSTILE, commit=HOSTILE, notes=(HOSTILE,)))
    tables = (replace(table, layout=layout), find_table(small, "10"))
    root = read(replace(small, tables=tables, results=held, profile=HOSTILE))
    assert len(list(root.all("script"))) == 2
    assert not list(root.all("img"))
    assert root.one("article", id="table5b").one("caption").text.startswith(f"Table 5b. {HOSTILE}. Ours: ")
    data = json.loads(root.one("script", id="data").text)
    assert data["runs"][key]["error"] == HOSTILE
    assert "link" not in data["runs"][key]


def test_each_number_has_its_seeds_and_keys(report: Page, page: Element) -> None:
    """Check that the page lists the seeds of each number, with their run keys and results."""
    data = json.loads(page.one("script", id="data").text)
    for table in report.tables:
        for (cell, metric), number in table.numbers.items():
            if not number.run_keys:
                continue
            seeds = data["cells"][f"{table.layout.table}:{cell}"]
            assert tuple(seed["evaluation"] for seed in seeds) == number.run_keys
            values = data["values"].get(f"{table.layout.table}:{cell}:{metric}", {})
            assert {int(seed): float(value) for seed, value in values.items()} == pytest.approx(
                dict(number.values), 1e-5
            )
            assert all(seed[role] in data["runs"] for seed in seeds for role in ("encoder", "evaluation"))


def test_facts_of_a_run(small: Page) -> None:
    """Check what the page says about a run: commit, hardware, cost, link without password, and spec."""
    html = render_page(small)
    data = json.loads(Reader(html).root.one("script", id="data").text)
    seed = data["cells"]["5b:byol"][1]
    run = data["runs"][seed["evaluation"]]
    assert run["commit"] == "0123456789abcdef0123456789abcdef01234567"
    assert run["hardware"] == "8 x NVIDIA A100-SXM4-80GB"
    assert run["cost"] == "24 GPU-hours"
    assert run["link"] == f"https://mlflow.example.org/lab/#/experiments/7/runs/run-{seed['evaluation']}"
    assert data["specs"][data["runs"][seed["encoder"]]["spec"]]["objective"]["target"] == "ema"
    assert "secret" not in html


def test_seeds_share_one_spec(small: Page) -> None:
    """Check that the page contains only one spec for all seeds of a cell."""
    data = json.loads(read(small).one("script", id="data").text)
    for seeds in data["cells"].values():
        assert len({data["runs"][seed["encoder"]]["spec"] for seed in seeds}) == 1
    assert len(data["specs"]) == 8 + 1  # a spec for each of the eight pretrainings, and one for all evaluations


@pytest.mark.parametrize(
    ("uri", "address"),
    [
        ("http://127.0.0.1:5000", "http://127.0.0.1:5000"),
        ("https://me:secret@[::1]:8080/x y/", "https://[::1]:8080/x%20y/"),
        ("sqlite:////home/mlflow.db", ""),
        ("javascript:alert(1)", ""),
        ("http://host:port", ""),
        ("http://<script>/", ""),
        ("databricks", ""),
    ],
)
def test_links_to_a_server(uri: str, address: str) -> None:
    """Check that the page links to MLflow only if the tracking URI is a web address, and leaves out passwords."""
    assert server_address(uri) == address


def test_every_run_is_counted_once(small: Page) -> None:
    """Check that the top of the page counts every run once, and names the runs that are being executed."""
    text = " ".join(read(small).one("header").text.split())
    states = [record.state for record in small.results.records.values()]  # type: ignore[attr-defined]
    done = states.count("done") + states.count("diverged")
    assert states.count("running") == len(small.run_progress) > 0
    assert f"{done} of 48, {states.count('running')} running, {states.count('failed')} failed" in text
    assert "25 % pretrain 5b:pred_online_beta1 seed 0" in text or "25 % pretrain 5b:simclr seed 0" in text


def test_the_page_is_readable_without_javascript(small: Page) -> None:
    """Check that states are readable as text, and that controls are hidden until JavaScript runs."""
    root = read(small)
    assert "hidden" in root.one("details", id="filter").attributes
    assert "harness explain table5b:byol --profile imagenet" in root.one("noscript").text
    for td in root.all("td"):
        status = td.attributes.get("data-status")
        if status in ("partial", "failed", "diverged", "pending"):
            assert status in td.text


def test_findings_link_to_their_tables_and_figures_are_embedded(small: Page, tmp_path: Path) -> None:
    svg = tmp_path / "figure3a.svg"
    svg.write_text("<svg xmlns='http://www.w3.org/2000/svg'/>")
    drawings = (FigureFile(figure="3a", caption="Batch size", notes=("A <note>.",), paths=(svg,)),)
    finding = Finding(text=HOSTILE, table="5b", above=("byol", "simclr"))
    judgement = Judgement(finding=finding, published=3.1, ours=2.5, low=2, high=3, seeds=3, verdict="holds")
    root = read(replace(small, figures=drawings, judgements=(judgement,)))
    row = root.one("section", id="findings").one("tbody").one("tr")
    assert [cell.text for cell in row.children] == [HOSTILE, "5b", "+3.1", "+2.50", "[+2.00, +3.00]", "3", "holds"]
    assert row.one("a").attributes["href"] == "#table5b"
    assert "Batch size A <note>." in root.one("figure", id="figure3a").one("figcaption").text
    picture = root.one("figure", id="figure3a").one("img")
    assert (picture.attributes["src"] or "").startswith("data:image/svg+xml;base64,")
    assert "Batch size" in (picture.attributes["alt"] or "")


def test_stand_in_data_is_mentioned(small: Page) -> None:
    """Check that stand-in data is mentioned in the page's header."""
    laptop = sample_report("laptop", tables=("5b",))
    assert "stand-in data" in read(laptop).one("header").text
    assert "stand-in data" not in read(small).one("header").text


def test_the_origin_of_the_numbers_is_in_the_header(small: Page) -> None:
    """Check that the header of the page names the results file once if the numbers come from such a file."""
    origin = "Our numbers come from theirs.json, written at commit 4f2ac0d."
    theirs = replace(small, tables=tuple(replace(table, origin=origin) for table in small.tables))
    assert read(theirs).one("header").text.count(origin) == 1
    assert "Our numbers come from" not in read(small).one("header").text


def test_equal_results_give_identical_pages(small: Page, tmp_path: Path) -> None:
    """Check that equal results give identical pages, without dates or paths."""
    first, second = (write_page(small, tmp_path / name) for name in ("one", "two"))
    assert first.read_bytes() == second.read_bytes()
    assert list(first.parent.iterdir()) == [first]
    assert str(tmp_path) not in first.read_text()


@pytest.mark.slow
def test_the_size_of_the_page(report: Page) -> None:
    """Check that the page with all tables at three seeds is not too large."""
    assert len(render_page(report).encode()) < 3_000_000


def test_numbers_without_runs_have_no_button(small: Page) -> None:
    """Check that only numbers that come from runs have a button on the page."""
    table: Table = find_table(small, "10")
    article = read(small).one("article", id="table10")
    assert {n.status for n in table.numbers.values()} == {"pending"}
    assert not list(article.all("button"))
