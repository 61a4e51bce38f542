"""Which Packer builds a template. Scripts stand in for the versions, with the messages of the real ones."""

from dataclasses import dataclass
from pathlib import Path

import pytest

from nomad_testkit.amis.packer import choice
from nomad_testkit.amis.packer.adapted import Adapted
from nomad_testkit.amis.packer.needs import Needs
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.downloads.agents.tools import ToolUnavailable
from nomad_testkit.errors import PackerError, PreflightError

PLAIN = 'source "amazon-ebs" "a" {}\nbuild {\n  sources = ["source.amazon-ebs.a"]\n}\n'
DATA = f'data "amazon-ami" "a" {{}}\n{PLAIN}'
LEGACY = '{"min_packer_version": "1.5.4", "builders": [{"type": "amazon-ebs"}]}'
AMAZON, GOSS = "github.com/hashicorp/amazon", "github.com/YaleUniversity/goss"
ONLINE, OFFLINE = True, False


def requiring(version: str = ">= 1.0", source: str = AMAZON) -> str:
    plugin = f'{source.rpartition("/")[2]} = {{\n source = "{source}"\n version = "~> 1.3"\n}}'
    return f'packer {{\n required_version = "{version}"\n required_plugins {{\n{plugin}\n}}\n}}\n{PLAIN}'


@dataclass
class Machine:
    folder: Path
    online: bool = False
    installed: str = ""
    failure: str = "network is unreachable"

    def packer(self, version: str, name: str = "") -> Path:
        path = self.folder / (name or version) / "packer"
        path.parent.mkdir(exist_ok=True)
        path.write_text(
            f"""#!/bin/sh
            case "$1 $3" in
            version*) echo "1,,ui,say,Packer v{version}" ;;
            "plugins installed") echo "1,,ui,message,{self.installed}" ;;
            plugins*) exit {int(not self.online)} ;;
            init*) [ {int(self.online)} = 1 ] && exit
                echo "1,,ui,error,Failed getting the $(grep -o '"github[^"]*"' "$3") plugin: {self.failure}"; exit 1
            esac
            """
        )
        path.chmod(0o755)
        return path

    def get_tool(self, name: str, version: str, *, progress: object, only_release: bool = False) -> Path:
        if not self.online and (only_release or version not in ("1.9.5", "1.15.1")):
            raise ToolUnavailable(f"packer {version} is not available")
        return self.packer(version)

    def template(self, text: str) -> Path:
        (path := self.folder / ("a.json" if text.startswith("{") else "a.pkr.hcl")).write_text(text)
        return path


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    made = Machine(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    monkeypatch.setattr(choice, "get_tool", made.get_tool)
    return made


@pytest.mark.parametrize(
    ("text", "in_path", "online", "chosen", "built_in"),
    [
        (PLAIN, "1.6.6", OFFLINE, "bin", []),
        (LEGACY, "1.6.6", OFFLINE, "bin", []),
        (LEGACY, "1.5.0", OFFLINE, "1.9.5", []),
        (DATA, "1.6.6", OFFLINE, "1.9.5", []),
        (LEGACY, "1.11.2", ONLINE, "1.9.5", []),
        (requiring(), "1.6.6", ONLINE, "1.15.1", []),
        (requiring(), "1.11.2", ONLINE, "bin", []),
        (requiring().replace("  sources", '  provisioner "ansible" {}\n  sources'), "", ONLINE, "1.9.5", []),
        (requiring(), "1.11.2", OFFLINE, "1.9.5", ["amazon"]),
        (requiring(), "1.9.5", OFFLINE, "bin", ["amazon"]),
        (requiring(">= 1.12"), "1.11.2", ONLINE, "1.15.1", []),
        (requiring("~> 1.10.3"), "", ONLINE, "1.10.3", []),
        (f'packer {{\n required_version = ">= 1.12"\n}}\n{PLAIN}', "", ONLINE, "1.15.1", []),
    ],
    ids=lambda value: value[:8] if isinstance(value, str) else None,
)
def test_the_first_packer_that_fits_is_chosen(
    text: str, in_path: str, online: bool, chosen: str, built_in: list[str], machine: Machine
) -> None:
    machine.online = online
    if in_path:
        machine.packer(in_path, "bin")
    found = choice.choose(machine.template(text), print)
    assert (found.binary.path.parent.name, found.built_in) == (chosen, built_in)


def test_a_current_packer_fits_a_legacy_template_if_it_has_the_plugin(machine: Machine) -> None:
    machine.installed = f"/plugins/{AMAZON}/packer-plugin-amazon_v1.3.9_x5.0_linux_amd64"
    path = machine.packer("1.11.2", "bin")
    assert choice.choose(machine.template(LEGACY), print).binary.path == path


@pytest.mark.parametrize(
    ("text", "plugin", "words"),
    [
        (requiring(">= 1.12"), AMAZON, r"Packer >= 1.12 \(required_version, a.pkr.hcl:2\).*1.15.1 .* cannot install"),
        (requiring(source=GOSS), GOSS, f"cannot install {GOSS} ~> 1.3, and has nothing to stand in: .*unreachable"),
        (requiring(source="github.com/fork/amazon"), "github.com/fork/amazon", "has nothing to stand in"),
    ],
    ids=["version", "third party", "fork"],
)
def test_a_plugin_without_a_stand_in_is_an_error(text: str, plugin: str, words: str, machine: Machine) -> None:
    assert Needs.of(machine.template(text)).only_from_github == [f"{plugin} ~> 1.3"]
    with pytest.raises(PreflightError, match=f"(?s){words}"):
        choice.choose(machine.template(text), print)


def test_nothing_stands_in_for_a_version_that_was_never_released(machine: Machine) -> None:
    machine.failure = "no release version found for constraints"
    with pytest.raises(PackerError, match="cannot get the plugins"):
        choice.choose(machine.template(requiring()), print)


def test_a_built_in_plugin_is_stated_and_used_in_a_copy(machine: Machine) -> None:
    template = Template(machine.template(requiring()))
    found = choice.choose(template.path, print)
    (line,) = found.substitutions()
    assert line.startswith(f"the plugin amazon 1.2.1 that is built into Packer 1.9.5 stands in for {AMAZON} ~> 1.3")
    with Adapted.of(template, found).copy(template) as copy:
        assert (Needs.of(copy.path).plugins, template.path.read_text()) == ((), requiring())


def test_doctor_replaces_debians_packer_before_a_template_needs_a_newer_one(machine: Machine) -> None:
    machine.packer("1.6.6", "bin")
    need = choice.requirement("packer", machine.template(PLAIN), print, optional=False)
    assert need.make is not None
    need.make()
    assert (need.where.endswith("is too old for many templates"), (machine.folder / "1.9.5").exists()) == (True, True)


def test_doctor_reports_the_version_and_downloads_only_to_fix(machine: Machine) -> None:
    fits = machine.packer("1.9.5", "bin")
    assert choice.requirement("packer", machine.template(DATA), print, optional=False).where == f"Packer 1.9.5 ({fits})"
    old = machine.packer("1.6.6", "bin")
    need = choice.requirement("packer", machine.template(DATA), print, optional=False)
    assert (need.state, (machine.folder / "1.9.5").exists()) == ("later", False)
    assert (
        need.where
        == f"the template needs Packer >= 1.7.0 (a data block, a.pkr.hcl:1); Packer 1.6.6 ({old}) does not fit"
    )
    assert need.make is not None
    need.make()
    assert (machine.folder / "1.9.5").exists()
