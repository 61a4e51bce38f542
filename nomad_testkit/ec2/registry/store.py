"""The images of a cloud: a docker-registry that starts at first use, and the pulls that fill it.

The process is in the cloud's pid namespace and its files are in the cloud's /run, so both end with the cloud.
"""

import hashlib
import json
import os
import socket
import subprocess
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.ec2.machines.syscalls import memfd_create
from nomad_testkit.ec2.registry.reference import DOCKER_HUB, Reference
from nomad_testkit.ec2.registry.skopeo import STDIN, Skopeo
from nomad_testkit.ec2.vpc.network import API_ADDRESS, MACHINE_LINK, apply_rules
from nomad_testkit.errors import Ec2Error
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

PROGRAMS = ("docker-registry", "skopeo")
PORT = 4999
"""The registry's port at the API's address. Only this machine reaches it, since it takes pushes."""
LOADED = "loaded"
"""The section of the images that the user has loaded."""
_NOBODY = 65534
_SECONDS = 120.0
_PULL_VARIABLES = (
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "ssl_cert_file",
    "ssl_cert_dir",
    "containers_registries_conf",
)
_RULES = f"""
    table ip registry {{
        chain closed {{
            type filter hook input priority filter - 10;
            iifname != {{ "lo", "{MACHINE_LINK}" }} tcp dport {PORT} reject with tcp reset
        }}
    }}
"""


def require_programs() -> None:
    """Raise Ec2Error unless this machine has what the registry needs."""
    if missing := [program.what for program in programs.missing(*PROGRAMS)]:
        raise Ec2Error(
            f"container images on the embedded EC2 need {' and '.join(missing)}, which this machine lacks: "
            "run `nomad-testkit doctor --fix --optional`"
        )


def pull_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Select the variables that tell skopeo how this machine reaches registries."""
    return {name: value for name, value in environ.items() if name.lower() in _PULL_VARIABLES}


def machine_skopeo(address: str, scratch: str, namespaces: Sequence[int], variables: Mapping[str, str]) -> Skopeo:
    """Return a skopeo that ends with the cloud, but has the network and the files of the machine.

    So it uses the machine's resolver, proxy and mirrors. `namespaces` are descriptors of the machine's network and
    mount namespace.
    """
    network, mounts = (f"/proc/{os.getpid()}/fd/{descriptor}" for descriptor in namespaces)
    launcher = ("nsenter", f"--net={network}", f"--mount={mounts}")
    return Skopeo(f"{address}:{PORT}", scratch, launcher, {**os.environ, **variables})


class Store:
    """The registry with its files in `folder`. Without `skopeo` it has only the images that were loaded."""

    def __init__(self, folder: Path, skopeo: Skopeo | None) -> None:
        self._folder, self._skopeo = folder, skopeo
        self._process: subprocess.Popen[bytes] | None = None
        self._starting, self._lock = threading.Lock(), threading.Lock()
        self._pulls: dict[tuple[str, Reference], Future[None]] = {}
        self.address = (API_ADDRESS, PORT)

    @property
    def can_pull(self) -> bool:
        """Whether it pulls the images that it does not have."""
        return self._skopeo is not None

    @property
    def was_started(self) -> bool:
        """Whether it may have any image."""
        return self._process is not None

    def start(self) -> None:
        """Start the registry unless it runs, and wait until it listens. Raises TestkitError."""
        with self._starting:
            if self._process is None or self._process.poll() is not None:
                require_programs()
                self._process = self._launch()
                wait_until("the container registry", self._listens, deadline=Deadline.after(_SECONDS), interval=0.02)

    def _launch(self) -> subprocess.Popen[bytes]:
        if not self._folder.exists():
            apply_rules(_RULES)
            self._folder.mkdir()
            (self._folder / "images").mkdir(mode=0o700)
            os.chown(self._folder / "images", _NOBODY, _NOBODY)
        config = {
            "version": "0.1",
            "log": {"level": "error", "accesslog": {"disabled": True}},
            "storage": {"filesystem": {"rootdirectory": str(self._folder / "images")}},
            "http": {"addr": f"{API_ADDRESS}:{PORT}", "relativeurls": True},
            "validation": {"disabled": True},
        }
        (self._folder / "config.yml").write_text(json.dumps(config))
        with (self._folder / "log").open("wb") as log:
            return subprocess.Popen(
                [
                    *("setpriv", f"--reuid={_NOBODY}", f"--regid={_NOBODY}", "--clear-groups", "--no-new-privs"),
                    *("docker-registry", "serve", str(self._folder / "config.yml")),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd="/",
                env={"PATH": os.environ.get("PATH", os.defpath)},
            )

    def _listens(self) -> Ok[None] | Pending | Broken:
        if self._process is not None and self._process.poll() is not None:
            return Broken(f"docker-registry exited: {(self._folder / 'log').read_text(errors='replace')[-500:]}")
        try:
            socket.create_connection(self.address, _SECONDS).close()
        except OSError as error:
            return Pending(str(error))
        return Ok(None)

    def pull(self, image: Reference, login: str) -> None:
        """Copy an image from its registry into the section of a login; callers at the same time share one copy.

        `login` is ``user:password`` in base 64, or empty. Raises TestkitError.
        """
        key, own = (login, image), Future[None]()
        with self._lock:
            running = self._pulls.setdefault(key, own)
        if running is own:
            try:
                self._copy(image, login)
            except Exception as error:  # those who wait get it too
                with self._lock:
                    del self._pulls[key]
                own.set_exception(error)
            else:
                own.set_result(None)
        running.result()

    def _copy(self, image: Reference, login: str) -> None:
        assert self._skopeo is not None
        self.start()
        # Only the host's own login counts, never one of this machine. It is in no file and no command line.
        registry = "https://index.docker.io/v1/" if image.registry == DOCKER_HUB else image.registry
        with os.fdopen(memfd_create("login"), "wb") as file:
            file.write(json.dumps({"auths": {registry: {"auth": login}}}).encode())
            file.flush()
            options = ("--src-authfile", STDIN) if login else ("--src-no-creds",)
            self._skopeo.copy(f"docker://{image.full}", image, section_of(login), *options, file=file)


def section_of(login: str) -> str:
    """Return the section of the images that were pulled with a login, which hosts without that login do not get."""
    return f"pulled-{hashlib.sha256(login.encode()).hexdigest()[:32]}"
