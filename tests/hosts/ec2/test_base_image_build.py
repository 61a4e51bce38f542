"""A killed build of the base image leaves neither mounts nor processes."""

import os
import subprocess
import sys
from pathlib import Path

from support.eventually import eventually

from nomad_testkit.files.locks import FileLock

BUILD = """
from nomad_testkit.downloads.base_image import base_image
from nomad_testkit.downloads.cache import Cache

base_image(Cache(), lambda line: print(line, flush=True))
"""
# Like the real one, it mounts into the image and has children. It ends by itself once the test's folder is emptied.
MMDEBSTRAP = """#!/bin/sh -e
exec 9> lock
flock 9
mount -t tmpfs tmpfs mounted
echo "I: mounted" >&2
(while test -e lock; do sleep 1; done) &
wait
"""


def test_mounts_and_processes_end_with_a_killed_build(tmp_path: Path) -> None:
    mounted, program = tmp_path / "mounted", tmp_path / "mmdebstrap"
    mounted.mkdir()
    program.write_text(MMDEBSTRAP)
    program.chmod(0o755)
    env = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "NOMAD_TESTKIT_CACHE": str(tmp_path / "cache")}
    try:
        with subprocess.Popen([sys.executable, "-c", BUILD], cwd=tmp_path, env=env, stdout=subprocess.PIPE) as build:
            assert build.stdout is not None
            assert b"base image: mounted\n" in build.stdout
            build.kill()
        assert not mounted.is_mount()
        eventually("the end of mmdebstrap and its child", FileLock(tmp_path / "lock").try_acquire)
    finally:
        (tmp_path / "lock").unlink(missing_ok=True)
        if mounted.is_mount():
            subprocess.run(["umount", mounted], check=True)
