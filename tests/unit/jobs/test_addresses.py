"""Which address an allocation's port gets, with and without SSH, and under a connected cluster's guard."""

import socket
from collections.abc import Iterator
from contextlib import closing
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS

from nomad_testkit.errors import JobError, WriteRefused
from nomad_testkit.jobs.addresses import Address, address_of
from nomad_testkit.jobs.owner import OWNER, Owner
from nomad_testkit.jobs.ports import Port
from nomad_testkit.ssh.forwarding import Forwarders


class Lab:
    def __init__(self, forwarders: Forwarders, listener: socket.socket) -> None:
        self.listener, self.own = listener, Address(*listener.getsockname())
        self.host = Mock(has_ssh=True, private_ip="127.0.0.1", forwarders=forwarders)
        self.host.ssh.dial.side_effect = ConnectionRefusedError
        self.job = Mock(nomad=Mock(sharing=None, job_allocations=lambda _: [], get=lambda _: self.listed))
        self.job.spec = {}
        self.allocation: Any = Mock(status="running", host=self.host, __getitem__=lambda *_: "n1")
        self.listed: list[dict[str, str]] = []

    def address(self, allocation_id: str = "a1") -> Address:
        self.allocation.id = allocation_id
        return address_of(self.job, self.allocation, Port("db", *self.own), lambda: None)


@pytest.fixture(name="lab")
def _lab() -> Iterator[Lab]:
    with closing(Forwarders()) as forwarders, socket.create_server(("127.0.0.1", 0)) as listener:
        yield Lab(forwarders, listener)


def test_an_ipv6_address_fits_into_a_url() -> None:
    assert str(Address("fd00::1", 80)) == "[fd00::1]:80"


def test_a_new_address_closes_those_of_ended_allocations(lab: Lab) -> None:
    lab.host.forwarders.open("nomad", "the API", socket.socket)
    lab.listed = [{"ID": name, "ClientStatus": "running"} for name in ("runs", "ends", "purged")]
    first = [lab.address(one["ID"]) for one in lab.listed]
    lab.listed = [lab.listed[0], {"ID": "ends", "ClientStatus": "complete"}]
    lab.address("new")
    assert lab.host.forwarders.owners == {"nomad", "runs", "new"}
    assert lab.address("runs") == first[0]


def test_an_ended_allocations_port_may_be_somebody_elses(lab: Lab) -> None:
    lab.job.nomad.sharing = Mock(allows_faults=True)
    address = lab.address()
    lab.allocation.status = "complete"
    with socket.create_connection(address, SECONDS) as client:
        assert client.recv(1) == b""
    lab.host.ssh.dial.assert_not_called()
    with pytest.raises(JobError, match="it is complete"):
        lab.address()


def test_without_ssh_the_port_has_to_accept_a_connection(lab: Lab) -> None:
    lab.host.has_ssh = False
    assert lab.address() == lab.own
    lab.listener.close()
    with pytest.raises(JobError, match=r"Connection refused; `nomad-testkit connect --ssh`") as raised:
        lab.address()
    assert raised.value.is_transient


def test_another_hosts_loopback_address_is_not_this_machines(lab: Lab) -> None:
    lab.host.has_ssh, lab.host.private_ip = False, "192.0.2.4"
    with pytest.raises(JobError, match="only on its host's loopback address"):
        lab.address()


def test_the_guard_opens_no_way_to_a_job_of_others(lab: Lab) -> None:
    sharing = lab.job.nomad.sharing = Mock(allows_faults=False, is_foreign=lambda *_: True)
    sharing.require_faults_allowed.side_effect = WriteRefused
    assert lab.address() == lab.own
    lab.listener.close()
    with pytest.raises(WriteRefused):
        lab.address()
    lab.job.spec = {"Meta": {OWNER: str(Owner.this())}}
    forwarded = lab.address()
    lab.job.spec, sharing.allows_faults = {}, True
    assert lab.address() == forwarded
