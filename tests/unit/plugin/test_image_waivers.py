"""Waivers in the `ami` suite: what they cover, what they never hide, and the lines that a failure prints."""

import json
import re
from pathlib import Path

import pytest
from support.fakes.fake_clusters import deployments_alone, run

from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY, RULES, rules_of
from nomad_testkit.amis.inspection.remedies import template_lines
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.suite import test_ami as suite
from nomad_testkit.suite import test_boot

pytestmark = pytest.mark.ci

# A plugin, since the fixtures of a conftest.py need not apply to tests outside of its folder.
FIXTURES = """
import json
from pathlib import Path
from types import SimpleNamespace as Fake
from unittest.mock import Mock
import pytest

@pytest.fixture(scope="session")
def nomad_target():
    from datetime import datetime

    instances = {"Reservations": [{"Instances": [{"LaunchTime": datetime.now()}]}]}
    return Fake(client=lambda name: Fake(describe_instances=lambda **_: instances))

@pytest.fixture(scope="session")
def nomad_ami_host():
    from nomad_testkit.amis.inspection import baked_in, boot
    from nomad_testkit.errors import HostError

    image = json.loads(Path("image.json").read_text())

    def await_boot(host, deadline):
        if image["units"] is None:
            raise HostError("no end of the boot")
        return boot.Booted(image["seconds"], {}, {unit: f"{unit} is failed" for unit in image["units"]})

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(boot, "await_boot", await_boot)
        patch.setattr(baked_in, "public_line", lambda path: "ssh-ed25519 OWN")
        patch.setattr(baked_in, "_find", lambda *_: ["/keys"])
        patch.setattr(baked_in, "from_image", lambda *_: ["/etc/machine-id"])
        yield Mock(read=lambda path, **_: image["keys"] if path == "/keys" else image["id"])
"""
STOCK = {"keys": "ssh-rsa AAAA packer_nt-1-0", "id": "a" * 32, "units": [], "seconds": 3}
AMI = ("--pyargs", "nomad_testkit.suite.test_ami", "-k", "ssh_key or machine_id or boots_in_time")
BOTH = (f"{PACKER_KEY}: Harmless.", f"{MACHINE_ID}: Later.")


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)
    monkeypatch.setenv("PYTEST_ADDOPTS", "-Wignore::pytest.PytestAssertRewriteWarning")
    pytester.makepyfile(fake_fixtures=FIXTURES)
    pytester.makeconftest("pytest_plugins = ['fake_fixtures']")
    return pytester


def night(project: pytest.Pytester, waivers: tuple[str, ...] | None, **changes: object) -> pytest.RunResult:
    (project.path / "image.json").write_text(json.dumps(STOCK | changes))
    if waivers is not None:
        project.makeini("[pytest]\nnomad_audit_waivers =" + "".join(f"\n  {line}" for line in waivers))
    return run(project, *AMI, "--nomad-report=report.html")


def test_printed_waivers_pass_and_are_shown(project: pytest.Pytester) -> None:
    (project.path / "node.json").write_text("{}")
    ini = project.makeini("[pytest]\nnomad_template = node.json\nnomad_audit_waivers =\n    ami-kernel: Old.")
    red = night(project, None, units=["a.service"])
    red.assert_outcomes(failed=3)
    red.stdout.fnmatch_lines(["  in node.json, add to *builder:", '    "ssh_clear_authorized_keys": true,'])
    printed = re.findall(r"(?m)^or, to waive it, add to nomad_audit_waivers in tox.ini:\n(.*)", red.stdout.str())
    ini.write_text("\n".join([ini.read_text(), *dict.fromkeys(printed)]))  # in CI, the summary repeats them

    green = night(project, None, units=["a.service"])
    green.assert_outcomes(passed=3, warnings=0)
    green.stdout.fnmatch_lines(["*= waived findings =*", "ami-failed-unit on a.service: * (waived: Known and*"])
    assert "has the key of packer_nt-1-0 (waived: " in (project.path / "report.html").read_text()

    other = night(project, None, units=["a.service", "b.service"])
    other.assert_outcomes(passed=2, failed=1)
    other.stdout.fnmatch_lines(["ami-failed-unit: b.service is failed"])


def test_waivers_hide_no_other_finding_of_their_tests(project: pytest.Pytester) -> None:
    keys = f"{STOCK['keys']}\nssh-rsa BBBB alice@laptop"
    result = night(project, (*BOTH, "ami-failed-unit: Any."), keys=keys, id="", units=["a.service"], seconds=999)
    result.assert_outcomes(failed=3)
    for line in ("ami-authorized-key: /keys:2 *alice@laptop", "*expected 32 digits", "ami-slow-boot: *999*"):
        result.stdout.fnmatch_lines([line])


def test_no_waiver_hides_an_image_that_does_not_boot(project: pytest.Pytester) -> None:
    result = night(project, tuple(f"{rule}: All." for rule in RULES), units=None)
    result.assert_outcomes(passed=2, failed=1)
    result.stdout.fnmatch_lines(["*no end of the boot*"])


def test_expired_and_unused_waivers_are_reported(project: pytest.Pytester) -> None:
    result = night(project, (f"{PACKER_KEY} until 2020-01-01: Soon.", BOTH[1], "ami-slow-boot: It was."))
    result.assert_outcomes(passed=2, failed=1, warnings=2)
    result.stdout.fnmatch_lines(["*ami-packer-key: the waiver expired on 2020-01-01*"])
    result.stdout.fnmatch_lines(["*ami-slow-boot: the waiver matches no finding*"])


def test_a_misspelled_waiver_stops_the_suite(project: pytest.Pytester) -> None:
    result = night(project, ("ami-packer-keys: Harmless.",))
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*did you mean ami-packer-key*"])


def test_each_rule_belongs_to_a_test() -> None:
    tests = {name: test for name, test in vars(suite).items() if name.startswith("test_")}
    agents = [{"agent": "consul"}, {"agent": "nomad"}]
    declared = {rule for test in tests.values() for agent in agents for rule in rules_of(test, agent)}
    assert declared | set(rules_of(test_boot.test_its_settings_are_in_effect, {})) == set(RULES)
    assert [name for name, test in tests.items() if not rules_of(test, {"agent": "nomad"})] == ["test_audit_warnings"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.pkr.hcl", 'source "amazon-ebs" "a" {\nKEY\n}\nbuild {\nsources = ["amazon-ebs.a"]\nID\n}'),
        ("a.json", '{"builders": [{KEY "type": "amazon-ebs"}], "provisioners": [ID]}'),
        (
            "a.pkr.json",
            (
                '{"source": {"amazon-ebs": {"a": {KEY "region": ""}}},'
                ' "build": {"sources": ["amazon-ebs.a"], "provisioner": [ID]}}'
            ),
        ),
    ],
)
def test_remedies_have_the_templates_syntax(tmp_path: Path, name: str, text: str) -> None:
    template = tmp_path / name
    ((_, key),), ((_, reset),) = (template_lines(rule, template) for rule in (PACKER_KEY, MACHINE_ID))
    template.write_text(text.replace("KEY", key).replace("ID", reset))
    (build,) = Outline.read(template).builds
    assert build.value("ssh_clear_authorized_keys") is True
    assert [step.type for step in build.steps] == ["shell"]
