"""Inputs with each kind of loss, for `release_failures`. Each goes from what a host or AWS reports to the results."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, FILES, SUITES, Group, Record
from nomad_testkit.baseline.sources import agents, findings, firewall, host
from nomad_testkit.baseline.views.balancers import Fronts
from nomad_testkit.baseline.views.equipment import instance_facts, scaling_facts, volume_facts
from nomad_testkit.baseline.views.files import files_of
from nomad_testkit.baseline.views.network import Firewalls
from nomad_testkit.baseline.views.permissions import statement_lines
from nomad_testkit.baseline.wording import general, message_key
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.rendered.attributes import Attributes
from nomad_testkit.provision.terraform.rendered.generated import Generated
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.results.result import Result
from nomad_testkit.scenarios.timers import how_it_ended
from support.cases.configurations import write

Cases = Iterator[tuple[str, list[Result]]]
"""The name of each case, and its results."""

WORLD, OFFICE = "0.0.0.0/0", "10.200.0.0/16"
GET, OBJECTS = "s3:GetObject", "arn:aws:s3:::artifacts/*"
TOOL, SCRIPT = "/usr/local/bin/drain", "#!/bin/sh\nnomad node drain -self\n"
SYSCTL, DOCKER = "/etc/sysctl.d/90-nomad.conf", "/etc/docker/daemon.json"


def lost(old: Record, new: Record) -> list[Result]:
    return [loss.result() for loss in compare(old, new).losses]


def lost_in(view: str, old: Any, new: Any) -> list[Result]:
    """Compare the sections of one group in a view."""
    return lost(*(Record({}, views={view: {"clients": Group(sections)}}) for sections in (old, new)))


def cluster(sections: Any, **more: Any) -> Record:
    return Record({"clients": Group(sections, **{"hosts": 1, **more})})


def facts_of_hosts() -> Cases:
    def config(**settings: Any) -> Any:
        return agents.configuration("nomad", {"config": {"Version": {"Version": "1.11.3"}, **settings}}, general)

    def limits(soft: int, hard: int = 524288) -> Any:
        return host.process_limits(
            {"process 7": f"Max open files {soft} {hard}", "process 1": "Max open files 1 524288"}, 7
        )

    def ports(*addresses: str) -> Any:
        lines = "\n".join(f"tcp LISTEN 0 128 {address} *:*" for address in addresses)
        return host.ports({"ports": lines, "tasks": "", "ephemeral": "32768 60999"})

    def task(capabilities: str, **seen: str) -> Any:
        output = {f"{name} exec": seen.get(name, "") for name in ("variables", "files", "resolver", "resolves")}
        return host.task({**output, "process 1": "", "process exec": f"CapBnd:\t{capabilities}"}, "exec", general)

    node = {"NodeClass": "web", "Meta": {"rack": "a"}, "Attributes": {"driver.docker": "1"}}
    node |= {"Drivers": {"docker": {"Detected": True, "Healthy": True}}, "HostVolumes": {"certs": {"Path": "/certs"}}}
    settings = {"mounts": "/data", "sysctls": "vm.max_map_count 262144", "resolves": "consul.service.consul 0"}
    routes = "default via 172.31.0.1 dev eth0\n172.31.0.0/20 dev eth0 proto kernel src 172.31.0.5"
    seen = {"variables": "HTTP_PROXY=1", "files": "/etc/ssl", "resolver": "nameserver 172.31.0.2", "resolves": "db 0"}
    nftables = "table inet fence {\n\tchain input {\n\t\tip saddr 172.31.0.9 tcp dport 22 accept\n\t}\n}"
    changes: dict[str, tuple[Any, Any]] = {
        "config nomad": (
            config(Telemetry={"PrometheusMetrics": True}, Limits={"HTTPMaxConnsPerClient": 100}),
            config(Telemetry={"PrometheusMetrics": False}, Limits={"HTTPMaxConnsPerClient": 10}),
        ),
        "node": (agents.node(node, general), agents.node({}, general)),
        "metrics nomad": (agents.gauges({"Gauges": [{"Name": "nomad.client.uptime"}]}, general), {}),
        "units": ({"vector.service": "active"}, {}),
        "limits nomad": (limits(65536), limits(1024)),
        "limits consul": (limits(524288), limits(1024)),
        "ports": (ports("0.0.0.0:9100", "172.31.0.5:8125"), ports("127.0.0.1:9100")),
        "routes": (host.routes({"routes": routes}, "172.31.0.5"), {}),
        "firewall": (firewall.rules(nftables, "-A INPUT -p tcp --dport 25 -j DROP", general), {}),
        "host": (
            host.settings(settings, general),
            host.settings(
                {"mounts": "", "sysctls": "vm.max_map_count 65530", "resolves": "consul.service.consul 2"}, general
            ),
        ),
        "task exec": (task("3", **seen), task("1")),
        "task docker": ({"it starts": True}, {"it starts": False}),
        "errors nomad": ({}, {message_key("client.vault: failed to renew the token"): True}),
        "findings": (
            findings.facts_of([("open-files-limit", "nomad may open 16384 files")]),
            findings.facts_of([("open-files-limit", "nomad may open 1024 files"), ("no-drain", "web-1 has no drain")]),
        ),
    }
    for section, (old, new) in changes.items():
        yield section, lost(cluster({section: old}), cluster({section: new}))

    units = {"units": {"vector.service": "active"}}
    members = {"clients-0": Group(units), "clients-1": Group({"units": {}})}
    yield "on some hosts", lost(cluster(units, hosts=2, uneven={}), cluster(units, hosts=2, members=members))
    yield "unobserved", lost(cluster(units), cluster({}, unseen={"units": "no shell"}))
    yield "a group", lost(cluster({}), Record({}))
    yield "another example", lost(Record({}, example="a"), Record({}, example="b"))
    servers = ("nomad_servers",)
    yield "a client on servers", lost(cluster({}, roles=servers), cluster({}, roles=(*servers, "nomad_clients")))


def facts_of_suites() -> Cases:
    def timer(status: int) -> Any:
        result = "exit-code" if status else "success"
        unit = {"SubState": "dead", "Result": result, "ExecMainStatus": str(status), "ConditionResult": "yes"}
        return {"timers": {"backup.service": how_it_ended(unit)}}

    port = "access of other hosts to http in the job api"
    changes = {
        "a timer fails": (timer(0), timer(1)),
        "a timer cannot run": (timer(1), timer(203)),
        "a page": ({"jobs": {"api: GET /": 200}}, {"jobs": {"api: GET /": 503}}),
        "a port": ({"reach": {port: True}}, {"reach": {port: False}}),
    }
    for name, sides in changes.items():
        yield name, lost(*(Record({SUITES: Group(sections)}) for sections in sides))


def own_files() -> Cases:
    def having(files: dict[str, str], mode: int = 755, kernel: str = "") -> Record:
        output = {
            "own": "\n".join(f"{path}\tf\t9\t0:root:4:adm:{mode if 'bin/' in path else 644}\tf" for path in files),
            "texts": "\n".join(f"{path}\t{base64.b64encode(text.encode()).decode()}" for path, text in files.items()),
            "programs": "\n".join(path for path in files if "bin/" in path),
            "kernel": kernel,
        }
        return Record({}, views={FILES: {"clients": files_of(output, general)}})

    old = {TOOL: SCRIPT, SYSCTL: "vm.swappiness = 1", DOCKER: '{"log-opts": {"max-size": "1m"}}'}
    old |= {"/etc/cron.d/backup": "@daily root backup", "/opt/bin/agent-1.2.3": "#!/bin/sh\nagent"}
    changes = {
        "gone": having({}),
        "a setting is gone": having({**old, DOCKER: '{"debug": true}'}),
        "overridden by a file": having({**old, "/etc/sysctl.d/99-other.conf": "vm.swappiness = 60"}),
        "overridden at run time": having(old, kernel="vm.swappiness=60"),
        "an overriding program": having({"/usr/local/sbin/drain": "#!/bin/sh\nother", **old}),
        "writable by anyone": having(old, mode=777),
        "writable by a group": having(old, mode=775),
    }
    for name, new in changes.items():
        yield name, lost(having(old), new)


def networks() -> Cases:
    def rule(peer: str, first: int = 22, last: int = 22, protocol: str = "tcp") -> Any:
        kinds = {"sg-": ("UserIdGroupPairs", "GroupId"), "pl-": ("PrefixListIds", "PrefixListId")}
        kind, key = kinds.get(peer[:3], ("Ipv6Ranges", "CidrIpv6") if ":" in peer else ("IpRanges", "CidrIp"))
        return {"IpProtocol": protocol, "FromPort": first, "ToPort": last, kind: [{key: peer}]}

    def sections(*rules: Any, denied: str = "") -> Any:
        own = Party("clients", "172.31.0.5", ("sg-1",), "subnet-1")
        deny = {"RuleNumber": 1, "Egress": False, "Protocol": "-1", "CidrBlock": denied, "RuleAction": "deny"}
        groups = {"sg-1": {"IpPermissions": rules, "IpPermissionsEgress": rules}}
        acls = {"subnet-1": {"Entries": [deny] if denied else []}}
        walls = Firewalls(groups, acls, {"pl-1": "com.amazonaws.us-east-1.s3"}, {"clients": own}, ())
        return {way: walls.facts(own, is_inbound=way == "ingress") for way in ("ingress", "egress")}

    changes = {
        "a block is closed": (sections(rule(OFFICE), rule(OFFICE, 53, 53, "udp")), sections()),
        "a block of IPv6 is closed": (sections(rule("2001:db8:12::/48")), sections()),
        "another port": (sections(rule(OFFICE)), sections(rule(OFFICE, 2222, 2222))),
        "a narrower range between hosts": (sections(rule("sg-1", 1, 99)), sections(rule("sg-1", 50, 99))),
        "another security group": (sections(rule("sg-2", 8, 0, "icmp"), rule("sg-2", protocol="50")), sections()),
        "a prefix list": (sections(rule("pl-1", 443, 443)), sections()),
        "a network ACL": (sections(rule(OFFICE)), sections(rule(OFFICE), denied=OFFICE)),
        "open to the world": (sections(), sections(rule(WORLD), rule("::/0", protocol="-1"))),
    }
    for name, (old, new) in changes.items():
        yield name, lost_in(CLOUD, old, new)


def equipment() -> Cases:
    def sections(is_rich: bool) -> Any:
        size = 2 if is_rich else 1
        options = {"HttpTokens": "required", "HttpPutResponseHopLimit": 2, "InstanceMetadataTags": "enabled"}
        disk = {"VolumeId": "vol-1", "DeleteOnTermination": not is_rich}
        instance = {
            "MetadataOptions": options if is_rich else {"HttpEndpoint": "disabled"},
            "Monitoring": {"State": "enabled" if is_rich else "disabled"},
            "PublicIpAddress": "" if is_rich else "192.0.2.1",
            "RootDeviceName": "/dev/xvda",
            "BlockDeviceMappings": [{"DeviceName": name, "Ebs": disk} for name in ("/dev/xvda", "/dev/xvdf")[:size]],
        }
        volume = {"VolumeType": "gp3", "Size": 8 * size, "Iops": 3000 * size, "Throughput": 125 * size}
        hook = {"LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING", "NotificationTargetARN": "arn"}
        api = Mock()
        api.describe_volumes.return_value = {"Volumes": [{**volume, "Encrypted": is_rich}]}
        api.describe_lifecycle_hooks.return_value = {"LifecycleHooks": [{**hook, "HeartbeatTimeout": 300}] * is_rich}
        group = {
            "AutoScalingGroupName": "clients",
            "HealthCheckType": "ELB" if is_rich else "EC2",
            "HealthCheckGracePeriod": 150 * size,
            "NewInstancesProtectedFromScaleIn": is_rich,
            "SuspendedProcesses": [] if is_rich else [{"ProcessName": "ReplaceUnhealthy"}],
        }
        fronts = Fronts()
        fronts.add({"Scheme": "internal" if is_rich else "internet-facing"}, ["HTTP 80 -> HTTP 8080"] * is_rich)
        fronts.add_check(8080, "HTTP:8080/health" if is_rich else "TCP:8080", 30)
        found = {"instance": instance_facts(instance), "volumes": volume_facts(api, instance)}
        return {**found, "scaling": scaling_facts(api, group), "balancers": fronts.facts}

    yield "less of everything", lost_in(CLOUD, sections(is_rich=True), sections(is_rich=False))
    views = (Group({"role": {}}), Group({}, unseen={"role": "GetRole failed with AccessDenied"}))
    yield "unobserved", lost(*(Record({}, views={CLOUD: {"clients": group}}) for group in views))


def grant(action: str, resource: str = OBJECTS, **more: Any) -> Any:
    return {"Effect": "Allow", "Action": action, "Resource": resource, **more}


def role(*statements: Any, general: Any = str, **more: Any) -> Any:
    parts = {"statements": statements, **more}
    return {"role": {part: statement_lines([{"Statement": list(some)}], general) for part, some in parts.items()}}


def permissions() -> Cases:
    ours = {"StringEquals": {"aws:SourceVpc": "ours"}}
    several = {"IpAddress": {"aws:SourceIp": OFFICE}, "Bool": {"aws:SecureTransport": True}}
    external = {"StringEquals": {"sts:ExternalId": "a word"}}
    changes = {
        "an action": (role(grant(GET), grant("s3:PutObject")), role(grant(GET))),
        "several resources": (role(grant(GET), grant(GET, "arn:aws:s3:::logs/*")), role()),
        "a narrower resource": (role(grant(GET)), role(grant(GET, "arn:aws:s3:::artifacts/public/*"))),
        "another resource": (role(grant(GET)), role(grant(GET, "arn:aws:s3:::logs/*"))),
        "a narrower action": (role(grant("s3:Get*")), role(grant(GET))),
        "a denial": (role(grant("s3:*")), role(grant("s3:*"), grant(GET, "arn:aws:s3:::artifacts/a", Effect="Deny"))),
        "a new condition": (role(grant(GET)), role(grant(GET, Condition=ours))),
        "a grant with a condition": (role(grant(GET, Condition=ours)), role()),
        "a grant with two conditions": (role(grant(GET, Condition=several)), role()),
        "a secret condition": (role(grant("sts:AssumeRole", "*", Condition=external)), role()),
        "a policy variable": (role(grant(GET, "arn:aws:s3:::home/${aws:userid}")), role()),
        "a boundary": (role(grant(GET)), role(grant(GET), boundary=[grant("ec2:*", "*")])),
        "no role": (role(grant("ec2:Describe*", "*")), {"role": {}}),
        "a wildcard action": (role(grant(GET)), role(grant("s3:*"))),
        "a wildcard resource": (role(grant(GET)), role(grant(GET, "*"))),
        "all but one service": (role(), role({"Effect": "Allow", "NotAction": "iam:*", "Resource": "*"})),
        "others' rights": (role(), role(grant("iam:PassRole", "*"))),
    }
    for name, (old, new) in changes.items():
        yield name, lost_in(CLOUD, old, new)


_ACCOUNT = "us-east-1:123456789012"
_STAMP, _KEY = "20261231101530123400000001", "1234abcd-12ab-34cd-56ef-1234567890ab"
_GENERATED = {
    "aws_s3_bucket.prefixed": ('bucket_prefix = "logs-"', f"logs-{_STAMP}", "arn:aws:s3:::{}"),
    "aws_s3_bucket.of_a_pet": ('bucket = "logs-${random_pet.name.id}"', "logs-shy-cat", "arn:aws:s3:::{}"),
    "aws_s3_bucket.written": ('bucket = "logs-2024"', "logs-2024", "arn:aws:s3:::{}"),
    "aws_sqs_queue.unnamed": ("", f"terraform-{_STAMP}", f"arn:aws:sqs:{_ACCOUNT}:{{}}"),
    "aws_iam_role.of_a_run": (
        'name = "tasks-${var.name}"',
        "tasks-nt-20261231-ab12cd",
        "arn:aws:iam::123456789012:role/{}",
    ),
    "aws_kms_key.a": ("", _KEY, f"arn:aws:kms:{_ACCOUNT}:key/{{}}"),
    "aws_ebs_volume.a": ("", "vol-0123456789abcdef0", f"arn:aws:ec2:{_ACCOUNT}:volume/{{}}"),
    "aws_efs_access_point.a": ("", "fsap-0123456789abcdef0", f"arn:aws:elasticfilesystem:{_ACCOUNT}:access-point/{{}}"),
    "aws_lb_target_group.a": (
        'name = "web"',
        "web",
        f"arn:aws:elasticloadbalancing:{_ACCOUNT}:targetgroup/{{}}/73e2d6bc24d8a067",
    ),
    "aws_secretsmanager_secret.a": (
        'name = "gossip"',
        "gossip",
        f"arn:aws:secretsmanager:{_ACCOUNT}:secret:{{}}-Ab3dEf",
    ),
}
"""By its address, a resource's arguments, the name or id that it gets, and the form of its ARN."""


def generated_names() -> Cases:
    """Only names that 0.7 gives alike in each deployment: no acceptance of another one has ever matched."""
    source = 'resource "random_pet" "name" {}\n'
    resources = [Resource("", "random_pet", "name", None, {"id": "shy-cat"})]
    for address, (arguments, name, form) in _GENERATED.items():
        kind, label = address.split(".")
        source += f'resource "{kind}" "{label}" {{\n{arguments}\n}}\n'
        values = {"id": name, "arn": form.format(name)}
        if "target_group" in kind or "secret" in kind:
            values |= {"id": values["arn"], "name": name}
        elif "bucket" in kind:
            values |= {"bucket": name, "bucket_prefix": "logs-" if "prefix" in arguments else ""}
        resources.append(Resource("", kind, label, None, values))
    generated = Generated(State(tuple(resources)), Module.read(write(Path("names"), main=source)), source)
    for resource in resources[1:]:
        old = role(grant("service:Use", resource.values["arn"]), general=generated.general)
        yield resource.address, lost_in(CLOUD, old, role())
    own_volume = {"StringEquals": {"ec2:VolumeID": "vol-0123456789abcdef0"}}
    old = role(grant("ec2:AttachVolume", "*", Condition=own_volume), general=generated.general)
    yield "in a condition", lost_in(CLOUD, old, role())


def resources() -> Cases:
    def sections(is_protected: bool) -> Any:
        source = f'resource "aws_efs_file_system" "data" {{ encrypted = {json.dumps(is_protected)} }}\n'
        found = [Resource("module.storage", "aws_efs_file_system", "data", 0, {"encrypted": is_protected})]
        if is_protected:
            found.append(Resource("", "aws_s3_bucket_public_access_block", "logs", "a", {"block_public_acls": True}))
        modules = Module.read(write(Path(f"resources-{is_protected}"), main=source))
        attributes = Attributes(Generated(State(tuple(found)), modules, source), source)
        outputs = {"url": "https://example.com" if is_protected else "null"}
        return {"outputs": outputs, **{f"resource {one.address}": attributes.of(one) for one in found}}

    yield "unprotected", lost_in(CONFIGURATION, sections(is_protected=True), sections(is_protected=False))
