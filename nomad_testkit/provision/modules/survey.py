"""Check, before anything is created, that the target has what an example names."""

from collections.abc import Mapping, Sequence
from functools import cache, partial
from itertools import groupby
from operator import itemgetter
from typing import Any

from nomad_testkit.errors import DeployError, ExampleError, UsageError, did_you_mean
from nomad_testkit.examples.example import Example, Group
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.examples.tables import example_error
from nomad_testkit.provision.modules.auto_scaling_group import Placement
from nomad_testkit.targets import is_own_image, remedy_for_ami
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, code_of, unless_missing
from nomad_testkit.targets.aws.network import best_subnets, described_subnets
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import Target, find_image, offering, one_subnet_per_zone, subnet_of
from nomad_testkit.targets.network import Network, Subnet

_ZONE = itemgetter("AvailabilityZone")


def survey(example: Example, target: Target, under_test: str | None = None) -> dict[str, Placement]:
    """Return each group's subnets and image, after checking that all it names exists and fits together.

    `under_test` is the AMI of the settings, which some group has to boot.
    Raise ExampleError with the input, what was found and what was expected, and DeployError if the target's API fails.
    """
    with aws_errors_as(DeployError, f"{target.name} could not check the inputs of {example.name}"):
        placements = _Survey(example, target).placements()
    if under_test and all(group.module.ami_id not in ("", example.ami_id, under_test) for group in example.rendered):
        expected = f'"${{ami_id}}" in some group, or no host boots the AMI under test, {under_test}'
        raise example_error(example.file, "groups.*.inputs.ami_id", "only fixed AMIs", expected)
    return placements


def _chosen_image(example: Example, target: Target) -> str:
    try:
        return target.image(example)
    except UsageError as error:
        if not example.docker:
            raise
        raise UsageError(
            f"{error}. This example also needs Docker and the CNI plugins in the AMI: `nomad-testkit ami build "
            f"--target {target.name} --var docker=true` builds one, and so does nomad_ami with PKR_VAR_docker=true"
        ) from error


class _Survey:
    def __init__(self, example: Example, target: Target) -> None:
        self.example, self.target = example, target
        self.ec2: Any = target.client("ec2")
        self.groups = example.rendered
        self.chosen_image = _chosen_image(example, target)
        # Most groups have the same image and instance type.
        self.find_image = cache(partial(find_image, self.ec2))
        self.architectures = cache(partial(_architectures, self.ec2))
        self.default = cache(self._default)
        self.offered = cache(partial(offering, self.ec2))

    def _default(self, public: bool) -> Network:
        return self.target.network(public=public) if isinstance(self.target, AwsTarget) else self.target.network()

    def placements(self) -> dict[str, Placement]:
        images = {group.name: self.image(group) for group in self.groups}
        for group in self.groups:
            self.check_architecture(group, images[group.name])
            self.check_root_volume(group, images[group.name])
            self.check_key_pair(group)
            self.check_instance_profile(group)
        networks = {group.name: self.network(group) for group in self.groups}
        for group in self.groups:
            self.security_groups(group, networks[group.name])
        self.check_capacity(networks)
        return {
            group.name: Placement(
                network=networks[group.name],
                image_id=images[group.name]["ImageId"],
                root_device=images[group.name].get("RootDeviceName") or "/dev/xvda",
                partition=self.ec2.meta.partition,
                needs_tokens=images[group.name].get("ImdsSupport") == "v2.0",
            )
            for group in self.groups
        }

    def refused(self, group: Group, key: str, found: str, expected: str) -> ExampleError:
        return example_error(self.example.file, f"groups.{group.name}.inputs.{key}", found, expected)

    def absent(self, group: Group, key: str, name: str, expected: str) -> ExampleError:
        return self.refused(group, key, f"{name!r}, which is not in {self.target.region}", expected)

    def image(self, group: Group) -> Mapping[str, Any]:
        """Return a group's image; the setting `ami` replaces the example's own."""
        own = group.module.ami_id
        image_id = self.chosen_image if own in ("", self.example.ami_id) else own
        image = self.find_image(image_id)
        if image is None:
            raise self.absent(
                group, "ami_id", image_id, f"an AMI of this region{remedy_for_ami(self.target, image_id)}"
            )
        if image.get("State", "available") != "available":
            found = f"{image_id!r}, which is {image['State']}"
            raise self.refused(group, "ami_id", found, "an AMI that is available")
        return image

    def check_architecture(self, group: Group, image: Mapping[str, Any]) -> None:
        """Compare an image's architecture with the instance type's; the target's own image fits every type."""
        wanted, name = image.get("Architecture", "x86_64"), group.module.instance_type
        known = self.architectures(name)
        if not known:
            raise self.absent(group, "instance_type", name, "an instance type of this region")
        if wanted not in known and not is_own_image(self.target, image["ImageId"]):
            such = {"arm64": ", such as t4g.micro,", "x86_64": ", such as t3.micro,"}.get(wanted, "")
            raise self.refused(
                group,
                "instance_type",
                f"{name!r}, which is {' or '.join(known)}, for the AMI {image['ImageId']}, which is {wanted}",
                f"an instance type of {wanted}{such} or an AMI of {known[0]} (ami_id, or the setting ami)",
            )

    def check_root_volume(self, group: Group, image: Mapping[str, Any]) -> None:
        """Check that the root volume has room for the image's snapshot."""
        devices = {device.get("DeviceName"): device.get("Ebs", {}) for device in image.get("BlockDeviceMappings", ())}
        least = devices.get(image.get("RootDeviceName"), {}).get("VolumeSize", 0)
        if group.module.root_volume_size < least:
            found = f"{group.module.root_volume_size} for the AMI {image['ImageId']}"
            raise self.refused(group, "root_volume_size", found, f"at least {least} GiB, the size of its snapshot")

    def check_key_pair(self, group: Group) -> None:
        """Check that a group's key pair exists and belongs to the private key's file."""
        if not (name := group.module.ssh_key_name):
            return
        find = partial(self.ec2.describe_key_pairs, KeyNames=[name], IncludePublicKey=True)
        pairs = (unless_missing(find) or {}).get("KeyPairs")
        if not pairs:
            expected = 'a key pair of this region, or "" for the run\'s own key pair'
            raise self.absent(group, "ssh_key_name", name, expected)
        there = pairs[0].get("PublicKey", "").split()[:2]
        path = self.example.ssh_private_key_file
        if there and path is not None and there != public_line(path).split()[:2]:
            found = f"{str(path)!r}, which is not the private key of the key pair {name!r}"
            raise example_error(
                self.example.file, "variable ssh_private_key_file", found, "the file of that private key"
            )

    def check_instance_profile(self, group: Group) -> None:
        """Check that a group's instance profile exists."""
        if not (name := group.module.iam_instance_profile_name):
            return
        if unless_missing(partial(self.target.client("iam").get_instance_profile, InstanceProfileName=name)) is None:
            found = f"{name!r}, which does not exist"
            raise self.refused(group, "iam_instance_profile_name", found, "the name of an instance profile")

    def network(self, group: Group) -> Network:
        """Return the subnets that a group is spread over."""
        module = group.module
        if module.subnet_ids:
            return self.named(group)
        public = module.associate_public_ip_address
        if not (module.availability_zones or module.vpc_id):
            return self.offering(group, self.default(public))
        vpc_id = module.vpc_id or self.default(public).vpc_id
        subnets = self.subnets("vpc-id", [vpc_id])
        if not subnets:
            raise self.refused(group, "vpc_id", repr(vpc_id), f'a VPC of {self.target.region} with subnets, or ""')
        if module.availability_zones:
            # Each zone that the example names gets its best subnet; the target's own checks refuse a useless one.
            in_zones = [list(these) for _, these in groupby(sorted(subnets, key=_ZONE), key=_ZONE)]
            chosen = tuple(one for these in in_zones for one in self.best(these, public, everywhere=True))
        else:
            chosen = self.best(subnets, public)
        if not chosen:
            expected = "one with subnets that have IPv4 addresses, in zones of the region"
            raise self.refused(group, "vpc_id", repr(vpc_id), expected)
        zones = {subnet.availability_zone: subnet for subnet in chosen}
        if not module.availability_zones:
            return self.offering(group, Network(vpc_id, tuple(zones.values())))
        for zone in module.availability_zones:
            if zone not in zones:
                expected = (
                    f"a zone where {vpc_id} has subnets, one of {', '.join(sorted(zones))}{did_you_mean(zone, zones)}"
                )
                raise self.refused(group, "availability_zones", repr(zone), expected)
        return Network(vpc_id, tuple(zones[zone] for zone in dict.fromkeys(module.availability_zones)))

    def offering(self, group: Group, network: Network) -> Network:
        return self.offered(network, (group.module.instance_type,))

    def best(
        self, subnets: Sequence[Mapping[str, Any]], public: bool, *, everywhere: bool = False
    ) -> tuple[Subnet, ...]:
        """Return one subnet for each zone. The embedded target reaches its hosts whatever their routes."""
        if isinstance(self.target, AwsTarget):
            return best_subnets(self.ec2, subnets, public=public, everywhere=everywhere)
        # As in the default VPC; of several in a zone, the one with most free addresses.
        return one_subnet_per_zone(
            subnets,
            lambda subnet: (not subnet.get("DefaultForAz"), -subnet["AvailableIpAddressCount"]),
            everywhere=everywhere,
        )

    def named(self, group: Group) -> Network:
        module = group.module
        subnets = {subnet["SubnetId"]: subnet for subnet in self.subnets("subnet-id", module.subnet_ids)}
        for name in module.subnet_ids:
            if name not in subnets:
                raise self.absent(group, "subnet_ids", name, "subnets of this region")
            if not subnets[name].get("CidrBlock"):
                raise self.refused(
                    group, "subnet_ids", f"{name!r}, which has IPv6 alone", "subnets with IPv4 addresses"
                )
        vpcs = sorted({subnet["VpcId"] for subnet in subnets.values()})
        if len(vpcs) > 1:
            raise self.refused(group, "subnet_ids", f"subnets of {' and '.join(vpcs)}", "subnets of one VPC")
        if module.vpc_id not in ("", vpcs[0]):
            expected = f'{vpcs[0]!r}, where its subnet_ids are, or ""'
            raise self.refused(group, "vpc_id", repr(module.vpc_id), expected)
        zones = {subnet["AvailabilityZone"] for subnet in subnets.values()}
        if module.availability_zones and set(module.availability_zones) != zones:
            expected = f"the zones of its subnet_ids, {', '.join(sorted(zones))}, or none"
            raise self.refused(group, "availability_zones", ", ".join(module.availability_zones), expected)
        return Network(vpcs[0], tuple(subnet_of(subnets[name]) for name in dict.fromkeys(module.subnet_ids)))

    def subnets(self, by: str, values: Sequence[str]) -> list[Mapping[str, Any]]:
        return described_subnets(self.ec2, by, values)

    def security_groups(self, group: Group, network: Network) -> None:
        """Check that a group's additional security groups exist in its VPC."""
        names = group.module.more_security_groups
        if not names:
            return
        filters = [{"Name": "group-id", "Values": list(names)}]
        described = self.ec2.describe_security_groups(Filters=filters)["SecurityGroups"]
        there = {facts["GroupId"]: facts for facts in described}
        key = group.module.security_groups_input
        for name in names:
            if name not in there:
                raise self.absent(group, key, name, "the ids of security groups")
            if there[name].get("VpcId") != network.vpc_id:
                found = f"{name!r}, which is of {there[name].get('VpcId')}"
                raise self.refused(group, key, found, f"security groups of {network.vpc_id}, where its subnets are")

    def check_capacity(self, networks: Mapping[str, Network]) -> None:
        """Compare the number of hosts with the target's capacity and the subnets' free addresses."""
        most = self.target.most_hosts()
        if most is not None and sum(group.module.sizes[2] for group in self.groups) > most.hosts:
            expected = f"at most {most.hosts} hosts in all, by this machine's {most.limit}; {most.remedy}"
            raise self.oversized(self.groups, expected)
        sets = {name: frozenset(subnet.subnet_id for subnet in network.subnets) for name, network in networks.items()}
        every = frozenset[str]().union(*sets.values())
        described = self.subnets("subnet-id", sorted(every))
        free = {subnet["SubnetId"]: subnet["AvailableIpAddressCount"] for subnet in described}
        for subnets in (*sets.values(), every):
            within = [group for group in self.groups if sets[group.name] <= subnets]
            wanted, room = sum(group.module.sizes[2] for group in within), sum(free[name] for name in subnets)
            if wanted > room:
                left = ", ".join(f"{free[name]} in {name}" for name in sorted(subnets))
                expected = f"at most {room} hosts in all, by the free addresses of the subnets: {left}"
                raise self.oversized(within, expected)

    def oversized(self, within: Sequence[Group], expected: str) -> ExampleError:
        largest = max(within, key=lambda group: group.module.sizes[2])
        others = [f"{group.module.sizes[2]} {group.name}" for group in within if group is not largest]
        found = str(largest.module.sizes[2]) + (f" beside {' and '.join(others)}" if others else "")
        return self.refused(largest, largest.module.size_input, found, expected)


def _architectures(ec2: Any, instance_type: str) -> Sequence[str]:
    try:
        types = ec2.describe_instance_types(InstanceTypes=[instance_type])["InstanceTypes"]
    except AWS_ERRORS as error:
        if code_of(error) != "InvalidInstanceType":
            raise
        return ()
    known: Sequence[str] = types[0]["ProcessorInfo"]["SupportedArchitectures"] if types else ()
    return known
