"""Test that the files which have to repeat the version agree with harness/core/version.py."""

import re

import yaml

from harness.core.version import VERSION
from tests.support import CHECKOUT


def test_the_citation_names_this_version() -> None:
    assert yaml.safe_load((CHECKOUT / "CITATION.cff").read_text())["version"] == VERSION


def test_the_newest_release_in_the_changelog_is_this_version() -> None:
    assert re.findall(r"^## (\d[\w.]*)", (CHECKOUT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == VERSION
