"""Who calls a service, and what is reported.

tests/hosts/colocated/test_needed_rules.py closes a real security group.
"""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.verdicts import pending

from nomad_testkit.checks import Answer, ServiceHealthy, ServiceReachable
from nomad_testkit.checks.registration import ServiceInstance, ServiceView
from nomad_testkit.cluster.check import HostRef, NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.ssh import CommandResult
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Ok, Pending

CHECK = ServiceReachable("web")


class Lab:
    """Hosts at 10.0.0.N, servers first; each client has an instance of the service, and each call has one result."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, servers: int, clients: int, status: int = 0, said: str = ""):
        self.calls: set[tuple[str, str]] = set()
        hosts = [self._host(number, CommandResult(status, "", said)) for number in range(servers + clients)]
        self.cluster: Any = SimpleNamespace(hosts=hosts, servers=hosts[:servers], clients=hosts[servers:])
        self.register(monkeypatch, *(ServiceInstance("node", host.private_ip, 20001, ()) for host in hosts[servers:]))

    def register(self, monkeypatch: pytest.MonkeyPatch, *instances: ServiceInstance) -> None:
        view = ServiceView(None, (Answer(HostRef.of(self.cluster.hosts[0]), instances),))
        monkeypatch.setattr(ServiceHealthy, "observe", lambda *_: view)

    def _host(self, number: int, result: CommandResult) -> Host:
        address = f"10.0.0.{number}"

        def run(command: str, **_: Any) -> CommandResult:
            self.calls.add((address, command.split()[-2]))
            return result

        instance = Instance(f"i-{number}", "hosts", "running", address, "", "a", "ami-1")
        host = Host(instance, address=address, ssh_user="admin", key_path=Path("no-key"))
        host.run = run  # type: ignore[method-assign]
        return host


@pytest.mark.parametrize(("clients", "calls"), [(1, {(0, 1)}), (3, {(2, 1), (3, 2), (1, 3)})])
def test_each_instance_is_called_from_another_host(
    clients: int, calls: set[tuple[int, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = Lab(monkeypatch, 1, clients)
    assert CHECK.verdict(lab.cluster) == Ok(f"{clients} instances of service web accept connections from other hosts")
    assert lab.calls == {(f"10.0.0.{caller}", f"10.0.0.{called}") for caller, called in calls}


FAILED = "i-0 (10.0.0.0) cannot reach node at 10.0.0.1, tcp 20001: "


@pytest.mark.parametrize(
    ("servers", "clients", "status", "said", "verdict"),
    [
        (1, 1, 124, "", Pending(f"{FAILED}no response within 3 s")),
        (1, 1, 1, "bash: /dev/tcp/10.0.0.1/20001: Connection refused\n", Pending(f"{FAILED}Connection refused")),
        (1, 1, 127, "timeout: not found", NotLookedAt("bash and timeout")),
        (0, 1, 0, "", NotLookedAt("a second host")),
        (1, 0, 0, "", Pending("service web has no instances")),
    ],
)
def test_a_service_that_was_not_reached_never_passes(
    servers: int, clients: int, status: int, said: str, verdict: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert CHECK.verdict(Lab(monkeypatch, servers, clients, status, said).cluster) == verdict


LOCAL = "local 10.0.2.15 dev lo src 10.0.2.15 uid 1000 \n    cache <local> \n"
BRIDGE = "172.17.0.2 dev docker0 src 172.17.0.1 uid 1000 \n    cache \n"
GATEWAY = "172.17.0.2 via 10.0.0.254 dev eth0 src 10.0.0.1 uid 1000 \n    cache \n"
SUBNET = "10.0.0.77 dev eth0 src 10.0.0.1 uid 1000 \n    cache \n"


@pytest.mark.parametrize(
    ("address", "at_caller", "at_home", "why"),
    [
        ("10.0.2.15", LOCAL, LOCAL, "leads to the caller itself"),
        ("127.0.0.1", LOCAL, LOCAL, "leads to the caller itself"),
        ("localhost", LOCAL, LOCAL, "leads to the caller itself"),
        ("172.17.0.2", BRIDGE, BRIDGE, "leads to the caller's own containers"),
        ("10.0.0.0", SUBNET, SUBNET, "that is the address of i-0 (10.0.0.0), not of the instance's host"),
        ("10.0.0.77", SUBNET, SUBNET, "no address of the instance's host or its containers"),
        ("192.0.2.1", GATEWAY, GATEWAY, "no address of the instance's host or its containers"),
        pytest.param("10.0.0.77", SUBNET, LOCAL, "", id="a second address"),
        pytest.param("100.64.0.1", BRIDGE, LOCAL, "", id="a VPN"),
        pytest.param("172.17.0.2", GATEWAY, BRIDGE, "", id="a routed container"),
        pytest.param("client.example", SUBNET, LOCAL, "", id="its name"),
    ],
)
def test_the_answer_has_to_come_from_the_instances_host(
    address: str, at_caller: str, at_home: str, why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = Lab(monkeypatch, 1, 1)
    names = {"localhost": "127.0.0.1", "client.example": "10.0.0.1"}
    for host, route in zip(lab.cluster.hosts, (at_caller, at_home), strict=True):

        def run(command: str, route: str = route, **_: Any) -> CommandResult:
            asked = command.split()[-1]
            if "getent" in command:
                return CommandResult(0, f"{names[asked]} STREAM {asked}\n{names[asked]} DGRAM\n", "")
            return CommandResult(0, route if asked == names.get(address, address) else SUBNET, "")

        host.run = run
    lab.register(monkeypatch, ServiceInstance("i-1", address, 20001, ()))
    verdict = CHECK.verdict(lab.cluster)
    assert verdict == pending(f"cannot reach i-1 at {address}, tcp 20001: ", why) if why else isinstance(verdict, Ok)


def test_one_address_does_not_answer_for_two_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = Lab(monkeypatch, 1, 2)
    lab.register(monkeypatch, *(ServiceInstance(node, "10.0.0.2", 20001, ()) for node in ("i-1", "i-2")))
    assert CHECK.verdict(lab.cluster) == pending("cannot reach i-1 at 10.0.0.2", "that is the address of i-2")


@pytest.mark.parametrize(("node_address", "kind"), [("192.0.2.1", Ok), ("192.0.2.2", Pending), ("", Pending)])
def test_an_external_node_answers_only_at_its_own_address(
    node_address: str, kind: type, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = Lab(monkeypatch, 1, 1)
    lab.register(monkeypatch, ServiceInstance("external", "192.0.2.1", 20001, (), node_address))
    assert isinstance(CHECK.verdict(lab.cluster), kind)
