"""Complete moto's Resource Groups Tagging API. As on AWS, it shows no auto scaling groups, roles or users."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from moto.core.base_backend import BackendDict
from moto.core.resource_tagging import TaggedResource, iter_taggable_backends, make_tag_matcher, match_resource_type

from nomad_testkit.ec2.api.parts import Ec2Part

_RENAMED = {
    "flow-logs": "vpc-flow-log",
    "managed-prefix-lists": "prefix-list",
    "spot-instance-request": "spot-instances-request",
}
"""AWS's names for types that moto names differently."""
_COLLECTIONS = {
    "carrier-gateway": "carrier_gateways",
    "dedicated-host": "hosts",
    "dhcp-options": "dhcp_options_sets",
    "egress-only-internet-gateway": "egress_only_internet_gateways",
    "fleet": "fleets",
    "key-pair": "key_pairs",
    "launch-template": "launch_templates",
    "network-acl": "network_acls",
    "placement-group": "placement_groups",
    "spot-fleet-request": "spot_fleet_requests",
    "transit-gateway-route-table": "transit_gateways_route_tables",
    "vpc-endpoint": "vpc_end_points",
    "vpc-endpoint-service": "configurations",
    "vpn-gateway": "vpn_gateways",
}
"""The types that moto omits, with the attributes of its backend that hold them."""


class TaggedResources(Ec2Part):
    """Lists every type of EC2's resources."""

    def iter_tagged_resources(self) -> Iterator[TaggedResource]:
        ids = {name: [one.id for one in getattr(self, held).values()] for name, held in _COLLECTIONS.items()}
        ids["elastic-ip"] = [address.id for address in self.addresses]
        groups = [group for vpc in self.groups.values() for group in vpc.values()]
        ids["security-group-rule"] = [rule.id for one in groups for rule in (*one.ingress_rules, *one.egress_rules)]
        for resource in super().iter_tagged_resources():
            name, _, resource_id = resource.arn.split(":", 5)[5].partition("/")
            ids.setdefault(_RENAMED.get(name, name), []).append(resource_id)
        prefix = f"arn:{self.partition}:ec2:{self.region_name}:{self.account_id}"
        for name, these in ids.items():
            yield from (_tagged(f"{prefix}:{name}/{one}", self.tags.get(one, {})) for one in these)
        for endpoint in self.connect_endpoints.values():
            yield _tagged(endpoint["InstanceConnectEndpointArn"], endpoint["Tags"])


def matching_resources(
    backend: Any,
    tag_filters: list[dict[str, Any]] | None = None,
    resource_type_filters: list[str] | None = None,
    resource_arn_list: list[str] | None = None,
) -> Iterator[TaggedResource]:
    """List what GetResources returns, in place of moto's generator, which fails on a change between two pages."""
    account, region, matches = backend.account_id, backend.region_name, make_tag_matcher(tag_filters)
    resources = [one for service in iter_taggable_backends(account, region) for one in service.iter_tagged_resources()]
    resources += _omitted(account, region, backend.partition)
    resources = [one for one in resources if one.tags and matches(one.tags)]
    resources = [one for one in resources if match_resource_type(one.resource_type, resource_type_filters)]
    return iter([one for one in resources if not resource_arn_list or one.arn in resource_arn_list])


def _omitted(account: str, region: str, partition: str) -> Iterator[TaggedResource]:
    """List what moto omits of other services; one that was never called has nothing, and is not loaded."""
    used = {one.service_name: one[account] for one in list(BackendDict._instances) if account in one}
    if "iam" in used:
        iam = used["iam"][partition]
        for one in (*iam.managed_policies.values(), *iam.open_id_providers.values()):
            yield _tagged(one.arn, list(one.tags.values()))
        yield from (_tagged(one.arn, one.tags) for one in iam.instance_profiles.values())
    if "route53" in used:
        route53 = used["route53"][partition]
        for name, held in (("hostedzone", route53.zones), ("healthcheck", route53.health_checks)):
            for one in held:
                yield _tagged(f"arn:{partition}:route53:::{name}/{one}", route53.list_tags_for_resource(one))
    tagged: list[tuple[Any, Iterable[Any]]] = []
    if "elbv2" in used:
        elb = used["elbv2"][region]
        listeners = [one for balancer in elb.load_balancers.values() for one in balancer.listeners.values()]
        tagged.append((elb.tagging_service, [*listeners, *(rule for one in listeners for rule in one.rules.values())]))
    if "ecr" in used:
        tagged.append((used["ecr"][region].tagger, used["ecr"][region].repositories.values()))
    if "events" in used:
        events = used["events"][region]
        tagged.append((events.tagger, [rule for bus in events.event_buses.values() for rule in bus.rules.values()]))
    yield from (_tagged(one.arn, tagger.get_tag_dict_for_resource(one.arn)) for tagger, held in tagged for one in held)


def _tagged(arn: str, tags: Mapping[str, str] | Iterable[Mapping[str, str]]) -> TaggedResource:
    _, _, service, _, _, resource = arn.split(":", 5)
    plain = dict(tags) if isinstance(tags, Mapping) else {tag["Key"]: tag["Value"] for tag in tags}
    return TaggedResource(arn, plain, f"{service}:{resource.partition('/')[0]}")
