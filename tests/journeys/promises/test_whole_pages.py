"""Follow each page of the last release with this one, on the clusters that the page deploys."""

from pathlib import Path

import pytest
from support.documents import blocks, pages
from support.labs.page_shell import follow_page, shell_in

from nomad_testkit.ec2.machines.layers import LocalImage

SLOW = ("tutorial.md", "own-tests.md")


@pytest.mark.parametrize("which", [*SLOW, "the others"])
def test_the_commands_exit_as_they_did(
    which: str, source: Path, images: tuple[LocalImage, LocalImage], tmp_path_factory: pytest.TempPathFactory
) -> None:
    chosen = [page for page in pages(source) if which == (page.name if page.name in SLOW else "the others")]
    chosen = [page for page in chosen if any(block.runs for block in blocks(page))]
    assert chosen
    for page in chosen:
        with shell_in(tmp_path_factory.mktemp(page.stem)) as shell:
            follow_page(page, [block for block in blocks(page) if "prints" not in block.notes], shell, images)
