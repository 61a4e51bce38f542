"""The site as Sphinx makes it: it has every page, and nothing of it comes from the network."""

import os
import re
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path

import pytest
from support.documents import DOCS


class Page(HTMLParser):
    """What a page loads, and its text."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.loaded: list[str] = []
        self.text = ""
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = dict(attrs)
        if tag in ("script", "img", "link", "iframe"):
            self.loaded += [value for name in ("src", "href") if (value := given.get(name))]

    def handle_data(self, data: str) -> None:
        self.text += data


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The site that tox has built, or else one that is built now; a warning, such as of a dead link, is an error."""
    if built := os.environ.get("DOCS_SITE"):
        return Path(built)
    folder = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", "--keep-going", str(DOCS), str(folder)]
    made = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert (made.returncode, made.stdout + made.stderr) == (0, "")
    return folder


def test_every_page_is_in_the_site_and_needs_no_network(site: Path) -> None:
    written = {path.relative_to(DOCS).with_suffix(".html") for path in DOCS.rglob("*.md") if "_build" not in path.parts}
    pages = {path.relative_to(site) for path in site.rglob("*.html")}
    assert len(written) > 25
    assert written <= pages
    for path in pages:
        page = Page(site / path)
        assert page.loaded
        assert [url for url in page.loaded if re.match(r"(https?:)?//", url)] == [], path
    for style in site.rglob("*.css"):
        assert not re.search(r"(@import|url\()\s*[\"']?(https?:)?//", style.read_text()), style


def test_a_link_to_an_example_leads_to_its_readme(site: Path) -> None:
    assert 'href="../_examples/nightly/README.html"' in (site / "how-to/nightly.html").read_text()
    assert "OldPackerTags" in Page(site / "_examples/nightly/README.html").text


def test_blocks_have_a_button_that_copies_them(site: Path) -> None:
    assert any("copybutton" in url for url in Page(site / "tutorial.html").loaded)
