"""Traffic to a server on this machine, by its URL and through a stand-in for Consul."""

import threading
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS, eventually
from support.fakes.fake_clock import Clock
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit import Cluster, events
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import AgentApiError, CheckFailed, UsageError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults.fault import Fault
from nomad_testkit.jobs.history import JobHistory
from nomad_testkit.jobs.own_jobs import OwnJobs
from nomad_testkit.operations import Traffic, traffic
from nomad_testkit.operations.http_traffic import flow as traffic_flow
from nomad_testkit.operations.http_traffic.discovery import Discovery, Endpoint
from nomad_testkit.operations.http_traffic.routes import Routes
from nomad_testkit.operations.http_traffic.senders import Outcome, Request
from nomad_testkit.results.acceptances import Accepted, accepting, inherited, utc_today
from nomad_testkit.results.of_errors import failures_of

HOW: dict[str, Any] = {"rate": 100, "timeout": SECONDS, "within": SECONDS}


class Service(QuietHandler):
    status = 200
    answered: list[int]

    def do_GET(self) -> None:
        self.answered.append(status := self.status)
        self.answer(status, b"")


@pytest.fixture
def port() -> Iterator[int]:
    Service.status, Service.answered = 200, []
    with serving(Service) as port:
        yield port


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    target: Any = SimpleNamespace(describe=dict, instances=lambda run_id: [])
    return Cluster("nt-1", target, [], Roles(("servers",), (), ()), "admin", Path())


def test_every_failed_request_is_reported_with_its_step_or_fault(cluster: Cluster, port: int) -> None:
    heard: list[Any] = []
    stop = events.listen(heard.append)
    with traffic(cluster, f"http://127.0.0.1:{port}/?token=hidden", **HOW) as requests:
        for status, change in ((503, step(cluster, "one")), (404, Fault("two", lambda _: None, run_id="nt-1"))):
            with change:
                Service.status = status
                requests.await_requests(3)
                Service.status = 200
    stop()
    assert requests.sent == len(Service.answered) - 1  # the first one showed that the service responds
    assert requests.lost == len(Service.answered) - Service.answered.count(200)
    assert {("5xx", "one"), ("4xx", "two")} <= {(loss.cause, loss.step) for loss in requests.losses}
    assert [(one.sent, one.lost) for one in heard if isinstance(one, events.TrafficEvent)] == [
        (requests.sent, requests.lost)
    ]
    with pytest.raises(CheckFailed, match=rf"\d+ 5xx \(HTTP 503\) at 127.0.0.1:{port}, during one") as failure:
        requests.require_no_loss()
    assert "hidden" not in str(failure.value)


def test_a_step_around_the_traffic_counts_and_so_does_the_state_at_the_end(cluster: Cluster, port: int) -> None:
    with (
        step(cluster, "outer"),
        traffic(cluster, f"http://127.0.0.1:{port}", rate=0.1, timeout=SECONDS, within=SECONDS) as requests,
    ):
        Service.status = 500
    assert requests.losses[-1].step == "outer"


@pytest.mark.parametrize(("undrained", "in_0_7"), [([], "requests are lost"), (["web"], "hosts are not drained")])
def test_an_accepted_loss_covers_no_much_larger_share(undrained: list[str], in_0_7: str) -> None:
    found = []
    for lost in (1, 5, 200):
        requests = Mock(lost=lost, sent=400, undrained=undrained, _began=0)
        requests._results.explain.return_value = ["5xx"]
        with pytest.raises(CheckFailed) as failure:
            Traffic.require_no_loss(requests)
        found += failures_of(failure.value, "test_a")
    known = inherited({found[0].id: found[0].values})
    assert [bool(accepting(one, known, utc_today())) for one in found] == [True, True, False]
    assert accepting(found[0], [Accepted(found[0].id, (in_0_7,), "known", may_have_sentences=True)], utc_today())


def test_a_sound_service_passes(cluster: Cluster, port: int) -> None:
    with traffic(cluster, f"http://127.0.0.1:{port}", **HOW) as requests:
        requests.await_requests(3)
    requests.require_no_loss()
    assert (requests.sent >= 3, requests.lost, requests.unmeasured) == (True, 0, 0)


def test_a_service_that_never_responds_fails_before_the_block(cluster: Cluster, port: int) -> None:
    Service.status = 502
    with pytest.raises(CheckFailed, match=r"never responded"), traffic(cluster, f"http://127.0.0.1:{port}", within=0):
        pytest.fail("the block ran")


@pytest.mark.parametrize(
    ("send", "said"), [(lambda *_: 1 / 0, "its sender died"), (lambda *_: Outcome("unmeasured"), "proves nothing")]
)
def test_traffic_that_measured_nothing_fails(
    cluster: Cluster, port: int, monkeypatch: pytest.MonkeyPatch, send: Any, said: str
) -> None:
    monkeypatch.setattr(Routes, "send", send)
    with pytest.raises(CheckFailed, match=said), traffic(cluster, f"http://127.0.0.1:{port}", **HOW):
        pass


def test_a_failed_lookup_is_no_loss_and_an_empty_one_is(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    row = {
        "Checks": [],
        "Node": {"Node": "one", "Address": "192.0.2.1"},
        "Service": {"ID": "web", "Address": "", "Port": 80},
    }
    answers: list[Any] = [[row]]
    errors: list[AgentApiError] = []

    def health(*_: object, **__: object) -> Any:
        if answers[-1] is None:
            errors.append(AgentApiError("consul", "url", 500, "No cluster leader"))
            raise errors[-1]
        return answers[-1]

    monkeypatch.setattr(Cluster, "consul", SimpleNamespace(health=health))
    monkeypatch.setattr(Routes, "_from_here", lambda *_: Outcome("ok"))
    with traffic(cluster, "web", **HOW) as requests:
        answers.append(None)
        eventually("a failed lookup", lambda: errors)
        requests.await_requests(3)
        assert requests.lost == 0
        answers.append([])
        eventually("a loss", lambda: requests.lost)
    assert {loss.cause for loss in requests.losses} == {"no instance"}


@pytest.mark.parametrize(("status", "excused"), [(500, False), (None, True)])
def test_an_outage_of_discovery_excuses_no_loss(
    status: int | None, excused: bool, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a status it is this machine that cannot reach discovery."""
    web, clock = Endpoint("192.0.2.1", 80), Clock()
    monkeypatch.setattr(traffic_flow, "time", SimpleNamespace(time=clock))
    monkeypatch.setattr(
        Discovery, "passing", Mock(side_effect=[(web,), AgentApiError("consul", "url", status, ""), ()])
    )
    flow, began = Traffic(cluster, "web", Request("", 0, "/", {}), rate=1, timeout=1), clock.now
    for _ in range(3):
        with suppress(AgentApiError):
            flow._look_up()
        clock.sleep(20)
    assert flow._results.delisted == {web: began if excused else began + 20}


def test_an_unknown_service_gets_a_suggestion(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Cluster, "consul", SimpleNamespace(health=lambda *_, **__: [], services=lambda: {"webapp": []}))
    with pytest.raises(CheckFailed, match=r"not registered in Consul.*webapp"), traffic(cluster, "webap", within=0):
        pass


@pytest.mark.parametrize(
    ("service", "how", "said"),
    [
        (None, {}, "service=None: expected the name of a service"),
        ("127.0.0.1:8080", {}, "expected the name of a service, such as job.name, or a URL"),
        ("http://127.0.0.1:port", {}, "an invalid address or port"),
        ("http://me:secret@127.0.0.1", {}, "found a URL with a login"),
        ("http://127.0.0.1/a", {"path": "/b"}, "a path in both"),
        ("web", {"path": "health"}, "expected a path that begins with /"),
        ("web", {"headers": {"Host": "a\r\nb"}}, r"headers\['Host'\]"),
        ("web", {"rate": 0}, "rate: expected a number: at least 0.1"),
    ],
)
def test_bad_arguments_are_refused(cluster: Cluster, service: Any, how: dict[str, Any], said: str) -> None:
    with pytest.raises(UsageError, match=said), traffic(cluster, service, within=0, **how):
        pass


def test_an_instance_that_falls_behind_gets_ever_fewer_requests(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, clock = threading.Event(), SimpleNamespace(time=lambda: 0.0)
    monkeypatch.setattr(traffic_flow, "time", clock)
    monkeypatch.setattr(Routes, "send", lambda *_: released.wait() and Outcome("ok"))
    requests = Traffic(cluster, "web", Request("127.0.0.1", 1), rate=10, timeout=SECONDS)
    for tick in range(70):
        clock.time = partial(float, tick / 8)
        requests._launch()
    began = [request.began * 8 for request in requests._in_flight]
    released.set()
    assert began == [0, 1, 2, 3, 4, 12, 28, 60]


def test_discovery_lists_only_the_instances_of_the_tests_jobs(monkeypatch: pytest.MonkeyPatch) -> None:
    job = Mock(id="web", namespace="default", services=["web"], history=JobHistory())
    job.with_dispatched.return_value = [job]
    jobs_of = {
        "own": {"Namespace": "default", "ID": "web", "ParentID": ""},
        "child": {"Namespace": "default", "ID": "web/periodic-1", "ParentID": "web"},
        "twin": {"Namespace": "other", "ID": "web", "ParentID": ""},
    }
    endpoints = tuple(Endpoint("10.0.0.1", port, allocation=name) for port, name in enumerate([*jobs_of, ""]))
    silent, server = Mock(), Mock()
    silent.nomad.get.side_effect = AgentApiError("nomad", "/v1/allocation", None, "no answer in time")
    server.nomad.get.side_effect = lambda path, **_: {"Job": jobs_of[path.rpartition("/")[2]]}
    monkeypatch.setattr(Discovery, "_in_consul", lambda *_: endpoints)
    jobs = OwnJobs()
    discovery = Discovery(Mock(agents=["consul"], nomad_servers=[silent, server]), "web", jobs)
    assert discovery.passing() == endpoints
    with jobs.running(job):
        assert discovery.passing() == endpoints[:2]
    assert discovery.passing() == endpoints[:2]  # the name stays the test's
    assert server.nomad.get.call_count == len(jobs_of)
