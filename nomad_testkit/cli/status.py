"""Show the runs of this machine, their hosts and the agents on them."""

import json
from collections.abc import Mapping
from typing import Any

import click

from nomad_testkit.cli.group import fail_if, fit_columns, json_option, main
from nomad_testkit.cli.lookup import every_host, fate, host_facts, named_run, opened_cluster, opened_target, runs
from nomad_testkit.cli.watching import show, watch_option
from nomad_testkit.cluster.state import ClusterState, HostState, roles_of, state_of
from nomad_testkit.errors import Ec2Error, TestkitError
from nomad_testkit.provision.existing.left_jobs import left_jobs
from nomad_testkit.redaction import redact
from nomad_testkit.runs.run import Run
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.faults.recovery import FoundFault, recover
lazy from nomad_testkit.provision.terraform.stand_in import recorded_in, summary
lazy from nomad_testkit.runs.substituted import stored_substitutions
lazy from nomad_testkit.substitutions import closing_lines

UP, IN_USE, DEPLOYING, LEFT_BEHIND, GONE, IMAGE = "up", "in use", "deploying", "left behind", "gone", "image"
UNREADABLE = "unreadable"
_MEANINGS = {
    IN_USE: "tests or another command are using it",
    DEPLOYING: "a process is deploying or destroying it",
    LEFT_BEHIND: "its process ended without destroying it; `nomad-testkit down` does",
    IMAGE: "an AMI without a cluster",
}


@main.command(short_help="Show clusters, hosts and agents.")
@named_run
@watch_option
@json_option
def status(name: str | None, watch: bool, as_json: bool) -> None:
    """Show the run NAME, or all runs on this machine, with their hosts and the state of each agent.

    An agent's state is one of: leader, alive, ready, ineligible, draining, failed, left, stopped, not there. Hosts are
    named GROUP-N, numbered from 0 in launch order. Active faults are listed, and those left by a killed process are
    undone.

    The exit code is 1 if an agent, a leader, a host or the embedded EC2 is down, or if a fault cannot be undone.
    """

    def look() -> tuple[str, bool]:
        runs = [Run.find(name)] if name else Run.usable()
        described = [describe_run(run) for run in runs]
        is_down = any(run["down"] for run in described)
        if as_json:
            return json.dumps({"runs": described}, indent=2), is_down
        nothing = "nothing is up; `nomad-testkit up INFRASTRUCTURE` deploys a cluster"
        return "\n\n".join(map(_text, described)) or nothing, is_down

    fail_if(show(look, watch=watch))


def describe_run(run: Run) -> dict[str, Any]:
    """Describe the present state of a run in JSON's types."""
    try:
        description = run.description()
    except TestkitError as error:  # a later release may have written it; the other runs are shown all the same
        return _found(run, {}, UNREADABLE) | {"meaning": str(error), "down": [str(error)]}
    facts = _found(run, description, _state(run, description)) | {"substitutions": stored_substitutions(run.folder)}
    if facts["target"] == "embedded":
        facts["only_recorded"] = recorded_in(run.folder)
    try:
        if description.get("hosts"):
            with opened_cluster(run, any_release=True) as cluster:
                # Repair only a cluster that was left up on purpose; the others will be destroyed.
                facts["faults"] = [fault.describe() for fault in recover(cluster, dry_run=not description.get("kept"))]
                hosts = every_host(cluster)
                state = state_of(cluster, units=True, allocations=False)
                facts["leaders"] = {agent: state.leader(agent) for agent in cluster.agents}
                seen = {host.instance_id: host for host in state.hosts}
                facts["hosts"] = [_host(host, cluster, seen.get(host.instance_id)) for host in hosts]
                facts["down"] = _down(facts, cluster, state)
                facts["left_jobs"] = left_jobs(cluster)
        elif "target" in description:
            with opened_target(run, any_release=True):
                pass
    except Ec2Error as error:
        facts |= {"state": GONE, "meaning": str(error), "down": ["its embedded EC2 is gone"]}
    except TestkitError as error:  # for example, an account that does not answer
        facts |= {"meaning": redact(str(error)), "down": [redact(str(error))]}
    return facts


def _found(run: Run, description: Mapping[str, Any], state: str) -> dict[str, Any]:
    """Return what the record of a run says."""
    return {
        "run_id": run.run_id,
        "name": run.name or None,
        "state": state,
        "meaning": _MEANINGS.get(state),
        "example": description.get("example", {}).get("folder", "") or None,
        "target": description.get("target", {}).get("name"),
        "endpoint_url": description.get("target", {}).get("endpoint_url"),
        "expires": description.get("expires"),
        "leaders": {"consul": None, "nomad": None},
        "hosts": [],
        "faults": [],
        "left_jobs": [],
        "only_recorded": [],
        "substitutions": [],
        "down": [],
    }


def _down(found: dict[str, Any], cluster: Cluster, state: ClusterState) -> list[str]:
    """List what is down."""
    lines = [f"{agent.capitalize()} has no leader" for agent in cluster.agents if state.leader(agent) is None]
    lines += [f"{text} on {cluster.names[host.instance_id]}" for host in state.hosts for text in host.down]
    lines += cluster.missing_hosts
    left = [fault["undo"] for fault in found["faults"] if fault["state"] == "left"]
    return lines + [f"a fault is left on the cluster; its repair failed: {undo}" for undo in left]


def _state(run: Run, description: dict[str, Any]) -> str:
    if run.used:
        # A deployment that failed may have been left up.
        is_ready = description.get("hosts") and (description.get("kept") or not description.get("deploying"))
        return IN_USE if is_ready else DEPLOYING
    if description.get("kept"):
        return UP if description.get("hosts") else IMAGE
    return LEFT_BEHIND


def _host(host: Host, cluster: Cluster, seen: HostState | None) -> dict[str, Any]:
    return {
        **host_facts(host),
        "roles": [role.lower() for role in roles_of(cluster.roles, host.instance.group)],
        "leads": [agent.lower() for agent in seen.leads] if seen else [],
        "does": list(seen.agents) if seen else [],
        "ended": None if runs(host) else fate(cluster, host.instance),
    }


def _text(run: dict[str, Any]) -> str:
    called = f"{run['name']} ({run['run_id']})" if run["name"] else run["run_id"]
    head = f"{called}: {run['state']}" + (f" ({run['meaning']})" if run["meaning"] else "")
    if run["example"]:
        head += f"\n  {run['example']} on {run['target']}"
    if run["expires"]:
        head += f", until {run['expires']}"
    if not run["hosts"]:
        return head

    rows = [["HOST", "STATE", "AGENTS", "ADDRESS", "PRIVATE IP", "INSTANCE", "ZONE"]]
    for host in run["hosts"]:
        does = ", ".join(host["does"]) if host["ended"] is None else host["ended"]
        facts = [host[key] for key in ("address", "private_ip", "instance_id", "availability_zone")]
        rows.append([host["name"], host["state"], does, *facts])
    lines = [head, fit_columns(rows, indent="  ")]
    lines += [f"  {FoundFault(**fault)}" for fault in run["faults"]]
    lines += [f"  {job}" for job in run["left_jobs"]]
    # A later apply may have changed what is only recorded, and earlier releases stored no substitutions.
    recorded = [summary(run["only_recorded"])] if run["only_recorded"] else []
    lines += [f"  {line}" for line in closing_lines(list(dict.fromkeys([*run["substitutions"], *recorded])))]
    lines += [click.style(f"  DOWN  {line}", fg="red") for line in run["down"]]
    return "\n".join(lines)
