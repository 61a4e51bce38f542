"""The reader of stored JSON files."""

from operator import itemgetter
from pathlib import Path

import pytest

from nomad_testkit.errors import SettingsError
from nomad_testkit.files.formats import read_stored


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"{}", "cannot be read: 'name'; delete it$"),
        (b"", "cannot be read: .*; delete it$"),
        (b"[]", "cannot be read: .*; delete it$"),
        (b"\xff", "cannot be read: .*; delete it$"),
        (b'{"format": 2, "name": "a"}', "has format 2, .* it changes nothing there$"),
    ],
)
def test_an_unusable_file_does_not_count_as_missing(tmp_path: Path, content: bytes, message: str) -> None:
    file = tmp_path / "note.json"
    assert read_stored(file, dict) is None
    file.write_bytes(content)
    with pytest.raises(SettingsError, match=f"note.json {message}"):
        read_stored(file, itemgetter("name"), error=SettingsError, remedy="delete it")
