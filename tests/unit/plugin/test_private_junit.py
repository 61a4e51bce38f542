"""JUnit XML is for its owner alone, but what stands in for it, such as /dev/null, is not the run's to change."""

import os
from pathlib import Path

from nomad_testkit.plugin.hidden_values import keep_private


def test_only_a_regular_file_is_restricted(tmp_path: Path) -> None:
    file, pipe = tmp_path / "junit.xml", tmp_path / "pipe"
    file.touch()
    os.mkfifo(pipe)
    with os.fdopen(os.open(pipe, os.O_RDWR), "rb"):
        for path in (file, pipe):
            path.chmod(0o666)
            keep_private(str(path))
    assert [path.stat().st_mode & 0o777 for path in (file, pipe)] == [0o600, 0o666]
