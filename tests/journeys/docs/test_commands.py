"""The commands of README and documentation, run in the order of each page, on the clusters that the page deploys.

What a page says to save is saved, what it says is printed has to be printed. Each page has a folder, a home and a
memory of runs of its own; in the end nothing of it may be up.
"""

from pathlib import Path

import pytest
from support.documents import ROOT, blocks, has_note, pages
from support.labs.page_shell import Shell, follow_page, images, shell

from nomad_testkit.ec2.machines.layers import LocalImage

__all__ = ["images", "shell"]

RUN = [page for page in pages() if any(block.runs for block in blocks(page))]
RUN.sort(key=lambda page: not has_note(page, "wheel"))  # the tutorial takes longest, so it starts first


@pytest.mark.parametrize("page", RUN, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_commands_of_a_page(page: Path, shell: Shell, images: tuple[LocalImage, LocalImage]) -> None:
    follow_page(page, blocks(page), shell, images)
