"""Writes without a token. The agent decides, so its policies, roles and default token may be written in any way."""

import secrets
import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import every_agent
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.wait import Broken, Ok, Pending
lazy from nomad_testkit.agents.clients.session import AgentClient
lazy from nomad_testkit.cluster.cluster import Cluster

_AUTOPILOT = f"/v1/operator/autopilot/configuration?cas={2**62}"
"""No change has this index, so the servers authorize the write and then discard it."""
_NO_NODE = "node not found"
"""Nomad's error for an authorized write to a node that does not exist."""
_ANONYMOUS = "anonymous"
"""The secret of Consul's anonymous token, in every cluster."""
_REFUSALS = (401, FORBIDDEN, 404)
"""With 401 and 404, the servers lack the feature."""
_REMEDIES = {
    "consul": "see the policies of the anonymous token, this agent's acl.tokens.default, and acl.default_policy",
    "nomad": "see the policy named anonymous, and acl.enabled on the servers",
}


@dataclass(frozen=True, slots=True)
class _Write:
    what: str
    path: str
    body: Any
    undo: str = ""
    """The method and the path, in which ``{ID}`` stands for the id in the response; empty if nothing changes."""


def try_writes_without_token(cluster: Cluster) -> None:
    """Require that each agent with ACLs denies writes without a token, from its own host and from this machine."""
    __tracebackhide__ = True
    trial = Trial(cluster, "every agent with ACLs denies writes without a token")

    def write(place: tuple[Host, AgentName]) -> Iterator[Action]:
        host, agent = place
        seen = settled(lambda: _observe(host, agent))
        if seen is not None:
            outcome = seen if isinstance(seen, Pending) else judge_writes(agent, seen)
            yield Action(host, f"write to {agent} without a token", outcome)

    trial.conclude(at_once(every_agent(cluster), write), needs="an agent with ACLs enabled")


@dataclass(frozen=True, slots=True)
class Writes:
    """The writes of the first caller that could make any, or else of the last one."""

    caller: str
    tried: int
    accepted: Sequence[str]


def judge_writes(agent: AgentName, seen: Writes) -> Outcome:
    """Require that an agent has denied all writes."""
    if seen.accepted:
        return Broken(f"ACLs are enabled, but {seen.caller} could {', '.join(seen.accepted)}; {_REMEDIES[agent]}")
    return Ok(f"{seen.tried} kinds of writes were denied")


def _observe(host: Host, agent: AgentName) -> Writes | None:
    """Return None if the agent has no ACLs."""
    with closing(host.connect_through_shell(agent)) as local:
        if not _has_acls(local):
            return None
        callers = [("its own host", local, ""), ("this machine", host.api(agent), "")]
        if agent == "consul":  # an agent's default token hides the anonymous one, but anybody may send that
            callers.append((f'a caller with the token "{_ANONYMOUS}"', local, _ANONYMOUS))
        for caller, api, token in callers:
            writes = _consul_writes() if agent == "consul" else _nomad_writes(api)
            sent = [_send(api, write, token) for write in writes]
            seen = Writes(caller, len(writes), list(filter(None, sent)))
            if seen.accepted:
                break
    return seen


def _has_acls(api: AgentClient) -> bool:
    try:
        own = api.get("/v1/agent/self")
    except AgentApiError as error:
        if error.status != FORBIDDEN:
            raise
        return True
    return bool(own["DebugConfig"]["ACLsEnabled"] if api.product == "consul" else own["config"]["ACL"]["Enabled"])


def _name() -> str:
    return f"nomad-testkit-anonymous-{secrets.token_hex(4)}"


def _consul_writes() -> list[_Write]:
    name = _name()
    deregister = f"PUT /v1/agent/service/deregister/{name}"
    return [
        _Write("write a key", f"/v1/kv/{name}", "probe", f"DELETE /v1/kv/{name}"),
        _Write("register a service", "/v1/agent/service/register", {"Name": name}, deregister),
        _Write("create an ACL policy", "/v1/acl/policy", {"Name": name}, "DELETE /v1/acl/policy/{ID}"),
        _Write("configure autopilot", _AUTOPILOT, {}),
    ]


def _nomad_writes(api: AgentClient) -> list[_Write]:
    name, node = _name(), uuid.uuid4()
    writes = [
        _Write("configure autopilot", _AUTOPILOT, {}),
        _Write("change a node", f"/v1/node/{node}/eligibility", {"NodeID": str(node), "Eligibility": "eligible"}),
    ]
    task = {"Name": "probe", "Driver": "exec", "Config": {"command": "/bin/true"}}
    # A parameterized job starts nothing.
    job = {"ID": name, "Type": "batch", "Datacenters": ["*"], "ParameterizedJob": {}}
    for namespace in sorted({"default", *(one["Name"] for one in api.get("/v1/namespaces"))}):
        where, query = f"in the namespace {namespace}", f"{name}?namespace={namespace}"
        spec = {"Job": {**job, "Namespace": namespace, "TaskGroups": [{"Name": "probe", "Tasks": [task]}]}}
        variable = {"Path": name, "Items": {"probe": "probe"}}
        writes += [
            _Write(f"submit a job {where}", f"/v1/job/{query}", spec, f"DELETE /v1/job/{query}&purge=true"),
            _Write(f"write a variable {where}", f"/v1/var/{query}", variable, f"DELETE /v1/var/{query}"),
        ]
    return writes


def _send(api: AgentClient, write: _Write, token: str) -> str:
    """Send a write and undo it; describe it if it was accepted. Raises AgentApiError unless the agent decided."""
    try:
        response = api.send("PUT", write.path, write.body, token=token)
    except AgentApiError as error:
        if error.status in _REFUSALS:
            return ""
        if _NO_NODE in error.message:
            return write.what
        if write.undo and "{ID}" not in write.undo:  # a request that timed out may still have been applied
            _undo(api, write.undo, token)
        raise
    undo = write.undo.format(**response.json()) if "{ID}" in write.undo else write.undo
    left = settled(lambda: _undo(api, undo, token), 10) if undo else None
    return write.what if left is None else f"{write.what} (not undone: {left.seen})"


def _undo(api: AgentClient, request: str, token: str) -> Pending | None:
    """Undo a write with the run's token, or else with the one that made it."""
    method, path = request.split()
    for one in (None, token):
        try:
            api.send(method, path, token=one)
        except AgentApiError as error:
            failure = Pending(str(error))
        else:
            return None
    return failure
