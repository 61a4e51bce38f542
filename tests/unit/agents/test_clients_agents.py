"""The agents' clients against a local server: what they send, whatever the environment says, and errors."""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

import pytest
import requests
from consul import base
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.dns import ask
from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.agents.clients.session import describe_request_error
from nomad_testkit.errors import AgentApiError, UsageError

ELSEWHERE = "http://203.0.113.1:1"
POISON = {
    "NOMAD_ADDR": ELSEWHERE,
    "NOMAD_TOKEN": "stolen",
    "NOMAD_NAMESPACE": "other",
    "NOMAD_REGION": "elsewhere",
    "NOMAD_CLIENT_CERT": "/nonexistent/cert",
    "NOMAD_CLIENT_KEY": "/nonexistent/key",
    "CONSUL_HTTP_TOKEN": "stolen",
    "CONSUL_HTTP_SSL": "true",
    "CONSUL_HTTP_SSL_VERIFY": "true",
    "HTTP_PROXY": ELSEWHERE,
    "http_proxy": ELSEWHERE,
    "ALL_PROXY": ELSEWHERE,
    "REQUESTS_CA_BUNDLE": "/nonexistent/bundle",
}


@dataclass
class Agent:
    """A scripted agent: answers by method and path, and what it was asked."""

    address: str = ""
    answers: dict[str, tuple[int, Any]] = field(default_factory=dict)
    asked: list[tuple[str, dict[str, str], Any]] = field(default_factory=list)
    silent: threading.Event = field(default_factory=threading.Event)
    headers: dict[str, str] = field(default_factory=lambda: {"X-Consul-Index": "1", "X-Nomad-Index": "1"})
    connections: int = 0


@pytest.fixture
def agent() -> Iterator[Agent]:
    script = Agent()

    class Handler(QuietHandler):
        def setup(self) -> None:
            super().setup()
            script.connections += 1

        def _answer(self) -> None:
            script.asked.append((f"{self.command} {self.path}", dict(self.headers), self.body()))
            if self.path.startswith("/v1/status/peers") and "hang" in script.answers:
                script.silent.wait(20)
            status, answer = script.answers.get(f"{self.command} {self.path}", (404, "no such path"))
            content = answer if isinstance(answer, str) else json.dumps(answer)
            self.answer(status, content.encode(), **script.headers)

        do_GET = do_POST = do_PUT = do_DELETE = _answer

    with serving(Handler) as port:
        script.address = f"http://127.0.0.1:{port}"
        yield script
        script.silent.set()


@pytest.fixture
def nomad(agent: Agent) -> Iterator[NomadClient]:
    with closing(NomadClient(agent.address)) as client:
        yield client


@pytest.fixture
def consul(agent: Agent) -> Iterator[ConsulClient]:
    with closing(ConsulClient(agent.address)) as client:
        yield client


@pytest.mark.parametrize("consul_address", ["http://203.0.113.1:1", "203.0.113.1:1", "not:an:address:at:all"])
def test_the_environment_redirects_nothing(
    agent: Agent, nomad: NomadClient, consul: ConsulClient, monkeypatch: pytest.MonkeyPatch, consul_address: str
) -> None:
    for name, value in POISON.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("CONSUL_HTTP_ADDR", consul_address)
    agent.answers |= {
        "GET /v1/status/leader": (200, '"172.31.16.5:4647"'),
        # Without ?stale a Nomad server would ask the leader, and one that sees only itself would not be noticed.
        "GET /v1/status/leader?stale=true": (200, '"172.31.16.5:4647"'),
        "GET /v1/status/peers?stale=true": (200, "null"),
        "GET /v1/operator/autopilot/health": (429, {"Healthy": False}),  # which is an answer
        "GET /v1/job/x/allocations?all=true": (200, []),
        "GET /v1/node/n": (200, {}),
        "DELETE /v1/job/x?purge=true": (200, {}),
        "GET /v1/kv/key": (404, ""),
    }
    assert nomad.leader() == consul.leader() == "172.31.16.5:4647"
    assert nomad.peers() == []
    assert nomad.autopilot_health()["Healthy"] is consul.autopilot_health()["Healthy"] is False
    nomad.job_allocations("x")
    nomad.node("n")
    nomad.deregister("x", purge=True)
    assert consul.get_key("key") is None
    assert not {"X-Nomad-Token", "X-Consul-Token"} & {name for _, headers, _ in agent.asked for name in headers}
    assert {line for line, _, _ in agent.asked} == set(agent.answers)


def test_another_program_on_consuls_port_is_an_api_error(agent: Agent, consul: ConsulClient) -> None:
    agent.headers.clear()
    for read in (consul.leader, consul.peers, consul.members, consul.nodes):
        with pytest.raises(AgentApiError, match="no such path; is this a Consul agent") as caught:
            read()
        assert caught.value.status == 404
    agent.answers["GET /v1/catalog/services"] = (200, {})
    with pytest.raises(AgentApiError, match="the answer lacks 'x-consul-index'; is this a Consul agent"):
        consul.services()


def test_each_client_asks_all_over_one_connection(agent: Agent, nomad: NomadClient, consul: ConsulClient) -> None:
    """Connecting again for each question would double what an observation of all hosts costs."""
    agent.answers |= {
        "GET /v1/status/leader": (200, '"x"'),
        "GET /v1/status/leader?stale=true": (200, '"x"'),
        "GET /v1/agent/members": (200, {"Members": []}),
        "GET /v1/health/service/web": (200, []),
        "GET /v1/nodes": (200, []),
    }
    for _ in range(3):
        nomad.leader()
        nomad.members()
        consul.health("web")
        consul.leader()
    assert len(agent.asked) == 12
    assert agent.connections == 2


def test_an_error_keeps_status_and_message(agent: Agent, nomad: NomadClient, consul: ConsulClient) -> None:
    for call, path in ((nomad.members, "agent/members"), (nomad.nodes, "nodes"), (consul.leader, "status/leader")):
        agent.answers[f"GET /v1/{path}"] = (403, "No right")
        with pytest.raises(AgentApiError, match=r"at http://127\.0\.0\.1:\d+.* answered 403: No right") as caught:
            call()
        assert (caught.value.status, caught.value.message) == (403, "No right")


def test_an_agent_that_never_answers_ends_in_an_error(agent: Agent) -> None:
    agent.answers["hang"] = (200, "")
    for client in (NomadClient(agent.address, timeout=0.2), ConsulClient(agent.address, timeout=0.2)):
        with pytest.raises(AgentApiError, match="did not answer: no answer in time"):
            client.peers()
        client.close()


def test_a_body_that_is_no_json_is_an_error(agent: Agent, nomad: NomadClient, consul: ConsulClient) -> None:
    for path in ("agent/members", "status/leader", "nodes"):
        agent.answers[f"GET /v1/{path}"] = (200, "<html>a proxy's page</html>")
    for call in (nomad.members, nomad.nodes, consul.leader):
        with pytest.raises(AgentApiError, match="expected JSON"):
            call()


def test_names_reach_the_agents_whatever_their_characters(
    agent: Agent, nomad: NomadClient, consul: ConsulClient
) -> None:
    name, there = "what?now#1/größe %41", "what%3Fnow%231%2Fgr%C3%B6%C3%9Fe%20%2541"
    agent.answers |= {
        f"GET /v1/job/{there}": (200, {"ID": name}),
        f"GET /v1/job/{there}/deployments": (200, []),
        f"DELETE /v1/job/{there}?purge=false": (200, {}),
        f"GET /v1/health/service/{there}": (200, []),
        f"GET /v1/catalog/node/{there}": (200, None),
    }
    assert nomad.job(name)["ID"] == name
    assert nomad.job_deployments(name) == []
    assert nomad.deregister(name) == {}
    assert consul.health(name) == []
    assert consul.node(name) is None


def test_a_client_for_a_namespace_asks_only_for_its_jobs(agent: Agent, nomad: NomadClient) -> None:
    agent.answers |= {"GET /v1/job/x?stale=true&namespace=prod": (200, {"ID": "x"})}
    agent.answers |= {"DELETE /v1/job/x?purge=true&namespace=prod": (200, {"EvalID": "e"})}
    prod = nomad.in_namespace("prod")
    assert prod.job("x", stale=True)["ID"] == "x"
    assert prod.deregister("x", purge=True) == {"EvalID": "e"}
    agent.answers |= {"GET /v1/allocations?namespace=%2A": (200, [])}
    assert prod.get("/v1/allocations", namespace="*") == []
    assert nomad.in_namespace("prod") is prod
    assert nomad.in_namespace("default") is nomad


def test_a_server_without_a_leader_is_not_believed(agent: Agent, nomad: NomadClient, consul: ConsulClient) -> None:
    agent.answers |= {
        "GET /v1/nodes?stale=true": (200, []),
        "GET /v1/job/web/allocations?all=true&stale=true": (200, []),
        "GET /v1/health/service/web?stale=": (200, []),
        "GET /v1/catalog/services?stale=": (200, {}),
        "GET /v1/catalog/node/i-1?stale=": (200, None),
    }
    for read, *arguments in (
        (nomad.nodes,),
        (nomad.job_allocations, "web"),
        (consul.health, "web"),
        (consul.services,),
        (consul.node, "i-1"),
    ):
        agent.headers |= {"X-Consul-Knownleader": "true", "X-Nomad-Knownleader": "true"}
        read(*arguments, stale=True)
        agent.headers |= {"X-Consul-Knownleader": "false", "X-Nomad-Knownleader": "false"}
        with pytest.raises(AgentApiError, match="answered 200: it knows no leader, so its answer may be out of date"):
            read(*arguments, stale=True)


def test_a_job_that_is_refused_for_a_wrong_attribute_is_told_the_right_one(agent: Agent, nomad: NomadClient) -> None:
    for refused, hint in (('"${kernel.name}"', " (did you mean ${attr.kernel.name}?)"), ('"${attr.a}" ${JOB}', "")):
        agent.answers["POST /v1/jobs"] = (500, f"unsupported attribute {refused}")
        with pytest.raises(AgentApiError) as caught:
            nomad.register({"ID": "a"})
        assert caught.value.message == f"unsupported attribute {refused}{hint}"


def test_a_key_that_is_missing_is_told_from_another_programs_404(agent: Agent, consul: ConsulClient) -> None:
    assert consul.get_key("a") is None
    with pytest.raises(UsageError, match="found the key '/a', expected one that does not begin with /"):
        consul.delete_key("/a", recurse=True)
    agent.headers.clear()
    with pytest.raises(AgentApiError, match="no such path; is this a Consul agent"):
        consul.get_key("a")


def test_every_part_of_python_consul2_is_there_and_none_warns(consul: ConsulClient) -> None:
    for part in ("acl", "discovery_chain", "kv", "operator", "txn"):
        assert type(getattr(consul.raw, part)).__module__.startswith("consul.")
    with pytest.raises(AttributeError, match="nonsense"):
        _ = consul.raw.nonsense


def test_py_consul_may_have_replaced_the_module(
    agent: Agent, consul: ConsulClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has the parts beside its class, not in it."""
    if hasattr(base.Consul, "Status"):
        monkeypatch.setattr(base, "Status", base.Consul.Status, raising=False)
        monkeypatch.delattr(base.Consul, "Status")
    agent.answers["GET /v1/status/peers"] = (200, ["172.31.16.5:8300"])
    assert consul.raw.status.peers() == ["172.31.16.5:8300"]


def test_a_failure_is_described_without_objects_in_memory() -> None:
    assert describe_request_error(requests.exceptions.ConnectTimeout()) == "no connection within 3 s"
    assert describe_request_error(requests.exceptions.ConnectionError(ValueError("odd"))) == "odd"


def test_a_dns_server_that_is_not_there_is_an_error() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        port = silent.getsockname()[1]
        with pytest.raises(AgentApiError, match=f"DNS at dns://127.0.0.1:{port}/a.consul did not answer"):
            ask("127.0.0.1", port, "a.consul", timeout=0.2)
