"""Keep tox's settings out of the sessions that these tests start."""

import pytest


@pytest.fixture(autouse=True)
def no_source_mirror(monkeypatch: pytest.MonkeyPatch) -> None:
    """A session prints each setting that was chosen."""
    monkeypatch.delenv("NOMAD_TESTKIT_SOURCE_MIRROR", raising=False)
