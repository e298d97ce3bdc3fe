"""Copy the documentation for Sphinx, together with every file of the checkout to which it links.

The pages are written for GitHub, where a relative link can lead to any file or folder. Sphinx knows only the files in
one folder. So each linked file is copied there (a source file becomes a page of highlighted code), and the link is
updated. Sphinx then checks the anchors.
"""

import os
import re
import shutil
from pathlib import Path

# Code is matched too, so that nothing in it is taken for a link.
_CODE_OR_LINK = re.compile(
    r"^ *(?P<fence>`{3,})[^`\n]*\n.*?^ *(?P=fence)$|(?P<ticks>`+).+?(?P=ticks)"
    r"|(?P<before>!\[[^\]]*\]\(|\]\()(?P<path>[^)#\s]+)",
    re.MULTILINE | re.DOTALL,
)
_COPIED_SUFFIXES = frozenset({".csv", ".gz", ".ipynb", ".jpg", ".pdf", ".png", ".svg"})  # pictures and downloads
_LANGUAGES = {".cff": "yaml", ".py": "python", ".sbatch": "bash", ".sh": "bash", ".toml": "toml", ".yaml": "yaml"}
_UNLISTED = "---\norphan: true\nnosearch: true\n---\n"  # neither in the navigation nor in the results of a search
_LISTED_AT_ROOT = ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")


class SiteSources:
    """The folder that Sphinx reads: docs/ is its top level, and other files of the checkout go in `project/`.

    Attributes:
        problems: a message, with file and line, for each link that cannot work.

    """

    def __init__(self, checkout: Path, folder: Path) -> None:
        self.checkout, self.docs, self.folder = checkout, checkout / "docs", folder
        self.problems: list[str] = []
        self._added: set[Path] = set()

    def add_documentation(self) -> None:
        """Add the pages of docs/ and of the checkout's top level, and everything to which they link."""
        for path in sorted([*self.docs.rglob("*.md"), *self.checkout.glob("*.md")]):
            self._add(path)

    def write_page(self, name: str | Path, text: str) -> None:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")

    def _add(self, path: Path) -> Path:
        """Add a file or folder of the checkout, unless it is already there, and return its place."""
        place = self._find_place(path)
        if path not in self._added:
            self._added.add(path)
            if path.suffix in _COPIED_SUFFIXES:
                (self.folder / place).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, self.folder / place)
            else:
                self.write_page(place, self._compose_page(path))
        return place

    def _find_place(self, path: Path) -> Path:
        in_docs = path.is_relative_to(self.docs)
        place = path.relative_to(self.docs) if in_docs else "project" / path.relative_to(self.checkout)
        place = Path(*(part.lstrip(".") for part in place.parts))  # web servers hide names that begin with a dot
        if path.is_dir():
            return place / "index.md"
        return place if path.suffix in {".md", *_COPIED_SUFFIXES} else place.with_name(f"{place.name}.md")

    def _compose_page(self, path: Path) -> str:
        heading = f"{_UNLISTED}# `{path.relative_to(self.checkout)}`\n\n"
        if path.is_dir():
            names = [entry.name for entry in sorted(path.iterdir()) if not entry.name.startswith((".", "__"))]
            lines = (f"- `{name}/`" if (path / name).is_dir() else f"- [`{name}`]({name})" for name in names)
            return heading + self._move_links("\n".join(lines), path / "index.md")
        text = path.read_text(encoding="utf-8")
        if path.suffix != ".md":
            return f"{heading}~~~~~~{{code-block}} {_LANGUAGES.get(path.suffix, 'text')}\n:linenos:\n\n{text}\n~~~~~~\n"
        text = self._move_links(text, path)
        if not text.startswith("# "):  # a table that a report wrote
            return heading + text
        is_listed = path.is_relative_to(self.docs) or str(path.relative_to(self.checkout)) in _LISTED_AT_ROOT
        return text if is_listed and not path.name.endswith(".notes.md") else _UNLISTED + text

    def _move_links(self, text: str, page: Path) -> str:
        """Add the files to which a page links, and return its text with links to their places."""

        def move_link(link: re.Match[str]) -> str:
            if link["path"] is None:
                return link[0]
            target = (page.parent / link["path"]).resolve()
            if re.match(r"\w+:|//", link["path"]):
                if not link["before"].startswith("!"):
                    return link[0]
                problem = "is a picture on another host; add the file to docs/"
            elif target.is_relative_to(self.checkout) and target.exists():
                return link["before"] + os.path.relpath(self._add(target), self._find_place(page).parent)
            else:
                problem = "is not in the checkout; correct the link"
            line = text.count("\n", 0, link.start()) + 1
            self.problems.append(f"{page.relative_to(self.checkout)}:{line}: {link['path']} {problem}")
            return link[0]

        return _CODE_OR_LINK.sub(move_link, text)
