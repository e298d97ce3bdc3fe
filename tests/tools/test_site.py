"""Check the sources that tools/site/ writes for Sphinx; `make docs` builds the site itself."""

import re
from pathlib import Path

import pytest

from harness.cli import COMMANDS, main
from harness.specs.kinds import find_kinds
from harness.specs.meanings import list_settings
from harness.specs.pretraining import PretrainSpec
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tools.site.pages import SiteSources
from tools.site.reference import describe_commands, describe_make_targets, describe_settings


def stage_guide(tmp_path: Path, text: str) -> SiteSources:
    """Write the sources of the site for a small checkout, whose only guide has this text."""
    checkout = tmp_path / "checkout"
    for folder in ("docs", "code"):
        (checkout / folder).mkdir(parents=True)
    (checkout / "docs" / "guide.md").write_text(f"# Guide\n{text}")
    (checkout / "SECURITY.md").write_text(f"# Security\n[back]({Path('docs', 'guide.md')}#guide)")
    (checkout / "code" / "loss.py").write_text("loss = terms[0](views)")
    (checkout / "code" / "curve.svg").write_text("<svg/>")
    (tmp_path / "outside.py").touch()
    sources = SiteSources(checkout, tmp_path / "site")
    sources.add_documentation()
    return sources


def test_links_out_of_docs_lead_to_files_of_the_site(tmp_path: Path) -> None:
    links = "[`a`]({}) ![b]({}) [c]({}#security) [d]({}) [e](https://example.org/e.py) [f](#guide)"
    sources = stage_guide(tmp_path, links.format("../code/loss.py", "../code/curve.svg", "../SECURITY.md", "../code/"))
    places = [f"project/{name}" for name in ("code/loss.py.md", "code/curve.svg", "SECURITY.md", "code/index.md")]
    assert not sources.problems
    assert (sources.folder / "guide.md").read_text() == f"# Guide\n{links.format(*places)}"
    source, picture, security, listing = ((sources.folder / place).read_text() for place in places)
    assert "\nloss = terms[0](views)\n" in source
    assert picture == "<svg/>"
    assert security == "# Security\n[back](../guide.md#guide)"
    assert "[`loss.py`](loss.py.md)" in listing


@pytest.mark.parametrize(
    "link", ["[a](gone.md#top)", "[a](../code/gone.py)", "[a](../../outside.py)", "![a](https://example.org/a.png)"]
)
def test_a_link_that_cannot_work_is_reported_with_its_line(tmp_path: Path, link: str) -> None:
    """Check that a missing file and a picture from another host are reported, and that code is not taken for a link."""
    (problem,) = stage_guide(tmp_path, f"```python\nterms[0](views) # `\n```\n`terms[1](views)` {link}\n").problems
    target = link.partition("(")[2].removesuffix(")").partition("#")[0]
    assert mentions(problem, "docs/guide.md:5", target)


def test_the_reference_explains_every_option(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check each command against its `--help`, and that no folder of the machine that builds the site is published."""
    monkeypatch.setenv("HARNESS_HOME", "/private")
    page = "\n".join(describe_commands())
    assert not re.search(r"/private|^: None$", page, re.MULTILINE)
    sections = dict(section.split("\n", 1) for section in page.split("### harness ")[1:])
    assert list(sections) == list(COMMANDS)
    of_run = re.findall(r"^`(--[\w-]+)", sections["run"], re.MULTILINE)
    for command, section in sections.items():
        with pytest.raises(SystemExit):
            main([command, "--help"])
        options = re.findall(r"^  (--[\w-]+)", capsys.readouterr().out, re.MULTILINE)
        if "(#harness-run)" in section:
            # for `run`, these belong to --submit and --dry-run
            own = {"plan": ["--gpu", "--gpus", "--runs"], "accept-code": ["--yes"]}.get(command, [])
            own += ["--dry-run"] if command in ("doctor", "smoke-test") else []  # theirs needs --submit
            options = [option for option in options if option in own or option not in of_run]
        assert re.findall(r"^`(--[\w-]+)", section, re.MULTILINE) == options
    assert "`--from FILE|ADDRESS`\n" in sections["report"]
    assert "[docs/methods.md](../methods.md)" in sections["run"]
    assert "`ui --port N`\n" in sections["mlflow"]
    assert r"FOLDER/\<class>" in sections["prepare"]


def test_the_reference_has_every_setting() -> None:
    page = "\n".join(describe_settings())
    expected = set(list_settings(PretrainSpec))
    expected |= {f"evaluate.{name}" for config in find_kinds().values() for name in list_settings(config)}
    assert set(re.findall(r"^`([\w.]+)`", page, re.MULTILINE)) == expected
    assert re.search(r"^`objective.tau_base` = `0.99`\n: \S", page, re.MULTILINE)


def test_the_reference_has_every_target_of_make() -> None:
    page = "\n".join(describe_make_targets(CHECKOUT / "Makefile"))
    assert page.count("\n: ") == len(re.findall(r"^[a-z].* ## ", (CHECKOUT / "Makefile").read_text(), re.MULTILINE))
    assert re.search(r"^`make plan-table%`, `make plan-figure%`\n: \S", page, re.MULTILINE)
