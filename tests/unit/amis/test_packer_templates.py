"""What the guard refuses in a Packer template, and what the copy for a run looks like; Packer does not run."""

import json
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.amis.build import default_template
from nomad_testkit.amis.packer import private_copy
from nomad_testkit.amis.packer.checked import Checked
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.errors import PackerError, UsageError

TARGET: Any = SimpleNamespace(region="us-east-1", endpoint_url=None, inbound_cidrs=("203.0.113.7/32",))
RUN, NEW, OLD = "nt-20260314-ab12cd", (1, 11, 0), (1, 6, 6)
TAGS = {"nomad-testkit-run": RUN, "nomad-testkit-expires": "2026-03-14T16:09:00Z"}
SYNTAXES = pytest.mark.parametrize("syntax", ["pkr.hcl", "pkr.json", "json"])
PRODUCTION = {"ami_name": "nomad-prod", "force_deregister": True, "force_delete_snapshot": True}
PRODUCTION |= {key: {"Role": "production"} for key in ("tags", "run_tags", "snapshot_tags")}


def written(folder: Path, syntax: str, settings: dict[str, Any], provisioner: str = "shell") -> Path:
    if syntax == "pkr.hcl":
        lines = "".join(f"  {key} = {json.dumps(value)}\n" for key, value in settings.items())
        return hcl(folder, lines, f'provisioner "{provisioner}" {{}}')
    document: dict[str, Any] = {
        "source": {"amazon-ebs": {"node": settings}},
        "build": {"sources": ["source.amazon-ebs.node"], "provisioner": [{provisioner: {}}]},
    }
    if syntax == "json":
        document = {"builders": [{"type": "amazon-ebs", **settings}], "provisioners": [{"type": provisioner}]}
    (file := folder / f"node.{syntax}").write_text(json.dumps(document))
    return file


def hcl(folder: Path, source: str = "", build: str = "", top: str = "") -> Path:
    text = f'source "amazon-ebs" "node" {{\n{source}\n}}\nbuild {{\nsources = ["amazon-ebs.node"]\n{build}\n}}\n{top}'
    (file := folder / "node.pkr.hcl").write_text(text)
    return file


def check(path: Path, allowed: Sequence[str] = (), version: tuple[int, ...] = NEW, **given: Any) -> Checked:
    return Checked.of(Outline.read(path), Template(path, **given), version, TARGET, allowed)


def refused(path: Path, **given: Any) -> str:
    """Return the consents that a template needs."""
    try:
        check(path, **given)
    except UsageError as error:
        return str(error).partition("--nomad-allow-outside ")[2].partition("\n")[0] or str(error)
    return ""


@SYNTAXES
def test_all_refusals_come_at_once(syntax: str, tmp_path: Path) -> None:
    settings = {"ami_users": ["210987654321"], "ami_regions": ["us-west-2"], "secret_key": "hunter2-hunter2"}
    file = written(tmp_path, syntax, settings, "shell-local")
    with pytest.raises(UsageError) as error:
        check(file, ["vault"])
    _, *lines, remedy = str(error.value).splitlines()
    assert [line.startswith(f"  - {file.name}") for line in lines] == [True] * 4
    assert lines[0].endswith(": ami_users shares the untested AMI (consent: ami_users)")
    assert remedy.endswith("give --nomad-allow-outside ami_regions,ami_users,secret_key,shell-local,vault")
    assert "hunter2" not in str(error.value)
    assert check(file, [*settings, "shell-local"]).regions == ("us-west-2",)


@pytest.mark.parametrize(
    ("source", "build", "top", "needs"),
    [
        ("assume_role {\n}", "", "", "assume_role"),
        ('dynamic "assume_role" {\n}', "", "", "assume_role"),
        ("a_setting_of_next_year = true", "", "", "a_setting_of_next_year"),
        ('ssh_host = "db"\nssh_port = 22', "", "", "ssh_host"),
        ('ami_block_device_mappings {\nsnapshot_id = "snap-1"\n}', "", "", "snapshot_id"),
        ("ami_users = var.users", "", 'variable "users" { default = [] }', ""),
        ("ami_users = var.users", "", 'variable "users" { default = ["1"] }', "ami_users"),
        ("profile = var.p", "", 'variable "p" { default = null }', ""),
        ("ami_users = setunion([])", "", "", "ami_users"),
        ("profile = local.a", "", "locals { a = local.a }", "profile"),
        ('profile = "${var.p}"', "", 'variable "p" { default = env("AWS_PROFILE") }', ""),
        ('ami_regions = ["us-east-1"]', "", "", ""),
        ("# ami_users = [1]", "", "", ""),
        ("", 'source "amazon-ebs.node" { ami_groups = ["all"] }', "", "ami_groups"),
        ("", 'post-processors {\npost-processor "amazon-import" {}\n}', "", "amazon-import"),
        ("", 'error-cleanup-provisioner "ansible" {}', "", "ansible"),
        ("", 'provisioner "shell-local" { only = ["docker.node"] }', "", ""),
        ("", 'provisioner "shell-local" { only = ["amazon-ebs.node"] }', "", "shell-local"),
        ("", 'provisioner "file" { direction = "download" }', "", "download"),
        ("", "hcp_packer_registry {}", "", "hcp_packer_registry"),
        ("", 'dynamic "provisioner" {}', "", "packer-template"),
        ("", "", 'data "external" "a" {}\ndata "amazon-ami" "b" {}', "external"),
        ("", "", 'packer {\nrequired_plugins {\ngit = { source = "github.com/a/git" }\n}\n}', "git"),
        ("", "", "}", "packer-template"),
    ],
)
def test_what_needs_consent(
    source: str, build: str, top: str, needs: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_PROFILE", "mine")
    assert refused(hcl(tmp_path, source, build, top)) == needs


@pytest.mark.parametrize(
    ("text", "only", "needs"),
    [
        ('{"builders": [{"type": "amazon-ebs", "Force_Deregister": true}]}', "", "Force_Deregister"),
        ('{"builders": [{"type": "amazon-ebs", "ami_users": ["{{user `a`}}"]}], "_note": 1}', "", ""),
        ('{"builders": [{"type": "amazon-ebs"}, {"type": "azure-arm"}]}', "amazon-ebs", ""),
        ('{"builders": [{"type": "amazon-ebs"}, {"type": "azure-arm"}]}', "", "azure-arm"),
        ('{"builders": [{"type": "amazon-ebs"}], "post-processors": [["manifest", "vagrant"]]}', "", "vagrant"),
        ('{"builders": [{"type": "{{user `a`}}"}]}', "", "packer-template"),
        ('{"builders": [], "builders": []}', "", "packer-template"),
    ],
)
def test_what_needs_consent_in_a_legacy_template(text: str, only: str, needs: str, tmp_path: Path) -> None:
    (file := tmp_path / "node.json").write_text(text)
    assert refused(file, only=only) == needs


def test_the_values_of_variables_count(tmp_path: Path) -> None:
    hcl(tmp_path, "ami_users = var.users", top='variable "users" { default = [] }')
    (tmp_path / "a.auto.pkrvars.hcl").write_text('users = ["1"]')
    assert (refused(tmp_path), refused(tmp_path, variables={"users": "[]"})) == ("ami_users", "")


def test_another_region_is_refused(tmp_path: Path) -> None:
    assert "node.pkr.hcl:2: found the region eu-west-1" in refused(hcl(tmp_path, 'region = "eu-west-1"'))


def test_an_old_packer_gets_a_security_group_or_is_refused(tmp_path: Path) -> None:
    assert check(hcl(tmp_path, "ssh_port = 2222"), version=OLD).groups["amazon-ebs.node"].port == 2222
    file = hcl(tmp_path, "subnet_filter {}")
    assert (refused(file, version=OLD), refused(file)) == ("untagged-security-group", "")


@SYNTAXES
@pytest.mark.parametrize("allowed", [[], ["ami_name"], ["tags", "force_deregister"]])
def test_the_copy_keeps_only_what_has_consent(syntax: str, allowed: list[str], tmp_path: Path) -> None:
    file = written(tmp_path, syntax, {**PRODUCTION, "ami_users": [], "instance_type": "t3.micro"})
    before = file.read_bytes()
    with check(file, allowed).copy(Template(file), TAGS) as copy:
        (build,) = Outline.read(copy.path).builds
    own = {key: PRODUCTION[key] for key in allowed}
    assert {key: build.value(key) for key in (*PRODUCTION, "ami_users") if key in build.keys()} == {  # noqa: SIM118
        "ami_name": f"testkit-{RUN}-1",
        **own,
    }
    assert (build.value("instance_type"), build.value("temporary_key_pair_name")) == ("t3.micro", f"packer_{RUN}-1")
    for kind in ("tag", "snapshot_tag", "run_tag", "run_volume_tag"):
        tags = {one.value("key") or one.value("name"): one.value("value") for one in build.blocks[0].blocks(kind)}
        assert TAGS.items() <= tags.items()
    assert (list(tmp_path.iterdir()), file.read_bytes(), copy.path.exists()) == ([file], before, False)


def test_the_copy_finds_the_users_files(tmp_path: Path) -> None:
    (folder := tmp_path / "packer").mkdir()
    (tmp_path / "shared.sh").write_text("shared")
    hcl(folder, 'user_data_file = "${path.root}/a"')
    (folder / "old.json").write_text('{"builders": [{"type": "amazon-ebs", "user_data_file": "{{template_dir}}/a"}]}')
    for path, value in (folder, f'${{"{folder}"}}/a'), (folder / "old.json", f"{folder}/a"):
        with check(path).copy(Template(path)) as copy:
            inside = copy.path if path.is_dir() else copy.path.parent
            assert (inside / "../shared.sh").read_text() == "shared"
            assert value in Outline.read(copy.path).builds[0].blocks[0].text("user_data_file")


def test_every_build_of_the_bundled_template_is_renamed() -> None:
    path = default_template()
    with check(path).copy(Template(path), TAGS) as copy:
        assert [build.value("ami_name") for build in Outline.read(copy.path).builds] == [f"testkit-{RUN}-1"] * 4


def test_a_copy_that_is_not_as_intended_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private_copy, "_edit", lambda *_: None)
    file = written(tmp_path, "pkr.hcl", PRODUCTION)
    with pytest.raises(PackerError, match=r"force_deregister of amazon-ebs\.node"), check(file).copy(Template(file)):
        pytest.fail("it was accepted")
