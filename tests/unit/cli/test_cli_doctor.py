"""What `nomad-testkit doctor` tells, and what it puts right."""

import json
import platform
from pathlib import Path
from unittest.mock import ANY

import pytest
from support.command_line import call

from nomad_testkit import __version__, programs, setup
from nomad_testkit.cli import doctor
from nomad_testkit.errors import LATER, Requirement
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles


def test_doctor_tells_what_is_missing_with_its_fix_and_fixes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[str] = []
    there: set[str] = set()

    def findings(settings: Settings, ini: IniFiles) -> list[Requirement]:
        nft = Requirement("nft", "apt-get install nftables", package="nftables")
        image = Requirement("base image", "at first use", LATER, make=lambda: made.append("image"))
        packer = Requirement("packer", "", package="packer", optional=True)
        return [Requirement.met("nft", "") if "nftables" in there else nft, image, packer]

    monkeypatch.setattr(doctor, "findings", findings)
    result = call("doctor")
    assert result.exit_code == 1
    assert "MISSING  nft\n         apt-get install nftables\nlater    base image\n" in result.stdout
    assert "-        packer\n" in result.stdout
    assert call("doctor", "--quiet").stdout.startswith("MISSING  nft\n         apt-get install nftables\n\n1 missing")
    assert json.loads(call("doctor", "--json").stdout) == {
        "ready": False,
        "about": ANY,
        "findings": [
            {"what": what, "state": state, "where": None, "fix": fix, "optional": what == "packer"}
            for what, state, fix in (
                ("nft", "missing", "apt-get install nftables"),
                ("base image", "later", "at first use"),
                ("packer", "missing", None),
            )
        ],
    }
    monkeypatch.setattr(setup, "install", lambda packages: there.update(packages))
    result = call("doctor", "--fix")
    assert (result.exit_code, there, made) == (0, {"nftables"}, ["image"])
    assert "everything needed is there" in result.stdout
    call("doctor", "--fix", "--optional")
    assert "packer" in there


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_doctor_prints_what_a_bug_report_needs_and_no_secret(
    options: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_URL", "http://mirror:swordfish@127.0.0.1:1")
    Path("pytest.ini").write_text("[pytest]\nnomad_var = motto=swordfish\nnomad_consul_version = latest\n")
    result = call("doctor", *options)
    for fact in (__version__, platform.release(), "cgroups", "nomad_var", "NOMAD_TESTKIT_RELEASES_URL", "127.0.0.1:1"):
        assert fact in result.stdout
    assert "swordfish" not in result.stdout + result.stderr


def test_doctor_proves_last_what_needs_everything_else(monkeypatch: pytest.MonkeyPatch) -> None:
    proven = Requirement("hosts", "mount them", where="this machine lacks cgroups")
    hosts = Requirement("hosts", "tried later", LATER, prove=lambda: proven)
    nft = Requirement("nft", "apt-get install nftables")
    for others, words in (
        ([], "MISSING  hosts: this machine lacks cgroups\n         mount them"),
        ([nft], "later    hosts"),
    ):
        monkeypatch.setattr(doctor, "findings", lambda settings, ini, others=others: [*others, hosts])
        result = call("doctor")
        assert (result.exit_code, words in result.stdout) == (1, True), result.stdout


@pytest.mark.parametrize("step", ["make", "prove"])
def test_any_error_is_a_finding_with_a_remedy(step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def crash() -> Requirement:
        raise KeyError("planted")

    hosts = Requirement("hosts", "tried later", LATER, make=crash if step == "make" else None, prove=crash)
    monkeypatch.setattr(doctor, "findings", lambda settings, ini: [hosts])
    result = call("doctor", "--fix", "--json")
    last = json.loads(result.stdout)["findings"][-1]
    assert (result.exit_code, last["state"], last["where"]) == (1, "missing", "KeyError: 'planted'")
    assert "Troubleshooting" in last["fix"]


def test_doctor_looks_at_the_programs_and_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "find", lambda name: None if name in ("nft", "haproxy") else f"/bin/{name}")
    lacking = [Requirement("nomad", "name a binary")]
    monkeypatch.setattr("nomad_testkit.downloads.agents.preflight", lambda *_, **__: lacking)
    found = {one.what: one for one in doctor.findings(Settings(), IniFiles({}))}
    assert (found["nft"].state, found["nft"].remedy) == ("missing", "apt-get install nftables")
    assert (found["ip"].state, found["ip"].where) == ("found", "/bin/ip")
    haproxy = found["haproxy (load balancers)"]
    assert (haproxy.state, haproxy.package, haproxy.optional) == ("later", "haproxy", True)
    nomad = found[f"nomad {Settings().nomad_version}"]
    assert (nomad.state, nomad.remedy) == ("missing", "name a binary")
    assert found["folder for runs"].state == "found"


def test_doctor_looks_for_what_applies_terraforms_examples(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    what = "tofu or terraform (Terraform configurations)"

    def look(named: Path | None = None) -> Requirement:
        return {one.what: one for one in doctor.findings(Settings(target="aws", terraform=named), IniFiles({}))}[what]

    monkeypatch.setenv("PATH", str(tmp_path))
    none = look()
    assert (none.state, none.optional) == ("later", True)
    assert none.remedy == "OpenTofu 1.11.5 is downloaded at first use, or by --fix --optional"
    program = tmp_path / "tofu"
    program.write_text("#!/bin/sh\necho OpenTofu v1.10.10\n")
    program.chmod(0o755)
    assert (look().state, look().where) == ("found", f"OpenTofu 1.10.10 ({program})")
    named = look(tmp_path / "another")
    assert (named.state, named.optional) == ("missing", False)
    assert named.where.startswith(
        f"Terraform or OpenTofu (found {tmp_path / 'another'}, which says '{tmp_path / 'another'} "
    )


CHECKSUM = f"sha256:{'0' * 64}"
DISK_TOOLS = {"bsdtar", "sfdisk", "qemu-img", "mcopy"}


@pytest.mark.parametrize(
    ("line", "required"),
    [
        ("", set()),
        ("nomad_egress = true", {"slirp4netns"}),
        ("nomad_template = node.pkr.hcl", {"packer", *DISK_TOOLS}),
        (f"nomad_sources = base-* = https://images.example/a.raw {CHECKSUM}", DISK_TOOLS),
        (f"nomad_sources = base-* = https://images.example/a.raw {CHECKSUM}\nnomad_source_mirror = off", set()),
        (f"nomad_sources = base-* = file:///a.raw {CHECKSUM}\nnomad_source_mirror = off", DISK_TOOLS),
        ("nomad_example = plain", {"tofu"}),
        ("nomad_example = balanced", {"tofu", "haproxy"}),
        ("nomad_jobs = web.nomad.hcl", {"skopeo"}),
    ],
)
def test_the_settings_of_the_repository_decide_what_is_required(
    line: str, required: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in {
        "pytest.ini": f"[pytest]\n{line}\n",
        "node.pkr.hcl": 'data "amazon-ami" "base" {}',
        "plain/main.tf": 'resource "aws_instance" "a" {}',
        "balanced/main.tf": 'resource "aws_lb" "a" {}',
        "web.nomad.hcl": 'job "web" { task "web" { driver = "docker" } }',
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("nomad_testkit.downloads.agents.preflight", lambda *_, **__: [Requirement("nomad", "")])
    found = json.loads(call("doctor", "--json").stdout)["findings"]
    assert {one["what"].split()[0] for one in found if "(" in one["what"] and not one["optional"]} == required
