"""Who calls a service, and what is reported.

tests/hosts/colocated/test_needed_rules.py closes a real security group.
"""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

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
        instances = tuple(ServiceInstance("node", host.private_ip, 20001, ()) for host in self.cluster.clients)
        view = ServiceView(None, (Answer(HostRef.of(hosts[0]), instances),))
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
