"""The systemd-nspawn of Debian 13, wherever these tests run: since version 254 it prepares hosts in another way."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.checks import AllocationsRunning
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target

RELEASE = "trixie"
# With its own libraries, because those of this machine may be older.
START = """\
#!/bin/sh
root=$(dirname "$0")/root
libs=$(echo "$root"/usr/lib/*-linux-gnu)
exec "$libs"/ld-linux-*.so.? --library-path "$libs:$libs/systemd" --argv0 "$0" "$root/usr/bin/systemd-nspawn" "$@"
"""


@pytest.fixture
def newer_nspawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack it from its Debian package, and put it first in PATH."""

    def unpack(folder: Path) -> None:
        command = ["mmdebstrap", "--mode=root", "--variant=extract", "--include=systemd-container", RELEASE]
        subprocess.run([*command, folder / "root"], check=True)
        program = folder / "systemd-nspawn"
        program.write_text(START)
        program.chmod(0o755)

    folder = Cache().get("newer-nspawn", {"release": RELEASE, "start": START}, unpack)
    monkeypatch.setenv("PATH", f"{folder}{os.pathsep}{os.environ['PATH']}")


@pytest.mark.usefixtures("newer_nspawn")
def test_a_cluster_runs_an_isolated_job(nomad_settings: Settings, tmp_path: Path) -> None:
    settings = replace(nomad_settings, artifacts=tmp_path)
    example = Example.load("nomad-consul-colocated-cluster").replace(num_servers=1, num_clients=1)
    with (
        open_target(settings, progress=print) as target,
        deployed(settings, example, target=target, progress=print) as cluster,
        cluster.submitted("bundled:exec") as job,
    ):
        cluster.clients[0].run("test -d /run/host/unix-export")  # older versions do not make it
        cluster.require(AllocationsRunning(job), within=120)
