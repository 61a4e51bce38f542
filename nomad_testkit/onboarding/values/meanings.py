"""What a value means, by the argument that it reaches or else by what it is called."""

import re
from collections.abc import Collection, Sequence
from enum import Enum, auto

from nomad_testkit.provision.terraform.account.resources import DISCARDED_KEY
from nomad_testkit.provision.terraform.config.flows import CONDITION, NUMBER, Flow, Share
from nomad_testkit.provision.terraform.config.server_counts import is_count_name


class Meaning(Enum):
    """A value that depends on the configuration or on the settings."""

    VPC_BLOCK = auto()
    SUBNET_BLOCK = auto()
    ALLOWED_BLOCK = auto()
    ALLOWED_ADDRESS = auto()
    OTHER_BLOCK = auto()
    SIZE = auto()
    SERVER_COUNT = auto()
    INSTANCE_TYPE = auto()
    ZONE = auto()
    REGION = auto()
    PORT = auto()
    NAME = auto()
    DOMAIN = auto()
    NOMAD_VERSION = auto()
    CONSUL_VERSION = auto()
    LOGIN = auto()
    NO_ITEMS = auto()


Rule = tuple[str, Meaning | Sequence[object]]
"""A pattern, with a meaning or with the values to try."""

_ACCOUNT = "123456789012"
_RULE = r"(\w*security_group\w*|aws_network_acl\w*)\.(\w+\.)?"
_DISK = r"(\w+_block_device|\w*block_device_mappings(\.ebs)?)"
OF_THE_EMBEDDED_EC2: Sequence[Rule] = (
    (rf"{_RULE}(cidr_blocks?|cidr_ipv4)", Meaning.ALLOWED_BLOCK),
    (r"aws_route53_\w+\.zone_id", ["Z0NIGHTLY"]),
    (r"\w+\.(certificate_arn|ssl_certificate_id)", [f"arn:aws:acm:us-east-1:{_ACCOUNT}:certificate/nightly"]),
    (r"\w+\.(\w+\.)?((vpc_|source_)?security_group(s|_ids?))", ["sg-0123456789abcdef0"]),
    (r"provider\.profile", [""]),
    (r"provider\.allowed_account_ids|aws_ami(_ids)?\.owners", [_ACCOUNT]),
    (r"provider\.assume_role\.role_arn", [f"arn:aws:iam::{_ACCOUNT}:role/nightly"]),
)
"""In an AWS account, only the user knows these. The check of the lookups asks to create what has to exist."""
BY_SINK: Sequence[Rule] = (
    (r"aws_vpc\.cidr_block|module\.(vpc_)?cidr", Meaning.VPC_BLOCK),
    (r"aws_subnet\.cidr_block|module\.(public|private|intra|database)_subnets", Meaning.SUBNET_BLOCK),
    (r"cidrsubnets?\(\)", Meaning.VPC_BLOCK),
    (r"newbits\(\)", [8]),
    *OF_THE_EMBEDDED_EC2,
    (r"aws_\w+\.(\w+\.)*(kms_key_id|kms_key_arn|kms_master_key_id|permissions_boundary)", [""]),
    (r"\w+\.(\w+\.)?ipv6_cidr_blocks", Meaning.NO_ITEMS),
    (r"\w+\.(destination_|route\.)cidr_block|cidr(host|netmask)\(\)", Meaning.OTHER_BLOCK),
    (r"(aws_autoscaling_(group|schedule)|module)\.(min_size|max_size|desired_capacity)|\w*\.count", Meaning.SIZE),
    (r"[\w.-]+\.(spot_)?instance_types?", Meaning.INSTANCE_TYPE),
    (r"[\w.-]+\.(availability_zones?|azs)", Meaning.ZONE),
    (r"[\w.-]+\.region", Meaning.REGION),
    (r"[\w.]+\.(\w+_)?port", Meaning.PORT),
    (rf"{_RULE}(ip_)?protocol", ["tcp"]),
    (r"aws_(a?lb_\w+|elb)\.(\w+\.)?(\w+_)?protocol", ["HTTP", "TCP"]),
    (r"aws_a?lb_target_group\.health_check\.path|aws_iam_\w+\.path", ["/"]),
    (r"aws_a?lb_target_group\.health_check\.matcher", ["200"]),
    (r"[\w.]+\.health_check\.(un)?healthy_threshold", [2]),
    (r"[\w.]+\.health_check\.timeout", [5]),
    (r"[\w.]+\.(health_check\.interval|deregistration_delay)", [10]),
    (r"\w+\.(health_check_grace_period|default_cooldown|idle_timeout|ttl|period)", [300]),
    (r"aws_a?lb\.load_balancer_type", ["application"]),
    (r"aws_a?lb_listener\.ssl_policy", ["ELBSecurityPolicy-TLS13-1-2-2021-06"]),
    (r"aws_a?lb(_target_group)?\.name_prefix", ["nt"]),
    (r"aws_autoscaling_group\.health_check_type", ["EC2"]),
    (r"aws_autoscaling_group\.termination_policies", ["Default"]),
    (r"aws_autoscaling_group\.(target_group_arns|load_balancers|suspended_processes)", Meaning.NO_ITEMS),
    (r"\w+\.(\w*policy_arns?)", ["arn:aws:iam::aws:policy/AmazonSSMManagedInstanceCore"]),
    (rf"[\w-]+\.{_DISK}\.volume_size|aws_ebs_volume\.size|\w+\.allocated_storage", [20]),
    (rf"[\w-]+\.{_DISK}\.volume_type|aws_ebs_volume\.type", ["gp3"]),
    (rf"[\w-]+\.({_DISK}\.)?iops", [3000]),
    (rf"[\w-]+\.({_DISK}\.)?throughput", [125]),
    (r"\w+\.(\w+\.)?device_name", ["/dev/sdf"]),
    (r"[\w.]+\.(tenancy|instance_tenancy|placement_tenancy)", ["default"]),
    (r"\w+\.metadata_options\.http_tokens", ["required", "optional"]),
    (r"\w+\.metadata_options\.http_put_response_hop_limit", [2]),
    (r"[\w.]+\.(spot_price|max_price)", ["0.1"]),
    (r"[\w.]+\.(associate_public_ip_address|map_public_ip_on_launch|enable_dns_\w+|force_destroy)", [True]),
    (r"\w+\.(retention_in_days|deletion_window_in_days|recovery_window_in_days)", [7]),
    (r"aws_db_instance\.instance_class", ["db.t3.micro"]),
    (r"aws_elasticache_\w+\.node_type", ["cache.t3.micro"]),
    (r"\w+\.(db_name|database_name|(master_)?username)", ["nightly"]),
    (r"aws_key_pair\.public_key", [DISCARDED_KEY]),
    (r"aws_sns_topic_subscription\.endpoint", ["nightly@example.com"]),
    (r"aws_route53_(zone|record)\.name|aws_acm_certificate\.(domain\w*|subject_\w+)", Meaning.DOMAIN),
    (r"aws_vpc_dhcp_options\.domain_name|[\w.]+\.(dns_names|common_name|host_header\.values)", Meaning.DOMAIN),
    (r"amazon-\w+\.ssh_username", Meaning.LOGIN),
    (r"amazon-\w+\.(ami_regions|ami_users|ami_org_arns|snapshot_users)", Meaning.NO_ITEMS),
)
"""The first that matches any flow of a value decides."""
BY_NAME: Sequence[Rule] = (
    (r"nomad_version", Meaning.NOMAD_VERSION),
    (r"consul_version", Meaning.CONSUL_VERSION),
    (r"(\w+_)?(datacenter|dc)(_name)?", ["dc1"]),
    (r"nomad_region", ["global"]),
    (r"aws_region|region", Meaning.REGION),
    (r"(\w+_)?instance_type", Meaning.INSTANCE_TYPE),
    (r"(\w+_)?(availability_zones?|azs?)", Meaning.ZONE),
    (r"(\w+_)?(vpc|network)_cidr(_block)?", Meaning.VPC_BLOCK),
    (r"(\w+_)?subnets?_cidr(s|_blocks?)?", Meaning.SUBNET_BLOCK),
    (r"(\w+_)?cidr(s|_blocks?)?(_\w+)?", Meaning.ALLOWED_BLOCK),
    (r"(\w+_)?port", Meaning.PORT),
    (r"(\w+_)?(volume|disk)_size(_gb)?", [20]),
    (r"(\w+_)?(count|(min|max|cluster)_size|desired_capacity)|num_\w+", Meaning.SIZE),
    (r"(\w+_)?(pub(lic)?_?key|authorized_keys?)", [DISCARDED_KEY]),
    (r"(\w+_)?log_level", ["INFO"]),
    (r"(\w+_)?email", ["nightly@example.com"]),
    (r"(aws_)?account_id", [_ACCOUNT]),
    (r"(\w+_)?(domain|fqdn|host_?name|dns_name)(_name)?", Meaning.DOMAIN),
    (r"(\w+_)?(name|prefix|suffix|env|environment|stage|project|team|owner|tag_key|tag_value)", Meaning.NAME),
)
"""For a value that reaches only scripts, or a module that is not downloaded."""

LISTS = re.compile(
    r"\.(\w*cidr_blocks|availability_zones|azs|\w*subnets|\w*security_group(s|_ids)|\w+_arns|load_balancers"
    r"|termination_policies|suspended_processes|subject_alternative_names|dns_names|host_header\.values"
    r"|allowed_account_ids|owners|\w*instance_types|ami_(regions|users)|snapshot_users|subnet_ids|vpc_zone_identifier)$"
)
"""The sinks that take a list."""
TAGS = re.compile(r"\.(\w*tags?|tags_all)(\.|$)")
_NAMES = re.compile(
    r"\.((\w+_)?name(_prefix)?|(\w+_)?description|comment|bucket(_prefix)?|identifier|cluster_id|creation_token"
    r"|iam_instance_profile|role|alias|for_each|prefix|keepers\.\w+)$"
)
_SCRIPTS = re.compile(
    r"\.(user_data\w*|vars\.[\w-]+|content|inline|environment_vars|env\.\w+|extra_arguments|template|jobspec|value"
    r"|secret_string|\w*policy|statement\.[\w.]+|input|triggers[\w.]*|command)$|^(module|build)\."
)


def meaning_of(
    flows: Sequence[Flow], name: str, counts: Collection[str], *, embedded: bool
) -> Meaning | Sequence[object] | None:
    """Return the meaning of a value with these flows, or the values to try; None if only the user knows.

    `counts` are the names under which scripts get the number of servers.
    """
    if any(re.match(r"file|templatefile|\w+decode\(", flow.sink) and _is_whole(flow) for flow in flows):
        return None
    if (rule := rule_by_sink(flows)) and rule[1] in (Meaning.ALLOWED_BLOCK, Meaning.OTHER_BLOCK) and _lead_out(flows):
        return ["0.0.0.0/0"]
    if rule:
        return rule[1] if embedded or rule not in OF_THE_EMBEDDED_EC2 else None
    open_ = [flow for flow in flows if not _takes_any_name(flow)]
    if meaning := _in_a_text(flows):
        return meaning if embedded or meaning is not Meaning.ALLOWED_ADDRESS else None
    names = [name, *(one for flow in open_ for one in flow.trace.names)]
    names += [flow.sink.rpartition(".")[2] for flow in open_ if _is_whole(flow)]
    names = [one.lower().replace("-", "_") for one in names]
    if any(is_count_name(one, {count.lower() for count in counts}) for one in names):
        return Meaning.SERVER_COUNT
    if any(flow.sink.endswith((".count", "_size", ".desired_capacity")) for flow in open_) and not _of_items(open_):
        return Meaning.SIZE
    if all(takes_any_text(flow) or flow.trace.share is Share.IN_TEXT or flow.sink == NUMBER for flow in flows):
        for pattern, meaning in BY_NAME:
            if any(re.fullmatch(pattern, one) for one in names):
                return meaning if embedded or meaning is not Meaning.ALLOWED_BLOCK else None
    if any(flow.sink == NUMBER for flow in flows):
        return [1]
    is_in_names = any(_NAMES.search(flow.sink) for flow in flows if flow not in open_)
    return Meaning.NAME if not open_ or (is_in_names and all(map(takes_any_text, open_))) else None


def rule_by_sink(flows: Sequence[Flow]) -> Rule | None:
    """Return the rule for an argument of which a value is the whole."""
    sinks = [flow.sink for flow in flows if _is_whole(flow)]
    return next((rule for rule in BY_SINK if any(re.fullmatch(rule[0], sink) for sink in sinks)), None)


def takes_any_text(flow: Flow) -> bool:
    """Return whether a plan accepts any word there."""
    return _takes_any_name(flow) or bool(_SCRIPTS.search(flow.sink))


def _takes_any_name(flow: Flow) -> bool:
    is_a_length = flow.sink.endswith(".count") and ("*" in flow.trace.path or flow.trace.share is Share.IN_TEXT)
    return bool(TAGS.search(flow.sink) or _NAMES.search(flow.sink)) or flow.sink in ("[]", CONDITION) or is_a_length


def _lead_out(flows: Sequence[Flow]) -> bool:
    """Return whether a block is only what hosts may reach, or the destination of a route to a gateway."""

    def leads_out(flow: Flow) -> bool:
        is_to_a_gateway = flow.sink.startswith("aws_route") and re.search(r"'(nat_)?gateway_id'", str(flow.block.body))
        return "egress" in flow.sink or flow.block.body.get("type") == '"egress"' or bool(is_to_a_gateway)

    return all(leads_out(flow) for flow in flows if "cidr" in flow.sink)


def _of_items(flows: Sequence[Flow]) -> bool:
    return any(flow.trace.path[-1:] == ("*",) for flow in flows)


def _is_whole(flow: Flow) -> bool:
    return flow.trace.share is Share.WHOLE


def _in_a_text(flows: Sequence[Flow]) -> Meaning | Sequence[object] | None:
    """Return what a part of an argument has to be, such as the address in ``"${var.office}/32"``."""
    for flow in (one for one in flows if one.trace.share is Share.IN_TEXT):
        meaning = next((meaning for pattern, meaning in BY_SINK if re.fullmatch(pattern, flow.sink)), None)
        after = flow.trace.after
        if meaning is Meaning.ALLOWED_BLOCK and after.startswith("/"):
            return Meaning.ALLOWED_ADDRESS
        if meaning in (Meaning.VPC_BLOCK, Meaning.SUBNET_BLOCK) and re.fullmatch(r"(\.\d+)*/\d+", after):
            return [".".join(["10", "0", "0", "0"][: 4 - after.count(".")])]
        if meaning is Meaning.ZONE:
            return Meaning.REGION if after or "region" in str(flow.trace.names) else ["a", "b", "c"]
        if flow.sink.endswith(".name_prefix") and not isinstance(meaning, Meaning | None):
            return meaning
        if meaning is Meaning.DOMAIN:
            return Meaning.NAME if after else Meaning.DOMAIN
    return None
