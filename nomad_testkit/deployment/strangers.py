"""Stop a deployment whose agents have joined hosts that are not the run's, and take them out of that cluster."""

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AGENTS, AgentName, serf_status
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.errors import AgentApiError, TestkitError
from nomad_testkit.runs.tags import RUN_TAG, tag_value
from nomad_testkit.targets.base import find_instances
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_ANSWER_SECONDS = 10.0
_LEAVE_SECONDS = 90.0
"""For the other servers to notice that one is gone, and for their autopilot to remove it."""
_MOST_VALUES = 200
"""In one filter of DescribeInstances."""


def strangers(hosts: Sequence[Host], ec2: Any, run_id: str) -> list[str]:
    """Describe the members that the agents of some hosts see, and that are not the run's. Raise boto3's errors."""
    members, _ = _ask(hosts, _members)
    seen = members | _ask(hosts, _nomad_servers)[0]
    if not (others := sorted(seen.difference(*(host.addresses for host in hosts)))[:_MOST_VALUES]):
        return []
    alive = {"instance-state-name": ["pending", "running"]}
    found = find_instances(ec2, {"private-ip-address": others, **alive})
    found |= find_instances(ec2, {"ip-address": others, **alive})
    runs = {name: tag_value(facts.get("Tags", ()), RUN_TAG) for name, facts in found.items()}
    if named := [f"{name} ({found[name].get('PrivateIpAddress')})" for name in runs if runs[name] != run_id]:
        return named
    own = {facts.get(key) for facts in found.values() for key in ("PrivateIpAddress", "PublicIpAddress")}
    # What a Nomad client takes for a server may be a load balancer.
    if not (others := [address for address in others if address in members - own]):
        return []
    # The rest is in another account or network, unless a host advertises an address that EC2 does not know.
    local, problems = _ask(hosts, _addresses)
    return [] if problems else [address for address in others if address not in local]


def _ask(hosts: Sequence[Host], question: Callable[[Host], list[str]]) -> tuple[set[str], list[str]]:
    answers, problems = ask_within(_ANSWER_SECONDS, {host.instance_id: partial(question, host) for host in hosts})
    return {address for addresses in answers.values() for address in addresses}, problems


def _members(host: Host) -> list[str]:
    """List the addresses that a host's agents know; they may not run yet, and the security groups may hide them."""
    seen: list[str] = []
    with suppress(AgentApiError), closing(host.connect_through_shell("consul")) as consul:
        seen += [member["Addr"] for member in consul.members() if serf_status(member) == "alive"]
    with suppress(AgentApiError), closing(host.connect_through_shell("nomad")) as nomad:  # only a server answers
        seen += [member["Addr"] for member in nomad.members() if member["Status"] == "alive"]
        seen += [node["Address"] for node in nomad.get("/v1/nodes", stale="") if node["Status"] != "down"]
    return seen


def _nomad_servers(host: Host) -> list[str]:
    with closing(host.connect_through_shell("nomad")) as nomad:
        return [_without_port(server) for server in nomad.get("/v1/agent/servers")]


def _addresses(host: Host) -> list[str]:
    advertised = [agent.address for agent in host.discover().values()]
    return [*advertised, *host.run("hostname -I").stdout.split(), "127.0.0.1", "::1"]


def withdraw(hosts: Sequence[Host]) -> Iterator[str]:
    """Stop the agents of some hosts, the clients first and then one server at a time, and yield what failed.

    The servers may be voters of the other cluster by now, which would lose its quorum if all were terminated at once.
    """
    ask_within(_ANSWER_SECONDS, {host.instance_id: host.discover for host in hosts})
    hosts = sorted(hosts, key=lambda host: any(agent.server for agent in host.known_agents.values()))
    for number, host in enumerate(hosts):
        try:
            # User data that still runs would start them again.
            host.run("systemctl kill --signal=STOP cloud-final.service", sudo=True, check=False)
            _stop(host, "nomad")
            with suppress(AgentApiError), closing(host.connect_through_shell("consul")) as consul:
                consul.put("/v1/agent/leave", None)
            _stop(host, "consul")
            probe = partial(_has_left, host, hosts[number + 1 :])
            wait_until(f"{host} to leave", probe, deadline=Deadline.after(_LEAVE_SECONDS), interval=1.0)
        except TestkitError as error:
            yield f"{host} may still be a member: {error}"


def _stop(host: Host, agent: AgentName) -> None:
    host.run(f"systemctl stop {shlex.join(host.units(agent))}", sudo=True, check=False)


def _has_left(host: Host, remaining: Sequence[Host]) -> Ok[None] | Pending:
    for agent in AGENTS:
        witnesses = [one for one in remaining if agent in one.known_agents and one.known_agents[agent].server]
        with suppress(AgentApiError):
            if witnesses and not host.addresses.isdisjoint(map(_without_port, witnesses[0].api(agent).peers())):
                return Pending(f"it is still a Raft peer of {agent}")
    return Ok(None)


def _without_port(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")
