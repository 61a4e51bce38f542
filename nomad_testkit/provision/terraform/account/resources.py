"""For each kind of lookup, the Terraform resources that satisfy it, as text to paste."""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from string import Template
from typing import Any

TO_FILL_IN = "REPLACE_ME"


@dataclass(frozen=True, slots=True)
class Kind:
    """A type of resource that configurations look up."""

    name: str = "name"
    """The argument with its name; empty if it has none."""
    body: str = ""
    """Its other required arguments; ``$label`` is its label, and ``$vpc`` the address of its VPC."""
    beside: str = ""
    """The blocks that it needs besides."""
    copied: tuple[str, ...] = ("tags",)
    """The arguments that it takes from the lookup."""


_TRUST = """assume_role_policy = jsonencode({
  Version   = "2012-10-17"
  Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
})"""
_POLICY = """# Enough for cloud auto-join; add what it allows in your account.
policy = jsonencode({
  Version   = "2012-10-17"
  Statement = [{ Effect = "Allow", Action = ["ec2:Describe*", "autoscaling:Describe*"], Resource = "*" }]
})"""
DISCARDED_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0IQ48pgTa8clnxi/r5UGEnYzLeqDaWdXUhTiBQMpNY"
"""Its private key was discarded."""
_DEFAULT_VPC = 'data "aws_vpc" "default" {\n  default = true\n}'


def _block(header: str, *parts: str) -> str:
    """Write a block as `terraform fmt` does, which aligns neighbouring arguments of one line."""
    lines, width = "\n".join(filter(None, parts)).splitlines(), 0
    simple = [re.fullmatch(r"(\w+) = (.*[^({])", line) for line in lines]
    for number, match in enumerate(simple):
        if match and not (number and simple[number - 1]):
            run = [*simple[number:], None]
            width = max(len(one[1]) for one in run[: run.index(None)] if one)
        lines[number] = f"{match[1]:{width}} = {match[2]}" if match else lines[number]
    return "\n".join([f"{header} {{", *(f"  {line}" for line in lines), "}"])


def _beside(type_: str, *parts: str) -> str:
    return _block(f'resource "{type_}" "$label"', *parts)


_ROLE_POLICY = _beside("aws_iam_role_policy", "role = aws_iam_role.$label.name", _POLICY)
_GATEWAY = _beside("aws_internet_gateway", "vpc_id = aws_vpc.$label.id")
_ROUTE = _beside(
    "aws_route",
    "route_table_id = aws_vpc.$label.main_route_table_id",
    'destination_cidr_block = "0.0.0.0/0"',
    "gateway_id = aws_internet_gateway.$label.id",
)
_RULES = "\n".join(
    _block(name, 'protocol = "-1"', "from_port = 0", "to_port = 0", 'cidr_blocks = ["0.0.0.0/0"]')
    for name in ("ingress", "egress")
)
KINDS = {
    "aws_acm_certificate": Kind("domain_name", 'validation_method = "DNS"'),
    "aws_cloudwatch_log_group": Kind(),
    "aws_dynamodb_table": Kind(
        body='billing_mode = "PAY_PER_REQUEST"\nhash_key = "id"\n' + _block("attribute", 'name = "id"', 'type = "S"')
    ),
    "aws_ebs_volume": Kind("", 'availability_zone = "$zone"\nsize = 1', copied=("availability_zone", "tags")),
    "aws_ecr_repository": Kind(body="force_delete = true"),
    "aws_efs_file_system": Kind("creation_token"),
    "aws_eip": Kind(""),
    "aws_iam_group": Kind(copied=()),
    "aws_iam_instance_profile": Kind(
        body="role = aws_iam_role.$label.name", beside=f"{_beside('aws_iam_role', _TRUST)}\n\n{_ROLE_POLICY}"
    ),
    "aws_iam_policy": Kind(body=_POLICY),
    "aws_iam_role": Kind(body=_TRUST, beside=_ROLE_POLICY),
    "aws_iam_user": Kind(),
    "aws_key_pair": Kind("key_name", f'public_key = "{DISCARDED_KEY}"'),
    "aws_kms_alias": Kind(
        body="target_key_id = aws_kms_key.$label.id", beside='resource "aws_kms_key" "$label" {}', copied=()
    ),
    "aws_kms_key": Kind(""),
    "aws_lb_target_group": Kind(body='port = 80\nprotocol = "HTTP"\nvpc_id = $vpc.id'),
    "aws_route53_zone": Kind(body="force_destroy = true"),
    "aws_s3_bucket": Kind("bucket", "force_destroy = true"),
    "aws_s3_object": Kind(
        "key", f'content = "{TO_FILL_IN}"\ncontent_type = "text/plain"', copied=("bucket", "content")
    ),
    "aws_secretsmanager_secret": Kind(
        body="recovery_window_in_days = 0",
        beside=_beside(
            "aws_secretsmanager_secret_version",
            "secret_id = aws_secretsmanager_secret.$label.id",
            'secret_string = "{}" # a value for tests, never the real one',
        ),
    ),
    "aws_security_group": Kind(body=f"vpc_id = $vpc.id\n# Give it the rules that it has in your account.\n{_RULES}"),
    "aws_sns_topic": Kind(),
    "aws_sqs_queue": Kind(),
    "aws_ssm_parameter": Kind(body='type = "String"\nvalue = "test" # a value for tests, never the real one'),
    "aws_subnet": Kind(
        "",
        "vpc_id = $vpc.id\ncidr_block = cidrsubnet($vpc.cidr_block, 5, $subnet)\n"
        'availability_zone = "$zone"\nmap_public_ip_on_launch = true',
        copied=("cidr_block", "availability_zone", "map_public_ip_on_launch", "tags"),
    ),
    "aws_vpc": Kind(
        "",
        'cidr_block = "10.0.0.0/16"\nenable_dns_hostnames = true',
        f"{_GATEWAY}\n\n{_ROUTE}",
        ("cidr_block", "tags"),
    ),
}


@dataclass(frozen=True)
class Wanted:
    """A resource that has to exist."""

    type: str
    arguments: Mapping[str, Any]
    """Those that the lookup requires, under the resource's names for them; its name may be TO_FILL_IN."""
    label: str = field(default="", compare=False)
    parent: Wanted | None = None
    """Its VPC or bucket, if that is looked up too."""
    output: tuple[str, str] | None = None
    """The example's variable that has to get an attribute which the cloud chooses, and its value's pattern."""

    @property
    def name(self) -> str:
        """Its name; empty if only other arguments identify it."""
        return str(self.arguments.get(KINDS.get(self.type, Kind()).name, ""))

    def is_same(self, other: Wanted | None) -> bool:
        """Return whether one resource has to satisfy both."""
        if other is None or not self.name or self.name == TO_FILL_IN or self.output or other.output:
            return other is not None and self == other and (self.name != TO_FILL_IN or self.label == other.label)
        return (self.type, self.name, self.parent) == (other.type, other.name, other.parent)


class Writer:
    """Writes resources for one set-up configuration, each once, under labels that it does not have yet."""

    def __init__(self, region: str, addresses: Iterable[str]) -> None:
        self._region, self._taken = region, set(addresses)
        self._written: list[tuple[Wanted, str]] = []

    def write(self, wanted: Wanted) -> str:
        """Return the blocks for a resource and its parent, without those that were returned before."""
        if any(wanted.is_same(earlier) for earlier, _ in self._written):
            return ""
        blocks = [self.write(wanted.parent)] if wanted.parent else []
        kind, label = KINDS.get(wanted.type, Kind(copied=tuple(wanted.arguments))), self._label(wanted)
        parent = next((address for one, address in self._written if one.is_same(wanted.parent)), "data.aws_vpc.default")
        given = {name: _hcl(value) for name, value in wanted.arguments.items() if name in (kind.name, *kind.copied)}
        if "content" in given:  # a state, whose outputs the user turns into references
            given["content"] = f"jsonencode({given['content']})"
        given |= {"bucket": f"{parent}.id"} if parent.startswith("aws_s3_bucket.") else {}
        body = [line for line in kind.body.splitlines() if line.partition(" = ")[0] not in given]
        if wanted.arguments.get("private_zone"):
            body.append(_block("vpc", "vpc_id = $vpc.id"))
        if parent.startswith("data.") and "$vpc" in str(body) and parent not in self._taken:
            blocks.append(_DEFAULT_VPC)
            self._taken.add(parent)
        # From the end of the VPC's block: the default subnets are at its beginning.
        subnets = sum(address.startswith("aws_subnet.") for address in self._taken)
        names = {"label": label, "vpc": parent, "subnet": 31 - subnets, "zone": f"{self._region}a"}
        lines = [f"{name} = {value}" for name, value in given.items()]
        blocks.append(
            _block(f'resource "{wanted.type}" "{label}"', *lines, Template("\n".join(body)).substitute(names))
        )
        blocks.append(Template(kind.beside).substitute(names))
        address = f"{wanted.type}.{label}"
        if wanted.output:
            blocks.append(_block(f'output "{wanted.output[0]}"', f"value = {wanted.output[1].format(address)}"))
        self._written.append((wanted, address))
        self._taken |= {f"{type_}.{label}" for type_ in _types(wanted)}
        return "\n\n".join(filter(None, blocks))

    def knows(self, wanted: Wanted, address: str) -> None:
        """Note that the configuration has a resource already."""
        self._written.append((wanted, address))

    def _label(self, wanted: Wanted) -> str:
        label, number = wanted.label, 1
        while any(f"{type_}.{label}" in self._taken for type_ in _types(wanted)):
            number += 1
            label = f"{wanted.label}_{number}"
        return label


def _types(wanted: Wanted) -> list[str]:
    return [wanted.type, *re.findall(r'resource "(\w+)"', KINDS.get(wanted.type, Kind()).beside)]


def _hcl(value: Any) -> str:
    """Write a value so that no part of it is a template.

    >>> print(_hcl({"Name": "a${b}"}))
    { "Name" = "a$${b}" }
    """
    if isinstance(value, dict):
        return f"{{ {', '.join(f'{_hcl(key)} = {_hcl(item)}' for key, item in value.items())} }}"
    return json.dumps(value, ensure_ascii=False).replace("${", "$${").replace("%{", "%%{")
