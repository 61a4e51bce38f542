"""The bundled suites on the known versions of Nomad and Consul."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from nomad_testkit.downloads.agents.versions import KNOWN

CONSUL = [version for version in KNOWN["consul"] if version != "1.13.9"]  # which is only upgraded from
SECONDS = 1800.0


@pytest.mark.parametrize("consul", CONSUL)
@pytest.mark.parametrize("nomad", KNOWN["nomad"])
def test_the_suites_are_green(
    nomad: str, consul: str, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    record_property("versions", (nomad, consul))
    versions = [f"--nomad-nomad-version={nomad}", f"--nomad-consul-version={consul}"]
    command = [sys.executable, "-m", "pytest", "-q", "--pyargs", "nomad_testkit.suite", *versions]
    ended = subprocess.run(
        [*command, "-m", "colocated or encrypted", "--nomad-clients=1"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert ended.returncode == 0, ended.stdout[-20000:] + ended.stderr[-2000:]
    assert " passed" in ended.stdout
