"""How actions are judged; tests/hosts/colocated, tests/hosts/encrypted and tests/hosts/docker try them on hosts."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography import x509
from support.fakes.made_certificates import self_signed

from nomad_testkit import Cluster, events
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import Lacking
from nomad_testkit.jobs.probes import job_network
from nomad_testkit.scenarios import actions
from nomad_testkit.scenarios.actions.calls import http_probes
from nomad_testkit.scenarios.actions.certificates import judge_certificate
from nomad_testkit.scenarios.actions.enabled_drivers import judge_drivers
from nomad_testkit.scenarios.actions.reloads import reload_errors
from nomad_testkit.scenarios.actions.results import Action, Trial
from nomad_testkit.wait import Broken, Ok, Pending

NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("action", [getattr(actions, name) for name in actions.__all__], ids=actions.__all__)
def test_an_action_refuses_a_connected_cluster(action: Callable[[Any], None]) -> None:
    cluster: Any = SimpleNamespace(is_connected=True, hosts=(), target="staging")
    cluster.needs = lambda *needs: Cluster.needs(cluster, *needs)
    with pytest.raises(Lacking, match="expected a cluster that nomad_testkit deployed"):
        action(cluster)


def certificate(age: float, left: float) -> x509.Certificate:
    return x509.load_pem_x509_certificate(self_signed(NOW - timedelta(days=age), NOW + timedelta(days=left)))


@pytest.mark.parametrize(
    ("age", "left", "kind"),
    [
        (366, -1, Broken),
        (345, 20, Broken),
        (325, 40, Ok),
        (3600, 40, Ok),
        (1, 6, Ok),
        (2.7, 0.3, Ok),
        (6.9, 0.1, Broken),
    ],
)
def test_a_certificate_expires_soon_in_relation_to_its_life(age: float, left: float, kind: type) -> None:
    served = certificate(age, left)
    assert isinstance(judge_certificate(served, served, "a.pem", NOW), kind)


@pytest.mark.parametrize(
    ("stored", "file", "kind"), [(certificate(0, 365), "a.pem", Pending), (None, "a.pem", NotLookedAt), (None, "", Ok)]
)
def test_a_certificate_is_compared_with_its_file(stored: x509.Certificate | None, file: str, kind: type) -> None:
    assert isinstance(judge_certificate(certificate(1, 100), stored, file, NOW), kind)


HEALTHY, ABSENT = {"Detected": True, "Healthy": True}, {"Detected": False, "HealthDescription": "no daemon"}
PODMAN = "nomad-driver-podman"


@pytest.mark.parametrize(
    ("name", "state", "given", "kind"),
    [
        ("exec", HEALTHY, {}, Ok),
        ("exec", ABSENT, {}, Broken),
        ("raw_exec", {"HealthDescription": "disabled"}, {"plugin": "raw_exec"}, None),
        ("java", HEALTHY, {}, NotLookedAt),
        ("java", ABSENT, {}, None),
        ("java", ABSENT, {"driver.allowlist": "exec, java"}, Pending),
        ("docker", ABSENT, {}, None),
        ("docker", ABSENT, {"plugin": "docker"}, Pending),
        ("docker", ABSENT, {"starts": "yes"}, Pending),
        ("qemu", {"Detected": True, "Healthy": False}, {}, Pending),
        ("podman", ABSENT, {"plugin": PODMAN}, Pending),
        ("podman", None, {"plugin": PODMAN}, Broken),
        ("podman", None, {"plugin": PODMAN, "driver.denylist": "podman"}, None),
    ],
)
def test_a_driver_counts_once_it_is_enabled(name: str, state: Any, given: dict[str, str], kind: type | None) -> None:
    config = {"Client": {"Options": given}, "Plugins": [{"Name": given["plugin"]}] if "plugin" in given else None}
    judged = judge_drivers({name: state} if state else {}, config, starts_docker="starts" in given)
    assert [(driver, type(outcome)) for driver, outcome in judged] == ([(name, kind)] if kind else [])


@pytest.mark.parametrize(
    ("line", "failed"),
    [
        ('2030-01-01T00:00:00Z [ERROR] agent: Reload config failed: error="failed to parse"', True),
        ('{"@level":"error","@message":"Reload config failed","@module":"agent"}', True),
        ('    2030-01-01T00:00:00Z [ERROR] http: reloading config failed: error="no such file"', True),
        ('    2030-01-01T00:00:00Z [ERROR] agent: failed to reload the config: error="bad key"', True),
        ("Error reloading: Unexpected response code: 403", True),
        ('==> Failed to check for updates: Get "https://checkpoint-api.hashicorp.com/v1/check": no such host', False),
        ("    2030-01-01T00:00:00Z [INFO]  client.fingerprint_mgr: reloading fingerprinter: fingerprinter=cni", False),
        ("    2030-01-01T00:00:00Z [ERROR] client.rpc: error performing RPC to server: rpc failed", False),
    ],
)
def test_only_errors_of_the_reload_count(line: str, failed: bool) -> None:
    assert bool(reload_errors(line)) is failed


def node(default: str, *drivers: str, cni: bool = False, **named: str) -> dict[str, Any]:
    plugins = ("bridge", "firewall", "host-local", "loopback", "portmap") if cni else ("bridge",)
    addresses = [{"Alias": alias, "Address": address} for alias, address in {"default": default, **named}.items()]
    networks = {"Networks": [{"Mode": "host", "IP": default}], "NodeNetworks": [{"Addresses": addresses}]}
    attributes = {f"plugins.cni.version.{name}": "v1" for name in plugins}
    states = dict.fromkeys(drivers, HEALTHY)
    return {"Address": "10.0.0.1", "NodeResources": networks, "Drivers": states, "Attributes": attributes}


@pytest.mark.parametrize(
    ("client", "network"),
    [
        (node("10.0.0.1", other="10.9.9.9"), ("default", "10.0.0.1")),
        (node("127.0.0.1"), ("default", "127.0.0.1")),
        (node("127.0.0.1", docker="172.17.0.1", vpc="10.0.0.1"), ("vpc", "10.0.0.1")),
        (node("172.17.0.1", vpc="10.0.0.1"), ("default", "172.17.0.1")),
    ],
)
def test_a_named_network_replaces_only_a_default_on_loopback(client: Any, network: tuple[str, str]) -> None:
    assert job_network(client) == network


@pytest.mark.parametrize(
    ("client", "probes"),
    [
        (node("10.0.0.1", "exec", "raw_exec"), [("raw_exec", False)]),
        (node("10.0.0.1", "docker", cni=True), [("docker", False), ("docker", True)]),
        (node("10.0.0.1", "docker", "exec", cni=True), [("exec", False), ("docker", False), ("exec", True)]),
    ],
)
def test_a_client_gets_a_probe_for_each_kind_of_network(client: Any, probes: list[tuple[str, bool]]) -> None:
    assert [(probe.driver, probe.bridge) for probe in http_probes(client)] == probes


def test_an_action_that_was_not_tried_is_reported_with_its_reason() -> None:
    host: Any = SimpleNamespace(name="clients-0")
    emitted: list[Any] = []
    stop = events.listen(emitted.append)
    try:
        Trial(Mock(), "a reload").conclude([Action(host, "reload", NotLookedAt("a unit"))], needs="", warns=True)
    finally:
        stop()
    assert [(one.seen, one.why_not) for one in emitted] == [("not looked at: needs a unit", "needs a unit")]
