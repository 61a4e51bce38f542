"""The clients' methods that call python-nomad and python-consul2: their requests, results and errors."""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import Mock, create_autospec

import pytest
import requests
from consul import base
from nomad.api import Job, Jobs
from nomad.api.status import Leader, Peers

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import SENDING_TIMEOUT, NomadClient
from nomad_testkit.agents.clients.remote_exec import Output
from nomad_testkit.agents.clients.session import CONNECT_TIMEOUT, never_sent
from nomad_testkit.errors import AgentApiError, WriteRefused

pytestmark = pytest.mark.filterwarnings("error")

ADDRESS = "http://agent.invalid:1"
NAME, QUOTED = "a/b:c?d#é %41", "a%2Fb%3Ac%3Fd%23%C3%A9%20%2541"
SCOPE = "region=eu&namespace=prod"
# Nested in python-consul2's class, beside py-consul's.
Catalog, Health, Status = (
    getattr(base.Consul, part, None) or getattr(base, part) for part in ("Catalog", "Health", "Status")
)


class Agent(requests.adapters.HTTPAdapter):
    """Gives every request the same response, and records the requests with their time-outs."""

    def __init__(self) -> None:
        super().__init__()
        self.status, self.body = 200, b"null"
        self.headers = {"X-Consul-Index": "1", "X-Nomad-Index": "1"}
        self.before: Callable[[], object] = lambda: None
        self.requests: list[tuple[requests.PreparedRequest, Any]] = []

    def send(self, request: Any, stream: Any = False, timeout: Any = None, *_: Any, **__: Any) -> requests.Response:
        self.requests.append((request, timeout))
        self.before()
        response = requests.Response()
        response.status_code, response.url, response.request = self.status, request.url, request
        response.headers.update(self.headers)
        response._content, response.encoding = self.body, "iso-8859-1"
        return response


@dataclass(frozen=True)
class Case:
    kind: type[NomadClient] | type[ConsulClient]
    call: Callable[[Any], Any]
    method: tuple[type, str]
    """The library's class and method."""
    request: str
    body: Any
    result: Any
    sent: Any = field(default=None, kw_only=True)

    @property
    def url(self) -> str:
        return ADDRESS + self.request.partition(" ")[2]


def nomad(*fields: Any, **more: Any) -> Case:
    return Case(NomadClient, *fields, **more)


def consul(*fields: Any) -> Case:
    return Case(ConsulClient, *fields)


JOB = {"ID": "a", "Name": "", "Type": "", "Status": "", "Stop": False, "TaskGroups": []}
JOB |= {"Version": 0, "CreateIndex": 0, "JobModifyIndex": 0}
NODE = {"ID": "", "Node": "n", "Address": "", "Datacenter": ""}
SERVICE = {"ID": "", "Service": "", "Address": "", "Port": 0, "Tags": [], "Meta": {}}
OF_JOB = f"GET /v1/job/{QUOTED}"

STALE_READS = {
    "job": nomad(lambda c: c.job(NAME, stale=True), (Job, "get_job"), f"{OF_JOB}?stale=true&{SCOPE}", {"ID": "a"}, JOB),
    "job_allocations": nomad(
        lambda c: c.job_allocations(NAME, stale=True),
        (Job, "get_allocations"),
        f"{OF_JOB}/allocations?all=true&stale=true&{SCOPE}",
        None,
        [],
    ),
    "job_evaluations": nomad(
        lambda c: c.job_evaluations(NAME, stale=True),
        (Job, "get_evaluations"),
        f"{OF_JOB}/evaluations?stale=true&{SCOPE}",
        None,
        [],
    ),
    "job_deployments": nomad(
        lambda c: c.job_deployments(NAME, stale=True),
        (Job, "get_deployments"),
        f"{OF_JOB}/deployments?stale=true&{SCOPE}",
        [{"ID": "d"}],
        [{"ID": "d", "Status": "", "StatusDescription": "", "JobVersion": 0, "TaskGroups": {}}],
    ),
    "services": consul(
        lambda c: c.services(stale=True),
        (Catalog, "services"),
        "GET /v1/catalog/services?stale=",
        {"web": None},
        {"web": []},
    ),
    "node": consul(
        lambda c: c.node(NAME, stale=True), (Catalog, "node"), f"GET /v1/catalog/node/{QUOTED}?stale=", None, None
    ),
    "health": consul(
        lambda c: c.health(NAME, passing=True, stale=True),
        (Health, "service"),
        f"GET /v1/health/service/{QUOTED}?passing=true&stale=",
        [{"Node": {"Node": "n"}}],
        [{"Node": NODE, "Service": SERVICE, "Checks": []}],
    ),
}
READS = STALE_READS | {
    "find_job": nomad(lambda c: c.find_job(NAME), (Job, "get_job"), f"{OF_JOB}?{SCOPE}", {"ID": "a"}, JOB),
    "job_versions": nomad(
        lambda c: c.job_versions(NAME), (Job, "get_versions"), f"{OF_JOB}/versions?{SCOPE}", {"Versions": [{}]}, [{}]
    ),
    "nodes": consul(lambda c: c.nodes(), (Catalog, "nodes"), "GET /v1/catalog/nodes", [{"Node": "n"}], [NODE]),
}
CASES = READS | {
    "nomad leader": nomad(
        lambda c: c.leader(), (Leader, "get_leader"), f"GET /v1/status/leader?stale=true&{SCOPE}", "a:1", "a:1"
    ),
    "nomad peers": nomad(
        lambda c: c.peers(), (Peers, "get_peers"), f"GET /v1/status/peers?stale=true&{SCOPE}", None, []
    ),
    "register": nomad(
        lambda c: c.register({"ID": "a"}, only_new=True),
        (Jobs, "register_job"),
        f"POST /v1/jobs?{SCOPE}",
        {"EvalID": "e"},
        {"EvalID": "e"},
        sent={"Job": {"ID": "a"}, "EnforceIndex": True, "JobModifyIndex": 0},
    ),
    "consul leader": consul(lambda c: c.leader(), (Status, "leader"), "GET /v1/status/leader", "a:1", "a:1"),
    "consul peers": consul(lambda c: c.peers(), (Status, "peers"), "GET /v1/status/peers", ["a:1"], ["a:1"]),
}


def each(cases: dict[str, Case]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", cases.values(), ids=list(cases))


@pytest.fixture
def agent() -> Agent:
    return Agent()


@pytest.fixture
def connect(agent: Agent) -> Iterator[Callable[..., Any]]:
    with ExitStack() as stack:

        def create(kind: Any, **options: Any) -> Any:
            params = {"region": "eu", "namespace": "prod"} if kind is NomadClient else {}
            client = kind(ADDRESS, "ours", timeout=7, params=params, transport=agent, **options)
            return stack.enter_context(closing(client))

        yield create


def error_of(case: Case, client: Any) -> tuple[str, int | None, str]:
    with pytest.raises(AgentApiError) as caught:
        case.call(client)
    return caught.value.url, caught.value.status, caught.value.message


@each(CASES)
def test_call_goes_through_library(case: Case, agent: Agent, connect: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    original = getattr(*case.method)
    spy = create_autospec(original, side_effect=original)
    monkeypatch.setattr(*case.method, spy)
    agent.body = json.dumps(case.body).encode()
    case.call(connect(case.kind))
    assert spy.call_count == len(agent.requests) == 1


@each(CASES)
def test_request_and_result_ignore_environment_and_raw(
    case: Case, agent: Agent, connect: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in (
        "NOMAD_ADDR",
        "NOMAD_TOKEN",
        "NOMAD_NAMESPACE",
        "NOMAD_REGION",
        "CONSUL_HTTP_ADDR",
        "CONSUL_HTTP_TOKEN",
    ):
        monkeypatch.setenv(name, "theirs")
    client, written = connect(case.kind), Mock()
    client.report_writes(written)
    if case.kind is NomadClient:
        for part in (client.raw.job, client.raw.jobs, client.raw.status.leader, client.raw.status.peers):
            part.token = part.namespace = part.region = part.address = "theirs"
    else:
        client.raw.token = client.raw.dc = client.raw.http.base_uri = "theirs"
        client.raw.consistency = "consistent"
    agent.body = json.dumps(case.body).encode()

    assert case.call(client) == case.result
    [(request, timeout)] = agent.requests
    assert (f"{request.method} {request.path_url}", request.url) == (case.request, case.url)
    assert request.headers[client.token_header] == "ours"
    assert json.loads(request.body or "null") == case.sent
    assert timeout == (CONNECT_TIMEOUT, SENDING_TIMEOUT if case.sent else 7)
    assert written.call_count == bool(case.sent)


@each(CASES)
def test_errors_are_ours(case: Case, agent: Agent, connect: Any) -> None:
    guard = Mock(explain=lambda status: "; no token was sent" if status == 403 else "")
    client, bare_url = connect(case.kind, guard=guard, complete=True), case.url.partition("?")[0]
    agent.body = b"<p>\xe9</p>"
    assert error_of(case, client) == (case.url, 200, "expected JSON, found '<p>é</p>'")
    agent.headers["X-Consul-Results-Filtered-By-ACLs"] = "true"
    assert error_of(case, client) == (bare_url, 403, "the token may see only a part of the answer; no token was sent")
    agent.body = b"No"
    for agent.status, message in ((400, "No"), (403, "No; no token was sent"), (429, "No"), (500, "No")):
        assert error_of(case, client) == (bare_url, agent.status, message)

    agent.before = Mock(side_effect=requests.ConnectTimeout())
    with pytest.raises(AgentApiError, match="did not answer: no connection within 3 s") as caught:
        case.call(client)
    assert never_sent(caught.value)

    agent.requests.clear()
    guard.admit.side_effect = WriteRefused("not here")
    with pytest.raises(WriteRefused):
        case.call(client)
    assert not agent.requests


@each(READS)
def test_read_needs_index_header(case: Case, agent: Agent, connect: Any) -> None:
    client = connect(case.kind)
    doubt = f"is this a {client.product.capitalize()} agent?"
    agent.headers.clear()
    assert error_of(case, client) == (case.url, 200, f"the answer lacks 'x-{client.product}-index'; {doubt}")
    agent.status, agent.body = 404, b"gone\n"
    assert error_of(case, client) == (case.url, 404, f"gone; {doubt}")


@each(READS)
def test_only_find_job_accepts_not_found(case: Case, agent: Agent, connect: Any) -> None:
    agent.status, agent.body = 404, b"gone"
    if case is READS["find_job"]:
        assert case.call(connect(case.kind)) is None
    else:
        assert error_of(case, connect(case.kind)) == (case.url, 404, "gone")


@each(STALE_READS)
def test_stale_read_needs_known_leader(case: Case, agent: Agent, connect: Any) -> None:
    agent.headers |= {"X-Consul-Knownleader": "false", "X-Nomad-Knownleader": "false"}
    why = "it knows no leader, so its answer may be out of date"
    assert error_of(case, connect(case.kind)) == (case.url, 200, why)


def test_concurrent_calls_keep_their_own_parameters_and_checks(agent: Agent, connect: Any) -> None:
    client = connect(NomadClient)
    agent.headers["X-Nomad-Knownleader"] = "false"
    agent.before = threading.Barrier(2, timeout=10).wait
    with ThreadPoolExecutor(2) as pool:
        stale, fresh = (pool.submit(client.job_allocations, "a", stale=stale) for stale in (True, False))
    assert isinstance(stale.exception(), AgentApiError)
    assert fresh.result() == []


@pytest.mark.parametrize("times_out", [False, True])
def test_exec_output_reports_a_write(connect: Any, monkeypatch: pytest.MonkeyPatch, times_out: bool) -> None:
    def outputs(*_: Any) -> Iterator[Output]:
        if times_out:
            raise TimeoutError
        yield Output(bytearray(b"line\n"))

    monkeypatch.setattr("nomad_testkit.agents.clients.nomad.run_in_task", outputs)
    client, written = connect(NomadClient), Mock()
    client.report_writes(written)
    with suppress(AgentApiError):
        client.exec_output("a1", "task", ["true"])
    written.assert_called_once_with()


@pytest.mark.parametrize("imports_first", ["import consul, nomad", ""])
def test_a_users_modules_may_have_the_names_of_the_libraries(tmp_path: Path, imports_first: str) -> None:
    (tmp_path / "consul.py").write_text("MINE = True")
    (tmp_path / "nomad").mkdir()
    (tmp_path / "nomad" / "__init__.py").write_text("MINE = True")
    program = f"""
{imports_first}
from support.fakes.recorded_cluster import recorded
server = recorded("healthy").servers[0]
assert server.consul.leader() and server.nomad.leader() and server.nomad.raw.status.peers.get_peers
import consul, nomad
assert consul.MINE and nomad.MINE
"""
    path = os.pathsep.join([str(tmp_path), *sys.path])
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"PYTHONPATH": path}, check=True)
