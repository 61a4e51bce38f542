"""A full disk: one file takes all free space, in a small file system if the disk has much of it."""

import secrets
import shlex
from collections.abc import Sequence

from nomad_testkit.checks.per_agent import hosts_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.downloads.sites import mib
from nomad_testkit.errors import FaultError, UsageError
from nomad_testkit.faults.agents import WITHIN, await_start, await_unit
from nomad_testkit.faults.arguments import integer
from nomad_testkit.faults.fault import Fault, checked_hosts
from nomad_testkit.faults.repairs import Repairs, UndoOrder, undoes
from nomad_testkit.files.scripts import script, with_variables

MOST = 2**30
"""The default limit in bytes: hosts of the embedded EC2 share this machine's disk."""
SLACK = 16 * 2**20
"""Free bytes of a new small file system, so that agents can start before it is full."""

_TRIES = 5
"""Attempts to fill the disk while running agents free space."""

_USES = script(__file__, "uses_folder.sh")
_LEND = script(__file__, "lend_disk.sh")
_RETURN = script(__file__, "return_disk.sh")


def fill_disk(cluster: Cluster, host: Host, folder: str, *, most: int) -> Fault:
    """Make the fault that fills the file system of a folder on a host with one file (`fallocate`).

    If more than `most` bytes are free, a small file system in the host's memory replaces the folder first, with a copy
    of its files. Agents with data or open files there are restarted to use it; what they write is kept at the end.
    The fault raises FaultError if the copy would take more than `most` bytes.
    """
    (host,) = checked_hosts(cluster, [host])
    if not isinstance(folder, str) or not folder.startswith("/") or "\0" in folder or "\n" in folder:
        raise UsageError(f"folder: expected a folder's path that begins with /, found {folder!r}")
    folder, most = folder.rstrip("/") or "/", integer("most", most, least=1, unit="bytes")
    token = secrets.token_hex(4)
    path, under = f"{folder.rstrip('/')}/nomad-testkit-fault-{token}", f"/run/nomad-testkit-fault-{token}"

    def make(repairs: Repairs) -> None:
        host.run(f"test -d {shlex.quote(folder)}")
        if (available := _free(host, folder)) > most:
            _lend(cluster, host, repairs, folder, under, path, available, most)
        repairs.plan(f"remove {path} on {host}", _remove, cluster, [host], path=path)
        quoted = shlex.quote(path)
        for _ in range(_TRIES):
            # fallocate fails if the size does not fit; cat writes the remaining blocks.
            size = max(_free(host, folder), 1)
            host.run(
                f"test -e {quoted} || fallocate -l {size} {quoted} || true; cat /dev/zero >> {quoted} || true",
                sudo=True,
            )
            if not (left := _free(host, folder)):
                return
        raise FaultError(f"{host}: {left} bytes are still free in {folder}")

    return Fault(f"fill the disk of {folder} on {host.instance_id}", make)


def _lend(
    cluster: Cluster, host: Host, repairs: Repairs, folder: str, under: str, path: str, available: int, most: int
) -> None:
    """Put a small file system in the place of a folder."""
    used = int(host.run(f"du -sxB1 {shlex.quote(folder)}", sudo=True).stdout.split()[0]) if folder != "/" else most
    if used + SLACK > most:
        raise FaultError(
            f"{host}: {mib(available)} are free in {folder}, and at most {mib(most)} may be taken; on the embedded "
            f"EC2 that is this machine's space. Raise `most`, or choose a folder with less than {mib(most - SLACK)}, "
            "such as an agent's data, for which a small file system is made"
        )
    units = _users(cluster, host, folder)
    what = f"give {folder} on {host} its own disk back"
    repairs.plan(what, _return, cluster, [host], folder=folder, under=under, path=path, units=units)
    _script(host, _LEND, folder=folder, under=under, units=" ".join(units), size=str(used + SLACK))
    for unit in units:
        await_unit(host, unit, ("active",))


def _users(cluster: Cluster, host: Host, folder: str) -> list[str]:
    """List the units of the running agents that use a folder. Raises HostError if one has no unit."""
    names = [name for name in cluster.agents if host in hosts_of(cluster, name)]
    for name in names:
        await_start(host, name)
    running = [agent for name, agent in host.survey().items() if name in names and agent.pid]
    return [
        host.unit_of(agent.name)
        for agent in running
        if _script(host, _USES, folder=folder, pid=str(agent.pid), data=agent.data_dir)
    ]


@undoes("return disk", UndoOrder.HOST)
def _return(cluster: Cluster, hosts: Sequence[Host], *, folder: str, under: str, path: str, units: list[str]) -> None:
    (host,) = hosts
    _script(host, _RETURN, folder=folder, under=under, file=path, units=" ".join(units))
    for unit in units:
        await_unit(host, unit, ("active", "activating"))


@undoes("remove file", UndoOrder.HOST)
def _remove(cluster: Cluster, hosts: Sequence[Host], *, path: str) -> None:
    (host,) = hosts
    quoted = shlex.quote(path)
    host.run(f"rm -f {quoted} && test ! -e {quoted}", sudo=True)


def _script(host: Host, text: str, **variables: str) -> str:
    command = f"bash -c {shlex.quote(with_variables(text, **variables))}"
    return host.run(command, sudo=True, timeout=WITHIN * 2).stdout


def _free(host: Host, folder: str) -> int:
    shown = host.run(f"stat -f -c '%a %S' {shlex.quote(folder)}", sudo=True).stdout.split()
    return int(shown[0]) * int(shown[1])
