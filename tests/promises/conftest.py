"""The files of the last two releases."""

from pathlib import Path

import pytest
from earlier_releases import RELEASES, extract
from page_shell import images

__all__ = ["images"]


@pytest.fixture(scope="session", params=list(RELEASES)[-2:])
def release(request: pytest.FixtureRequest) -> str:
    """The number of each."""
    return str(request.param)


@pytest.fixture(scope="session")
def source(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Its manual and its examples."""
    return extract(RELEASES[release], tmp_path_factory.mktemp(release) / "source", "README.md", "docs", "examples")
