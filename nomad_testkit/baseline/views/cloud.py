"""Read what the cloud grants each group of a run's hosts. It uses only the API, so the hosts need not be up."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from nomad_testkit.baseline.record import ROLE, Facts, Group
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.balancers import Fronts, fronts_of
from nomad_testkit.baseline.views.equipment import instance_facts, scaling_facts, volume_facts
from nomad_testkit.baseline.views.network import Firewalls
from nomad_testkit.baseline.views.permissions import role_facts
from nomad_testkit.cluster.missing_rules import Party, network_acls, security_groups
from nomad_testkit.cluster.narrowed_rules import written_groups
from nomad_testkit.errors import DeployError
from nomad_testkit.runs.tags import RUN_TAG, tag_value
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, code_of
from nomad_testkit.targets.aws.scaling_groups import find_scaling_group
from nomad_testkit.targets.base import Target, find_instances, group_of

Json = Mapping[str, Any]

BY_GROUPS = "examples admit groups"
"""Is in what is `written`, if the bundled examples of the record's release admit their own groups, and not subnets."""
INGRESS, EGRESS, BALANCERS = "ingress", "egress", "balancers"
_NETWORK = (INGRESS, EGRESS, f"{INGRESS} of {BALANCERS}", f"{EGRESS} of {BALANCERS}")


def cloud_view(target: Target, run_id: str, roles: Mapping[str, tuple[str, ...]], general: General) -> dict[str, Group]:
    """Return the facts of each group, a bastion's too; `roles` are those of each group. Raise DeployError."""
    filters = {f"tag:{RUN_TAG}": [run_id], "instance-state-name": ["pending", "running"]}
    with aws_errors_as(DeployError, f"the instances of {run_id} cannot be listed"):
        instances = list(find_instances(target.client("ec2"), filters).values())
    reader = _Reader(target, run_id, instances, general)
    return {name: reader.group(name, roles.get(name, ())) for name in reader.firsts}


class _Reader:
    def __init__(self, target: Target, run_id: str, instances: Sequence[Json], general: General) -> None:
        self._client, self._run_id, self._general = target.client, run_id, general
        # The same host of each group in every deployment, as far as they can be told apart.
        in_order = sorted(instances, key=_position, reverse=True)
        self.firsts = {group_of(one): one for one in in_order if group_of(one)}
        addresses = [one.get(kind) for one in instances for kind in ("PrivateIpAddress", "PublicIpAddress")]
        self._passing = {f"{address}/32" for address in addresses}
        self._passing |= {block for block in target.inbound_cidrs if block.endswith("/32")}

    def group(self, name: str, roles: tuple[str, ...]) -> Group:
        instance, client = self.firsts[name], self._client
        sections: dict[str, Facts] = {"instance": instance_facts(instance)}
        unseen: dict[str, str] = {}

        @contextmanager
        def reading(*names: str) -> Iterator[None]:
            try:
                yield
            except AWS_ERRORS as error:
                why = f"{getattr(error, 'operation_name', 'a request')} failed with {code_of(error)}"
                unseen.update(dict.fromkeys(names, f"{why}; see `nomad-testkit iam-policy --terraform`"))

        fronts = Fronts()
        with reading("volumes"):
            sections["volumes"] = volume_facts(client("ec2"), instance)
        with reading(ROLE):
            profile = instance.get("IamInstanceProfile", {}).get("Arn", "")
            sections[ROLE] = role_facts(client("iam"), profile, self._general)
        with reading("scaling"):
            sections["scaling"] = scaling_facts(client("autoscaling"), self._scaling_group(instance))
        with reading(BALANCERS, *_NETWORK[2:]):
            fronts = fronts_of(client, instance, self._scaling_group(instance))
            sections[BALANCERS] = fronts.facts
        with reading(*_NETWORK):
            sections |= self._network(name, fronts)
        return Group(sections, roles=roles, unseen=unseen, written={BY_GROUPS: {}})

    def _scaling_group(self, instance: Json) -> Json | None:
        name = tag_value(instance["Tags"], "aws:autoscaling:groupName")
        return find_scaling_group(self._client("autoscaling"), name) if name else None

    def _network(self, name: str, fronts: Fronts) -> dict[str, Facts]:
        ec2 = self._client("ec2")
        hosts = {group: Party.of(group, one["PrivateIpAddress"], one) for group, one in self.firsts.items()}
        parties = {"": hosts[name]}
        if fronts.security_groups:
            parties[f" of {BALANCERS}"] = Party(BALANCERS, hosts[name].address, tuple(fronts.security_groups))
        groups = written_groups(security_groups(ec2, parties.values()), self._run_id)
        lists = {one: _prefix_list(ec2, one) for one in _prefix_lists_in(groups.values())}
        walls = Firewalls(groups, network_acls(ec2, parties.values()), lists, hosts, self._passing, self._general)
        return {
            way + whose: walls.facts(party, is_inbound=way == INGRESS)
            for whose, party in parties.items()
            for way in (INGRESS, EGRESS)
        }


def _position(instance: Json) -> tuple[str, str]:
    return tag_value(instance["Tags"], "Name"), instance["Placement"]["AvailabilityZone"]


def _prefix_lists_in(groups: Iterable[Json]) -> set[str]:
    rules = [
        rule for group in groups for way in ("IpPermissions", "IpPermissionsEgress") for rule in group.get(way, ())
    ]
    return {one["PrefixListId"] for rule in rules for one in rule.get("PrefixListIds", ())}


def _prefix_list(ec2: Any, list_id: str) -> list[str] | str:
    described = ec2.describe_managed_prefix_lists(PrefixListIds=[list_id])["PrefixLists"][0]
    if described["OwnerId"].upper() == "AWS":
        return str(described["PrefixListName"])
    pages = ec2.get_paginator("get_managed_prefix_list_entries").paginate(PrefixListId=list_id)
    return list(pages.search("Entries[].Cidr"))
