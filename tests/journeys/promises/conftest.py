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
    """Its manual and its examples."""
    return extract(RELEASES[release], tmp_path_factory.mktemp(release) / "source", "README.md", "docs", "examples")
