"""Which instances get requests, and from where. tests/hosts/rollout sends real ones."""

import errno
from itertools import count
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, stub

from nomad_testkit.errors import AgentApiError
from nomad_testkit.operations.http_traffic import discovery, flow, routes, senders
from nomad_testkit.operations.http_traffic.discovery import Discovery, Endpoint
from nomad_testkit.operations.http_traffic.routes import HERE, OTHER_HOSTS, OWN_HOST, Routes
from nomad_testkit.operations.http_traffic.senders import OK, REFUSED, UNMEASURED, Outcome, Request
from nomad_testkit.wait import Ok, Pending

HOME = host(address="192.0.2.1", addresses={"172.31.0.5"}, ssh="home")
SERVER = host("servers-1", ssh="server")
WEB, ON_LOOPBACK, STRANGER = Endpoint("172.31.0.5", 80), Endpoint("127.0.0.1", 80), Endpoint("10.9.9.9", 80)


@pytest.fixture
def routed(fake: Any) -> Any:
    def routed(*reaching: str, request: Request | None = None, home: Any = HOME, **more: Any) -> Routes:
        def outcome(sender: str, request: Request) -> Outcome:
            return Outcome(OK if sender in reaching else REFUSED, f"{sender} to {request.address}")

        def sender(ssh: str) -> Any:
            return stub(failure="", send=lambda request, _: outcome(ssh, request))

        fake(routes, HostSender=sender, send_directly=lambda _, request, __: outcome("here", request))
        fake(Routes, host_of=lambda *_: home)
        return Routes(cluster_of([SERVER], [HOME]), request or Request("", 0), timeout=1, **more)

    return routed


@pytest.mark.parametrize(
    ("reaching", "endpoint", "route", "sent"),
    [
        (["server", "home", "here"], WEB, OTHER_HOSTS, "server to 172.31.0.5"),
        (["home", "here"], WEB, OWN_HOST, "home to 172.31.0.5"),
        (["here"], WEB, HERE, "here to 192.0.2.1"),
        (["server", "home"], ON_LOOPBACK, OWN_HOST, "home to 127.0.0.1"),
    ],
)
def test_requests_take_the_first_open_route(routed: Any, reaching: Any, endpoint: Any, route: str, sent: str) -> None:
    made = routed(*reaching)
    made.choose([endpoint], patient=False)
    assert (made.route, bool(made._senders)) == (route, route != HERE)
    assert made.send(endpoint).detail == sent


def test_no_request_goes_to_a_stranger(routed: Any) -> None:
    assert routed("here").send(STRANGER).cause == UNMEASURED
    assert routed("home").send_at_home(STRANGER, Request("", 0)).cause == UNMEASURED
    assert routed("home").send_at_home(WEB, Request("", 0)).cause == OK


def test_a_request_without_a_sender_is_not_lost(routed: Any) -> None:
    assert routed(route=OTHER_HOSTS).send(WEB).cause == UNMEASURED
    assert routed(route=OWN_HOST, home=None).send(WEB).cause == UNMEASURED


def test_a_sender_that_starts_after_the_end_is_closed(routed: Any) -> None:
    made = routed(route=OWN_HOST)
    made.close()
    made.maintain([WEB])
    made._senders[HOME.instance_id].close.assert_called_once()


@pytest.fixture
def nomad(fake: Any) -> Any:
    """A Nomad that lists one instance of web, which has a check."""
    row = {"ID": "r", "NodeID": "n1", "AllocID": "a", "Namespace": "default", "Address": "172.31.0.5", "Port": 80}
    group = {"Name": "web", "Services": [{"Name": "web", "Checks": [{}]}], "Tasks": []}
    alloc = {"Job": {"ID": "web", "Name": "web", "TaskGroups": [group]}, "TaskGroup": "web", "ClientStatus": "running"}
    api = stub(nodes=lambda: [{"ID": "n1", "Name": "clients-0"}], failing=[], **{"get.return_value": alloc})
    fake(discovery, nomad_registrations=lambda *_: [row])
    fake(discovery.ServiceInstance, of_nomad=lambda *_: stub(failing=api.failing))
    return api


def test_an_instance_in_nomad_counts_once_it_has_passed(nomad: Any) -> None:
    found = Discovery(stub(), "web")
    nomad.failing.append("up")
    assert found._in_nomad(nomad) == []
    nomad.failing.clear()
    assert [one.node.name for one in found._in_nomad(nomad)] == ["clients-0"]
    nomad.failing.append("up")
    assert len(found._in_nomad(nomad)) == 1


def test_an_unknown_state_is_not_an_absence(nomad: Any) -> None:
    nomad.get.side_effect = refusal(500)
    with pytest.raises(AgentApiError):
        Discovery(stub(), "web")._in_nomad(nomad)


@pytest.mark.parametrize(("service", "why"), [("web", "no instance passes"), ("wep", "not registered in Nomad")])
def test_an_absence_is_explained(service: str, why: str) -> None:
    assert why in Discovery(stub(agents=["nomad"], **{"nomad.services": lambda: ["web"]}), service).explain_absence()


def test_a_lack_of_this_machine_loses_no_request() -> None:
    assert senders._of_error(OSError(errno.EMFILE, "Too many open files"), 0).cause == UNMEASURED


@pytest.mark.parametrize(("has_started", "why"), [(False, "it did not start"), (True, "it stopped responding")])
def test_a_silent_sender_is_given_up(fake: Any, has_started: bool, why: str) -> None:
    fake(senders, _SLACK=0)
    sender = stub(failure="", _ids=count(), _in_flight={}, **{"_started.wait.return_value": has_started})
    assert senders.HostSender.send(sender, Request("a", 80), 0).cause == UNMEASURED
    assert sender.close.call_args_list[0].args == (why,)


def test_the_end_of_a_host_is_noted_with_its_allocations(fake: Any) -> None:
    fake(flow, note_hosts=(noted := stub()))
    cluster = stub(hosts=[HOME], former_hosts=[])
    cluster.refresh = lambda: cluster.former_hosts.append(cluster.hosts.pop())
    flow.Traffic._follow_hosts(traffic := stub(_cluster=cluster))
    assert (noted.called, traffic._allocations.look.called) == (True, True)


@pytest.mark.parametrize(("drains", "fails"), [(Ok(None), False), (Pending("clients-0 is shutting down"), True)])
def test_traffic_fails_if_its_drains_stay_unknown(fake: Any, drains: Any, fails: bool) -> None:
    fake(flow, WITHIN=0)
    traffic = stub(_threads=[stub()], _endpoints=[], _in_flight=[], _failures=[], _find_undrained=lambda: drains)
    flow.Traffic._finish(traffic)
    assert ("clients-0 is shutting down" in "".join(traffic._failures)) == fails
