"""Show everything about one host on one page."""

from contextlib import suppress
from typing import Any
from urllib.parse import quote

import click

from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.cli.group import answer, columns, json_option, main
from nomad_testkit.cli.lookup import (
    GONE,
    chosen_host,
    chosen_run,
    complete_hosts,
    every_host,
    fate,
    host_facts,
    name_option,
    opened_cluster,
    runs,
)
from nomad_testkit.cluster.state import found_on
from nomad_testkit.errors import AgentApiError, DeployError, HostError, NeedsAccess
from nomad_testkit.targets.base import as_target, find_instances
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host

_HEALTH = ("passing", "warning", "critical")
"""The states of a check in Consul, from best to worst."""
_LOOK = "awk '/MemTotal|MemAvailable/ {print $2}' /proc/meminfo; df -Pk / | tail -n 1"


@main.command(short_help="Show everything about a host.")
@click.argument("host", shell_complete=complete_hosts)
@name_option
@json_option
def describe(host: str, name: str | None, as_json: bool) -> None:
    """Show a host's instance, units, memory and disk, its Nomad node and allocations, and its Consul services.

    HOST is a host name, instance id or address. The host may be stopped or terminated.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        facts = _facts(cluster, chosen_host(run, every_host(cluster), host))
    answer({"run_id": run.run_id, **facts}, _text(facts), as_json=as_json)


def _facts(cluster: Cluster, host: Host) -> dict[str, Any]:
    facts: dict[str, Any] = {**host_facts(host), "image_id": host.instance.image_id, **_of_instance(cluster, host)}
    facts |= {"ended": None, "units": [], "machine": None, "node": None, "allocations": [], "services": []}
    if not runs(host):
        facts["ended"] = fate(cluster, host.instance)
        return facts
    try:
        facts["units"] = [str(state) for state in host.unit_states(*cluster.agents)]
        facts["machine"] = _machine(host)
    except NeedsAccess as error:
        facts["machine"] = {"error": f"not looked at: needs {error.needs}"}
    except HostError as error:
        facts["machine"] = {"error": str(error)}
    with suppress(AgentApiError, DeployError):  # no Nomad server may run
        facts |= _of_nomad(cluster, host)
    with suppress(AgentApiError, DeployError):
        facts["services"] = _services(cluster, host)
    return facts


def _of_instance(cluster: Cluster, host: Host) -> dict[str, Any]:
    if host.instance.state == GONE or not cluster.has("ec2"):
        return {"launched": None, "instance_type": None, "security_groups": []}
    facts = find_instances(as_target(cluster.target).client("ec2"), ids=[host.instance_id])[host.instance_id]
    return {
        "launched": facts["LaunchTime"].isoformat(),
        "instance_type": facts.get("InstanceType"),
        "security_groups": [f"{each['GroupId']} ({each['GroupName']})" for each in facts.get("SecurityGroups", ())],
    }


def _machine(host: Host) -> dict[str, Any]:
    total, available, disk = host.run(_LOOK).stdout.splitlines()
    _, blocks, _, free, *_ = disk.split()
    return {
        "memory_mib": {"total": int(total) // 1024, "available": int(available) // 1024},
        "disk_mib": {"total": int(blocks) // 1024, "available": int(free) // 1024},
    }


def _of_nomad(cluster: Cluster, host: Host) -> dict[str, Any]:
    nomad = cluster.nomad
    stub = found_on(host, nomad.nodes())
    if not stub:
        return {}
    node = nomad.node(stub["ID"])
    resources = node.get("NodeResources", {})
    allocations = nomad.get(f"/v1/node/{stub['ID']}/allocations")
    return {
        "node": {
            "id": stub["ID"],
            "status": node["Status"],
            "eligibility": node["SchedulingEligibility"],
            "draining": bool(node.get("DrainStrategy")),
            "version": stub["Version"],
            "drivers": healthy_drivers(stub),
            "cpu_mhz": resources.get("Cpu", {}).get("CpuShares"),
            "memory_mib": resources.get("Memory", {}).get("MemoryMB"),
        },
        "allocations": [
            {"id": row["ID"], "name": row["Name"], "desired": row["DesiredStatus"], "status": row["ClientStatus"]}
            for row in allocations
        ],
    }


def _services(cluster: Cluster, host: Host) -> list[dict[str, Any]]:
    consul = cluster.consul
    name = found_on(host, consul.members()).get("Name", host.instance_id)
    node = consul.node(name) or {}
    checks = consul.get(f"/v1/health/node/{quote(name, safe='')}")
    worst: dict[str, str] = {}
    for check in checks:
        states = (worst.get(check["ServiceID"], "passing"), check["Status"])
        worst[check["ServiceID"]] = max(states, key=lambda state: _HEALTH.index(state) if state in _HEALTH else 2)
    return [
        {"name": service["Service"], "port": service.get("Port", 0), "health": worst.get(service["ID"], "no check")}
        for service in (node.get("Services") or {}).values()
    ]


def _text(facts: dict[str, Any]) -> str:
    instance = [facts["instance_id"], facts["instance_type"], facts["image_id"]]
    rows = [
        ["Instance", ", ".join(filter(None, instance))],
        ["State", facts["ended"].removeprefix("is ") if facts["ended"] else facts["state"]],
        ["Group", f"{facts['group']}, in {facts['availability_zone']}"],
        ["Addresses", f"{facts['private_ip']}, from here {facts['address']}"],
    ]
    if facts["launched"]:
        rows += [
            ["Security", ", ".join(facts["security_groups"]) or "no group"],
            ["Launched", facts["launched"]],
        ]
    if machine := facts["machine"]:
        if "error" in machine:
            rows.append(["Machine", machine["error"]])
        else:
            memory, disk = machine["memory_mib"], machine["disk_mib"]
            rows += [
                ["Memory", f"{memory['available']} of {memory['total']} MiB available"],
                ["Disk", f"{disk['available']} of {disk['total']} MiB free on /"],
            ]
    rows += [["Unit" if number == 0 else "", state] for number, state in enumerate(facts["units"])]
    if node := facts["node"]:
        draining = ", draining" if node["draining"] else ""
        rows += [
            ["Node", f"{node['id'][:8]} is {node['status']}, {node['eligibility']}{draining}, Nomad {node['version']}"],
            ["Offers", f"{node['cpu_mhz']} MHz, {node['memory_mib']} MiB; drivers {', '.join(node['drivers'])}"],
        ]
    lines = [facts["name"], columns(rows, indent="  ")]
    if facts["allocations"]:
        table = [["ALLOCATION", "NAME", "DESIRED", "STATUS"]]
        table += [[alloc["id"][:8], alloc["name"], alloc["desired"], alloc["status"]] for alloc in facts["allocations"]]
        lines += ["Allocations", columns(table, indent="  ")]
    if facts["services"]:
        table = [["SERVICE", "PORT", "HEALTH"]]
        table += [[service["name"], str(service["port"]), service["health"]] for service in facts["services"]]
        lines += ["Services", columns(table, indent="  ")]
    return "\n".join(lines)
