"""Checks of what is registered in Consul and Nomad, against recorded answers of a healthy and a damaged cluster."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.verdicts import everyone, first, pending
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks import Check, NodesReady, Registered
from nomad_testkit.checks.registration import ServiceInstance
from nomad_testkit.checks.service_health import LatestOutputs
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.wait import Broken, Ok, Pending

ON = ("i-0a000000000000001 (172.31.16.11)", "i-0a000000000000002 (172.31.32.12)", "i-0a000000000000003 (172.31.48.13)")
KILLED = "i-0c000000000000003"
C1 = "i-0c000000000000001"
DEAD = f"{KILLED}: check 'Serf Health Status' is critical: Agent not live or unreachable"
DOWN = f"{KILLED} is down"
UNADVERTISED = NotLookedAt("a Nomad that registers itself in Consul (auto_advertise)")


@pytest.mark.parametrize(
    ("check", "recording", "verdict"),
    [
        (Registered("consul", 3), "healthy", Ok("service consul passes on 3 nodes")),
        (Registered("nomad", 3), "healthy", Ok("service nomad passes on 3 nodes")),
        (Registered("nomad-client", 3), "healthy", Ok("service nomad-client passes on 3 nodes")),
        (Registered("nomad-client", 3), "failed-client", Pending(f"service nomad-client: {DEAD}")),
        (Registered("consul", 5), "healthy", Pending("the cluster has 3 hosts for service consul")),
        (NodesReady(3), "healthy", Ok("3 nodes are ready")),
        (NodesReady(3), "failed-client", Pending(f"2 nodes are ready, {DOWN}")),
        (NodesReady(6), "healthy", Pending("3 nodes are ready")),
    ],
)
def test_what_was_recorded(check: Check[Any], recording: str, verdict: object) -> None:
    assert check.verdict(recorded(recording)) == verdict


def test_a_service_on_too_few_and_on_wrong_nodes_is_told() -> None:
    check = Registered("nomad", 3)
    view = check.observe(recorded("healthy"))
    instances = view.answers[0].value
    moved = tuple(replace(one, node="i-9") if one.node == "i-0a000000000000003" else one for one in instances)
    assert check.judge(replace(view, answers=first(view.answers, moved))) == Pending(
        f"service nomad: missing on {ON[2]}, also on i-9 (172.31.48.13) (asked on {ON[0]})"
    )


@pytest.mark.parametrize(
    ("facts", "text"),
    [
        ({"SchedulingEligibility": "ineligible"}, f"{C1} is ineligible"),
        ({"Drain": True}, f"{C1} is draining"),
        ({"Status": "initializing"}, f"{C1} is initializing"),
        ({"Version": "1.5.0"}, "several versions: 1.5.0, 1.6.1"),
        (
            {"Name": "i-9"},
            f"3 nodes are ready, {C1} (172.31.16.21) is missing, i-9 (172.31.16.21) is not of this cluster",
        ),
    ],
)
def test_a_node_that_takes_no_work_or_differs_is_told(facts: dict[str, Any], text: str) -> None:
    check = NodesReady(3)
    view = check.observe(recorded("healthy"))
    nodes = [node | facts if node["Name"] == C1 else node for node in view.answers[0].value]
    assert check.judge(replace(view, answers=everyone(view.answers, nodes))) == pending(text)


def test_the_old_node_of_a_client_that_registered_anew_is_told() -> None:
    check = NodesReady(3)
    view = check.observe(recorded("healthy"))
    nodes = view.answers[0].value
    twice = [*nodes, next(node | {"ID": "new"} for node in nodes if node["Name"] == C1)]
    assert check.judge(replace(view, answers=everyone(view.answers, twice))) == pending(
        f"4 nodes are ready, {C1} (172.31.16.21) is listed twice"
    )
    # It does not stand in for another client.
    twice = [node for node in twice if node["Name"] != KILLED]
    assert check.judge(replace(view, answers=everyone(view.answers, twice))) == pending("is missing", "listed twice")


@pytest.mark.parametrize(
    ("runs_client", "on_purpose", "kind"), [(True, False, Broken), (False, False, Ok), (True, True, Ok)]
)
def test_a_server_that_runs_a_client(runs_client: bool, on_purpose: bool, kind: type) -> None:
    """It counts before its node has registered."""
    healthy = recorded("healthy")
    server, nodes = healthy.nomad_servers[0], healthy.nomad_servers[0].nomad.nodes(stale=True)
    own = [nodes[0] | {"ID": "own", "Name": server.instance_id, "Address": server.private_ip}] if on_purpose else []
    cluster = healthy.with_answer("nomad", "/v1/nodes?stale=true", [*nodes, *own])
    cluster = cluster.with_answer("nomad", "/v1/agent/self", {"stats": {"client": {}} if runs_client else {}})
    clients = [*cluster.nomad_clients, server] if on_purpose else cluster.nomad_clients
    view: Any = SimpleNamespace(hosts=cluster.hosts, nomad_servers=[server], nomad_clients=clients)
    verdict = NodesReady().verdict(view)
    assert type(verdict) is kind, verdict
    if isinstance(verdict, Broken):
        assert verdict.reason.startswith(f"the server {ON[0]} also runs a Nomad client")
        assert [(cause.kind, cause.host) for cause in verdict.causes] == [("server-runs-client", server.instance_id)]


def instance(own: str = "", *statuses: str) -> ServiceInstance:
    """Read an instance whose service has an address of its own, and checks in these states."""
    node = {"Node": "i-1", "Address": "10.0.0.1"}
    checks = [{"Name": "alive", "Status": status, "Output": ""} for status in statuses]
    return ServiceInstance.parse({"Node": node, "Service": {"Address": own, "Port": 80}, "Checks": checks})


@pytest.mark.parametrize(
    ("status", "failing"), [("passing", 0), ("warning", 1), ("critical", 1), ("maintenance", 1), ("unknown", 1)]
)
def test_only_a_check_that_passes_is_not_failing(status: str, failing: int) -> None:
    assert len(instance("", status).failing) == failing


def test_a_services_own_address_comes_before_its_nodes() -> None:
    assert (instance("").address, instance("10.0.0.9").address) == ("10.0.0.1", "10.0.0.9")


@pytest.mark.parametrize(
    ("config", "verdict"),
    [
        ({"Consuls": [{"AutoAdvertise": True}]}, pending(f"missing on {ON[0]}")),
        ({"Consuls": [{"AutoAdvertise": False}]}, UNADVERTISED),
        ({"Consul": {"AutoAdvertise": False}}, UNADVERTISED),
    ],
)
def test_only_a_nomad_that_should_register_itself_is_missing(config: dict[str, Any], verdict: object) -> None:
    cluster = recorded("healthy").with_answer("consul", "/v1/health/service/nomad?stale=", [])
    assert Registered("nomad", 3).verdict(cluster.with_answer("nomad", "/v1/agent/self", {"config": config})) == verdict


def failing_entry(node: str, output: str, serf: str = "passing", kind: str = "ttl") -> dict[str, Any]:
    service = {"ID": "_nomad-task-0a1b2c3d-0000-4000-8000-123456789abc-group-api-api-http", "Address": "", "Port": 80}
    check = {"Name": "ready", "CheckID": "c1", "Status": "critical", "Output": output, "ServiceID": service["ID"]}
    of_node = {"Name": "Serf", "Status": serf, "Output": "", "ServiceID": ""}
    return {"Node": {"Node": node, "Address": ""}, "Service": service, "Checks": [of_node, check | {"Type": kind}]}


@pytest.mark.parametrize(
    ("entry", "at_agent", "said"),
    [
        (failing_entry("i-1", ""), {"Status": "critical", "Output": "404"}, "404"),
        (failing_entry("i-1", "refused"), {"Status": "critical", "Output": "404"}, "404"),
        (failing_entry("i-1", "refused"), {"Status": "passing", "Output": "200 OK"}, "refused"),
        (failing_entry("i-1", "refused", serf="critical"), {"Status": "critical", "Output": "404"}, "refused"),
        (failing_entry("elsewhere", ""), {"Status": "critical", "Output": "404"}, "no output"),
        (failing_entry("elsewhere", "", kind="http"), {}, "only its own agent has its output"),
        (failing_entry("i-1", "", kind="http"), {"Status": "critical", "Output": ""}, "it has not run yet"),
    ],
)
def test_the_output_of_a_failing_check_comes_from_its_own_agent(entry: Any, at_agent: Any, said: str) -> None:
    host = Mock(instance_id="i-1", private_ip="10.0.0.1", aliases=(), addresses=())
    host.consul.get.return_value = {"c1": at_agent}
    latest = LatestOutputs(Mock(hosts=[host], own_hosts=[host]))
    for instance in latest.instances([entry, entry]):
        assert (instance.allocation[:8], str(*instance.checks)) == ("0a1b2c3d", f"'ready' is critical: {said}")
    assert host.consul.get.call_count <= 1
