"""Check that the HTML page shows what the tables contain, escapes all texts, and loads nothing from the network."""

import base64
import csv
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from html.parser import HTMLParser
from pathlib import Path

import pytest

from harness.reporting.build_table import build_table
from harness.reporting.figures.colours import choose_colour
from harness.reporting.figures.drawing import FigureFile
from harness.reporting.findings import Finding, Judgement, format_judgement
from harness.reporting.formats.csv_files import render_details
from harness.reporting.formats.text_table import format_paper_number
from harness.reporting.page import Page, render_page, typeset_powers, write_page
from harness.reporting.page_runs import CURVE_TITLES, collect_curves, server_address
from harness.specs.kinds import get_metric
from harness.specs.metric_names import shown_name
from harness.tracking.records import PICTURE_FILE, MetricPoint
from harness.tracking.results_file import ResultsFile
from tests.support.messages import mentions
from tests.support.recorded_runs import export_table_5
from tests.support.sample_report import InMemoryResults, find_table, sample_report

pytestmark = pytest.mark.slow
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


def read_counts(element: Element) -> list[int]:
    return sorted(map(int, re.findall(r"\d+", element.text)))


def read_cautions(report: Page) -> list[str]:
    return [one.text for one in read(report).one("header").all("p") if one.attributes.get("class") == "caution"]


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
    for table in report.tables:
        places = {
            (td.attributes["data-cell"], shown_name(td.attributes["data-metric"])): td
            for td in page.one("article", id=f"table{table.layout.table}").all("td")
            if "data-status" in td.attributes
        }
        rows = list(csv.DictReader(render_details(table).splitlines()))
        assert len(places) == len(rows)
        for row in rows:
            td = places[f"{row['table']}:{row['cell']}", row["metric"]]
            assert td.attributes["data-status"] == row["status"]
            if row["ours"]:
                printed = get_metric(td.attributes["data-metric"]).format_value(float(row["ours"]))
                assert td.text.strip().startswith(typeset_powers(printed))
            assert any(td.all("button")) == bool(row["run_keys"])


def test_powers_of_ten_are_typeset(page: Element) -> None:
    cells = [cell.text.strip() for body in page.all("tbody") for tag in ("th", "td") for cell in body.all(tag)]
    assert not [text for text in cells if re.search(r"\de[+-]\d", text)]
    assert any("\u00d710⁻" in text for text in cells)
    assert typeset_powers("1.95e-05 ± 1e-10, 2e+03, 12e45") == "1.95\u00d710⁻⁵ ± 1\u00d710⁻¹⁰, 2\u00d710³, 12e45"


def test_the_loss_of_every_pretraining_run_is_stored(small: Page) -> None:
    """Check that the page has the loss of every pretraining, 2 / report, up to the last of its 100 reports."""
    curves = json.loads(read(small).one("script", id="data").text)["curves"]
    (table_spec,) = small.table_specs
    for cell in table_spec.cell_ids:
        keys = {cell_seed.encoder_key for cell_seed in table_spec.cell_seeds if cell_seed.cell_id == cell}
        assert set(curves["cells"][f"5b:{cell}"]["keys"].values()) == set(filter(small.results.record, keys))
    (epochs_text,) = curves["epochs"]
    epochs = [float(epoch) for epoch in epochs_text.split()]
    assert len(epochs) <= 61
    assert epochs[-1] == pytest.approx(100 * epochs[0], rel=1e-3)
    for lines in curves["lines"].values():
        losses = [float(loss) for loss in lines[CURVE_TITLES["pretrain.loss"]][1].split()]
        assert losses == pytest.approx([2 * epochs[0] / epoch for epoch in epochs], rel=2e-3)


def test_the_paper_s_number_is_beside_ours(report: Page, page: Element) -> None:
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


def test_each_table_has_a_caption_scoped_headings_and_rows_of_equal_width(page: Element) -> None:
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


def test_the_page_loads_nothing_from_the_network(small: Page) -> None:
    html = render_page(small)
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
    assert HOSTILE in root.one("article", id="table5b").one("caption").text
    data = json.loads(root.one("script", id="data").text)
    assert data["runs"][key]["error"] == HOSTILE
    assert "link" not in data["runs"][key]


def test_each_number_has_its_seeds_and_keys(report: Page, page: Element) -> None:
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


def test_a_run_has_its_commit_hardware_cost_and_a_link_without_password(small: Page) -> None:
    html = render_page(small)
    data = json.loads(Reader(html).root.one("script", id="data").text)
    seed = data["cells"]["5b:byol"][1]
    run = data["runs"][seed["evaluation"]]
    assert run["commit"] == "0123456789abcdef0123456789abcdef01234567"
    assert mentions(run["hardware"], 8, "NVIDIA A100-SXM4-80GB")
    assert mentions(run["cost"], 24)
    assert run["link"] == f"https://mlflow.example.org/lab/#/experiments/7/runs/run-{seed['evaluation']}"
    assert data["specs"][data["runs"][seed["encoder"]]["spec"]]["objective"]["target"] == "ema"
    assert "secret" not in html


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
def test_only_a_web_address_becomes_a_link_and_loses_its_password(uri: str, address: str) -> None:
    assert server_address(uri) == address


def test_every_run_is_counted_once(small: Page) -> None:
    header = read(small).one("header")
    states = [record.state for record in small.results.records.values()]  # type: ignore[attr-defined]
    done = states.count("done") + states.count("diverged")
    assert states.count("running") == len(small.run_progress) > 0
    *_, runs = header.all("dd")
    assert runs.one("progress", max="48", value=str(done))
    assert read_counts(runs) == sorted([done, 48, states.count("running"), states.count("failed")])
    first, *_ = header.all("li")
    assert any(mentions(first.text, 25, "pretrain", cell, 0) for cell in ("5b:pred_online_beta1", "5b:simclr"))


def test_the_page_is_readable_without_javascript(small: Page) -> None:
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
    finding = Finding(text=HOSTILE, section="5", table="5b", collapses="byol")
    judgement = Judgement(finding=finding, metric="", collapsed=3, seeds=3, verdict="same outcome")
    root = read(replace(small, figures=drawings, judgements=(judgement,)))
    row = root.one("section", id="findings").one("tbody").one("tr")
    text, section, table, published, ours, interval, seeds, verdict = (cell.text for cell in row.children)
    assert (text, section, table, interval, seeds, verdict) == (HOSTILE, "5", "5b", "", "3", "same outcome")
    assert (published, ours) == format_judgement(judgement)[3:5]
    assert mentions(ours, 3)
    assert row.one("a").attributes["href"] == "#table5b"
    assert "Batch size A <note>." in root.one("figure", id="figure3a").one("figcaption").text
    picture = root.one("figure", id="figure3a").one("img")
    assert (picture.attributes["src"] or "").startswith("data:image/svg+xml;base64,")
    assert "Batch size" in (picture.attributes["alt"] or "")


def test_the_header_warns_of_a_toy_dataset(small: Page) -> None:
    assert len(read_cautions(sample_report("laptop", tables=("5b",)))) == 1
    assert not read_cautions(small)


def test_the_origin_of_the_numbers_is_in_the_header(small: Page) -> None:
    origin = "Our numbers come from theirs.json, written at commit 4f2ac0d."
    theirs = replace(small, tables=tuple(replace(table, origin=origin) for table in small.tables))
    assert read_cautions(theirs) == [origin]


def test_equal_results_give_identical_pages(small: Page, tmp_path: Path) -> None:
    first, second = (write_page(small, tmp_path / name) for name in ("one", "two"))
    assert first.read_bytes() == second.read_bytes()
    assert list(first.parent.iterdir()) == [first]
    assert str(tmp_path) not in first.read_text()


def report_of(results: ResultsFile | InMemoryResults) -> Page:
    """Return a report of a table that shares one run with Table 5b, one of settings, Table 5b, and an unrelated one."""
    sample = sample_report("laptop", tables=("15a", "6", "5b", "raft1"))
    specs_by_table = {table_spec.table_id: table_spec for table_spec in sample.table_specs}
    tables = []
    for table in sample.tables:
        table_spec = specs_by_table.get(table.layout.table)
        tables.append(build_table(table.layout, table_spec, results) if table_spec else table)
    return replace(sample, tables=tuple(tables), results=results, run_progress={})


def tables_in(page: Element, section: str) -> list[str | None]:
    return [article.attributes["id"] for article in page.one("section", id=section).all("article")]


def test_the_finished_table_comes_first_and_the_others_are_folded(tmp_path: Path) -> None:
    page = read(report_of(ResultsFile(export_table_5(tmp_path))))
    assert tables_in(page, "tables") == ["table5b"]
    assert "--" not in page.one("section", id="tables").one("tbody").text
    assert read_counts(next(page.one("header").all("dd"))) == [1, 1, 3], "of 3 tables, 1 is finished and 1 begun"
    assert [section.attributes["id"] for section in page.one("main").children] == [
        "tables",
        "begun",
        "empty",
        "without-runs",
    ]
    for section, table in (("begun", "table15a"), ("empty", "tableraft1")):
        fold = page.one("section", id=section).one("details", **{"class": "folded"})
        assert "open" not in fold.attributes
        assert fold.children[0].one("code").text == f"harness run {table} --profile laptop"


def test_a_page_without_results_says_how_to_begin() -> None:
    page = read(report_of(InMemoryResults()))
    assert tables_in(page, "tables") == []
    assert page.one("section", id="tables").one("code").text == "harness run table5b --profile laptop"
    assert tables_in(page, "empty") == ["table15a", "table5b", "tableraft1"]


def test_table_5b_leads_and_unfinished_tables_follow_the_finished_ones() -> None:
    sample = sample_report(tables=("16", "raft1", "5a", "5b"))
    tables = [find_table(sample, "16")]
    for name in ("raft1", "5a", "5b"):
        table = find_table(sample, name)
        numbers = {place: replace(one, status="complete", ours=50.0) for place, one in table.numbers.items()}
        tables.append(table.with_numbers(numbers.values()))
    assert tables_in(read(replace(sample, tables=tuple(tables))), "tables") == [
        "table5b",
        "tableraft1",
        "table5a",
        "table16",
    ]


def test_custom_runs_get_a_diagnosis_and_a_picture(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    points = [
        MetricPoint(0, step, {"pretrain.loss": 2 / step, "pretrain.spread": 0.5 / step, "pretrain.effective_rank": 9.0})
        for step in range(1, 11)
    ]
    monkeypatch.setattr(InMemoryResults, "curve", lambda _self, _key: points)
    monkeypatch.setattr(InMemoryResults, "folder", lambda _self, _key: tmp_path)
    (tmp_path / PICTURE_FILE).write_bytes(b"private")
    papers = sample_report(tables=("5b",))
    picture = f"data:image/jpeg;base64,{base64.b64encode(b'private').decode()}"
    assert 'id="learning"' not in render_page(papers)
    assert mentions(read(papers).one("ul", **{"class": "running"}).text, "collapsed", "0.05", "9.0")

    (table_spec,) = papers.table_specs
    custom = [replace(cell, labels=replace(cell.labels, custom=cell.id)) for cell in table_spec.cells[:4]]
    sweep = replace(papers, table_specs=(replace(table_spec, cells=(*custom, *table_spec.cells[4:])),))
    monkeypatch.setattr("harness.reporting.page.collect_curves", lambda *_: {"tables": {}})
    section = read(sweep).one("section", id="learning")
    rows = []
    for row in section.one("tbody").all("tr"):
        texts = [cell.text for cell in row.all("td")]
        rows.append(texts)
    numbers = ["2 → 0.2", "0.50 → 0.05", "9.0 → 9.0"]
    # seed 0 of the four cells is done without the flag of a collapse, failed, diverged and running
    learning, diverged, collapsed = (row[1:] for row in rows if row[0] == "0")
    assert (learning[1:], diverged, collapsed) == (numbers, ["diverged", *numbers], ["collapsed", *numbers])
    assert mentions(learning[0], "learning", "0.50"), "the diagnosis says from which value the spread has fallen"
    assert {image.attributes["src"] for image in section.all("img")} == {picture}


def test_terms_of_a_loss_get_curves(monkeypatch: pytest.MonkeyPatch) -> None:
    metrics = {"pretrain.loss": 3.0, "pretrain.term_variance": 0.25, "pretrain.loss_scale": 8.0}
    monkeypatch.setattr(
        InMemoryResults, "curve", lambda _self, _key: [MetricPoint(0, step, metrics) for step in (1, 2)]
    )
    report = sample_report(tables=("5b",))
    curves = collect_curves(report.tables, report.table_specs, report.results)
    *usual, term = curves["titles"]
    assert usual == list(CURVE_TITLES.values())
    assert mentions(term, "variance")
    assert {lines[term][1] for lines in curves["lines"].values()} == {"0.25 0.25"}


def test_a_method_keeps_its_colour_in_a_table_of_settings() -> None:
    report = sample_report(tables=("16",))
    cells = collect_curves(report.tables, report.table_specs, report.results)["cells"]
    colours = {(cell.partition("_")[0], entry["colour"]) for cell, entry in cells.items()}
    assert colours == {("16:byol", choose_colour("BYOL")), ("16:simclr", choose_colour("SimCLR"))}


def test_the_command_for_the_missing_numbers_has_the_seeds_of_the_page() -> None:
    page = replace(sample_report(tables=["5b"]), seeds=5)
    assert "harness run table5b --profile imagenet --seeds 5<" in render_page(page)
