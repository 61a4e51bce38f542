"""Start the service of each of the team's timers once, and see how it ends."""

import shlex
from collections.abc import Mapping
from dataclasses import asdict

from nomad_testkit.baseline.record import AT_TIMES, CANNOT_RUN, RUNS_ON, SUCCEEDS, Facts
from nomad_testkit.baseline.wording import general, safe_key
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host, unit_properties
from nomad_testkit.errors import HostError, WaitTimeout
from nomad_testkit.files.scripts import script
from nomad_testkit.results.values import places_of, roles_or_name
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_SECONDS = 30.0
"""After so long, a service counts as still running, which is never a loss."""
_NOT_RUN = (126, 127, *range(200, 246))
"""The statuses of a shell that cannot run a command, and those of systemd before it has run any."""


def run_timers(cluster: Cluster) -> Facts:
    """Return how each service ends on one host of each group. Raise HostError and Ec2Error.

    A service may upload a backup or page somebody, so the cloud has no way out meanwhile.
    """
    target = cluster.target
    assert isinstance(target, EmbeddedTarget)
    places = places_of(asdict(cluster.roles))
    hosts = {host.instance.group: host for host in cluster.own_hosts}
    services = {host: host.run(script(__file__, "timers.sh"), sudo=True).stdout.split() for host in hosts.values()}
    facts = {}
    with target.ec2.closed():
        for group, host in hosts.items():
            place = roles_or_name(places.get(group, group))
            for service in sorted(services[host]):
                facts[f"{safe_key(general(service))} on {place}"] = _run(host, service)
    return facts


def _run(host: Host, service: str) -> str:
    unit = shlex.quote(service)

    def probe() -> Ok[str] | Pending:
        shown = unit_properties(host, service, "Job", "SubState", "Result", "ExecMainStatus", "ConditionResult")
        ending = how_it_ended(shown)
        if ending == RUNS_ON:
            return Pending(ending)
        return Ok(ending)

    try:
        if host.run(f"systemctl restart --no-block -- {unit}", sudo=True, check=False).status:
            return f"{CANNOT_RUN}: systemd refuses to start it"
        try:
            return wait_until(service, probe, deadline=Deadline.after(_SECONDS))
        finally:  # it must not go on, or be restarted, once the way out is open again
            host.run(f"systemctl stop -- {unit}", sudo=True, check=False)
    except WaitTimeout:
        return RUNS_ON
    except HostError:  # a service may reboot or terminate its host
        return AT_TIMES


def how_it_ended(properties: Mapping[str, str]) -> str:
    """Describe the last run of a service."""
    if properties.get("Job", "") not in ("", "0"):
        return RUNS_ON
    if properties["SubState"] not in ("dead", "failed", "exited", "auto-restart"):
        return RUNS_ON
    result, status = properties.get("Result", "success"), int(properties.get("ExecMainStatus") or 0)
    if result == "success":
        return SUCCEEDS if properties.get("ConditionResult") == "yes" else "skipped by a condition or a dependency"
    if status in _NOT_RUN or result == "resources":
        return f"{CANNOT_RUN} ({result}, status {status})"
    return f"failing ({result}, status {status})"
