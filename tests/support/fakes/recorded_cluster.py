"""A cluster that answers from fixtures/recorded: what real agents said, through the real clients and parsers."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import requests

from nomad_testkit.agents.agent import AGENTS, Agent, AgentName
from nomad_testkit.agents.clients import dns
from nomad_testkit.agents.clients.dns import DnsAnswer
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.job import Job
from nomad_testkit.modules.bundle import fixtures_dir
from nomad_testkit.ssh import CommandResult
from nomad_testkit.targets.network import Instance

RAFT_CONFIGURATION = "/v1/operator/raft/configuration?stale=true"


def answer_of(instance_id: str, by_host: dict[str, Any]) -> Any:
    """Pick a host's answer to one question; `*` is what all that were asked answered."""
    return by_host.get(instance_id, by_host.get("*"))


class Replay(requests.adapters.HTTPAdapter):
    """Answers a host's requests from the recording; what was not recorded is refused, as by a stopped agent."""

    def __init__(self, answers: dict[str, Any], instance_id: str) -> None:
        super().__init__()
        self.answers, self.instance_id = answers, instance_id

    def send(self, request: requests.PreparedRequest, *_: Any, **__: Any) -> requests.Response:
        answer = answer_of(self.instance_id, self.answers.get(str(request.path_url), {}))
        if answer is None:
            raise requests.exceptions.ConnectionError(ConnectionRefusedError(111, "Connection refused"))
        response = requests.Response()
        response.status_code, response.url, response.request = answer["status"], str(request.url), request
        response.headers.update({"X-Consul-Index": "1", "X-Nomad-Index": "1"})
        plain = (answer["status"] >= 400 and isinstance(answer["body"], str)) or "/fs/logs/" in str(request.path_url)
        response._content = (answer["body"] if plain else json.dumps(answer["body"])).encode()
        response.encoding = "utf-8"
        return response


class RecordedHost(Host):
    """A host of a recording; commands on it answer what they printed then."""

    def __init__(self, instance_id: str, facts: dict[str, str], group: str, answers: dict[str, Any]) -> None:
        address = facts["private_ip"]
        zone = facts["availability_zone"]
        instance = Instance(instance_id, group, "running", address, address, zone, "ami-1")
        agents = [Agent(name, unit=name) for name in AGENTS]
        super().__init__(instance, address=address, ssh_user="admin", key_path=Path("no-key"), agents=agents)
        self.answers = answers
        self.nomad._session.mount("http://", Replay(answers.setdefault("nomad", {}), instance_id))
        self.consul._session.mount("http://", Replay(answers.setdefault("consul", {}), instance_id))

    def run(self, command: str, *, timeout: float = 60.0, check: bool = True, sudo: bool = False) -> CommandResult:
        return CommandResult(0, answer_of(self.instance_id, self.answers["run"][command]), "")


@dataclass(frozen=True)
class RecordedCluster:
    """A recording as the checks see a cluster; colocated, and in it all hosts that it knows."""

    servers: Sequence[RecordedHost]
    clients: Sequence[RecordedHost]
    answers: dict[str, Any]
    lacking: Sequence[str] = ()
    missing_hosts: Sequence[str] = ()
    agents: tuple[AgentName, ...] = AGENTS
    names: Mapping[str, str] = field(default_factory=dict)
    stopped: Sequence[Instance] = ()
    former_hosts: Mapping[str, Host] = field(default_factory=dict)

    @property
    def hosts(self) -> Sequence[Host]:
        return [*self.servers, *self.clients]

    @property
    def consul_servers(self) -> Sequence[Host]:
        return self.servers

    @property
    def nomad_servers(self) -> Sequence[Host]:
        return self.servers

    @property
    def nomad_clients(self) -> Sequence[Host]:
        return self.clients

    def missing_rules(self) -> Sequence[str]:
        return self.lacking

    def only(self, servers: int) -> RecordedCluster:
        """Forget all servers but the first ones, where the others had been stopped when it was recorded."""
        return RecordedCluster(self.servers[:servers], self.clients, self.answers)

    def with_answer(self, agent: str, path: str, body: Any) -> RecordedCluster:
        """Add what every host answers to a question that was not recorded."""
        self.answers.setdefault(agent, {})[path] = {"*": {"status": 200, "body": body}}
        return self

    @property
    def job(self) -> Job:
        """The job that was in Nomad when it was recorded."""
        bodies = [
            answer["body"]
            for path, by_host in self.answers["nomad"].items()
            for answer in by_host.values()
            if path.startswith("/v1/job/") and path.count("/") == 3
        ]
        return Job(self.servers[0].nomad, bodies[0])


def _with_host_names(answers: Any, hosts: Mapping[str, Mapping[str, str]]) -> Any:
    """Rename the agents in recorded answers as EC2 names their hosts, such as ``ip-172-31-16-11``."""
    text = json.dumps(answers)
    for instance_id, facts in hosts.items():
        name = f"ip-{facts['private_ip'].replace('.', '-')}"
        text = re.sub(f'{instance_id}(?!": )', name, text)  # a key tells which host gave the answer
    return json.loads(text)


def with_votes(cluster: RecordedCluster, without: str = "") -> RecordedCluster:
    """The recordings have no Raft configuration."""
    for agent in cluster.agents:
        peers = [
            {"Node": host.instance_id, "Address": host.rpc_address(agent), "Voter": host.instance_id != without}
            for host in cluster.servers
        ]
        cluster.with_answer(agent, RAFT_CONFIGURATION, {"Servers": peers})
    return cluster


def recorded(name: str, monkeypatch: pytest.MonkeyPatch | None = None, *, host_names: bool = False) -> RecordedCluster:
    """Load a recording; with `monkeypatch`, its DNS answers too. With `host_names` agents have their default names."""
    recording = json.loads((fixtures_dir() / "recorded" / f"{name}.json").read_text())
    answers: dict[str, Any] = recording["answers"]
    if host_names:
        answers = _with_host_names(answers, recording["hosts"])
    groups = {
        group: [RecordedHost(one, recording["hosts"][one], group, answers) for one in recording[group]]
        for group in ("servers", "clients")
    }
    cluster = RecordedCluster(groups["servers"], groups["clients"], answers)
    if monkeypatch is not None:
        instances = {host.address: host.instance_id for host in cluster.hosts}

        def ask(address: str, port: int, question: str, kind: str = "A", **_: Any) -> DnsAnswer:
            answer = answer_of(instances[address], answers["dns"][f"{kind} {question}"])
            return DnsAnswer(answer["code"], tuple(answer["values"]))

        monkeypatch.setattr(dns, "ask", ask)
    return cluster
