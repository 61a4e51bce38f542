"""The address at which this machine reaches a port of an allocation."""

import ipaddress
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, Protocol

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.errors import AgentApiError, JobError
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.failures import job_error
from nomad_testkit.jobs.owner import OWNER, Owner
from nomad_testkit.jobs.ports import Port
from nomad_testkit.ssh import SshConnection
from nomad_testkit.ssh.forwarding import LOOPBACK, Forwarders

_MAY_SERVE = ("pending", "running", "unknown")
"""An allocation on a disconnected client, which is ``unknown``, may still serve."""
_CONNECT_SECONDS = 3.0


class Address(NamedTuple):
    """A host and a TCP port, as `socket.create_connection` takes them.

    >>> f"http://{Address('127.0.0.1', 40123)}/health"
    'http://127.0.0.1:40123/health'
    """

    host: str
    port: int

    def __str__(self) -> str:
        return with_port(self.host, self.port)


class _Host(Protocol):
    ssh: SshConnection
    forwarders: Forwarders

    @property
    def has_ssh(self) -> bool: ...
    @property
    def private_ip(self) -> str: ...


class _Allocation(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def status(self) -> str: ...
    @property
    def host(self) -> _Host: ...
    def __getitem__(self, key: str, /) -> Any: ...


def address_of(job: BaseJob, allocation: _Allocation, port: Port, on_data: Callable[[], None]) -> Address:
    """Forward a port, or else return its own address; see `Allocation.address`."""
    __tracebackhide__ = True
    host, sharing, what = allocation.host, job.nomad.sharing, f"reach port {port.label} of {allocation}"
    if (status := allocation.status) not in _MAY_SERVE:
        raise job_error(job, what, f"it is {status}", allocation=allocation.id)

    def dial() -> socket.socket:
        if sharing:
            _require_alive(allocation)
        return host.ssh.dial(port.address, port.number)

    if host.has_ssh and _may_forward(job):
        _close_ended(job, host.forwarders, allocation)
        forwarder = host.forwarders.open(allocation.id, f"port {port.label}", dial, serves_closed=True)
        forwarder.on_data = on_data
        return Address(LOOPBACK, forwarder.port)
    direct = Address(port.address, port.number)
    if not (why := _why_unreachable(direct, host.private_ip)):
        return direct
    if host.has_ssh and sharing:
        sharing.require_faults_allowed(f"a tunnel to {allocation} could change a job that nomad_testkit did not submit")
    remedy = "`nomad-testkit connect --ssh` lets it go through the host"
    error = job_error(job, what, f"{direct}: {why}; {remedy}", allocation=allocation.id)
    error.is_transient = True  # the task may not listen yet
    raise error


def _may_forward(job: BaseJob) -> bool:
    """The guard of a connected cluster cannot judge what a client sends, so it opens no way to the jobs of others."""
    sharing = job.nomad.sharing
    if sharing is None or sharing.allows_faults:
        return True
    is_own = (job.spec.get("Meta") or {}).get(OWNER) == str(Owner.this())  # also one that has kept its id
    return is_own or not sharing.is_foreign(job.namespace, job.id)


def _require_alive(allocation: _Allocation) -> None:
    """Raise OSError unless it may still serve: Nomad may have given its port to somebody else's job since."""
    try:
        status = allocation.status
    except JobError as error:
        raise ConnectionError(str(error)) from None
    if status not in _MAY_SERVE:
        raise ConnectionRefusedError(f"{allocation} is {status}")


def _close_ended(job: BaseJob, forwarders: Forwarders, allocation: _Allocation) -> None:
    """Close a host's forwarders to allocations that have ended, before it gets one more."""
    others = forwarders.owners - set(AGENTS)  # an agent owns the forwarder to its API
    if not others or allocation.id in others:
        return
    with suppress(AgentApiError):  # the next allocation tries again
        listed = job.nomad.get(f"/v1/node/{allocation['NodeID']}/allocations")
        forwarders.close(others - {one["ID"] for one in listed if one["ClientStatus"] in _MAY_SERVE})


def _why_unreachable(address: Address, host_address: str) -> str:
    """Return why this machine cannot connect to a port of a host; empty if it can."""
    is_loopback: bool = ipaddress.ip_address(address.host).is_loopback
    if is_loopback and not _is_this_machine(host_address):
        return "it listens only on its host's loopback address"  # here, that would be some other program's port
    try:
        socket.create_connection(address, _CONNECT_SECONDS).close()
    except OSError as error:
        return error.strerror or str(error)
    return ""


def _is_this_machine(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True
