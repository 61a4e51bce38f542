"""The task drivers that a client is meant to have. Nomad calls a client ready without them, and logs nothing."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.checks.host_state import node_of
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.probes import DRIVERS
from nomad_testkit.scenarios.actions.certificates import self_description
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.wait import Broken, Ok, Pending
lazy from nomad_testkit.cluster.cluster import Cluster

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
    allowed = _listed(config, "driver.allowlist", "driver.whitelist")
    denied = _listed(config, "driver.denylist", "driver.blacklist")
    blocks = {str(plugin["Name"]) for plugin in config.get("Plugins") or ()}
    enabled = allowed | {block.removeprefix(_PLUGIN) for block in blocks}
    if starts_docker:
        enabled.add("docker")
    for name, state in sorted(states.items()):
        outcome = _judge_driver(name, state, is_enabled=name in enabled)
        if outcome is not None:
            yield name, outcome
    for block in sorted(blocks):
        name = block.removeprefix(_PLUGIN)
        if not block.startswith(_PLUGIN) or name in states or block in states:
            continue
        if name in denied or block in denied or (allowed and name not in allowed):
            continue
        yield name, Broken(f"it is configured, but Nomad has loaded no {block} from {config.get('PluginDir')}")


def _judge_driver(name: str, state: Mapping[str, Any], *, is_enabled: bool) -> Outcome | None:
    reason = str(state.get("HealthDescription") or "Nomad gives no reason")
    if name == _RUNS_NOTHING or reason == "disabled":
        return None
    if state.get("Healthy") and name in DRIVERS:
        return Ok("healthy")
    if state.get("Healthy"):
        return NotLookedAt("a job of your own to run a task with it")
    if state.get("Detected"):
        return Pending(f"it is detected, but unhealthy: {reason}")
    if name == "exec":  # it is part of Nomad, so waiting cannot help
        return Broken(f"it is enabled, but not detected: {reason}; if that is intended, {_deny(name)}")
    if is_enabled:
        return Pending(f"it is enabled, but not detected: {reason}; if that is intended, {_deny(name)}")
    return None


def _listed(config: Mapping[str, Any], *keys: str) -> set[str]:
    """Return the names in some of a client's options."""
    options = config["Client"].get("Options") or {}
    names: set[str] = set()
    for key in keys:
        names.update(re.findall(r"[^,\s]+", options.get(key, "")))
    return names


def _deny(name: str) -> str:
    return f'add {name} to the client\'s option "driver.denylist"'
