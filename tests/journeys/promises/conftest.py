"""The files of the last release."""

from pathlib import Path

import pytest
from support.archive.earlier_releases import LAST_RELEASE, RELEASES, extract
from support.labs.page_shell import images

__all__ = ["images"]


@pytest.fixture(scope="session")
def release() -> str:
    """Its number."""
    return LAST_RELEASE


@pytest.fixture(scope="session")
def source(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Its manual and its examples, after the changelog's upgrade step for bundled jobs."""
    folder = extract(RELEASES[release], tmp_path_factory.mktemp(release) / "source", "README.md", "docs", "examples")
    for name in (
        "README.md",
        "docs/how-to/command-line.md",
        "docs/how-to/own-tests.md",
        "examples/own-tests/test_cluster.py",
    ):
        file = folder / name
        file.write_text(file.read_text().replace("web.nomad.hcl", "bundled:web"))
    return folder
