"""What the tests of images share."""

import os
from pathlib import Path

import pytest


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty store of images, and none of the machine's settings."""
    for name in [name for name in os.environ if name.startswith("NOMAD_TESTKIT_") and not name.endswith("_CACHE")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setenv("NOMAD_TESTKIT_SOURCE_MIRROR", "off")
    return tmp_path
