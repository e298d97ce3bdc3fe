"""Configure Sphinx, which `make docs` runs on the sources that tools/site/ writes."""

from harness.core.version import VERSION

project = html_title = "BYOL table harness"
release = VERSION

extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
autodoc_member_order, autodoc_inherit_docstrings = "bysource", False
napoleon_use_ivar = True
default_role = "literal"  # docstrings mark code as Markdown does
myst_enable_extensions = ["deflist"]  # for the generated reference
myst_heading_anchors = 6  # links name a heading by the anchor that GitHub gives it
highlight_language = "none"
smartquotes = False  # they would turn the two hyphens of an option into a dash

html_theme = "furo"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_use_index = False
