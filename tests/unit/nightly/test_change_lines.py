"""Each change is printed or counted, and differences share an entry only if they are about the same thing."""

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
from nomad_testkit.baseline.views.resources import compare_resources
from nomad_testkit.files.git.edited_lines import published_lines
from nomad_testkit.nightly.output.changes import changes_of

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


def shown(*differences: Difference) -> list[str]:
    return [line for one in changes_of(differences) for line in (one.title, *(f"  {line}" for line in one.lines))]


def rendered(address: str, old: list[str], new: list[str]) -> list[Difference]:
    before, now = ({f"resource {address}": {"user_data": lines}} for lines in (old, new))
    return [Difference(CONFIGURATION, section, **one._asdict()) for section, one in compare_resources(before, now)]


ENTRIES = {
    "version": (
        [
            *(seen("config nomad", "Version", "1.11.2", "1.11.3", group) for group in GROUPS),
            *(seen("metrics nomad", name, True, None, "servers", package="nomad") for name in ("a", "b")),
        ],
        ["clients, servers: Nomad 1.11.2 -> 1.11.3, with 2 further differences in the report"],
    ),
    "package": (
        [
            seen("packages", "chrony", None, "4.3", THE_AMI),
            replace(file("/usr/lib/systemd/system/chrony.service", None, True, "+ Type=forking"), package="chrony"),
        ],
        ["package chrony is new: 4.3, with 1 further difference in the report"],
    ),
    "user data keeps its braces": (
        [
            one
            for group in GROUPS
            for one in rendered(TEMPLATE.format(group), ["umask 022", "a", "B=up"], ["umask 027", "a", "B={bucket}"])
        ],
        [
            "module.clients.aws_launch_template.this, module.servers.aws_launch_template.this: user_data",
            *("  - umask 022", "  + umask 027", "  - B=up", "  + B={bucket}"),
        ],
    ),
    "hidden lines": (
        [
            file("/opt/tool", True, True, "+ set -e", *["+ (hidden)"] * 2),
            file("/etc/app.conf", True, True, "+ (hidden)"),
        ],
        ["/opt/tool", "  + set -e", "  + (hidden)", "  + (hidden)", "/etc/app.conf", "  + (hidden)"],
    ),
    "a unit and its file": (
        [
            file("/etc/systemd/system/tidy.timer", None, True, "+ OnActiveSec=1h"),
            seen("units", "tidy.timer", None, True),
        ],
        [
            "tidy.timer",
            *("  clients: tidy.timer is now active", "  /etc/systemd/system/tidy.timer is new", "    + OnActiveSec=1h"),
        ],
    ),
    "equal values are no identity": (
        [seen("limits nomad", "limit of open files", 4096, 8192), default("limit", "4096", "8192")],
        ["the default of the variable limit 4096 -> 8192", "clients: the limit of open files of nomad 4096 -> 8192"],
    ),
    "a job": (
        [seen("job api", key, 1, 2, JOB_SPECS, sentence=f"job api: {key} 1 -> 2") for key in ("count", "cpu")],
        ["job api", "  count 1 -> 2", "  cpu 1 -> 2"],
    ),
    "moves": (
        [resource(f"aws_eip.{name}", "its address", "aws_eip.old", f"aws_eip.{name}") for name in "abc"],
        [
            "3 resources have new addresses",
            *(f"  aws_eip.{name}: its address aws_eip.old -> aws_eip.{name}" for name in "abc"),
        ],
    ),
}


@pytest.mark.parametrize("case", ENTRIES)
def test_entry(case: str) -> None:
    differences, expected = ENTRIES[case]
    assert shown(*differences) == expected


def test_no_entry_hides_another() -> None:
    every = [one for differences, _ in ENTRIES.values() for one in differences]
    assert sorted(shown(*every)) == sorted(line for _, expected in ENTRIES.values() for line in expected)


def test_two_prefixes_are_two_names() -> None:
    old, new = (
        {"statements": statement_lines([{"Statement": {**ALLOW, "Resource": f"{prefix}<time of b.c>/*"}}], str)}
        for prefix in ("uploads", "files")
    )
    (line, *_) = lines([Difference("clients", "role", **one._asdict()) for one in compare_roles(old, new)])
    assert "on uploads<" in line
    assert "on files<" in line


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


@pytest.mark.parametrize(
    ("replaced", "ending"), [(["random_id.key[0]"], "; Terraform replaces its value"), (["random_id.other"], "")]
)
def test_a_value_that_the_plan_replaces_is_said_to_be_replaced(replaced: list[str], ending: str) -> None:
    (change,) = changes_of([resource("random_id.key", "keepers", None, ["a=b"])], replaced)
    assert change.title == f"random_id.key: keepers{ending}"
