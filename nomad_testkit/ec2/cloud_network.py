"""Connections from within a cloud's own network namespace, which no security group or network ACL filters.

Only root of this machine can enter that namespace. The user behind sudo asks the cloud for a socket in it.
"""

import os
import shlex
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from nomad_testkit.ec2.control import Connection
from nomad_testkit.ec2.cut_off import PROC
from nomad_testkit.ec2.machines.syscalls import enter_network
from nomad_testkit.errors import NEEDS_ROOT, Ec2Error

_SUPERVISOR = b"nomad_testkit.ec2.supervisor"
_RELAY = "exec 3<>/dev/tcp/%h/%p 4<&0 || exit; { cat <&4 >&3; kill $$; } >/dev/null 2>&1 & exec cat <&3"


def namespace(warden_pid: int) -> Path:
    """Return the network namespace of a warden's cloud. Raises ConnectionError if the cloud has ended."""
    for child in _children(warden_pid):
        with suppress(OSError):
            if _SUPERVISOR in (child / "cmdline").read_bytes().split(b"\0"):
                return child / "ns" / "net"
    raise ConnectionError(f"the embedded EC2 of process {warden_pid} has ended, or runs in another container")


def _children(pid: int) -> list[Path]:
    with suppress(OSError):
        return [PROC / child for child in (PROC / f"{pid}/task/{pid}/children").read_text().split()]
    children = []  # the kernel has no CONFIG_PROC_CHILDREN
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):
            if f"\nPPid:\t{pid}\n" in (process / "status").read_text(errors="replace"):
                children.append(process)
    return children


def connect(
    warden_pid: int, private_ip: str, port: int, timeout: float, state_dir: Path | None = None
) -> socket.socket:
    """Connect to a TCP port of a host; without root, by way of the cloud's `state_dir`. Raises OSError."""
    if state_dir is not None and os.geteuid() != 0:
        connection = _socket_from(state_dir, timeout)
    else:
        # A socket stays in the namespace of the thread that created it, and this thread ends here.
        with ThreadPoolExecutor(1) as thread:
            connection = thread.submit(_socket_in, namespace(warden_pid)).result()
    try:
        connection.settimeout(timeout)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # else each command waits for a delayed ACK
        connection.connect((private_ip, port))
    except BaseException:
        connection.close()
        raise
    return connection


def _socket_from(state_dir: Path, timeout: float) -> socket.socket:
    try:
        with closing(Connection(state_dir, timeout=timeout)) as cloud:
            return cloud.new_socket()
    except Ec2Error as error:
        raise ConnectionError(str(error)) from error


def _socket_in(path: Path) -> socket.socket:
    enter_network(path)
    return socket.socket()


def proxy_command(warden_pid: int) -> str:
    """Return the ProxyCommand by which OpenSSH reaches private addresses. Raises ConnectionError and Ec2Error."""
    if os.geteuid() != 0:
        raise Ec2Error(f"cannot lead `ssh` into the embedded EC2's network: {NEEDS_ROOT}")
    return shlex.join(["nsenter", f"--net={namespace(warden_pid)}", "bash", "-c", _RELAY])
