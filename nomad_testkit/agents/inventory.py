"""The agents on one host: what the host says of their installation, and what they say of themselves."""

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import fields, replace
from typing import Any

from nomad_testkit.agents.agent import Agent, AgentName, healthy_drivers, node_name
from nomad_testkit.agents.installation import survey
from nomad_testkit.errors import AgentApiError
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection
lazy from nomad_testkit.agents.clients.session import AgentClient

_OF_PROCESS = ("unit", "enabled", "pid", "http_port", "https_port")
"""Facts that a survey replaces even by nothing."""


class Inventory:
    """The known agents of one host. Thread-safe; readers never wait for the host."""

    def __init__(self, agents: Iterable[Agent] = ()) -> None:
        self.known: Mapping[AgentName, Agent] = {agent.name: agent for agent in agents}
        described = ((one.unit or one.binary) and (one.node_name or not one.pid) for one in self.known.values())
        self.complete = bool(self.known) and all(described)
        """Whether the agents have been queried too, in this process or by the one that stored them."""
        self.listeners: Mapping[int, Sequence[str]] = {}
        """The addresses on which the host listened at the last survey, by TCP port."""
        self._lock = threading.Lock()

    def survey(self, ssh: SshConnection, *, timeout: float = COMMAND_TIMEOUT) -> None:
        """Look at the host's processes and units. Raises HostError."""
        found = survey(ssh, timeout=timeout)
        with self._lock:
            known = {name: replace(agent, pid=0) for name, agent in self.known.items()}
            for name, agent in found.agents.items():
                before = known.get(name, agent)
                # A process has shown more than a unit that hides it in a script or in variables.
                if agent.pid or not before.unit or (agent.config_paths and agent.unit == before.unit):
                    facts = {one.name: getattr(agent, one.name) for one in fields(agent)}
                    before = replace(before, **{key: it for key, it in facts.items() if it or key in _OF_PROCESS})
                known[name] = before
            self.known, self.listeners = known, found.listeners

    def query(self, connect: Callable[[AgentName], AgentClient]) -> None:
        """Query each running agent; the earlier facts stay for one that does not answer."""
        for name in [name for name, agent in self.known.items() if agent.pid]:
            with suppress(AgentApiError, LookupError, TypeError), closing(connect(name)) as client:
                self.note(name, **facts_of(name, client))
        self.complete = True

    def note(self, name: AgentName, **facts: Any) -> None:
        """Record facts of an agent."""
        with self._lock:
            self.known = {**self.known, name: replace(self.known.get(name) or Agent(name), **facts)}


def facts_of(name: AgentName, client: AgentClient) -> dict[str, Any]:
    """Return what an agent says of itself now, by the fields of `Agent`. Raises AgentApiError."""
    return _consul_facts(client) if name == "consul" else _nomad_facts(client)


def _consul_facts(client: AgentClient) -> dict[str, Any]:
    answer = client.get("/v1/agent/self")
    config, member, runtime = answer["Config"], answer["Member"], answer.get("DebugConfig") or {}
    facts = {
        "server": config["Server"],
        "client": not config["Server"],
        "node_name": config["NodeName"],
        "node_id": config["NodeID"],
        "datacenter": config["Datacenter"],
        "version": config["Version"],
        "address": member["Addr"],
        "rpc_address": with_port(member["Addr"], member["Tags"]["port"]) if config["Server"] else "",
        "dns_port": max(int(runtime.get("DNSPort") or 0), 0),
        "dns_domain": str(runtime.get("DNSDomain") or "").strip("."),
    }
    return facts | _data_dir(runtime)


def _nomad_facts(client: AgentClient) -> dict[str, Any]:
    answer = client.get("/v1/agent/self")
    config = answer["config"]
    facts = {
        "server": config["Server"]["Enabled"],
        "client": config["Client"]["Enabled"],
        "datacenter": config["Datacenter"],
        "region": config["Region"],
        "version": config["Version"]["Version"],
        "address": config["AdvertiseAddrs"]["HTTP"].rpartition(":")[0].strip("[]"),
    }
    facts |= {"node_name": config["NodeName"]} if config["NodeName"] else {}
    if facts["server"]:
        member, tags = answer["member"], answer["member"]["Tags"]
        rpc_address = with_port(tags.get("rpc_addr") or member["Addr"], tags["port"])
        facts |= {"node_name": node_name(member), "node_id": tags["id"], "address": member["Addr"]}
        facts["rpc_address"] = rpc_address
    if facts["client"]:
        facts["node_id"] = answer["stats"]["client"]["node_id"]
        with suppress(AgentApiError):  # it has not registered yet
            node = client.get(f"/v1/node/{facts['node_id']}", stale="true")
            drivers = tuple(healthy_drivers(node))
            facts |= {"node_name": node["Name"], "node_pool": node.get("NodePool") or "", "drivers": drivers}
    return facts | _data_dir(config)


def _data_dir(config: Mapping[str, Any]) -> dict[str, str]:
    return {"data_dir": path} if (path := str(config.get("DataDir") or "")).startswith("/") else {}


def with_port(address: str, port: int | str) -> str:
    """Join an address and a port, as Go does.

    >>> with_port("fd00::1", 4647), with_port("10.0.0.1", 4647)
    ('[fd00::1]:4647', '10.0.0.1:4647')
    """
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
