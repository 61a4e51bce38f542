"""The checks of services that fail, according to Consul or to Nomad itself: why allocations are not healthy."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import AgentApiError

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.consul import ConsulClient
    from nomad_testkit.agents.clients.nomad import NomadClient

_OUTPUT = 300
"""Characters of a check's output to show; an HTTP check's contains the whole body."""
REFUSED = re.compile(r"connection re(fused|set)|no route to host|: EOF", re.IGNORECASE)
"""The output of a check whose port nothing serves; Docker's proxy accepts the connection, and then closes it."""


def check_text(name: str, state: str, output: str | None) -> str:
    """Describe a service's check in one line.

    >>> check_text("alive", "critical", "HTTP GET /:  404 gone ")
    "'alive' is critical: HTTP GET /: 404 gone"
    """
    return f"{name!r} is {state}: {' '.join((output or '').split())[:_OUTPUT] or 'no output'}"


def failing_checks(
    nomad: NomadClient,
    consul: ConsulClient | None,
    alloc_ids: Iterable[str],
    agent_of: Callable[[str], ConsulClient | None] = lambda node: None,
    why_refused: Callable[[str], str] = lambda alloc_id: "",
) -> dict[str, str]:
    """Describe the failing checks of some allocations, by allocation id; an agent that does not answer adds none.

    `agent_of` returns the Consul agent of a node: the servers learn what a check said only every five minutes.
    `why_refused` explains why an allocation's port refuses connections.
    """
    ids = list(alloc_ids)
    failing: dict[str, list[str]] = {}
    critical: list[Mapping[str, Any]] = []
    if consul is not None and ids:
        with suppress(AgentApiError):
            critical = consul.get("/v1/health/state/critical")
    for alloc_id in ids:
        # Nomad registers a service under an id that contains its allocation's.
        own = [check for check in critical if alloc_id in str(check.get("ServiceID"))]
        failing[alloc_id] = [check_text(check["Name"], "critical", check_output(check, agent_of)) for check in own]
        with suppress(AgentApiError):
            failed = [check for check in nomad.allocation_checks(alloc_id) if check["Status"] == "failure"]
            failing[alloc_id] += [check_text(check["Check"], "failing", check.get("Output")) for check in failed]
        if any(map(REFUSED.search, failing[alloc_id])) and (why := why_refused(alloc_id)):
            failing[alloc_id][-1] += f"; {why}"
    return {alloc_id: "; ".join(f"check {text}" for text in texts) for alloc_id, texts in failing.items() if texts}


def check_output(check: Mapping[str, Any], agent_of: Callable[[str], ConsulClient | None]) -> str:
    """Return the output of a check in Consul's catalog, or else the one that its own agent knows."""
    with suppress(AgentApiError, LookupError):
        if not check.get("Output") and (agent := agent_of(check["Node"])):
            return str(agent.get("/v1/agent/checks")[check["CheckID"]]["Output"])
    return str(check.get("Output") or "")
