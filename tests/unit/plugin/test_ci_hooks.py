"""The summary of a job in GitHub Actions shows what tests say as it is."""

import html
import re

import pytest
from markdown_it import MarkdownIt

from nomad_testkit.report.github import Failure, summary


@pytest.mark.parametrize(
    "text",
    [
        r"C:\dir\*.txt in __init__: 2*3*4",
        "`a | b` <b>bold</b> &lt; [x](y) ![z](w) ~~gone~~ $x$",
        r"back\|slash \\ at the end\\",
    ],
)
def test_text_is_text(text: str) -> None:
    written = summary({"failed": 1}, [Failure(f"test_a.py::test_it[{text}]", "test_a.py", 1, text)])
    shown = MarkdownIt("commonmark").enable(["table", "strikethrough"]).render(written)
    cells = re.findall(r"<td>(.*?)</td>", shown)
    assert [html.unescape(re.sub("</?code>", "", cell)) for cell in cells] == [f"test_a.py::test_it[{text}]", text]
