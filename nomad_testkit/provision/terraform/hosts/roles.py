"""Wait for the hosts of a Terraform configuration, and give its groups their roles."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import replace

from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import BrokenError, WaitTimeout
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Waiting
from nomad_testkit.provision.terraform.applied import Applied
from nomad_testkit.provision.terraform.hosts.adoption import adopt
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.provision.terraform.hosts.role_discovery import OTHER_HOSTS, RoleDiscovery, is_named_for_agents

ROLES_FOUND = "agents started"


def await_roles(applied: Applied, readiness: Waiting, context: Context) -> tuple[Applied, list[Host]]:
    """Return the deployment with its roles, and the hosts of the cluster.

    Raise BrokenError or WaitTimeout if a host does not come up or lacks its agents, and DeployError if AWS refuses.
    """
    readiness.assign(Roles(), applied.others)
    try:
        hosts = readiness.await_hosts(applied.hosts)
        probe = RoleDiscovery(hosts, applied.hosts, applied.hints, applied.divisible, readiness.deadline)
        layout = readiness.phase(ROLES_FOUND, probe)
    except (BrokenError, WaitTimeout) as error:
        named = [group for group in applied.hosts if re.search(rf"\b{group}-\d", str(error))]
        if OTHER_HOSTS not in str(error) and named and not any(map(is_named_for_agents, named)):
            error.add_note(f"{OTHER_HOSTS} {','.join(named)}")
        raise
    for host in hosts:
        if group := layout.moved.get(host.instance_id):
            alone = [Group(group, instance_ids=(host.instance_id,))]
            adopt(alone, run_id=context.run.run_id, target=context.target, tags={}, deadline=readiness.deadline)
            host.move(replace(host.instance, group=group), host.address)
    for group in layout.others:
        context.progress(f"the hosts of {group} run neither Consul nor Nomad, and are not part of the cluster")
    others = (*applied.others, *layout.others)
    members = sorted(
        (host for host in hosts if host.instance.group not in others),
        key=lambda one: (one.instance.group, one.instance_id),
    )
    counts = Counter(host.instance.group for host in members)
    sizes = {group: counts[group] for group in (*applied.hosts, *counts) if counts[group] or not applied.hosts[group]}
    readiness.assign(layout.roles, others, sizes)
    outputs = {**applied.outputs, **{f"num_{group}": count for group, count in sizes.items()}}
    example = applied.example.deployed(outputs, layout.roles)
    return replace(applied, example=example, outputs=outputs, hosts=sizes, others=others), members
