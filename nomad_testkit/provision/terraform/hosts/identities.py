"""The Terraform addresses of a cluster's groups, by which a later night recognizes them."""

import re
from dataclasses import asdict, replace

from nomad_testkit.baseline.partners import partners_of, without_first_index
from nomad_testkit.baseline.record import Group, Identity, Record
from nomad_testkit.baseline.wording import general
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import DeployError
from nomad_testkit.hcl.syntax import expression
from nomad_testkit.provision.terraform.changes.regrouping import groups_by_address
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import hide_known
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.base import as_target

_INDEX = r'(?:\[(?:\d+|"(?:[^"\\]|\\.)*")\])?'


def identities_of(cluster: Cluster, earlier: Record | None) -> dict[str, Identity]:
    """Return that of each group, with the names that it has had; none without Terraform. Raise TestkitError."""
    run = Run.by_id(cluster.run_id) if cluster.has("ec2") else None
    if run is None or (workspace := Workspace.load(run.folder)) is None:
        return {}
    with running_again(workspace, run.run_id, as_target(cluster.target), {}) as runner:
        state = workspace.state(runner)
    with aws_errors_as(DeployError, f"the groups of {run.run_id} cannot be listed"):
        names = groups_by_address(cluster, state)
    root, identities = workspace.modules(), {}
    for name in set(names.values()):
        addresses = [address for address in names if names[address] == name]
        moved_from = [one for address in addresses for one in earlier_addresses(root, address)]
        identities[name] = Identity(_recorded(addresses), _recorded(moved_from))
    return _with_earlier_names(identities, cluster, earlier) if earlier else identities


def earlier_addresses(root: Module, address: str) -> list[str]:
    """List the addresses from which `moved` blocks lead to one, also in several steps."""
    found = [address]
    for one in found:  # which grows
        for module in root.walk():
            prefix = "".join(rf"module\.{re.escape(name)}{_INDEX}\." for name in module.prefix.split(".")[1::2])
            for block in module.of_kind("moved"):
                old, new = (expression(block.body.get(side, "")) for side in ("from", "to"))
                match = re.fullmatch(rf"({prefix}){re.escape(new)}([.\[].*)?", one)
                # A block that moves a resource into itself is refused by Terraform, but must not loop here.
                if match and len(found) < 100 and (source := match[1] + old + (match[2] or "")) not in found:
                    found.append(source)
    return found[1:]


def _recorded(addresses: list[str]) -> tuple[str, ...]:
    return tuple(sorted({without_first_index(hide_known(general(address))) for address in addresses}))


def _with_earlier_names(identities: dict[str, Identity], cluster: Cluster, earlier: Record) -> dict[str, Identity]:
    roles = asdict(cluster.roles)
    names = {host.instance.group for host in cluster.own_hosts}
    groups = {name: Group({}, roles=tuple(role for role in roles if name in roles[role])) for name in names}
    found = dict(identities)
    for name, partner in partners_of(earlier, Record(groups, identities=identities)).items():
        had = {partner, *earlier.identities.get(partner, Identity()).earlier_names} - {name}
        found[name] = replace(identities.get(name, Identity()), earlier_names=tuple(sorted(had)))
    return found
