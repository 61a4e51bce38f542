"""Replace what a template expects of the team's AWS account and the embedded EC2 does not have. Never for AWS."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.amis.packer.guard import ACCESS
from nomad_testkit.amis.packer.outline import Build, Outline
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.hcl.blocks import UNKNOWN, Block
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import Target

_CREDENTIALS = tuple(key for key in ACCESS if key != "custom_endpoint_ec2")
_NETWORK = ("vpc_id", "vpc_filter", "subnet_id", "subnet_filter")
_GROUPS = ("security_group_id", "security_group_ids", "security_group_filter")
_KEY_PAIR = ("ssh_keypair_name", "ssh_private_key_file", "ssh_certificate_file", "ssh_agent_auth")
_PUBLIC = "associate_public_ip_address"
_DISKS = ("launch_block_device_mappings", "ami_block_device_mappings")
_SHARING = ("ami_users", "ami_groups", "ami_org_arns", "ami_ou_arns", "snapshot_users", "snapshot_groups")
_DESCRIBED = {
    "vpc": ("describe_vpcs", "Vpcs", "vpc-id"),
    "subnet": ("describe_subnets", "Subnets", "subnet-id"),
    "security_group": ("describe_security_groups", "SecurityGroups", "group-id"),
    "ssh_keypair_name": ("describe_key_pairs", "KeyPairs", "key-name"),
}
"""For each kind of setting, the operation that lists its resources, the key of the response, and the filter."""
_OPTIONAL = (*_CREDENTIALS, *_GROUPS, *_KEY_PAIR[:2], "iam_instance_profile", "availability_zone", "kms_key_id")
_VARIABLE = re.compile(r'\$\{ *var\.([\w-]+) *\}|\{\{ *user +[`"]([\w-]+)[`"] *\}\}')


def open_variables(outline: Outline, only: str, target: Target) -> dict[str, str]:
    """Return values for the required variables that only name something in the team's account."""
    found: dict[str, str] = {}
    for build in outline.amazon_builds(only):
        for key in ("region", "vpc_id", "subnet_id", *_OPTIONAL):
            reference = _VARIABLE.fullmatch(str(build.value(key)))
            if reference and outline.defaults.get(name := reference[1] or reference[2], "") is None:
                if key in ("vpc_id", "subnet_id"):
                    network = target.network()
                    found[name] = network.vpc_id if key == "vpc_id" else network.subnets[0].subnet_id
                else:
                    plain = {"region": target.region, "security_group_ids": "[]" if reference[1] else ""}
                    found[name] = plain.get(key, "")
    return found


def substitute(outline: Outline, only: str, values: Values, target: Target) -> list[str]:
    """Edit the chosen builds and all data sources of a template, and return a line for each substitution."""
    editor = _Editor(values, target)
    for block in outline.readable("data", 2):
        if block.labels[0].startswith("amazon-"):
            editor.access([block])
    for build in outline.amazon_builds(only):
        editor.access(build.blocks)
        editor.instance(build)
        editor.image(build)
    return list(dict.fromkeys(editor.lines))


@dataclass
class _Editor:
    """A value that only Packer can compute counts as missing: it comes from the same account."""

    values: Values
    target: Target
    lines: list[str] = field(default_factory=list)
    added: list[tuple[Block, str]] = field(default_factory=list)

    def access(self, blocks: Sequence[Block]) -> None:
        region = self.target.region
        if self.texts(blocks, "region") not in ([], [region]):
            self.replace(blocks, ["region"], f"the region {region}", new={"region": region})
        if own := [key for key in _CREDENTIALS if self.texts(blocks, key)]:
            self.lines.append(f"the embedded EC2's credentials stand in for the template's {', '.join(own)}")
            self.edit(blocks, own)

    def instance(self, build: Build) -> None:
        blocks = build.blocks
        zone = self.texts(blocks, "availability_zone")
        if any(self.lacks(blocks, key) for key in _NETWORK):
            network = self.target.network()
            subnet = next((one for one in network.subnets if [one.availability_zone] == zone), network.subnets[0])
            what = f"{subnet.subnet_id} of {network.vpc_id}"
            self.replace(blocks, _NETWORK, what, new={"subnet_id": subnet.subnet_id})
        if zone and zone[0] not in (one.availability_zone for one in self.target.network().subnets):
            self.replace(blocks, ["availability_zone"], f"a zone of {self.target.region}")
        if any(self.lacks(blocks, key) for key in _GROUPS):
            self.replace(blocks, _GROUPS, "Packer's temporary security group")
        if self.lacks(blocks, "ssh_keypair_name"):
            self.replace(blocks, ["ssh_keypair_name"], "Packer's temporary key pair", also=_KEY_PAIR)
        if self.fails(blocks, "iam_instance_profile", self.profile):
            self.replace(blocks, ["iam_instance_profile"], "a build instance without a role")
        detours = [key for key in build.keys() if key.startswith(("ssh_bastion_", "ssh_proxy_"))]  # noqa: SIM118
        if hosts := [key for key in detours if key.endswith("_host") and self.texts(blocks, key)]:
            self.replace(blocks, hosts, "a direct SSH connection", also=detours)
        # This machine reaches embedded hosts only at their public addresses.
        if self.texts(blocks, "ssh_interface") not in ([], ["public_ip"]):
            self.replace(blocks, ["ssh_interface"], "SSH to the public address")
        if self.values.of(build.value(_PUBLIC)) in (False, "false", UNKNOWN):
            self.lines.append(f"the build instance has a public address, whatever the template's {_PUBLIC}")
            self.edit(blocks, [_PUBLIC])

    def image(self, build: Build) -> None:
        blocks = build.blocks
        for owner in (blocks, *([disk] for key in _DISKS for disk in _nested(blocks, key))):
            if self.fails(owner, "kms_key_id", self.key):
                self.replace(owner, ["kms_key_id"], "the default key of EBS")
                self.edit(blocks, _SHARING)  # Packer refuses to share what that key encrypts
        if set(self.texts(blocks, "ami_regions")) - {self.target.region}:
            copies = ("region_kms_key_ids", "skip_save_build_region")
            self.replace(blocks, ["ami_regions"], f"one AMI in {self.target.region}", also=copies)
        for key in ("deprecate_at", "deregistration_protection"):
            if self.texts(blocks, key):
                self.lines.append(f"the embedded EC2 has no equivalent of the template's {key}")
                self.edit(blocks, [key])
        if self.texts(blocks, "skip_create_ami") not in ([], [UNKNOWN]):
            self.lines.append("the build creates an AMI although the template sets skip_create_ami")
            self.edit(blocks, ["skip_create_ami"])

    def profile(self, name: str) -> object:
        return self.target.client("iam").get_instance_profile(InstanceProfileName=name)

    def key(self, name: str) -> object:
        return self.target.client("kms").describe_key(KeyId=name)

    def texts(self, blocks: Sequence[Block], key: str) -> list[str]:
        return [text for block in blocks for text in self.values.texts(block.value(key))]

    def fails(self, blocks: Sequence[Block], key: str, look_up: Callable[[str], object]) -> bool:
        """Return whether the lookup of a setting's value fails."""
        try:
            return any(name == UNKNOWN or not look_up(name) for name in self.texts(blocks, key))
        except AWS_ERRORS:
            return True

    def lacks(self, blocks: Sequence[Block], key: str) -> bool:
        """Return whether the embedded EC2 lacks what a setting names, or what its filter looks for."""
        kind = re.sub(r"_(ids?|filter)$", "", key)
        if not key.endswith("_filter"):
            return self.fails(blocks, key, lambda name: self.count(kind, {_DESCRIBED[kind][2]: name}))
        if not self.texts(blocks, key) or any(self.texts(blocks, f"{kind}_{ids}") for ids in ("id", "ids")):
            return False  # Packer prefers the id
        for lookup in _nested(blocks, key):
            if isinstance(filters := lookup.value("filters"), dict) and "filter" not in lookup.keys():  # noqa: SIM118
                takes_any = kind == "security_group" or any(
                    self.texts([lookup], how) for how in ("most_free", "random")
                )
                with suppress(*AWS_ERRORS):
                    found = self.count(kind, {name: self.values.of(one) for name, one in filters.items()})
                    return not (found == 1 or (found and takes_any))
        return True

    def count(self, kind: str, filters: Mapping[str, Any]) -> int:
        operation, items, _ = _DESCRIBED[kind]
        wanted = [{"Name": name, "Values": [_text(value)]} for name, value in filters.items()]
        return len(getattr(self.target.client("ec2"), operation)(Filters=wanted)[items])

    def replace(
        self,
        blocks: Sequence[Block],
        keys: Sequence[str],
        substitute: str,
        *,
        new: Mapping[str, str] | None = None,
        also: Sequence[str] = (),
    ) -> None:
        asked = [self.shown(key, texts) for key in keys if (texts := self.texts(blocks, key))]
        self.lines.append(f"in the build, {substitute} stands in for the template's {' and '.join(asked)}")
        self.edit(blocks, [*keys, *also], new)

    def shown(self, key: str, texts: list[str]) -> str:
        return key if UNKNOWN in texts or key.endswith("_filter") else f"{key} {', '.join(texts)}"

    def edit(self, blocks: Sequence[Block], without: Sequence[str], new: Mapping[str, str] | None = None) -> None:
        for block in blocks:
            for key in without:
                block.source.remove(key)
        for key, value in (new or {}).items():
            if (blocks[-1], key) not in self.added:  # two builds may share a source
                self.added.append((blocks[-1], key))
                blocks[-1].source.add(key, value)


def _nested(blocks: Sequence[Block], key: str) -> Iterator[Block]:
    for block in blocks:
        with suppress(ValueError):  # a dynamic block
            yield from block.blocks(key)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
