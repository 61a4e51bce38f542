"""The base image: its cache key, its needs, its errors, and its runner for the stages of cloud-init."""

import io
import json
import os
import runpy
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.eventually import eventually

from nomad_testkit.downloads import apt_sources
from nomad_testkit.downloads import base_image as module
from nomad_testkit.downloads.base_image import base_image, image_key, preflight
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import ImageError
from nomad_testkit.files.locks import FileLock

IMAGE_FILES = Path(module.__file__).with_name("image_files")
PROGRAMS = IMAGE_FILES / "tree/usr/lib/embedded-ec2"
STAGES = ("init-local", "init", "modules-config", "modules-final")


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder that comes first in PATH. Every mirror answers, unless its URI has `dead` in it."""
    folder = tmp_path / "bin"
    folder.mkdir()
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    probe = '! grep -q dead "$(dirname "$APT_CONFIG")/sources.list"'
    fake_program(folder / "apt-get", f'if [ "$2" = --print-uris ]; then cat {folder}/uris; else {probe}; fi')
    fake_program(folder / "getent", 'test "$3" != in-etc-hosts')
    resolve = socket.getaddrinfo
    own = {"localhost": "127.0.0.1", "127.0.0.1": "127.0.0.1", "laptop": "127.0.1.1"}
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda name, port, **how: resolve(own.get(name, "203.0.113.9"), port, **how)
    )
    return folder


def fake_mmdebstrap(folder: Path, script: str) -> None:
    fake_program(folder / "mmdebstrap", script)


def fake_program(program: Path, script: str) -> None:
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)


def test_the_key_depends_on_everything_in_the_image(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    before = image_key()
    assert image_key() == before
    assert before["suite"] == "bookworm"
    monkeypatch.setattr(module, "PACKAGES", (*module.PACKAGES, "nginx-light"))
    assert image_key() != before
    monkeypatch.undo()
    (tmp_path / "customize.sh").write_text("true\n")
    monkeypatch.setattr(module, "_FILES", tmp_path)
    other = image_key()
    assert other != before
    (tmp_path / "customize.sh").write_text("false\n")
    assert image_key() != other
    monkeypatch.setenv("NOMAD_TESTKIT_MIRROR", "http://mirror.example.com/debian")
    assert image_key()["mirror"] == "http://mirror.example.com/debian"


def test_preflight_lists_everything_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.programs.find", lambda _: None)
    monkeypatch.setattr("platform.machine", lambda: "riscv64")
    assert [str(item) for item in preflight()] == [
        "mmdebstrap: apt-get install mmdebstrap",
        "/usr/share/keyrings/debian-archive-keyring.gpg: apt-get install debian-archive-keyring",
        "an architecture with a base image, not riscv64: use x86_64 or aarch64",
    ]
    monkeypatch.setattr("nomad_testkit.programs.find", lambda _: "/bin/sh")
    monkeypatch.setattr("shutil.which", lambda _: "/bin/sh")
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    assert preflight() == []


MIRROR, DEBIAN = "http://mirror.example.com/debian", apt_sources.DEBIAN.main
ONLY_HERE = (
    "mirror+file:/etc/apt/mirrors/debian",
    "tor+http://mirror.example.com/debian",
    *(f"http://{name}:3142/debian" for name in ("localhost", "127.0.0.1", "laptop", "in-etc-hosts")),
)


def sources_in(file: Path) -> list[list[str]]:
    return [line.split()[2:4] for line in file.read_text().splitlines() if line.startswith("deb ")]


@pytest.mark.parametrize(
    ("system", "of_apt", "for_build", "for_hosts"),
    [
        ("debian bookworm", MIRROR, MIRROR, MIRROR),
        ("debian trixie", MIRROR, DEBIAN, DEBIAN),
        ("ubuntu bookworm", MIRROR, DEBIAN, DEBIAN),
        ("debian bookworm", "http://dead.example.com/debian", DEBIAN, DEBIAN),
        ("debian bookworm", "file:/srv/debian", "copy:/srv/debian", DEBIAN),
        *(("debian bookworm", uri, uri, DEBIAN) for uri in ONLY_HERE),
    ],
)
def test_hosts_get_the_mirror_of_this_machine_only_if_they_can_use_it(
    system: str, of_apt: str, for_build: str, for_hosts: str, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_mmdebstrap(path, f'for argument; do echo "$argument" >> {path}/arguments; done')
    uris = ("https://packages.example.com/linux/debian/dists/bookworm", f"{of_apt}/dists/bookworm-updates")
    (path / "uris").write_text("".join(f"'{uri}/InRelease' name 0\n" for uri in uris))
    monkeypatch.delenv("NOMAD_TESTKIT_MIRROR", raising=False)
    distribution, release = system.split()
    monkeypatch.setattr("platform.freedesktop_os_release", lambda: {"ID": distribution, "VERSION_CODENAME": release})
    root = base_image(Cache(path / "cache"), lambda line: None)
    for file, uri in ((path / "arguments", for_build), (root / "etc/apt/sources.list", for_hosts)):
        assert sources_in(file) == [
            [uri, "bookworm"],
            [uri, "bookworm-updates"],
            [f"{uri}-security", "bookworm-security"],
        ]


def test_a_closed_network_needs_no_security_archive(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_MIRROR", MIRROR)
    fake_program(path / "apt-get", "exit 100")
    fake_mmdebstrap(path, 'case "$*" in *bookworm-security*) exit 25; esac')
    said: list[str] = []
    root = base_image(Cache(path / "cache"), said.append)
    assert sources_in(root / "etc/apt/sources.list") == [[MIRROR, "bookworm"], [MIRROR, "bookworm-updates"]]
    assert "gets no security updates" in said[-1]


def test_image_is_made_once_with_progress(tmp_path: Path, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_MIRROR", "http://mirror.example.com/debian")
    fake_mmdebstrap(
        path,
        f'for argument; do printf "%s\\n" "$argument" >> {tmp_path}/arguments; done\n'
        f"umask > {tmp_path}/umask\n"
        'echo "I: extracting archives..." >&2; echo "W: of no interest" >&2\n'
        'echo "I: running --customize-hook in shell: sh -c" >&2\n'
        'for argument; do test -d "$argument" && mkdir "$argument/etc"; done; true',
    )
    progress: list[str] = []
    cache = Cache(tmp_path / "cache")
    folder = base_image(cache, progress.append)
    assert (folder / "etc").is_dir()
    assert progress == [
        "making the base image: Debian bookworm from http://mirror.example.com/debian",
        "base image: extracting archives...",
    ]
    arguments = (tmp_path / "arguments").read_text().splitlines()
    assert "--variant=minbase" in arguments
    assert f'--customize-hook=/bin/sh {IMAGE_FILES}/customize.sh "$1"' in arguments
    assert (tmp_path / "umask").read_text() == "0022\n"
    assert base_image(cache, progress.append) == folder
    assert len(progress) == 2


def test_failure_quotes_mmdebstrap_with_the_mirror(tmp_path: Path, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_MIRROR", "http://mirror.example.com/debian")
    fake_mmdebstrap(path, 'echo "E: apt-get update failed" >&2; exit 25')
    with pytest.raises(ImageError) as caught:
        base_image(Cache(tmp_path / "cache"), lambda line: None)
    assert str(caught.value) == (
        "mmdebstrap could not make the base image (status 25). Is http://mirror.example.com/debian reachable? "
        "NOMAD_TESTKIT_MIRROR names another mirror. The end of its output:\nE: apt-get update failed"
    )
    assert not list((tmp_path / "cache/base-image").glob("[!.]*"))


def test_interrupt_ends_mmdebstrap(tmp_path: Path, path: Path) -> None:
    fake_mmdebstrap(path, f'exec 9> {tmp_path}/lock; flock 9; echo "I: downloading" >&2; exec sleep 600')

    def interrupt(line: str) -> None:
        if "downloading" in line:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        base_image(Cache(tmp_path / "cache"), interrupt)
    eventually("the end of mmdebstrap", FileLock(tmp_path / "lock").try_acquire)


CLOUD_INIT = {
    "yaml.py": "class SafeLoader: pass\n",
    "cloudinit/handlers/jinja_template.py": "",
    "cloudinit/templater.py": "detect_template = None\n",
    "cloudinit/util.py": "",
    "cloudinit/safeyaml.py": "def load(text): pass\n",
    "cloudinit/sources/helpers/ec2.py": "_get_instance_metadata = None\n",
    "cloudinit/sources/DataSourceEc2.py": """
class CloudNames: AWS = 'aws'
class DataSourceEc2Local: pass
class DataSourceEc2: pass
datasources = [(DataSourceEc2Local, ('FILESYSTEM',)), (DataSourceEc2, ('FILESYSTEM', 'NETWORK'))]
def identify_aws(data): return 'unknown'
""",
    "cloudinit/config/modules.py": """
class Modules:
    cfg = {'runcmd': ['true'], 'apt': {'preserve_sources_list': True}}
    def _read_modules(self, section):
        return [{'mod': name} for name in ('users-groups', 'runcmd', 'apt-configure', 'mounts')]
""",
    "cloudinit/config/schemas/schema-cloud-config-v1.json": json.dumps(
        {
            "$defs": {
                f"cc_{module}": {"properties": {key: {}}}
                for module, key in (("runcmd", "runcmd"), ("apt_configure", "apt"), ("mounts", "mounts"))
            }
        }
    ),
    "cloudinit/cmd/main.py": """
import os, sys
from cloudinit.config.modules import Modules
from cloudinit.sources import DataSourceEc2
validate_cloudconfig_schema = None
def main(arguments):
    with open('source', 'w') as file:
        names = [source.__name__ for source, _ in DataSourceEc2.datasources]
        print(DataSourceEc2.identify_aws({}), *names, file=file)
        print(*[one['mod'] for one in Modules()._read_modules('cloud_config_modules')], file=file)
    print(*arguments, flush=True)
    log = os.open('log', os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(log, 1)
    print('to the log', flush=True)
    if '--mode=config' in arguments: raise RuntimeError('broken')
    return 2 if '--mode=final' in arguments else 0
""",
}
"""A cloud-init that prints its arguments, and fails in the last two stages."""


@pytest.fixture
def stages(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    for name, text in CLOUD_INIT.items():
        path = tmp_path / "packages" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    with subprocess.Popen(
        [sys.executable, str(PROGRAMS / "cloud-init-stages"), str(tmp_path / "run/stages")],
        env={**os.environ, "PYTHONPATH": str(tmp_path / "packages")},
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            eventually("the stages' files", (tmp_path / "run/stages/modules-final.status").exists)
            yield process
        finally:
            process.kill()


def run_stage(folder: Path, name: str) -> int:
    command = ["sh", str(PROGRAMS / "cloud-init-stage"), name, str(folder / "run/stages")]
    return subprocess.run(command, check=False, timeout=30).returncode


def test_stages_run_in_order_and_their_units_get_their_status(stages: subprocess.Popen[str], tmp_path: Path) -> None:
    assert [run_stage(tmp_path, name) for name in STAGES] == [0, 0, 1, 2]
    output, _ = stages.communicate(timeout=30)
    assert stages.returncode == 0
    assert output.splitlines() == [
        "cloud-init init --local",
        "cloud-init init",
        "cloud-init modules --mode=config",
        "cloud-init modules --mode=config: RuntimeError('broken')",
        "cloud-init modules --mode=final",
    ]
    assert (tmp_path / "log").read_text() == "to the log\n" * 4
    assert (tmp_path / "run/enabled").exists()
    assert (tmp_path / "source").read_text() == "aws DataSourceEc2\nusers-groups runcmd\n"


def test_stage_fails_when_the_process_of_the_stages_has_died(stages: subprocess.Popen[str], tmp_path: Path) -> None:
    stages.send_signal(signal.SIGKILL)
    stages.wait(timeout=30)
    assert run_stage(tmp_path, "init-local") == 1


@pytest.mark.parametrize(
    "answer", ["", "HTTP/1.1 200 OK\r\nContent-Le", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort"]
)
def test_an_answer_of_the_metadata_service_that_ends_early_is_an_error(answer: str) -> None:
    metadata = runpy.run_path(str(PROGRAMS / "cloud-init-stages"))["Metadata"]()
    metadata.connection, metadata.answers = Mock(), io.BytesIO(answer.encode())
    with pytest.raises(metadata.RequestException):
        metadata.request("GET", "http://169.254.169.254/latest/user-data", {})
