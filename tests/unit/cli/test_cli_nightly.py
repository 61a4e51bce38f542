"""Which AMIs `nightly` keeps in an account, and which suites it runs; neither Packer nor pytest runs here."""

import json
import os
import shutil
import subprocess
import xml.etree.ElementTree as ET
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.command_line import call, json_answer
from support.commits import save
from support.eventually import eventually
from support.fakes.made_nights import Nights
from support.fakes.moto_account import snapshots

from nomad_testkit.amis import keep as nightly_amis
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.baseline.record_files import read_record
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.errors import DeployError, ExampleError, PackerError
from nomad_testkit.nightly import preflight, steps
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.session import launcher, suites
from nomad_testkit.results.result import FACT, id_of
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import PROMOTED_TAG
from nomad_testkit.sweep.lost_runs import destroy_lost, find_lost
from nomad_testkit.targets.embedded import capacity

pytestmark = pytest.mark.ci


def test_a_rollout_starts_from_the_last_night_that_passed(nights: Nights) -> None:
    before = len(snapshots(nights.client))
    assert nights.night(False)["from_amis"].get("default") is None
    first = nights.night(True)
    assert (first["from_amis"].get("default"), nights.amis() - nights.others) == (None, {first["ami"]})
    red = nights.night(False)
    assert {f"--nomad-from-ami={first['ami']}", f"--nomad-ami={red['ami']}"} <= set(nights.options)
    assert "--nomad-may-skip=rollout" in nights.options
    assert nights.amis() - nights.others == {first["ami"], red["ami"]}
    green = nights.night(True)
    assert (green["from_amis"].get("default"), nights.amis() - nights.others) == (first["ami"], {green["ami"]})
    assert len(snapshots(nights.client)) == before + 1
    assert Run.every() == []  # or `sweep` would delete the AMI


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ("delete_snapshot", "InvalidSnapshot.InUse"),
        ("create_tags", "InvalidAMIID.NotFound"),
        ("deregister_image", "RequestLimitExceeded"),
    ],
)
def test_a_night_waits_for_aws(action: str, code: str, nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    nights.night(True)
    before = len(snapshots(nights.client))
    nights.refuse(monkeypatch, action, code, code)
    assert {nights.night(True)["ami"]} == nights.amis() - nights.others
    assert len(snapshots(nights.client)) == before


def test_a_sweep_deletes_the_snapshot_that_a_night_could_not(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    before = snapshots(nights.client)
    nights.night(True)
    (old,) = snapshots(nights.client) - before
    nights.refuse(monkeypatch, "delete_snapshot", "UnauthorizedOperation")
    assert f"is deleted, but not {old}" in call("nightly", "--target", "aws").stdout
    regions = {"us-east-1": nights.client}
    (lost,) = find_lost(regions, unasked=[], older_than=timedelta(0))
    assert destroy_lost(lost, regions) == [f"snapshot {old}"]


def test_the_verdict_ends_with_tonights_substitutions(nights: Nights) -> None:
    nights.substituted = ["consul 1.16.3 stands in for 1.9.6"]
    assert "\nnot tested: consul 1.16.3 stands in for 1.9.6\n" in call("nightly", "--target", "aws").stdout
    assert nights.asked.substitutions == "nomad-artifacts"
    nights.substituted = []
    assert nights.night(True)["substitutions"] == []


def test_a_wrong_waiver_is_refused_before_the_build(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("pytest.ini").write_text("[pytest]\nnomad_audit_waivers =\n    ami-machine-idd: accepted\n")
    monkeypatch.setattr(Recipe, "built", None)
    assert "did you mean ami-machine-id" in call("nightly", "--target", "aws").output


def test_amis_that_others_need_stay(nights: Nights) -> None:
    other, used = nights.night(True, "--name", "other")["ami"], nights.night(True)["ami"]
    nights.ec2.run_instances(ImageId=used, MinCount=1, MaxCount=1)
    latest = nights.night(True)["ami"]
    assert nights.night(False, "--ami", other)["from_amis"].get("default") == latest
    assert nights.amis() - nights.others == {other, used, latest}


def test_a_copy_with_all_tags_stays(nights: Nights) -> None:
    (image,) = nights.ec2.describe_images(ImageIds=[nights.night(True)["ami"]])["Images"]
    copy = nights.ec2.create_image(InstanceId=nights.instance, Name="release")["ImageId"]
    nights.ec2.create_tags(Resources=[copy], Tags=image["Tags"])
    assert {nights.night(True)["ami"], copy} == nights.amis() - nights.others


def test_a_part_of_a_night_does_not_replace_the_last_good_ami(nights: Nights) -> None:
    good = nights.night(True)["ami"]
    assert call("nightly", "--target", "aws", "--suite", "ami").exit_code == 0
    assert nights.night(False)["from_amis"].get("default") == good


def test_an_interrupted_night_leaves_no_ami(nights: Nights) -> None:
    nights.verdict = KeyboardInterrupt()
    assert call("nightly", "--target", "aws", interrupted=True).exit_code == 130
    assert nights.amis() == nights.others


@pytest.mark.parametrize(
    ("ini", "marks"),
    [
        ("", "ami or rollout or compare or audit or colocated or basics or reboot"),
        (
            "nomad_example = nomad-consul-separate-cluster",
            "ami or rollout or compare or audit or separate or basics or reboot",
        ),
        (
            "nomad_example = nomad-consul-encrypted-cluster",
            "ami or rollout or compare or audit or encrypted or basics or reboot",
        ),
        ("nomad_template = .", "ami"),
    ],
)
def test_the_suites_fit_the_example(ini: str, marks: str, nights: Nights) -> None:
    Path("pytest.ini").write_text(f"[pytest]\n{ini}\n")
    Path("a.pkr.hcl").touch()
    nights.night(True)
    assert marks in nights.options


@pytest.mark.parametrize(
    ("has_kvm", "options", "boots", "may_skip"),
    [
        (True, (), True, True),
        (False, (), False, False),
        (False, ("--boot",), True, False),
    ],
)
def test_a_night_boots_the_kernel_or_says_that_it_has_not(
    nights: Nights,
    monkeypatch: pytest.MonkeyPatch,
    has_kvm: bool,
    options: tuple[str, ...],
    boots: bool,
    may_skip: bool,
) -> None:
    monkeypatch.setattr(accelerator, "has_kvm", lambda: has_kvm)
    night = json_answer("nightly", "--ami", "ami-0123456789abcdef0", *options)
    marks = nights.options[nights.options.index("-m") + 1].split()
    assert ("boot" in marks, "boot" in nights.given("--nomad-may-skip")) == (boots, may_skip)
    assert any(line.startswith("kernel not booted: ") for line in night["substitutions"]) != boots


def test_the_setting_turns_the_boot_off_even_with_kvm(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accelerator, "has_kvm", lambda: True)
    Path("pytest.ini").write_text("[pytest]\nnomad_boot = false\n")
    night = json_answer("nightly", "--ami", "ami-0123456789abcdef0")
    assert "boot" not in nights.options[nights.options.index("-m") + 1].split()
    assert "kernel not booted: nomad_boot is false" in night["substitutions"]


@pytest.mark.parametrize("key", ["nomad_example", "nomad_template", "nomad_template_var_file"])
def test_a_wrong_path_is_refused_before_the_build(key: str, nights: Nights) -> None:
    Path("pytest.ini").write_text(f"[pytest]\n{key} = ./absent\n")
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, f"{key} in pytest.ini" in result.output) == (2, True), result.output
    assert nights.amis() == nights.others


def test_the_rollout_ends_before_the_sessions_cluster_is_deployed(pytester: pytest.Pytester) -> None:
    _, run = pytester.inline_genitems(
        "--pyargs", "nomad_testkit.suite", "-m", "ami or rollout or compare or audit or colocated"
    )
    items = run.getcall("pytest_collection_finish").session.items
    modules = list(dict.fromkeys(item.path.stem for item in items))
    assert modules[:4] == ["test_ami", "test_rollout", "test_compare", "test_audit"]


def junit_failures() -> dict[str, str]:
    cases = ET.parse("nomad-artifacts/junit.xml").iter("testcase")
    return {case.attrib["name"]: f"{one.attrib['message']} {one.text}" for case in cases for one in case}


@pytest.fixture
def github(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    monkeypatch.setenv("GITHUB_OUTPUT", str(tmp_path / "output"))


def fail_preflight(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    Path("pytest.ini").write_text("[pytest]\nnomad_example = ./no-such-example\n")
    return "no-such-example"


def fail_settings(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    Path("pytest.ini").write_text("[pytest]\nnomad_template = ./no-such-template\n")
    return "no-such-template"


def fail_pytest(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    Path("pytest.ini").write_text("[pytest]\naddopts = --no-such-option\n")
    return "no-such-option"


def fail_validation(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    def refuse(*_: object) -> None:
        raise ExampleError("undeclared variable")

    monkeypatch.setattr(preflight, "validate_example", refuse)
    return "undeclared variable"


def fail_build(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    nights.builds = [PackerError("\x1b[31m<no-such-package>")]
    return "no-such-package"


def fail_suites(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(suites, "run_session", lambda *_, **__: launcher.Tested(-9, None))
    return "pytest exited with status -9"


def fail_keep(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(nightly_amis.NightlyAmis, "mark_good", Mock(side_effect=DeployError("UnauthorizedOperation")))
    return "UnauthorizedOperation"


@pytest.mark.usefixtures("github")
@pytest.mark.parametrize(
    ("fail", "step", "status"),
    [
        (fail_settings, "preflight", 2),
        (fail_preflight, "preflight", 2),
        (fail_validation, "preflight", 2),
        (fail_pytest, "preflight", 2),
        (fail_build, "build", 1),
        (fail_suites, "suites", 1),
        (fail_keep, "keep", 1),
    ],
)
def test_a_failed_step_has_the_outputs_of_a_failed_test(
    fail: Any, step: str, status: int, nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    nights.night(True)
    cause = fail(nights, monkeypatch)
    result = call("nightly", "--target", "aws", "--json")
    facts = json.loads(result.stdout)
    assert (result.exit_code, facts["passed"], facts["steps"][-1]["name"]) == (status, False, step)
    assert [(cause in one["cause"], one["tests"]) for one in facts["failures"]] == [(True, [f"nightly::{step}"])]
    assert json.loads(Path("nomad-artifacts/night.json").read_text()) == facts
    assert cause in junit_failures()[step]
    page = Path("nomad-artifacts/report.html").read_text()
    assert ("<title>Red" in page, cause in page) == (True, True)
    (annotation,) = (line for line in result.stderr.splitlines() if line.startswith("::error "))
    assert cause in annotation
    assert cause in Path("summary.md").read_text().partition("## failed")[2]
    assert Path("output").read_text().endswith("\npassed=false\n")
    assert not list(Path("nomad-artifacts").glob("amis.*"))


def test_a_failed_build_keeps_packers_whole_log_until_the_next_night(nights: Nights) -> None:
    error = PackerError("its last lines")
    error.log = "the first line\nits last lines"
    nights.builds = [error]
    nights.night(False)
    assert Path("nomad-artifacts/packer/packer.log").read_text() == f"{error.log}\n"
    assert "packer/packer.log" in Path("nomad-artifacts/report.html").read_text()
    nights.night(True)
    assert not Path("nomad-artifacts/packer/packer.log").exists()


@pytest.mark.parametrize(
    ("on_terminal", "streams"), [("", "stdout stderr"), ("stderr", "stdout stderr"), ("stdout stderr", "stdout")]
)
def test_an_error_is_on_standard_error_but_once_on_a_terminal(
    on_terminal: str, streams: str, nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {name: Mock(isatty=Mock(return_value=name in on_terminal)) for name in ("stdout", "stderr")}
    monkeypatch.setattr("nomad_testkit.cli.nightly.sys", SimpleNamespace(**files))
    nights.builds = [PackerError("no such package")]
    result = call("nightly", "--target", "aws")
    assert result.stdout.count("no such package") == 1
    assert result.stderr.count("Error: no such package") == ("stderr" in streams)


@pytest.mark.parametrize(("error", "title"), [(KeyboardInterrupt(), "Interrupted"), (KeyError("a bug"), "Red")])
def test_an_interrupt_or_a_bug_replaces_the_green_report(error: BaseException, title: str, nights: Nights) -> None:
    nights.night(True)
    nights.builds = [error]
    with suppress(KeyError):
        call("nightly", "--target", "aws", interrupted=title == "Interrupted")
    assert f"<title>{title}" in Path("nomad-artifacts/report.html").read_text()
    assert list(junit_failures()) == ["build"]


@pytest.mark.usefixtures("github")
def test_only_a_whole_green_night_hands_on_its_ami(nights: Nights) -> None:
    Path("main.tf").write_text(
        'variable "node_image" {}\nvariable "bastion_ami" { default = "ami-0123abcd" }\n'
        'resource "aws_instance" "node" { ami = var.node_image }\n'
        'resource "aws_instance" "bastion" { ami = var.bastion_ami }\n'
    )
    Path("pytest.ini").write_text("[pytest]\nnomad_example = .\n")
    ami = nights.night(True)["amis"]["default"]
    assert json.loads(Path("nomad-artifacts/amis.tfvars.json").read_text()) == {"node_image": ami}
    assert Path("nomad-artifacts/amis.env").read_text() == f"NIGHTLY_AMI={ami}\nNIGHTLY_AMIS={ami}\n"
    assert Path("output").read_text() == f"passed=true\nami={ami}\namis={ami}\n"
    Path("output").unlink()
    assert nights.night(True, "--suite", "ami")["releasable"] is False
    assert Path("output").read_text() == "passed=true\n"
    assert not list(Path("nomad-artifacts").glob("amis.*"))


@pytest.mark.parametrize("has_amis", [True, False], ids=["kept in the account", "kept in the state"])
def test_a_lost_last_good_night_is_red_until_that_one_loss_is_accepted(nights: Nights, has_amis: bool) -> None:
    if not has_amis:
        save({"infra/main.tf": 'resource "aws_instance" "nomad" { ami = "ami-0123abcd" }\n'})
        save({"pytest.ini": "[pytest]\nnomad_infrastructure = infra\n"})
    for _ in range(2):
        (failure,) = nights.lost("--expect-last-good")["failures"]
        assert "what they kept is lost" in failure["cause"]
        assert call("accept", "--all", "--reason", "The cache was evicted.").exit_code == 0
        if has_amis:
            shutil.rmtree("state")
        assert nights.night(True, "--expect-last-good")["releasable"]
        later = nights.night(True, "--expect-last-good")
        assert {one["state"] for one in later["acceptances"]} == {"spent"}
        shutil.rmtree("state")
        for ami in nights.amis() - nights.others:
            nights.ec2.deregister_image(ImageId=ami)


@pytest.mark.parametrize("options", [("--ami", "ami-0123abcd"), ("--suite", "ami")])
def test_nights_that_keep_no_last_good_one_expect_none(nights: Nights, options: tuple[str, ...]) -> None:
    assert call("nightly", "--target", "aws", "--expect-last-good", *options).exit_code == 0


def test_the_verdict_counts_the_jobs_that_are_judged(nights: Nights) -> None:
    nights.jobs = {"api": "works", "mail": "not judged"}
    first = call("nightly", "--target", "aws")
    assert (first.exit_code, "failed: nothing broke, but the job mail cannot be judged" in first.output) == (1, True)
    assert call("accept", "--all", "--reason", "It needs a relay.").exit_code == 0
    assert "not tested: 1 of 2 jobs: mail" in call("nightly", "--target", "aws").output
    assert "not tested, as before: 1 of 2 jobs (1 in the report)" in call("nightly", "--target", "aws").output
    assert nights.night(True)["jobs"] == {"judged": 1, "total": 2}


def test_a_promoted_ami_is_the_last_good_one_and_is_never_deleted(nights: Nights) -> None:
    promoted = nights.night(True)["ami"]
    nights.ec2.create_tags(Resources=[promoted], Tags=[{"Key": PROMOTED_TAG, "Value": "today"}])
    second = nights.night(True)
    assert (second["from_amis"].get("default"), nights.amis() - nights.others) == (promoted, {promoted, second["ami"]})


@pytest.fixture
def two_amis(nights: Nights) -> None:
    Path("main.tf").write_text(
        'variable "server_ami" {}\nvariable "client_ami" {}\n'
        'resource "aws_instance" "server" { ami = var.server_ami }\n'
        'resource "aws_instance" "client" { ami = var.client_ami }\n'
    )
    for name in ("server", "client"):
        Path(f"{name}.json").write_text("{}")
    Path("pytest.ini").write_text(
        "[pytest]\nnomad_example = .\nnomad_builds =\n    server server.json\n    client client.json\n"
    )


@pytest.mark.usefixtures("two_amis")
def test_the_amis_of_roles_are_kept_and_rolled_as_a_set(nights: Nights) -> None:
    first = nights.night(True)["amis"]
    variables = json.loads(Path("nomad-artifacts/amis.tfvars.json").read_text())
    assert variables == {"server_ami": first["server"], "client_ami": first["client"]}
    red = nights.night(False)["amis"]
    assert set(nights.given("--nomad-from-amis")) == {f"{name}={ami}" for name, ami in first.items()}
    assert set(nights.given("--nomad-amis")) == {f"{name}={ami}" for name, ami in red.items()}
    nights.builds = [None, PackerError("the client's build fails")]
    nights.night(False)
    assert nights.amis() - nights.others == {*first.values(), *red.values()}
    green = nights.night(True)
    assert (green["from_amis"], nights.amis() - nights.others) == (first, set(green["amis"].values()))


@pytest.mark.usefixtures("two_amis")
def test_a_set_that_was_marked_in_part_is_not_the_last_good_one(nights: Nights) -> None:
    first, killed = nights.night(True)["amis"], nights.night(False)["amis"]
    nights.ec2.create_tags(Resources=[killed["server"]], Tags=[{"Key": nightly_amis.PASSED_TAG, "Value": "9999"}])
    assert nights.night(True)["from_amis"] == first


@pytest.mark.usefixtures("two_amis")
def test_every_template_of_a_set_is_validated_before_the_first_build(
    nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(recipe: Recipe, *_: object, **__: object) -> None:
        raise PackerError(f"Packer refuses {recipe.template}")

    monkeypatch.setattr(Recipe, "validate", refuse)
    nights.builds = [AssertionError("the server's AMI is built")]
    assert nights.night(False)["failures"][0]["cause"].endswith("client.json")


@pytest.mark.usefixtures("two_amis")
def test_an_ambiguous_set_is_refused_before_the_build(nights: Nights) -> None:
    Path("main.tf").write_text('variable "ami" {}\nresource "aws_instance" "nomad" { ami = var.ami }\n')
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, "nomad_ami_for =" in result.output, nights.amis()) == (2, True, nights.others)


VENDOR = """
data "aws_ami" "ubuntu" { owners = ["099720109477"] }
resource "aws_instance" "nomad" {
  ami       = data.aws_ami.ubuntu.id
  user_data = file("${path.module}/boot.sh")
}
"""


@pytest.fixture
def without_template(nights: Nights) -> Path:
    """Give the user data of a repository without a template."""
    (folder := Path("infra")).mkdir()
    (folder / "main.tf").write_text(VENDOR)
    (folder / "boot.sh").write_text("first")
    nights.example = "Terraform"
    Path("pytest.ini").write_text("[pytest]\nnomad_example = infra\n")
    return folder / "boot.sh"


def test_without_a_template_the_rollout_starts_from_the_last_good_configuration(
    nights: Nights, without_template: Path
) -> None:
    first = nights.night(True)
    assert (first["amis"], nights.amis()) == ({}, nights.others)
    assert "rollout or compare or audit or colocated or basics or reboot" in nights.options
    assert "--nomad-source-required" in nights.options
    assert nights.given("--nomad-ami") == nights.given("--nomad-from-infrastructure") == []
    for text, passes, start in (("red", False, "first"), ("second", True, "first"), ("third", False, "second")):
        without_template.write_text(text)
        nights.night(passes)
        assert nights.old_user_data == [start]
    assert [file.read_text() for file in Path("state/nights").rglob("boot.sh")] == ["second"]


@pytest.mark.parametrize("has_git", [True, False])
def test_untracked_files_are_borrowed_and_never_stored(nights: Nights, without_template: Path, has_git: bool) -> None:
    if has_git:
        Path(".gitignore").write_text("*.tfvars\n")
        subprocess.run(["git", "init", "-q"], check=True)
        subprocess.run(["git", "add", "infra/main.tf"], check=True)
    for name in ("terraform.tfvars", "deploy.env"):
        Path("infra", name).write_text("# made-up secret")
    nights.night(True)
    assert "untracked" not in str(nights.night(True)["notes"])
    for name in ("terraform.tfvars", "deploy.env"):
        Path("infra", name).write_text("# made-up secret 2")
    (note,) = [note for note in nights.night(False)["notes"] if "untracked" in note]
    assert ("terraform.tfvars has changed" in note, nights.old_user_data) == (True, ["first"])
    assert not [file for file in Path("state").rglob("*") if file.is_file() and "made-up" in file.read_text()]


@pytest.mark.parametrize(
    ("options", "hosts", "beside"),
    [
        ((), 1000, True),
        ((), 40, False),
        (("--", "-n0"), 1000, False),
        (("--allow-outside", "vault"), 1000, False),
        (("--", "-x"), 1000, False),
        (("--servers", "1"), 1000, False),
    ],
)
def test_the_rollout_runs_beside_the_other_suites_where_there_is_room(
    options: tuple[str, ...], hosts: int, beside: bool, nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1})
    monkeypatch.setattr(capacity, "memory", lambda: SimpleNamespace(hosts=hosts))
    monkeypatch.setattr(capacity, "inotify", lambda: None)
    assert call("nightly", "--ami", "ami-0123abcd", "--from-ami", "ami-4567abcd", *options).exit_code == 0
    assert (nights.asked.apart == "rollout") == beside
    nights.night(True, "--ami", "ami-0123abcd", "--from-ami", "ami-4567abcd")
    assert nights.asked.apart is None  # in an account


@pytest.mark.parametrize(
    ("options", "cores", "workers"),
    [
        ((), 2, (None, True)),
        ((), 1, (None, False)),
        (("--target", "aws"), 4, (None, False)),
        (("--suite", "reboot"), 2, (None, False)),
        (("--suite", "colocated"), 2, (None, False)),
        (("--from-ami", "ami-4567abcd"), 2, ("rollout", False)),
        (("--from-ami", "ami-4567abcd"), 3, ("rollout", True)),
    ],
)
def test_the_restarts_get_a_second_cluster_where_there_is_room(
    options: tuple[str, ...],
    cores: int,
    workers: tuple[str | None, bool],
    nights: Nights,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(cores)))
    monkeypatch.setattr(capacity, "memory", lambda: SimpleNamespace(hosts=1000))
    monkeypatch.setattr(capacity, "inotify", lambda: None)
    assert call("nightly", "--ami", "ami-0123abcd", *options).exit_code == 0
    assert (nights.asked.apart, nights.asked.has_second_cluster) == workers
    assert nights.given("--numprocesses") == ([str(nights.asked.workers)] if any(workers) else [])


RAW_JOB = 'job "a" {\ntask "a" { driver = "raw_exec" }\n}'
TWICE = "one cluster, since {} would run twice at once"


@pytest.mark.parametrize(
    ("setting", "files", "line"),
    [
        ("nomad_jobs = a.nomad", {"a.nomad": RAW_JOB.replace("raw_", "")}, "two clusters, the second for the suites"),
        ("nomad_jobs = a.nomad", {"a.nomad": RAW_JOB}, "one cluster, since the job a.nomad may change its host"),
        ("nomad_jobs = jobs", {"jobs/a.tf": 'resource "nomad_job" "a" {}'}, "one cluster, since a job of the Terr"),
        ("nomad_tests = own", {"own/test_a.py": ""}, "one cluster, since your own tests may change the cluster"),
        ("", {"conftest.py": ""}, TWICE.format("conftest.py")),
        ("nomad_tests = own", {"own/a/conftest.py": ""}, TWICE.format("own/a/conftest.py")),
        ("addopts = -p team_plugin\npythonpath = .", {"team_plugin.py": ""}, TWICE.format("team_plugin.py")),
        ("nomad_job_pre_script = a.sh", {"a.sh": "#!/bin/sh"}, TWICE.format("a.sh")),
    ],
)
def test_a_project_that_could_tell_the_difference_gets_one_cluster(
    setting: str, files: dict[str, str | None], line: str, nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)))
    monkeypatch.setattr(capacity, "memory", lambda: SimpleNamespace(hosts=1000))
    monkeypatch.setattr(capacity, "inotify", lambda: None)
    save({"pytest.ini": f"[pytest]\n{setting}\n", **files})
    assert f"\n{line}" in call("nightly", "--ami", "ami-0123abcd", "--from-ami", "ami-4567abcd").stdout
    assert (nights.asked.has_second_cluster, bool(nights.asked.apart)) == (line[:3] == "two", "twice" not in line)
    assert any(note.startswith(line) for note in json.loads(Path("nomad-artifacts/night.json").read_text())["notes"])


def test_a_night_is_compared_with_the_last_good_one(nights: Nights) -> None:
    assert nights.night(True)["not_compared"] == ["everything: there is no last good night"]
    nights.node_class = ""
    lost = [
        {
            "group": "clients",
            "section": "node",
            "key": "node_class",
            "old": "web",
            "new": "",
            "id": id_of(FACT, "node: node_class"),
            "hosts": [],
            "detail": "",
        }
    ]
    assert nights.night(False)["losses"] == lost
    assert nights.night(True, "--accept-losses")["losses"] == lost
    assert "--nomad-accept-losses" in nights.options
    assert (nights.night(True)["losses"], nights.recorded) == ([], [])


def test_a_job_that_is_no_longer_judged_fails_the_night(nights: Nights) -> None:
    nights.night(True)
    nights.jobs = {"api": "not judged"}
    (failure,) = json_answer("nightly", "--target", "aws", exits=1)["failures"]
    assert "job api can no longer be tested" in failure["cause"]
    assert nights.night(True, "--accept-losses")["releasable"]


def test_an_ami_without_a_record_is_recorded_first_and_once(nights: Nights, tmp_path: Path) -> None:
    old = nights.night(True)["ami"]
    (stored,) = (tmp_path / "state/baselines").iterdir()
    stored.unlink()  # as after release 0.5
    for _ in range(2):
        assert nights.night(False)["not_compared"] == []
    assert nights.recorded == [old]
    nights.night(False, "--from-ami", other := "ami-0123456789abcdef0")
    assert nights.recorded == [old, other]


def test_the_last_good_ami_is_recorded_again_on_another_example(nights: Nights) -> None:
    old = nights.night(True)["ami"]
    nights.example = "nomad-consul-separate-cluster"
    assert (nights.night(True, "--example", nights.example)["not_compared"], nights.recorded) == ([], [old])


def test_a_night_whose_old_ami_cannot_be_recorded_is_red_until_that_is_accepted(nights: Nights, tmp_path: Path) -> None:
    old = nights.night(True)["ami"]
    (stored,) = (tmp_path / "state/baselines").iterdir()
    stored.unlink()
    nights.is_recordable = False
    (failure,) = json_answer("nightly", "--target", "aws", exits=1)["failures"]
    assert f"no baseline to be compared with: {old} could not be recorded: no leader" in failure["cause"]
    accepted = nights.night(True, "--accept-losses")
    assert (accepted["from_amis"].get("default"), accepted["releasable"], nights.night(True)["not_compared"]) == (
        old,
        True,
        [],
    )


def test_the_repositorys_baseline_is_written_only_by_a_green_night_that_differs(nights: Nights) -> None:
    Path("pytest.ini").write_text("[pytest]\nnomad_baseline = ours.json\n")
    file = Path("ours.json").absolute()
    nights.night(False)
    assert not file.exists()
    nights.night(True)
    file.write_text(edited := file.read_text() + "\n")
    nights.night(True)
    assert (file.read_text(), *nights.given("--nomad-baseline")) == (edited, str(file))
    nights.node_class = "db"
    nights.night(True)
    assert read_record(file).groups["clients"].sections["node"] == {"node_class": "db"}


def test_a_damaged_baseline_is_refused_before_the_build(nights: Nights) -> None:
    Path("ours.json").write_text("<<<<<<< HEAD")
    facts = json_answer("nightly", "--target", "aws", "--baseline", "ours.json", exits=2)
    assert ("ours.json: expected a baseline" in facts["failures"][0]["cause"], nights.amis()) == (True, nights.others)


def test_every_output_has_the_result_of_the_search(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    found = Investigation("culprit", "The culprit is /etc/a.conf.", ("  + ProtectSystem=<strict>",), ("/etc/a.conf",))
    written_before: list[bool] = []

    def investigate(example: Any, *others: Any) -> Investigation:
        written_before.append(Path("nomad-artifacts/night.json").exists())
        assert example.request.culprit_seconds == 90
        return found

    monkeypatch.setattr(steps, "investigate", investigate)
    assert nights.night(True)["culprits"] == []
    assert nights.night(False, "--culprit-time", "90")["culprits"] == ["/etc/a.conf"]
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    assert found.sentence in call("nightly", "--target", "aws", "--culprit-time", "90").stdout
    assert found.sentence in Path("summary.md").read_text()
    assert "+ ProtectSystem=&lt;strict&gt;" in Path("nomad-artifacts/report.html").read_text()
    assert written_before == [True, True]


def test_a_night_without_a_template_says_that_it_builds_the_bundled_one(nights: Nights) -> None:
    lines = call("nightly", "--target", "aws", "--infrastructure", "nomad-consul-colocated-cluster").stderr.splitlines()
    assert any(line.endswith("building the AMI from the bundled template") for line in lines)


def test_a_silent_build_is_reported(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    def silent_build(*arguments: Any) -> Any:
        eventually("a reminder", lambda: any("still running" in line for line in lines), seconds=30)
        return build(*arguments)

    lines: list[str] = []
    build = steps.build_candidate  # type: ignore[attr-defined]
    monkeypatch.setattr("nomad_testkit.nightly.output.screen.QUIET_SECONDS", 0.05)
    monkeypatch.setattr("nomad_testkit.cli.nightly.say", lines.append)
    monkeypatch.setattr(steps, "build_candidate", silent_build)
    assert nights.night(True)["passed"]


@pytest.mark.parametrize("ini", [None, "[pytest]\nnomad_servers = 1\n"])
def test_a_night_without_anything_to_test_is_refused(
    ini: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(steps, "preflight", Mock(side_effect=DeployError("it was not refused")))
    if ini:
        Path("pytest.ini").write_text(ini)
    result = call("nightly")
    assert (result.exit_code, "names anything to test" in result.output) == (2, True)
    assert "it was not refused" in call("nightly", "--infrastructure=nomad-consul-colocated-cluster").output
