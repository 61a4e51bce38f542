"""What one look at a load balancer asks, and of whom. tests/hosts/terraform has real balancers."""

from dataclasses import replace
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, stub

from nomad_testkit.cluster.calls import Page, Response
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.scenarios.balancers import observation, routes
from nomad_testkit.scenarios.balancers.observation import Member, Observation
from nomad_testkit.scenarios.balancers.routes import CLASSIC, NETWORK, Balancer, HealthCheck, Node, Pool, Route

POOL = Pool("web", "HTTP", 8080, HealthCheck("HTTP", 0, "/up"))
ROUTE, ENTRY, HOME = Route("HTTP", 80, POOL), "172.31.0.9", "172.31.0.5"
CLIENT = host(**{"instance.availability_zone": "a"})
SERVER = host("servers-1", private_ip="172.31.0.6")
WORKS = {(HOME, 8080, "http"): 200, (ENTRY, 80, "http"): 204}
"""The status at each address, port and scheme; nothing listens elsewhere."""


@pytest.fixture
def look(fake: Any) -> Any:
    def look(route: Route = ROUTE, *, state: str = "healthy", statuses: Any = WORKS, **more: Any) -> Observation:
        def connect(_: Any, address: str, port: int) -> str:
            return "" if any(one[:2] == (address, port) for one in statuses) else "refused"

        def request(caller: Any, address: str, port: int, page: Page, **_: Any) -> Response:
            return Response(statuses.get((address, port, page.scheme), 0), caller.name.encode())

        targets = {more.get("target", CLIENT.instance_id): state} if state else {}
        listed = [{"Target": {"Id": one, "Port": 8080}, "TargetHealth": {"State": state}} for one in targets]
        api = stub(**{"describe_target_health.return_value": {"TargetHealthDescriptions": listed}})
        kind = more.get("kind", CLASSIC)
        fake(observation, as_target=lambda _: stub(client=lambda _: api if kind == NETWORK else None))
        fake(observation, find_instances=lambda *_, **__: {}, security_groups=stub(), network_acls=stub())
        fake(observation, connect=connect, request=request, target_states=lambda *_: targets)
        fake(observation, scaling_groups=lambda *_: more.get("groups", []), balancers_of=lambda group: group)
        fake(observation, missing_rule=lambda *_: more.get("rule"), dropped_by=lambda *_: None)
        balancer = Balancer("web", kind, [route], [Node("a", Party("the load balancer", ENTRY))])
        return observation.Observer(cluster_of([], [CLIENT, SERVER]), balancer, ()).look(route)

    return look


def test_a_healthy_target_is_called_directly_and_through_the_listener(look: Any) -> None:
    seen = look()
    assert seen.members == [Member(8080, True, "clients-0", listens=True, check=Response())]
    assert (seen.direct.status, seen.scheme, seen.through.status) == (200, "http", 204)


def test_the_check_of_an_unhealthy_target_is_repeated_on_its_host(look: Any) -> None:
    seen = look(state="unhealthy", statuses=WORKS | {(HOME, 8080, "http"): 404})
    assert (seen.members[0].check.status, seen.through) == (404, None)
    assert look(state="unhealthy", statuses={}).members[0].check is None


def test_of_a_stranger_only_the_health_is_known(look: Any) -> None:
    assert look(target="i-other").members == [Member(8080, True)]


def test_a_target_that_speaks_another_scheme_is_seen(look: Any) -> None:
    assert look(statuses=WORKS | {(HOME, 8080, "http"): 400, (HOME, 8080, "https"): 200}).scheme == "https"


def test_a_listener_without_targets_gets_a_request(look: Any) -> None:
    assert look(replace(ROUTE, pool=None)).through.status == 204


def test_a_listener_that_refuses_or_admits_nobody(look: Any) -> None:
    assert look(statuses={(HOME, 8080, "http"): 200}).through.error == "refused"
    assert look(rule="no rule admits it").through is None


def test_no_target_of_a_network_balancer_calls_itself(look: Any) -> None:
    assert (look().through.body, look(kind=NETWORK).through.body) == (b"clients-0", b"servers-1")


def test_hosts_are_detached_only_if_nothing_would_register_them(look: Any) -> None:
    assert look(state="").is_detached
    assert not look(state="", groups=[["web"]]).is_detached
    assert not look(replace(ROUTE, pool=replace(POOL, takes_instances=False)), state="").is_detached
    assert not look(state="", statuses={}).is_detached


def test_a_listeners_rules_and_its_fixed_response_are_routes() -> None:
    forward = {"Actions": [{"TargetGroupArn": "api"}], "Conditions": [{"Field": "path-pattern", "Values": ["/api*"]}]}
    listener = {"Protocol": "HTTP", "Port": 80, "ListenerArn": "l", "DefaultActions": [{"Type": "fixed-response"}]}
    found = {"Listeners": [listener], "Rules": [forward]}
    api = stub(**{"get_paginator.return_value.paginate.return_value.search": found.get})
    api.describe_target_groups.return_value = {"TargetGroups": [{"Protocol": "HTTP", "Port": 8080}]}
    assert [(str(one), bool(one.pool)) for one in routes._routes(api, "a")] == [
        ("HTTP:80", False),
        ("HTTP:80 /api*", True),
    ]
