"""What `ami diff` shows of two images, and what it hides."""

from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest
from support.command_line import call

from nomad_testkit.agents.agent import Agent
from nomad_testkit.amis.inspection import baked_in, contents, disk
from nomad_testkit.amis.inspection.comparison import Booted, compare, file_change
from nomad_testkit.amis.inspection.contents import File
from nomad_testkit.amis.inspection.difference import AmiDiff, FileChange, changes

OPEN = File("644", "root:root", 10, digest="a")
PRIVATE = replace(OPEN, mode="600")
DIRECTORY = File("755", "root:root", 0, kind="directory")
HCL, JSON, UNIT, ENV = "/n/a.hcl", "/n/a.json", "/etc/systemd/system/a.service", "/etc/default/a"
WORDS = ("opensesame", "48151623")
"""Secrets that no pattern can recognize. Each replaces the § in a text."""


def changed(path: str, old: str, new: str, file: File = OPEN) -> FileChange:
    change = file_change(path, file, replace(file, digest="b"), old, new, is_agents=path.startswith("/n/"))
    assert change
    return change


@pytest.mark.parametrize(
    ("path", "text", "shown"),
    [
        (HCL, 'encrypt = "§"', 'encrypt = "(hidden)"'),
        (HCL, 'meta { region = "§", on = true }', 'meta { region = "(hidden)", on = true }'),
        (HCL, 'service { check { args = ["§"] } }', 'service { check { args = ["(hidden)"] } }'),
        (HCL, 'vault { address = "https://vault/§" }', 'vault { address = "(hidden)" }'),
        (HCL, 'consul { address = "me:§@consul:8500" }', 'consul { address = "(hidden)" }'),
        (HCL, 'retry_join = ["provider=aws tag_key=a x=§"]', 'retry_join = ["provider=aws tag_key=a x=(hidden)"]'),
        (HCL, 'name = <<EOT\nregion = "§"\nEOT', "name = (hidden)"),
        (HCL, "x = 1 /* \n§ */ # §", None),
        (HCL, 'a = SERVER_COUNT, b = "§"', 'a = (hidden), b = "(hidden)"'),
        (HCL, "region = §", None),
        (HCL, 'x "§"\nports {}', None),
        (HCL, 'x = "a\nregion = "§"', None),
        (HCL, "x = " + "[" * 2000 + '"§"', None),
        (JSON, '{"auths": {"a": {"name": "§"}}}', '{"auths": {"a": {"name": "(hidden)"}}}'),
        (JSON, '{"§4x": true}', '{"(hidden)": true}'),
        (UNIT, 'Environment="A=b §" TZ=UTC', "Environment=A=(hidden) TZ=UTC"),
        (UNIT, "Environment=HTTP_PROXY=me:§@proxy", "Environment=HTTP_PROXY=(hidden)"),
        (UNIT, "ExecStartPre=-/bin/login -config §", "ExecStartPre=-/bin/login (hidden)"),
        (
            UNIT,
            "ExecStart=nomad agent -x § \\\n# a\n -y=§ -dc a",
            "ExecStart=nomad agent -x (hidden) -y=(hidden) -dc a",
        ),
        (UNIT, "ExecStart=consul agent -hcl 'a -dc §' §", "ExecStart=consul agent -hcl (hidden) (hidden)"),
        (UNIT, "After=a \\\nExecStart=b §", "After=(hidden)"),
        (UNIT, "SetCredential=a:§", "SetCredential=(hidden)"),
        (UNIT, "§=", "(hidden)"),
        (ENV, "# it's\nexport DSN=§", "DSN=(hidden)"),
        (ENV, 'A="b\nTZ=§"', "A=(hidden)"),
        (ENV, "§==", "(hidden)"),
        ("/etc/passwd", "a:x:1:1:§:/a:/bin/sh", "a:x:1:1:(hidden):/a:/bin/sh"),
        ("/etc/passwd", "a:§:1:1::/a:/bin/sh", "(hidden)"),
        ("/etc/fstab", "/dev/a /a ext4 x=§ 0 0", "/dev/a /a ext4 (hidden) 0 0"),
        ("/etc/redis/redis.conf", "requirepass §", None),
        ("/etc/docker/config.json", '{"name": "§"}', None),
        ("/usr/local/bin/login.sh", "TZ=§", None),
        ("/n/gossip.key", "§", None),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_changed_secret_is_a_change_without_its_value(path: str, text: str, shown: str | None) -> None:
    change = changed(path, text.replace("§", WORDS[0]), text.replace("§", WORDS[1]))
    assert change.lines == ((f"- {shown}", f"+ {shown}") if shown else ())
    assert change.lines or change.details
    assert not [word for word in WORDS if word in repr(change)]


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (HCL, 'server { bootstrap_expect = 3, heartbeat_grace = "1m30s" }'),
        (HCL, 'bind_addr = "{{ GetInterfaceIP \\"eth0\\" }}"'),
        (HCL, 'client { host_volume "db1" { path = "/srv/db" } }'),
        (JSON, '{"ports": {"http": -1}, "retry_join": ["10.0.0.1:8301", "[::1]:8301"]}'),
        ("/etc/docker/daemon.json", '{"data-root": "/mnt/docker"}'),
        (UNIT, "ExecStart=/usr/bin/nomad agent -server -config=/etc/nomad.d"),
        (UNIT, "After=network-online.target getty@tty1.service"),
        (ENV, "NOMAD_ADDR=https://127.0.0.1:4646"),
        ("/etc/sysctl.d/a.conf", "net.bridge.bridge-nf-call-ip6tables=1"),
    ],
)
def test_a_known_setting_is_shown(path: str, line: str) -> None:
    assert changed(path, "", line).lines == (f"+ {line}",)


def test_a_syntax_error_is_located() -> None:
    details = changed(HCL, "a = 1\n", "a = 1\nb = = 2\n").details
    assert details == ("the new one cannot be parsed at line 2", "content changed, hidden")


@pytest.mark.parametrize(
    ("path", "file", "shown"),
    [
        (HCL, PRIVATE, True),
        ("/n/a.env", PRIVATE, False),
        ("/etc/a.hcl", OPEN, True),
        ("/etc/a.hcl", PRIVATE, False),
        ("/etc/a.hcl", replace(OPEN, enclosed=True), False),
    ],
)
def test_lines_of_private_files_are_hidden(path: str, file: File, shown: bool) -> None:
    details, lines = ((), ("- a=true", "+ a=false")) if shown else (("content changed, hidden",), ())
    assert changed(path, "a=true", "a=false", file) == FileChange(path, "changed", details, lines)


@pytest.mark.parametrize(
    ("target", "dangling", "shown"),
    [("b", False, "b"), ("/opt/b", True, "/opt/b, which is missing"), ("b", True, "(hidden), which is missing")],
)
def test_a_link_shows_only_a_path(target: str, dangling: bool, shown: str) -> None:
    link = File("777", "root:root", 0, target, kind="link", dangling=dangling)
    assert str(file_change("/a", None, link, None, None, is_agents=False)) == f"+ /a (link to {shown})"


def test_the_options_of_an_authorized_key_are_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(baked_in, "public_line", lambda _: "ssh-ed25519 OWN")
    monkeypatch.setattr(baked_in, "_find", lambda *_: ["/keys"])
    host = Mock(read=Mock(return_value='command="ssh-gate -p opensesame" ssh-ed25519 AAAA ci'))
    assert [one.found for one in baked_in.authorized_keys(host)] == ["/keys:1 has the key of ci"]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ('a = ${A}\nacl { tokens { agent = "opensesame" } }', True),
        ('{"consul": [{"token": "opensesame"}]}', True),
        ('acl { tokens { agent = "${token}", default = "TOKEN" } }', False),
        ('{"token": null, "enable_token_persistence": true}', False),
        ('/* token = "opensesame" */', False),
    ],
)
def test_a_configured_token_is_found(monkeypatch: pytest.MonkeyPatch, text: str, found: bool) -> None:
    monkeypatch.setattr(baked_in, "from_image", lambda *_: [HCL])
    monkeypatch.setattr(baked_in, "read_files", lambda *_: {HCL: text})
    assert baked_in._in_settings(Mock(agents={}), 0, "a token") == [(HCL, "a token")] * found


def compared(
    monkeypatch: pytest.MonkeyPatch, old: dict[str, File], new: dict[str, File], *, has_packages: bool = True
) -> AmiDiff:
    """Compare two disks. The digest of a file is its image's own, unless its name says that it cannot be read."""
    agents = {"nomad": Agent("nomad", data_dir="/opt/nomad")}
    hosts = [Mock(files=files, version=version, known_agents=agents) for files, version in ((old, "1"), (new, "2"))]
    fakes: dict[str, Any] = {
        "agent_versions": lambda _: {},
        "units": lambda _: {},
        "packages": lambda host: {"p": host.version} if has_packages else {},
        "package_files": lambda *_: {"/usr/bin/packaged"},
        "agent_paths": lambda _: [HCL],
        "texts": lambda host, paths: dict.fromkeys(paths, f"ports {{ http = {host.version} }}"),
        "identity": lambda _: {"i-1": "<INSTANCE_ID>"},
    }
    for name, fake in fakes.items():
        monkeypatch.setattr(contents, name, fake)
    monkeypatch.setattr(disk, "listing", lambda host, *_: disk.Disk(dict(host.files), ["/efs"]))
    monkeypatch.setattr(disk, "digests", lambda host, paths: {one: host.version for one in paths if one != "/unread"})
    return compare(Booted("ami-1", hosts[0], 0), Booted("ami-2", hosts[1], 0))


BOOTED, TOUCHED = replace(OPEN, from_boot=True), replace(DIRECTORY, from_boot=True)


@pytest.mark.parametrize(
    ("path", "old", "new", "line"),
    [
        ("/usr/libexec/cni/bridge", OPEN, None, "  - § (content hidden)"),
        ("/usr/bin/same-size", OPEN, OPEN, "  ~ § (content changed, hidden)"),
        ("/usr/bin/rebuilt", replace(OPEN, stamp="1"), replace(OPEN, stamp="2"), "  ~ § (content changed, hidden)"),
        ("/usr/bin/base", *[replace(OPEN, stamp="1")] * 2, "files: no difference in those that were compared"),
        ("/opt/db", TOUCHED, None, "  - § (directory)"),
        ("/opt/db", TOUCHED, replace(TOUCHED, owner="a:a"), "  ~ § (owner root:root -> a:a)"),
        ("/opt/db", DIRECTORY, replace(OPEN, mode="755"), "  ~ § (type directory -> file; content hidden)"),
        ("/opt/nomad", TOUCHED, None, "  - § (directory)"),
        ("/opt/nomad/alloc", TOUCHED, None, "not compared: written at boot, and absent from the new AMI (1): §"),
        ("/etc/a", None, BOOTED, "not compared: written at boot, and absent from the old AMI (1): §"),
        ("/etc/hosts", OPEN, BOOTED, "not compared: written at boot (1): §"),
        (HCL, OPEN, BOOTED, "      + ports { http = 2 }"),
        ("/unread", OPEN, OPEN, "not compared: files that could not be read in time (1): §"),
        ("/efs", DIRECTORY, DIRECTORY, "not compared: mounts that are not local disks (1): §"),
        ("/", DIRECTORY, DIRECTORY, "not compared: the content of /{dev,proc,run,sys,tmp}"),
    ],
)
def test_a_path_is_compared_or_listed_as_not_compared(
    monkeypatch: pytest.MonkeyPatch, path: str, old: File | None, new: File | None, line: str
) -> None:
    found = compared(monkeypatch, {path: old} if old else {}, {path: new} if new else {})
    assert line.replace("§", path) in found.text().splitlines()


def test_packages_and_large_directories_do_not_crowd_out_other_files(monkeypatch: pytest.MonkeyPatch) -> None:
    tree = [f"/opt/app/{number}" for number in range(9)]
    old = dict.fromkeys([*tree, "/usr/bin/packaged", "/usr/bin/z", HCL], OPEN) | {"/opt/app": DIRECTORY}
    paths = [one.path for one in compared(monkeypatch, old, {}).files]
    assert paths == [HCL, "/opt/app", "/usr/bin/z", *tree, "/usr/bin/packaged"]


def test_packages_are_not_compared_without_a_package_manager(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "packages: not compared" in compared(monkeypatch, {}, {}, has_packages=False).text().splitlines()


def test_a_large_difference_fits_on_one_screen() -> None:
    many = changes({f"p{n}": "1" for n in range(300)}, {f"p{n}": "2" for n in range(1, 301)})
    files = tuple(FileChange(f"/etc/{n}\x1b[2J", "changed", (), ("+ " + "x" * 500,) * 40) for n in range(100))
    found = AmiDiff("ami-1", "ami-2", changes({"nomad": "1.9.7"}, {"nomad": "1.11.3"}), many, many, files)
    lines = found.text().splitlines()
    assert len(lines) <= 60
    assert max(map(len, lines)) <= 120
    assert lines[2:5] == ["  ~ nomad 1.9.7 -> 1.11.3", "packages: 301 changed", "  - p0 1"]
    assert "  and 293 more" in lines
    assert "ami diff ami-1 ami-2 --all" in lines[-1]
    assert "  ~ /etc/99\\x1b[2J" in found.text(whole=True).splitlines()
    assert (found.describe()["same"], AmiDiff("ami-1", "ami-1").describe()["same"]) == (False, True)


def test_the_summary_shows_all_lines_of_a_file_or_their_number() -> None:
    unit = FileChange(UNIT, "changed", (), (*(f"+ Limit{n}=1" for n in range(11)), "+ " + "x" * 150 + "END"))
    large = FileChange(HCL, "changed", (), ("+ a = 1",) * 70)
    small = [FileChange(f"/etc/{number}", "added", (), ("+ b",)) for number in range(9)]
    lines = AmiDiff("ami-1", "ami-2", files=(large, unit, *small)).text().splitlines()
    first = lines.index(f"  ~ {UNIT}")
    assert lines[first - 1] == f"  ~ {HCL} (70 lines)"
    assert lines[first + 1 : first + 12] == [f"      {line}" for line in unit.lines[:-1]]
    assert "".join(map(str.strip, lines[first + 12 : first + 14])) == unit.lines[-1]
    assert "--all" in lines[-1]


@pytest.mark.parametrize("path", [UNIT, f"{UNIT}.d/protect.conf"])
def test_a_unit_with_a_changed_file_has_changed(path: str) -> None:
    lines = AmiDiff("ami-1", "ami-2", files=(FileChange(path, "changed"),)).text().splitlines()
    assert lines[3:5] == ["units: 1 changed", "  ~ a.service (see its files)"]


def test_an_argument_that_is_no_ami_is_refused() -> None:
    result = call("ami", "diff", "yesterday", "ami-0123456789abcdef0")
    assert result.exit_code == 2
    assert "'OLD': found 'yesterday', expected an AMI id" in result.stderr


def test_the_agents_paths_include_every_file_of_their_units() -> None:
    files = (
        "EnvironmentFiles=/a.env (ignore_errors=no)\nEnvironmentFiles=/b.env (ignore_errors=yes)\n"
        "FragmentPath=/n.service\nDropInPaths=/a.conf /b.conf\n"
    )
    host = Mock(known_agents={"nomad": Agent("nomad", unit="n.service")})
    host.run = lambda command, **_: Mock(stdout=files if "FragmentPath" in command else "")
    assert contents.agent_paths(host) == ["/a.env", "/b.env", "/n.service", "/a.conf", "/b.conf"]
