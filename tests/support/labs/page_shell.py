"""A shell that follows a page of the manual, with a folder, a home and a state of its own."""

import doctest
import json
import logging
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.settings import ENV_PREFIX, Settings
from nomad_testkit.targets.embedded import image_builder
from support.documents import ROOT, Block, has_note
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror

log = logging.getLogger(__name__)

SECONDS = 1500.0
"""For one block on a busy machine. The longest is a red night, whose search for the culprit may take ten minutes."""
REGION = "us-east-1"
CHECKER = doctest.OutputChecker()
FLAGS = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE


class Shell:
    """A shell that goes on from block to block: its folder, its variables."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self.folder, self.environment = folder, environment
        self._state = folder.parent / "shell-state"

    def run(self, script: str) -> tuple[int, str]:
        """Run a script; its status, and what it printed. A command that fails ends it."""
        state = shlex.quote(str(self._state))
        whole = f"[ ! -e {state} ] || . {state}\ntrap 'export -p > {state}' EXIT\nset -a -e -o pipefail\n{script}"
        began = time.monotonic()
        process = subprocess.Popen(
            ["bash", "-c", whole],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        try:
            out, err = process.communicate(timeout=SECONDS)
        except BaseException:
            os.killpg(process.pid, signal.SIGINT)  # so that it destroys what it was deploying
            process.communicate()
            raise
        print(f"$ {script}{out}{err}({time.monotonic() - began:.1f} s)")
        return process.returncode, out


@pytest.fixture(scope="session")
def images() -> tuple[LocalImage, LocalImage]:
    """The image with Consul and Nomad, and its base; a cold cache must not count towards the time of a block."""
    cache, agents = Cache(), get_agents(Settings.load(environ={}), progress=log.info)
    debian = image_builder.base(cache, log.info)
    return image_builder.agents_image(cache, debian, agents, region=REGION, progress=log.info), debian


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    with shell_in(tmp_path) as made:
        yield made


@contextmanager
def shell_in(tmp_path: Path, programs: Path = Path(sys.executable).parent) -> Iterator[Shell]:
    folder = tmp_path / "work"
    folder.mkdir()
    kept = {name: value for name, value in os.environ.items() if not name.startswith((ENV_PREFIX, "AWS_", "PYTEST_"))}
    environment = kept | {
        "HOME": str(tmp_path / "home"),
        "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        f"{ENV_PREFIX}CACHE": str(Cache().root),
        f"{ENV_PREFIX}STATE": str(tmp_path / "state"),
        # Go's, for what a test builds, are where they were; only nomad_testkit gets a home of its own.
        "GOPATH": go("GOPATH"),
        "GOCACHE": go("GOCACHE"),
        "GOMODCACHE": go("GOMODCACHE"),
        # pip has "no" for an option that begins with "no" mean yes: modules are compiled when they are imported.
        "PIP_NO_COMPILE": "no",
    }
    (tmp_path / "home").mkdir()
    made = Shell(folder, environment)
    try:
        yield made
    finally:
        status, _ = Shell(folder, environment).run("nomad-testkit sweep\n")
    assert status == 0


def go(name: str) -> str:
    try:
        return subprocess.run(["go", "env", name], capture_output=True, text=True, check=True).stdout.strip()
    except OSError, subprocess.CalledProcessError:
        return ""


def add_wheel(shell: Shell) -> None:
    """Build the wheel for the page to install, and keep the page's Python from importing the checkout."""
    folder = shell.folder.parent / "wheel"
    # The Python of a test environment may have no pip.
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    subprocess.run([folder / "bin/pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", folder, ROOT], check=True)
    (wheel,) = folder.glob("*.whl")
    shell.environment["TESTKIT"] = str(wheel)
    shell.environment.pop("PYTHONPATH", None)


def add_opentofu(shell: Shell) -> None:
    """Put OpenTofu in PATH, and let it install the AWS provider from the cache."""
    tofu, provider = get_opentofu(Cache(), log.info), get_provider_mirror(Cache(), log.info)
    shell.environment["PATH"] = f"{tofu.parent}{os.pathsep}{shell.environment['PATH']}"
    shell.environment["TF_CLI_CONFIG_FILE"] = str(cli_configuration(provider, shell.folder.parent))


@contextmanager
def account(shell: Shell, images: tuple[LocalImage, LocalImage]) -> Iterator[None]:
    """Put an embedded EC2 with an AMI of its own in the place of an AWS account."""
    with EmbeddedEc2.start(region=REGION, images=images) as cloud:
        shell.environment |= {
            "AWS_ENDPOINT_URL": cloud.endpoint_url,
            **cloud.credentials.environment(),
            f"{ENV_PREFIX}AMI": images[0].image_id,
            f"{ENV_PREFIX}AWS_SOURCE_CIDR": f"{cloud.machine_address}/32",
        }
        yield


def follow_page(page: Path, steps: list[Block], shell: Shell, images: tuple[LocalImage, LocalImage]) -> None:
    """Follow blocks of a page, with what its notes ask for. Nothing may be up afterwards."""
    if has_note(page, "wheel"):
        add_wheel(shell)
    if has_note(page, "terraform"):
        add_opentofu(shell)
    if has_note(page, "account"):
        with account(shell, images):
            follow(steps, shell)
    else:
        follow(steps, shell)
    status, out = shell.run("nomad-testkit status --json\n")
    assert (status, json.loads(out)) == (0, {"runs": []}), "the page leaves something up"


def follow(page: list[Block], shell: Shell) -> None:
    printed = ""
    for block in page:
        if name := block.notes.get("file"):
            path = shell.folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(block.text)
        elif block.runs:
            status, printed = shell.run(block.text)
            assert status == int(block.notes.get("exit", 0)), f"{block}: ended with {status}; it printed: {printed}"
        elif "prints" in block.notes:
            assert CHECKER.check_output(block.text, printed, FLAGS), f"{block}: it printed: {printed}"
