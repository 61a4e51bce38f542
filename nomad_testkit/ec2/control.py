"""The protocol between this machine and a cloud: JSON lines over a Unix socket in a folder of root's.

The user behind sudo may get a link to the socket. Other users than root are refused all but `USER_OPERATIONS`.

A connection that has asked for a lease keeps the cloud alive. The kernel closes it when its process ends, however that
happens, and the cloud ends with its last lease.
"""

import json
import os
import socket
import struct
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.access_key import AccessKey
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error
from nomad_testkit.files.forks import keep_from_children

SOCKET = "control.sock"
DESCRIPTION = "cloud.json"
LOG = "cloud.log"
FIRST_OPERATIONS = ("lease", "keep", "shutdown", "stats", "save_image")
"""What connections can ask of a cloud that release 0.1 started."""
SECOND_OPERATIONS = (*FIRST_OPERATIONS, "certificate", "given_images", "interrupt_spot", "machine_side")
"""What they can ask of any other whose description lists no operations."""
OPERATIONS = (
    *SECOND_OPERATIONS,
    "close",
    *("add_images", "export_image", "export_snapshot", "lowest_layer", "remove_image"),
    *("container_images", "expect_images", "image_folder", "image_problems", "offer_image", "prepare_image"),
    *("answer_lookup", "layers", "simulated", "take_lookups"),
    *("boot_facts", "run", "virtual_machine"),
    *("held_lookups", "release_lookup"),
    *("end_holding", "release_download"),
    "socket",
)
"""What they can ask of a cloud of this release, which lists them in its description."""
USER_OPERATIONS = (
    *("lease", "stats", "certificate", "given_images"),
    *("interrupt_spot", "machine_side", "simulated", "socket"),
)
"""What needs no root: none of them names a path, runs a program, or ends the cloud."""


@dataclass(frozen=True, slots=True)
class CloudConfig:
    """All settings that the process of a cloud starts with; a setting with ``ec2=True`` arrives under its name."""

    state_dir: str
    region: str
    index: int
    cgroups: dict[str, bool]
    images: tuple[LocalImage, ...]
    credentials: AccessKey
    isolation: str = "full"
    """A value of `isolation.Isolation`."""
    trust_images: bool = False
    """Whether any image boots although the isolation is not full."""
    users: Sequence[int] = (0,)
    """The ids of the users of this machine who may call the cloud and its hosts."""
    machine_ports: Sequence[int] = ()
    """The TCP and UDP ports of this machine that hosts can reach."""
    egress: bool = False
    """Whether hosts reach whatever this machine reaches."""
    provisioning_egress: bool = False
    """Whether builds and the set-up of hosts do, even without `egress`."""
    scheduler: str = ""
    """Matches the command lines of the processes that start jobs; empty matches all."""
    machine_addresses: Sequence[str] = ()
    """The addresses of this machine itself, which hosts never reach."""
    sites: dict[str, str] = field(default_factory=dict)
    """The folders that hosts find as web sites, by the sites' names."""
    unlimited: bool = False
    """Whether hosts may use the whole machine, whatever their instance types."""
    image_store: str = ""
    """The folder of stored images whose changes the cloud gets while it runs; empty for none."""
    container_cache: str = ""
    """The folder of this machine for container images."""
    container_folder: str = ""
    """The cloud's own folder in that one."""
    machine_variables: dict[str, str] = field(default_factory=dict, repr=False)
    """The environment in which this machine fetches container images and packages: its proxies, and its logins."""
    machine_namespaces: Sequence[int] = ()
    """The descriptors of this machine's network and mount namespace, in which container images are fetched."""
    installer: int = -1
    """The descriptor of the socket through which the warden installs HAProxy."""

    @property
    def has_internet(self) -> bool:
        """Whether the cloud has a link to the internet, for all of its hosts or only for some processes."""
        return self.egress or self.provisioning_egress

    def to_json(self) -> str:
        """Serialize the settings, secret key included: send them only through a pipe to the cloud's own process."""
        return json.dumps(asdict(self), default=str)

    @classmethod
    def from_json(cls, text: str) -> CloudConfig:
        """Parse the output of `to_json`."""
        raw = json.loads(text)
        raw["images"] = tuple(map(LocalImage.from_fields, raw["images"]))
        raw["credentials"] = AccessKey(**raw["credentials"])
        return cls(**raw)


def description_of(cloud: Path) -> Mapping[str, Any]:
    """Return the description in a cloud's folder; empty if it cannot be read, as while the cloud starts or ends."""
    try:
        return dict(json.loads((cloud / DESCRIPTION).read_text()))
    except OSError, ValueError, TypeError:
        return {}


def is_still_open(folder: Path) -> bool:
    """Return whether the link to a control socket in a user's folder is not the last: its cloud removes its own."""
    with suppress(OSError):
        return (folder / SOCKET).lstat().st_nlink > 1
    return False


def peer_of(connection: socket.socket) -> int:
    """Return the id of the user at the other end of a connection."""
    credentials = struct.Struct("iII")
    _, user, _ = credentials.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, credentials.size))
    return int(user)


class Connection:
    """One connection to a cloud's control socket."""

    def __init__(self, state_dir: Path, *, timeout: float) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.settimeout(timeout)
        self._where = state_dir
        try:
            self._socket.connect(str(state_dir / SOCKET))
        except OSError as error:
            self._socket.close()
            raise Ec2Error(f"no embedded cloud answers at {state_dir}: {error}") from error
        self._lines = self._socket.makefile("r")
        keep_from_children(self)

    def ask(self, operation: str, **arguments: object) -> Mapping[str, Any]:
        """Send one request and return the answer. Raises Ec2Error with the cloud's own error message."""
        try:
            self._socket.sendall((json.dumps({"op": operation, **arguments}, default=str) + "\n").encode())
            line = self._lines.readline()
        except TimeoutError as error:
            raise Ec2Error(
                f"the embedded EC2 at {self._where} did not answer `{operation}` within "
                f"{self._socket.gettimeout():g} s, as on a machine that is too busy or out of memory; end other "
                "programs or deploy fewer hosts, such as with --nomad-clients 1, and try again"
            ) from error
        except OSError as error:
            raise Ec2Error(f"the embedded cloud at {self._where} did not answer `{operation}`: {error}") from error
        if not line:
            raise Ec2Error(f"the embedded cloud at {self._where} ended before it answered `{operation}`")
        answer: dict[str, Any] = json.loads(line)
        if "error" in answer:
            raise Ec2Error(f"the embedded cloud refused `{operation}`: {answer['error']}")
        return answer

    def new_socket(self) -> socket.socket:
        """Get a TCP socket of the cloud's network namespace, as the connection's first request. Raises OSError."""
        self._socket.sendall(b'{"op": "socket"}\n')
        answer, descriptors, _, _ = socket.recv_fds(self._socket, 1024, 1, socket.MSG_CMSG_CLOEXEC)
        if not descriptors:
            raise ConnectionError(f"the embedded cloud at {self._where} sent no socket, but {answer!r}")
        return socket.socket(fileno=descriptors[0])

    def drop(self) -> None:
        """Close this process's copy of the connection after a fork, so that only the parent holds it."""
        if (descriptor := self._socket.detach()) >= 0:
            os.close(descriptor)

    def close(self) -> None:
        """Close the connection and give back its lease, if it has one."""
        self._lines.close()
        self._socket.close()
