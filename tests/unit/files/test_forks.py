"""A forked child does not hold the locks of its parent."""

from pathlib import Path

import pytest
from support.forked import forked

from nomad_testkit.files.locks import FileLock


@pytest.mark.parametrize("shared", [False, True])
def test_a_lock_is_free_when_its_holder_has_released_it(tmp_path: Path, shared: bool) -> None:
    held, other = FileLock(tmp_path / "lock"), FileLock(tmp_path / "lock")
    assert held.try_acquire(shared=shared)
    with forked():
        assert not other.try_acquire()  # the child's end of it takes nothing from its parent
        held.release()
        assert other.try_acquire()
    other.release()
