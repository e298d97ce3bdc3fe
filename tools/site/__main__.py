"""Write the sources of the site into the folder that the command line names."""

import shutil
import sys
from pathlib import Path

from harness.core.paths import project_root
from tools.site.pages import SiteSources
from tools.site.reference import describe_commands, describe_make_targets, describe_python, describe_settings


def write_sources(folder: Path) -> list[str]:
    """Replace the content of the folder by the sources of the site, and return a message for each broken link."""
    if folder.exists():
        shutil.rmtree(folder)
    sources = SiteSources(project_root(), folder)
    sources.add_documentation()
    commands = (*describe_commands(), *describe_make_targets(project_root() / "Makefile"))
    sources.write_page("generated/commands.md", "\n".join(commands))
    sources.write_page("generated/python.md", "\n".join(describe_python()))
    sources.write_page("generated/settings.md", "\n".join(describe_settings()))
    return sources.problems


if __name__ == "__main__":
    sys.exit("\n".join(write_sources(Path(sys.argv[1]))) or 0)
