"""Checks of a job's service in Consul and over DNS, while the job runs and after it was stopped."""

from dataclasses import replace

import pytest
from support.cases.verdicts import first, pending
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.agents.clients import dns
from nomad_testkit.checks import ServiceGone, ServiceHealthy, ServiceResolves
from nomad_testkit.checks.services import GoneView
from nomad_testkit.wait import Ok, Pending

IN_NOMAD = "/v1/services?namespace=%2A&stale=true"
ON_A = "i-0a000000000000001 (172.31.16.11)"


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch) -> RecordedCluster:
    return recorded("web-running", monkeypatch).with_answer("nomad", IN_NOMAD, [])


@pytest.fixture
def gone(monkeypatch: pytest.MonkeyPatch) -> RecordedCluster:
    return recorded("web-gone", monkeypatch).with_answer("nomad", IN_NOMAD, [])


def service_of(cluster: RecordedCluster) -> str:
    """Tell the name of the service that was recorded: the job's, which is unique to a run."""
    question = str(next(iter(cluster.answers["dns"])))
    return question.split()[1].partition(".")[0]


def test_an_instance_whose_check_fails_is_told_with_its_output(running: RecordedCluster) -> None:
    check = ServiceHealthy(service_of(running), 6)
    view = check.observe(running)
    head, *tail = view.answers[0].value
    sick = replace(head, failing=("'alive' is critical: connection refused",))
    assert check.judge(replace(view, answers=first(view.answers, (sick, *tail)))) == Pending(
        f"service {check.service}: {head.node}: check 'alive' is critical: connection refused (asked on {ON_A})"
    )


def test_dns_that_differs_from_the_instances_is_told(running: RecordedCluster) -> None:
    check = ServiceResolves(service_of(running))
    answers = check.observe(running)
    head, *ports = answers[0].value.ports
    for facts, seen in (
        ({"addresses": ("10.9.9.9",)}, "DNS gives 10.9.9.9, where no instance passes"),
        ({"addresses": ()}, "DNS answers NOERROR with 0 addresses"),
        ({"ports": tuple(ports)}, f"DNS gives ports {ports}, the instances have {[head, *ports]}"),
        ({"ports": (1, *ports)}, f"DNS gives ports {[1, *ports]}, the instances have {[head, *ports]}"),
    ):
        assert check.judge(first(answers, **facts)) == Pending(f"{seen} (asked on {ON_A})")


@pytest.mark.parametrize(
    ("policy", "clients_resolve", "verdict"),
    [
        ("deny", True, "resolves on 3 clients"),
        ("deny", False, "ACLs deny by default"),
        ("allow", True, "DNS answers NXDOMAIN with 0 addresses"),
    ],
)
def test_clients_are_asked_if_acls_hide_a_service_from_the_servers_dns(
    running: RecordedCluster, policy: str, clients_resolve: bool, verdict: str
) -> None:
    config = {"DNSAddrs": ["udp://0.0.0.0:8600"], "DNSDomain": "consul.", "ACLsEnabled": True}
    config["ACLResolverSettings"] = {"ACLDefaultPolicy": policy}
    running.with_answer("consul", "/v1/agent/self", {"DebugConfig": config})
    for by_host in (*running.answers["dns"].values(), *running.answers["consul"].values()):
        by_host.setdefault("*", next(iter(by_host.values())))
    for by_host in running.answers["dns"].values():
        for host in running.servers if clients_resolve else running.hosts:
            by_host[host.instance_id] = {"code": "NXDOMAIN", "values": []}
    found = ServiceResolves(service_of(running)).verdict(running)
    assert isinstance(found, Ok) == verdict.startswith("resolves")
    assert verdict in str(found)


def native(cluster: RecordedCluster, *checks: str) -> str:
    """Let Nomad have registered the service, with an instance for each status of a check."""
    service = service_of(cluster)
    entry = {"ServiceName": service, "Namespace": "default", "NodeID": "n1", "Address": "172.31.16.21"}
    entries = [{**entry, "AllocID": f"a{number}", "Port": 24000 + number} for number in range(len(checks))]
    listed = [{"Namespace": "default", "Services": [{"ServiceName": service}]}]
    cluster.with_answer("nomad", IN_NOMAD, listed)
    cluster.with_answer("nomad", "/v1/nodes?stale=true", [{"ID": "n1", "Name": "i-7"}])
    cluster.with_answer("nomad", f"/v1/service/{service}?stale=true", entries)
    for number, status in enumerate(checks):
        check = {"Check": "alive", "Service": service, "Status": status, "Output": "it says\n  <no>"}
        cluster.with_answer("nomad", f"/v1/client/allocation/a{number}/checks", {"c1": check})
    return service


def test_a_service_that_nomad_has_registered_itself_is_judged_by_nomads_checks(gone: RecordedCluster) -> None:
    service = native(gone, "success", "success")
    assert ServiceHealthy(service, 2).verdict(gone) == Ok(f"2 instances of {service} pass")
    assert ServiceHealthy(service, 3).verdict(gone) == Pending(f"service {service}: 2 instances, on i-7, i-7")
    assert ServiceResolves(service).verdict(gone) == Ok(f"service {service} resolves on 3 servers")
    assert ServiceGone(service).verdict(gone) == pending(
        start=f"service {service} is still on i-7, i-7\n", end="a0, a1"
    )


def test_a_service_is_not_gone_while_nomad_or_a_client_does_not_answer(gone: RecordedCluster) -> None:
    service = native(gone, "success")
    del gone.answers["nomad"]["/v1/client/allocation/a0/checks"]
    assert ServiceGone(service).verdict(gone) == Pending(f"service {service} is still on i-7")
    assert ServiceHealthy(service, 1).verdict(gone) == pending("i-7: check of a0 is unknown: connection refused")
    del gone.answers["nomad"][IN_NOMAD]
    assert ServiceGone(service).verdict(gone) == pending("/v1/services did not answer: connection refused")


def test_a_native_service_whose_check_fails_is_told(gone: RecordedCluster) -> None:
    service = native(gone, "success", "failure")
    said = f"service {service}: i-7: check 'alive' is failure: it says <no>"
    assert ServiceHealthy(service, 2).verdict(gone) == Pending(said)
    assert ServiceResolves(service).verdict(gone) == Pending(
        "Nomad gives ports [24000, 24001], the instances have [24000]\n    i-7: check 'alive' is failure: it says <no>"
    )


@pytest.mark.parametrize(
    ("code", "output", "said"),
    [
        (404, "", "HTTP 404 Not Found"),
        (503, "no database\n", "HTTP 503 Service Unavailable: no database"),
        (599, "", "HTTP 599"),
        (404, "404 page not found", "404 page not found"),
        (None, "nomad: connection refused", "nomad: connection refused"),
    ],
)
def test_a_check_of_nomad_shows_its_status(gone: RecordedCluster, code: int | None, output: str, said: str) -> None:
    service = native(gone, "failure")
    check = {"Check": "alive", "Service": service, "Status": "failure", "Output": output, "StatusCode": code}
    gone.with_answer("nomad", "/v1/client/allocation/a0/checks", {"c1": check})
    assert ServiceHealthy(service, 1).verdict(gone) == pending(end=f"check 'alive' is failure: {said}")


@pytest.mark.parametrize(
    ("left", "text"),
    [
        (GoneView((), True, "NXDOMAIN"), "service {} is still in the catalog"),
        (GoneView((), False, "NOERROR"), "DNS still answers NOERROR for {}.service.consul"),
        (GoneView((), False, "SERVFAIL"), "DNS still answers SERVFAIL for {}.service.consul"),
    ],
)
def test_what_is_left_of_a_service_is_told(gone: RecordedCluster, left: GoneView, text: str) -> None:
    check = ServiceGone(service_of(gone))
    assert check.judge(first(check.observe(gone), left)) == Pending(f"{text.format(check.service)} (asked on {ON_A})")


@pytest.mark.parametrize(
    ("listens", "asked"),
    [("0.0.0.0", ("172.31.16.11", False)), ("127.0.0.1", ("127.0.0.1", True)), ("[::1]", ("::1", True))],
)
def test_dns_is_queried_where_it_listens(
    gone: RecordedCluster, monkeypatch: pytest.MonkeyPatch, listens: str, asked: tuple[str, bool]
) -> None:
    queries = []

    def ask(address: str, port: int, name: str, kind: str, **how: object) -> dns.DnsAnswer:
        queries.append((address, "dial" in how, port, name))
        return dns.DnsAnswer("NOERROR", ())

    monkeypatch.setattr(dns, "ask", ask)
    config = {"DNSAddrs": [f"tcp://{listens}:53"], "DNSDomain": "corp."}
    cluster, service = gone.only(1).with_answer("consul", "/v1/agent/self", {"DebugConfig": config}), service_of(gone)
    assert ServiceGone(service).verdict(cluster) == Pending(f"DNS still answers NOERROR for {service}.service.corp")
    assert queries == [(*asked, 53, f"{service}.service.corp")]
    config["DNSAddrs"] = []
    assert ServiceGone(service).verdict(cluster) == Ok(f"service {service} is gone")
