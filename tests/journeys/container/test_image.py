"""The container image, and the manual's command for it."""

import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.documents import DOCS, ROOT, blocks
from support.labs.tutorial import write_tutorial

from nomad_testkit.downloads.cache import Cache

USER = 4711
OPTIONS = "--runtime runc"
"""crun refuses a machine that has both versions of cgroups."""
LIMITS = "--ulimit nofile=20000:20000 --ulimit nproc=20000:20000"
OF_PIP = ("/etc/pip.conf", "/etc/ssl/certs/ca-certificates.crt")


def podman(*words: str) -> str:
    return subprocess.run(["podman", *OPTIONS.split(), *words], check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture
def name() -> Iterator[str]:
    """The name of a new image, and of a volume with a copy of this machine's cache."""
    made = f"nomad-testkit-{secrets.token_hex(4)}"
    lent = " ".join(f"--volume {file}:{file}:ro" for file in OF_PIP if Path(file).exists())
    options = {"PODMAN_OPTIONS": OPTIONS, "PODMAN_BUILD_OPTIONS": f"--layers=false {LIMITS} {lent}"}
    try:
        subprocess.run([ROOT / "container/build", made], check=True, env={**os.environ, **options})
        podman("volume", "create", made)
        cache = Path(podman("volume", "inspect", "--format={{.Mountpoint}}", made).strip(), "cache")
        cache.mkdir()
        root = Cache().root
        # A hidden entry is one that another run is still making.
        entries = [one for kind in ("agents", "base-image", "packer") for one in root.glob(f"{kind}/[!.]*")]
        subprocess.run(
            ["cp", "--archive", "--parents", *(one.relative_to(root) for one in entries), cache], cwd=root, check=True
        )
        yield made
    finally:
        podman("volume", "rm", "--force", made)
        podman("rmi", "--force", made)


def test_the_documented_command_remembers_the_last_night_and_leaves_the_report_to_the_user(
    name: str, tmp_path: Path
) -> None:
    (documented,) = [block.text for block in blocks(DOCS / "how-to/ci-runners.md") if "podman run" in block.text]
    command = documented.replace("podman run", f"podman {OPTIONS} run --network none {LIMITS}").removeprefix("sudo ")
    command = command.replace("-v nomad-testkit:", f"-v {name}:").replace("localhost/nomad-testkit", name)
    write_tutorial(team := tmp_path / "team")
    settings = ["template = packer/nomad.pkr.hcl", "cached_releases = true", "source_mirror = off", "timeout = 900"]
    (team / "pytest.ini").write_text("[pytest]\n" + "".join(f"nomad_{line}\n" for line in settings))
    subprocess.run(["chown", "--recursive", f"{USER}:{USER}", team], check=True)

    def night() -> Any:
        done = subprocess.run(["bash", "-ec", command], cwd=team, check=True, stdout=subprocess.PIPE, text=True)
        assert "is the last good AMI of 'team " in done.stdout
        return json.loads((team / "nomad-artifacts/night.json").read_text())

    first, second = night(), night()
    assert (first["from_amis"].get("default"), second["from_amis"].get("default")) == (None, first["ami"])
    assert {path.lstat().st_uid for path in team.rglob("*")} == {USER}
