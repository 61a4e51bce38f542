"""The task drivers that a client is meant to have. Nomad calls a client ready without them, and logs nothing."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from nomad_testkit.checks.host_state import node_of
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.probes import DRIVERS
from nomad_testkit.scenarios.actions.certificates import self_description
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.wait import Broken, Ok, Pending

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

FINGERPRINT_SECONDS = 60.0
"""Nomad looks for a driver's software every 30 s."""
_PLUGIN = "nomad-driver-"
_RUNS_NOTHING = "mock_driver"
"""Builds of Nomad without the tag `release` have it."""
_DOCKER_STARTS = "systemctl is-enabled docker.service docker.socket; systemctl is-active docker.service"


def require_enabled_drivers(cluster: Cluster, *, within: float = FINGERPRINT_SECONDS) -> None:
    """Require that each enabled driver of each client is healthy, and list those for which there is no probe job."""
    __tracebackhide__ = True
    trial = Trial(cluster, "every driver that a client enables is healthy")

    def observe(host: Host) -> list[Action]:
        results: list[Action] = []

        def look() -> Pending | None:
            results.clear()
            config = self_description(host, "nomad")
            node = node_of(cluster, host)
            docker = {"enabled", "active", "failed"} & set(host.run(_DOCKER_STARTS, check=False).stdout.split())
            outcomes = judge_drivers(node.get("Drivers") or {}, config, starts_docker=bool(docker))
            results.extend(Action(host, f"driver {name}", outcome) for name, outcome in outcomes)
            return next((one.outcome for one in results if isinstance(one.outcome, Pending)), None)

        failure = settled(look, within)
        return results or ([] if failure is None else [Action(host, "drivers", failure)])

    trial.conclude(at_once(cluster.nomad_clients, observe), needs="a client with a driver")


def judge_drivers(
    states: Mapping[str, Mapping[str, Any]], config: Mapping[str, Any], *, starts_docker: bool
) -> Iterator[tuple[str, Outcome]]:
    """Judge a node's drivers by its agent's running configuration; omit those that are merely on by default."""
    options = config["Client"].get("Options") or {}
    allowed, denied = (
        {name for key in keys for name in re.split(r"[,\s]+", options.get(f"driver.{key}", "")) if name}
        for keys in (("allowlist", "whitelist"), ("denylist", "blacklist"))
    )
    blocks = {str(plugin["Name"]) for plugin in config.get("Plugins") or ()}
    configured = {name.removeprefix(_PLUGIN) for name in blocks}
    for name, state in sorted(states.items()):
        reason = str(state.get("HealthDescription") or "Nomad gives no reason")
        if name == _RUNS_NOTHING or reason == "disabled":
            continue
        if state.get("Healthy"):
            yield name, Ok("healthy") if name in DRIVERS else NotLookedAt("a job of your own to run a task with it")
        elif state.get("Detected"):
            yield name, Pending(f"it is detected, but unhealthy: {reason}")
        elif name == "exec":  # it is part of Nomad, so waiting cannot help
            yield name, Broken(f"it is enabled, but not detected: {reason}; if that is intended, {_deny(name)}")
        elif name in configured | allowed or (name == "docker" and starts_docker):
            yield name, Pending(f"it is enabled, but not detected: {reason}; if that is intended, {_deny(name)}")
    for block in sorted(block for block in blocks if block.startswith(_PLUGIN)):
        name = block.removeprefix(_PLUGIN)
        if not {name, block} & {*states, *denied} and (not allowed or name in allowed):
            yield name, Broken(f"it is configured, but Nomad has loaded no {block} from {config.get('PluginDir')}")


def _deny(name: str) -> str:
    return f'add {name} to the client\'s option "driver.denylist"'
