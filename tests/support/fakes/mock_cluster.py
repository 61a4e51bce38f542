"""The APIs of a healthy Nomad and Consul of any size behind one address, which a test can change."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest

from support.fakes.local_server import QuietHandler, serving

Json = dict[str, Any]


class MockCluster:
    """Three servers and some clients. Consul names each host otherwise than Nomad does."""

    def __init__(self, clients: int) -> None:
        self.servers: list[Json] = []
        self.nodes: list[Json] = []
        self.members: list[Json] = []
        self.services: dict[str, list[Json]] = {"consul": [], "nomad": [], "nomad-client": []}
        self.non_voters: set[str] = set()
        self.hidden: set[str] = set()
        """The members of Consul that the token may not see."""
        self.requests: Counter[str] = Counter()
        self.port = 0
        for number in range(3):
            self.add_server(f"server-{number}")
        for number in range(clients):
            self.add_client(f"client-{number}")

    def add_member(self, name: str, role: str = "node", status: int = 1) -> str:
        """Add a Consul agent at a new address, at which nothing listens, and return that."""
        number = len(self.members) + 1
        address = f"127.8.{number // 250}.{number % 250 + 1}"
        tags = {"role": role, "id": f"{number:08}-consul", "dc": "dc1", "build": "1.16.3:", "port": "8300"}
        self.members.append({"Name": name, "Addr": address, "Status": status, "Tags": tags})
        return address

    def register(self, service: str, status: str = "passing") -> None:
        """Register a service on the newest member."""
        member = self.members[-1]
        self.services[service].append(
            {
                "Node": {"Node": member["Name"], "Address": member["Addr"]},
                "Service": {"Address": "", "Port": 1},
                "Checks": [{"Name": "alive", "Status": status, "Output": ""}],
            }
        )

    def add_server(self, name: str, **tags: str) -> None:
        address = self.add_member(f"ip-{len(self.members)}", "consul")
        tags = {"id": f"id-{name}", "region": "global", "dc": "dc1", "build": "1.11.3", "port": "4647", **tags}
        self.servers.append({"Name": f"{name}.global", "Addr": address, "Status": "alive", "Tags": tags})
        self.register("consul")
        self.register("nomad")

    def add_client(self, name: str, **facts: Any) -> Json:
        address = self.add_member(f"ip-{len(self.members)}")
        node = {"ID": f"{len(self.nodes):08}-node", "Name": name, "Address": address, "Datacenter": "dc1"}
        state = {"Version": "1.11.3", "Status": "ready", "SchedulingEligibility": "eligible", "Drain": False}
        self.nodes.append(node | state | facts)
        self.register("nomad-client")
        return self.nodes[-1]

    def answer(self, agent: str, path: str) -> Any:
        """Return the body for a path below /v1/."""
        consul = [member for member in self.members if member["Tags"]["role"] == "consul"]
        servers = self.servers if agent == "nomad" else consul
        peers = [f"{server['Addr']}:{server['Tags']['port']}" for server in servers]
        state = {
            "Healthy": True,
            "LastTerm": 2,
            "LastIndex": 9,
            "Version": "1",
            "SerfStatus": "alive",
            "LastContact": 0,
        }
        health = [
            {"Name": one["Name"], "Voter": one["Name"] not in self.non_voters, "Leader": one is servers[0], **state}
            for one in servers
        ]
        raft = [
            {"Node": one["Name"], "Address": peer, "Voter": one["Voter"]}
            for one, peer in zip(health, peers, strict=True)
        ]
        visible = [member for member in self.members if member["Name"] not in self.hidden]
        answers = {
            "status/leader": peers[0],
            "status/peers": peers,
            "operator/raft/configuration": {"Servers": raft},
            "operator/autopilot/health": {"Healthy": True, "Servers": health},
            "agent/members": {"ServerRegion": "global", "Members": servers} if agent == "nomad" else visible,
            "nodes": self.nodes,
            **{f"health/service/{name}": instances for name, instances in self.services.items()},
        }
        return {"HTTPAddr": f"127.0.0.1:{self.port}"} if path.startswith("node/") else answers.get(path, [])


@contextmanager
def mock_cluster(monkeypatch: pytest.MonkeyPatch, clients: int) -> Iterator[MockCluster]:
    """Serve a cluster, and set the variables that lead to it."""
    cluster = MockCluster(clients)

    def handler(agent: str) -> type[QuietHandler]:
        class Handler(QuietHandler):
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                path = urlsplit(self.path).path.removeprefix("/v1/")
                cluster.requests[path] += 1
                headers = {f"X_{agent}_Index": "1"}
                if agent == "consul" and cluster.hidden and path.startswith(("agent/members", "health/")):
                    headers["X_Consul_Results_Filtered_By_ACLs"] = "true"
                self.answer(200, json.dumps(cluster.answer(agent, path)).encode(), **headers)

        return Handler

    with serving(handler("nomad")) as cluster.port, serving(handler("consul")) as consul:
        monkeypatch.setenv("NOMAD_ADDR", f"http://127.0.0.1:{cluster.port}")
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"127.0.0.1:{consul}")
        yield cluster
