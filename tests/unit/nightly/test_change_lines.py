"""One line for each edit, however many views have seen it."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.amis.inspection.comparison import file_change
from nomad_testkit.amis.inspection.contents import File
from nomad_testkit.baseline.difference import Difference, lines
from nomad_testkit.baseline.record import CONFIGURATION, JOB_SPECS, THE_AMI, Value
from nomad_testkit.baseline.views.permissions import compare_roles, statement_lines
from nomad_testkit.files.git.edited_lines import published_lines
from nomad_testkit.nightly.output.changes import change_lines

GROUPS = ("clients", "servers")
TEMPLATE = "module.{}.aws_launch_template.this"


def seen(section: str, key: str, old: Value, new: Value, group: str = "clients", **more: Any) -> Difference:
    return Difference(group, section, key, old, new, False, **more)


def resource(address: str, key: str, old: Value, new: Value, detail: str = "") -> Difference:
    return seen(f"resource {address}", key, old, new, CONFIGURATION, detail=detail)


def file(path: str, old: Value, new: Value, *parts: str) -> Difference:
    return seen("image files", path, old, new, THE_AMI, parts=parts, detail="; ".join(parts))


def default(name: str, old: str, new: str) -> Difference:
    return seen("interface of the root module", f"the default of the variable {name}", old, new, CONFIGURATION)


EDITS = {
    "Nomad 1.11.2 -> 1.11.3": [
        *(seen("config nomad", "Version", "1.11.2", "1.11.3", group) for group in GROUPS),
        seen("node", "attr.nomad.version", "1.11.2", "1.11.3"),
        seen("metrics nomad", "nomad.new", None, True),
        file("/usr/local/bin/nomad", True, True, "binary or large, 1 -> 2 bytes"),
        default("release", '"1.11.2"', '"1.11.3"'),
    ],
    "package chrony is new: 4.3": [
        seen("packages", "chrony", None, "4.3", THE_AMI),
        replace(file("/usr/lib/systemd/system/chrony.service", None, True, "+ Type=forking"), package="chrony"),
        file("/etc/systemd/system/multi-user.target.wants/chrony.service", None, True, "link to it"),
        seen("units", "chrony.service", None, True),
    ],
    "clients: gc_interval 1m -> 5m": [
        seen("config nomad", "Client.GCInterval", 1, 5, sentence="gc_interval 1m -> 5m"),
        file("/etc/nomad.d/gc.hcl", None, True, "mode 644", "+ client {", '+ gc_interval = "5m"', "+ }"),
    ],
    "clients, servers: user data: removed `systemctl restart log-export`": [
        resource(TEMPLATE.format(group), "a part of user_data", ["systemctl restart log-export"], None)
        for group in GROUPS
    ],
    "job docs added": [
        seen("job docs", "the job", None, True, JOB_SPECS, sentence="job docs added"),
    ],
    "clients: tcp 9100 is now allowed from 10.2.0.0/16": [
        seen("ingress", "access", None, "tcp 9100", sentence="tcp 9100 is now allowed from 10.2.0.0/16"),
        resource("aws_security_group.a", "ingress", None, ["{cidr_blocks=10.2.0.0/16 from_port=9100 to_port=9100}"]),
    ],
    "clients: the role now allows s3:ListBucket on *": [
        seen("role", "s3:ListBucket", None, "allowed on *", sentence="the role now allows s3:ListBucket on *"),
        resource("aws_iam_role_policy.a", "the resource", None, True, "policy = {Action=s3:ListBucket Resource=*}"),
    ],
    "clients, servers: tidy.timer is now active": [
        *(seen("units", "tidy.timer", None, True, group) for group in GROUPS),
        file("/etc/systemd/system/tidy.timer", None, True, "+ OnActiveSec=1h"),
    ],
    "/etc/systemd/system/nomad.service: LimitNOFILE 4096 -> 8192": [
        file("/etc/systemd/system/nomad.service", True, True, "- LimitNOFILE=4096", "+ LimitNOFILE=8192"),
        seen("limits nomad", "limit of open files", 4096, 8192),
        seen("task exec", "limit of open files", 4096, 8192),
    ],
    "/opt/run-consul: added `TimeoutSec=300s`": [
        file("/opt/run-consul", True, True, "+ TimeoutSec=300s"),
        seen("unit consul", "TimeoutSec", None, "300s"),
    ],
    "3 resources have new addresses, such as aws_eip.a[0]": [
        resource(f"aws_eip.{name}[0]", "its address", f"aws_eip.{name}", f"aws_eip.{name}[0]") for name in "abc"
    ],
    "clients, servers: instance_type t3.small -> t3.large": [
        *(resource(TEMPLATE.format(group), "instance_type", "t3.small", "t3.large") for group in GROUPS),
        seen("node", "attr.platform.aws.instance-type", "t3.small", "t3.large"),
    ],
    "web: tag: Stop: propagate false -> true": [
        resource("aws_autoscaling_group.web", "tag", ["{key=Stop propagate=false}"], ["{key=Stop propagate=true}"]),
    ],
    "aws_elb.web: health_check: target HTTP:80/ -> HTTP:80/up": [
        resource("aws_elb.web", "health_check", ["{interval=5 target=HTTP:80/}"], ["{interval=5 target=HTTP:80/up}"]),
        seen("balancers", "health check of port 80", "HTTP:80/, failing after 10 s", "HTTP:80/up, failing after 10 s"),
    ],
    "the default of the variable retries 4096 -> 8192": [default("retries", "4096", "8192")],
    "the output arn of the module group is new": [
        seen("interface of the module group", "the output arn", None, True, CONFIGURATION),
        seen("outputs", "module.clients.arn", None, "set", CONFIGURATION),
    ],
}


@pytest.mark.parametrize("line", EDITS)
def test_one_edit_is_one_line(line: str) -> None:
    assert list(change_lines(EDITS[line], [], GROUPS)) == [line]


def test_no_edit_hides_another_and_what_reaches_the_hosts_comes_first() -> None:
    changes = [one for some in EDITS.values() for one in some]
    found = list(change_lines(sorted(changes, key=lambda one: one.group), [], GROUPS))
    assert found == list(EDITS)


def test_a_loss_tells_only_its_own_part_of_the_user_data() -> None:
    old = """echo '{"enabled":true,"max_kill_timeout":"10m","node_pool":"apps"}' > role.json"""
    new = old.replace('"max_kill_timeout":"10m",', "")
    change = resource(TEMPLATE.format("clients"), "a part of user_data", [old], [new, "swapoff -a"])
    loss = Difference("clients", "config nomad", "a", "10m", "30s", True, sentence="max_kill_timeout is unset: 10m")
    assert list(change_lines([change], [loss], GROUPS)) == ["clients: user data: added `swapoff -a`"]


@pytest.mark.parametrize(
    ("sentence", "change"),
    [
        ("/etc/a.conf is now group-writable (0644 -> 0664)", file("/etc/a.conf", True, True, "mode 644 -> 664")),
        ("BUCKET in /etc/a is now empty", resource("aws_instance.a", "user_data", ["BUCKET=up"], ["BUCKET="])),
    ],
)
def test_a_loss_is_no_change_too(sentence: str, change: Difference) -> None:
    loss = Difference("clients", "settings", "a", True, None, True, sentence=sentence)
    assert list(change_lines([change], [loss], GROUPS)) == []


ALLOW = {"Effect": "Allow", "Action": ["s3:Get", "s3:Put"], "Resource": "up/*"}


@pytest.mark.parametrize(
    ("statements", "told"),
    [
        ([], "no longer allows s3:Get and s3:Put on up/*"),
        ([{**ALLOW, "Condition": {"Bool": {"a": "true"}}}], "now allows s3:Get and s3:Put on up/* only if a Bool true"),
        ([{**ALLOW, "Resource": "up/a"}], "now allows s3:Get and s3:Put only on up/a, instead of up/*"),
        ([ALLOW, {**ALLOW, "Effect": "Deny", "Action": "s3:Put"}], "now denies s3:Put on up/*"),
    ],
)
def test_a_permission_is_gone_only_if_nothing_is_left(statements: list[dict[str, Any]], told: str) -> None:
    old, new = ({"statements": statement_lines([{"Statement": one}], str)} for one in ([ALLOW], statements))
    found = [Difference("clients", "role", **one._asdict()) for one in compare_roles(old, new)]
    assert lines(found) == [f"the role of clients {told}"]


@pytest.mark.parametrize(
    ("source", "mode", "start", "line", "shown"),
    [
        ("tool", "700", "#!/bin/sh", "find /srv -delete", ["+ find /srv -delete"]),
        ("tool", "755", "#!/bin/sh", "login ops x7Kq2mP9", ["+ login ops (hidden)"]),
        ("tool", "755", "#!/bin/sh", "PASSWORD=swordfish", ["+ (hidden)"]),
        ("tool", "600", "", "swordfish", []),
        ("prod.env", "755", "#!/bin/sh", "login swordfish", []),
        ("untracked", "755", "#!/bin/sh", "login swordfish", []),
    ],
)
def test_a_file_shows_the_lines_of_the_repository(
    source: str, mode: str, start: str, line: str, shown: list[str], tmp_path: Path
) -> None:
    for name in ("tool", "prod.env"):
        (tmp_path / name).touch()
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@example.com commit -qm a", "rev-parse HEAD"):
        commit = subprocess.check_output(["git", *command.split()], text=True, cwd=tmp_path)
    (tmp_path / source).write_text(f"{line}\n")
    old, new = (File(mode, "root:root", size, "", "") for size in (1, 2))
    published = published_lines(tmp_path, commit)
    found = file_change("/opt/tool", old, new, start, f"{start}\n{line}", is_agents=False, published=published)
    assert found
    assert list(found.lines) == shown


def test_a_path_is_no_secret() -> None:
    unit, line = File("644", "root:root", 1, "", ""), "Environment=PATH=/usr/sbin:/usr/bin"
    found = file_change("/etc/systemd/system/a.service", None, unit, None, line, is_agents=False)
    assert found
    assert found.lines == (f"+ {line}",)
