"""Sphinx's settings for ``tox -e docs``. The pages are written for the repository; this adds what a site needs."""

import re
import shutil
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
EXAMPLES = "_examples"
"""A site cannot link to Markdown outside docs/, so the examples' READMEs are copied here."""
INDEXES = ("index", "reference/index")

project = "nomad_testkit"
copyright = ""
html_show_copyright = False
extensions = ["myst_parser", "sphinx_copybutton"]
exclude_patterns = ["_build"]
html_theme = "furo"
html_title = "nomad_testkit"
html_show_sourcelink = False
# Options and quotes of commands are to be copied as they are.
smartquotes = False

myst_heading_anchors = 3
myst_links_external_new_tab = False
# Heredocs, and quotes within $( ), are more than Pygments' lexer knows.
suppress_warnings = ["misc.highlighting_failure"]


def setup(app: Any) -> None:
    """Copy the examples' READMEs, and adapt each page as it is read."""
    shutil.rmtree(HERE / EXAMPLES, ignore_errors=True)
    examples = HERE.parent / "examples"
    for readme in examples.rglob("README.md"):
        copy = HERE / EXAMPLES / readme.relative_to(examples)
        copy.parent.mkdir(parents=True, exist_ok=True)
        text = readme.read_text().replace("../docs/", "../")  # the copy is below docs/ itself
        copy.write_text(f"---\norphan: true\n---\n\n{text}")
    app.connect("source-read", _adapt)


def _adapt(app: Any, name: str, source: list[str]) -> None:
    source[0] = source[0].replace("../examples/", f"{EXAMPLES}/")
    if name in INDEXES:
        source[0] += _navigation(source[0])


def _navigation(index: str) -> str:
    """Return a toctree for each section of an index; a repository browser would show these directives raw."""
    trees = []
    for section in index.split("\n## ")[1:]:
        if pages := re.findall(r"\]\(([\w/-]+)\.md\)", section):
            options = [f":caption: {section.splitlines()[0]}", ":hidden:"]
            trees.append("\n".join(["```{toctree}", *options, "", *pages, "```"]))
    return "\n" + "\n\n".join(trees) + "\n"
