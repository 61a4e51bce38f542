"""What `ami diff` shows of two images, and what it hides."""

from dataclasses import replace

import pytest
from command_line import call

from nomad_testkit.inspection.changed_lines import changed_lines
from nomad_testkit.inspection.comparison import differs, file_change
from nomad_testkit.inspection.contents import File
from nomad_testkit.inspection.difference import AmiDiff, FileChange, changes

OPEN = File("644", "root:root", 10, digest="a")
PRIVATE = replace(OPEN, mode="600")
KEYS = ("q2vXk8Lm4tYb9RzC1wHs6dNe0uJp3aGf7oVi5xKyTBE=", "Zm9/YmFyYmF6cXV4+m9vYmFyYmF6cXV4Zm9vYmFyYmE=")
UUIDS = ("7d1f3c52-9a64-4be8-b0c7-52e6a1f4d903", "11aa3c52-0000-4be8-b0c7-52e6a1f4d111")
WORDS = ("opensesame", "letmein123")
SECRETS = {
    "gossip key": ('encrypt = "{}"', KEYS),
    "under a harmless name": ("KEY={}", KEYS),
    "quoted argument": ('consul keyring -install "{}"', KEYS),
    "without padding": ("aws configure set x {}", ("wJalrXUtnFEMI/K7MDENG/bPxRfiCY0123456789", KEYS[1][:40])),
    "alone": ("{}", UUIDS),
    "block of tokens": ('acl {{\n  tokens {{\n    agent = "{}"\n  }}\n}}', WORDS),
    "password in a URL": ("proxy = http://me:{}@proxy:3128", WORDS),
    "private key": ("-----BEGIN EC PRIVATE KEY-----\n" + KEYS[0][:-1] + "\n{}\n-----END EC PRIVATE KEY-----", KEYS),
}


@pytest.mark.parametrize(("form", "values"), SECRETS.values(), ids=SECRETS)
def test_a_changed_secret_is_a_changed_line_without_its_value(form: str, values: tuple[str, str]) -> None:
    def text(port: int, value: str) -> str:
        return f"port = {port}\nserver = true\n{form.format(value)}\n"

    assert changed_lines(text(1, values[0]), text(2, values[0])) == ["- port = 1", "+ port = 2"]
    lines = changed_lines(text(1, values[0]), text(2, values[1]))
    assert [line[0] for line in lines if "(hidden)" in line] == ["-", "+"]
    assert not [part for value in values for part in (value[:8], value[-8:]) if part in "".join(lines)]


@pytest.mark.parametrize("line", ["ExecStart=/usr/bin/nomad agent", "net.bridge.bridge-nf-call-ip6tables=1"])
def test_a_setting_is_no_secret(line: str) -> None:
    assert changed_lines("", line) == [f"+ {line}"]


@pytest.mark.parametrize(
    ("path", "file", "is_agents", "shown"),
    [
        ("/etc/app.conf", OPEN, False, True),
        ("/etc/app.conf", PRIVATE, False, False),
        ("/etc/app/users.txt", replace(OPEN, enclosed=True), False, False),
        ("/srv/n/server.hcl", PRIVATE, True, True),
        ("/srv/n/gossip.key", OPEN, True, False),
        ("/etc/vault-token", OPEN, False, False),
        ("/etc/app/db_password.txt", OPEN, False, False),
        ("/etc/shadow", OPEN, False, False),
    ],
)
def test_lines_of_private_files_are_hidden(path: str, file: File, is_agents: bool, shown: bool) -> None:
    change = file_change(path, file, replace(file, digest="b"), "one\n", "two\n", is_agents=is_agents)
    details, lines = ((), ("- one", "+ two")) if shown else (("content changed, hidden",), ())
    assert change == FileChange(path, "changed", details, lines)


def test_what_a_boot_writes_counts_only_for_accounts_and_agents() -> None:
    booted = replace(OPEN, digest="b", from_boot=True)
    paths = ("/etc/hosts", "/etc/passwd", "/srv/n/a.hcl")
    assert [differs(path, OPEN, booted, ["/srv/n/a.hcl"]) for path in paths] == [False, True, True]
    assert file_change("/etc/passwd", OPEN, booted, "same\n", "same\n", is_agents=False) is None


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


def test_an_argument_that_is_no_ami_is_refused() -> None:
    result = call("ami", "diff", "yesterday", "ami-0123456789abcdef0")
    assert result.exit_code == 2
    assert "'OLD': found 'yesterday', expected an AMI id" in result.stderr
