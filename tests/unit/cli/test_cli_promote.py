"""`promote`, against the API of an embedded EC2 that enforces IAM, with nothing but the policy for promotion."""

import json
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient
from support.command_line import call, json_answer
from support.fakes.aws_user import ACCOUNT, be_a_user
from support.labs.api_lab import AMI, CREDENTIALS, Lab, cloud_lab, refused

from nomad_testkit.amis import keep
from nomad_testkit.amis.build import keep_image
from nomad_testkit.amis.keep import ID_TAG, NAME_TAG, PASSED_TAG, ROLE_TAG, SET_TAG
from nomad_testkit.nightly import promote as promotion
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import EXPIRES_TAG, IMAGE, PROMOTED_TAG, RUN_TAG, tag_list
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.packer_leftovers import ami_name
from nomad_testkit.targets.aws.policy import policy_text
from nomad_testkit.targets.base import find_image, snapshots_of
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

pytestmark = pytest.mark.ci


NUMBERS = count()
WRITES = ("CreateTags", "DeleteTags", "CopyImage", "PutParameter")


class Account:
    """An account with AMIs as nights leave them, and the requests that change something in it."""

    def __init__(self, lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
        self.lab, self.ec2, self.monkeypatch = lab, lab.ec2, monkeypatch
        self.url = f"http://127.0.0.1:{lab.api.ports[0]}"
        self.name = f"release-{next(NUMBERS)}"
        self.parameter = f"/amis/{self.name}"
        self.everything = ("--name", self.name, "--copy-as", self.name, "--ssm-parameter", self.parameter)
        self.runs: dict[str, Run] = {}
        self.writes: list[str] = []
        self.interrupt_at: int | None = None
        self.lost: str | None = None
        """An operation that is answered, but has no effect."""
        real = BaseClient._make_api_call  # type: ignore[attr-defined]

        def watched(client: Any, operation: str, request: Any) -> Any:
            if operation in WRITES:
                if len(self.writes) == self.interrupt_at:
                    self.interrupt_at = None
                    raise KeyboardInterrupt
                self.writes.append(operation)
            return {} if operation == self.lost else real(client, operation, request)

        monkeypatch.setattr(BaseClient, "_make_api_call", watched)

    def log_in(self, policy: str) -> dict[str, str]:
        key = self.lab.user(policy, name=f"user-{next(NUMBERS)}")
        for name, value in key.items():
            self.monkeypatch.setenv(name.upper(), value)
        return key

    def built(self, *, passed: bool = True, role: str = "", night: str = "tonight") -> str:
        run = Run.new("")
        name = ami_name(run.run_id, 1)
        ami = str(self.ec2.copy_image(SourceImageId=AMI, SourceRegion=self.lab.region, Name=name)["ImageId"])
        run.journal.record(IMAGE, name, at="2000-01-01T00:00:00+00:00")
        keep_image(self.ec2, ami, run.run_id)
        tags = {NAME_TAG: self.name, ID_TAG: ami} | ({PASSED_TAG: "2026-03-14T03:00:00+00:00"} if passed else {})
        if role:
            tags |= {ROLE_TAG: role, SET_TAG: night}
        self.ec2.create_tags(Resources=[ami], Tags=tag_list(tags))
        self.runs[ami] = run
        self.writes.clear()
        return ami

    def parts(self, ami: str) -> list[str]:
        """List an AMI and its snapshot."""
        (snapshot,) = snapshots_of(find_image(self.ec2, ami) or {})
        return [ami, snapshot]

    def tags(self, resource: str) -> dict[str, str]:
        found = self.ec2.describe_tags(Filters=[{"Name": "resource-id", "Values": [resource]}])["Tags"]
        return {tag["Key"]: tag["Value"] for tag in found}

    def found(self, by: str) -> set[str]:
        images = self.ec2.describe_images(Owners=["self"], Filters=[{"Name": by, "Values": [self.name]}])["Images"]
        return {image["ImageId"] for image in images}

    def value(self, suffix: str = "") -> dict[str, Any]:
        return next(iter(self.lab.client("ssm").get_parameters(Names=[self.parameter + suffix])["Parameters"]), {})

    def down(self, ami: str) -> list[str]:
        """Destroy the run that built an AMI, as `down` does."""
        run = self.runs[ami]
        return sweep(self.lab.client, run.run_id, run.journal, deadline=Deadline.after(20))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as made:
        yield made


@pytest.fixture
def account(lab: Lab, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Account:
    monkeypatch.chdir(tmp_path)
    be_a_user(monkeypatch, tmp_path)
    monkeypatch.setattr("nomad_testkit.sweep.destroy.SHOWN_SECONDS", 0)
    monkeypatch.setattr("nomad_testkit.sweep.lost_runs.SWEEP_SECONDS", 20)
    made = Account(lab, monkeypatch)
    for name, value in {"TARGET": "aws", "REGION": lab.region, "AWS_ACCOUNT": ACCOUNT}.items():
        monkeypatch.setenv(f"NOMAD_TESTKIT_{name}", value)
    monkeypatch.setenv("NOMAD_TESTKIT_AWS_ENDPOINT_URL", made.url)
    made.log_in(policy_text("promote"))
    return made


def test_production_finds_exactly_the_ami_that_passed(account: Account) -> None:
    old, new = account.built(), account.built()
    json_answer("promote", old, "--ssm-parameter", account.parameter)
    words = ("promote", new, "--name", account.name, "--tag", "stage=a=b", "--ssm-parameter", account.parameter)
    (facts,) = json_answer(*words)["promoted"]
    assert (facts["ami"], facts["previous_ami"], facts["copy"]) == (new, old, None)
    assert (account.found("tag:Name"), account.tags(new)["stage"]) == ({new}, "a=b")
    assert (account.value()["Value"], account.value()["DataType"]) == (new, "aws:ec2:image")
    assert account.tags(new).keys() >= {NAME_TAG, ID_TAG, PASSED_TAG}, "it stays the last good one"
    assert "EC2 cannot rename an AMI" in call(*words).stdout
    assert (account.value()["Version"], account.tags(new)[PROMOTED_TAG]) == (2, facts["since"])


def test_a_lookup_by_name_finds_one_copy(account: Account) -> None:
    ami = account.built()
    first, second = (json_answer("promote", ami, *account.everything)["promoted"][0]["copy"] for _ in range(2))
    assert account.found("name") == {first} == {second} != {ami}
    assert account.tags(first).keys() == {"Name", ID_TAG, PROMOTED_TAG}
    assert account.value()["Value"] == ami
    result = call("promote", account.built(), *account.everything)
    assert (result.exit_code, account.writes, f"{first} has the name" in result.stderr) == (1, [], True)


def test_each_ami_of_a_set_gets_its_own_parameter(account: Account) -> None:
    server, client = account.built(role="server"), account.built(role="client")
    result = call("promote", server, account.built(role="client", night="yesterday"))
    assert (result.exit_code, account.writes, "did not pass together" in result.stderr) == (1, [], True)
    json_answer("promote", server, client, "--ssm-parameter", account.parameter + "/{role}")
    assert [account.value(f"/{role}")["Value"] for role in ("server", "client")] == [server, client]
    assert account.writes == ["CreateTags", "DeleteTags"] * 2 + ["PutParameter"] * 2


@pytest.mark.parametrize(
    ("case", "reason"),
    [
        ("red", "its night failed"),
        ("copy", "it is a copy of ami-"),
        ("foreign", "no night has built it"),
        ("absent", "owns no AMI"),
        ("embedded", "An embedded AMI is a directory on this machine, and cannot be promoted. Use two stages"),
    ],
)
def test_one_ami_that_did_not_pass_stops_the_whole_set(case: str, reason: str, account: Account) -> None:
    good, bad = account.built(), account.built(passed=False)
    if case == "copy":
        account.ec2.create_tags(Resources=[bad], Tags=tag_list(account.tags(good)))
    elif case == "foreign":
        account.ec2.delete_tags(Resources=[bad], Tags=[{"Key": ID_TAG}])
    elif case in ("absent", "embedded"):
        bad = "ami-0fedcba9876543210"
        account.monkeypatch.setattr(promotion, "imported_image", lambda ami: case == "embedded")
    account.writes.clear()
    result = call("promote", good, bad, "--tag", "stage=production")
    assert (result.exit_code, account.writes) == (1, [])
    assert reason in result.stderr


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("A --target embedded", "cannot be promoted. Use two stages"),
        ("A --aws-account 210987654321", "nothing was changed"),
        ("A A --ssm-parameter /amis/x", "several AMIs would share the parameter"),
        ("A A --name x", "several AMIs would share the Name tag"),
        ("A --copy-as nomad-{role}", "has no role"),
        ("A --copy-as nomad*", "expected 3 to 128 letters"),
        ("A --ssm-parameter amis/x", "expected a name such as /amis/nomad"),
        ("A --tag nomad-testkit-run=x", "is reserved"),
        ("A --tag stage", "expected KEY=VALUE"),
        (f"A --name {'x' * 257}", "is too long"),
        ("nomad-42", "expected an AMI id"),
    ],
    ids=lambda text: text[:30],
)
def test_bad_input_changes_nothing(words: str, reason: str, account: Account) -> None:
    result = call("promote", *(account.built() if word == "A" else word for word in words.split()))
    assert (result.exit_code, account.writes) == (2, [])
    assert reason in result.stderr


def test_a_secret_parameter_is_not_overwritten(account: Account) -> None:
    account.lab.client("ssm").put_parameter(Name=account.parameter, Value="secret", Type="SecureString")
    result = call("promote", account.built(), *account.everything)
    assert (result.exit_code, account.writes, "is a SecureString" in result.stderr) == (1, [], True)


@pytest.mark.parametrize("may_read_history", [True, False])
def test_a_parameter_keeps_its_data_type(account: Account, may_read_history: bool) -> None:
    account.lab.client("ssm").put_parameter(Name=account.parameter, Value=AMI, Type="String", AllowedPattern="^ami-.*")
    if not may_read_history:
        account.log_in(policy_text("promote").replace("GetParameterHistory", "GetParameter"))
    result = call("promote", ami := account.built(), *account.everything)
    assert (result.exit_code, account.value()["Value"], account.value()["DataType"]) == (0, ami, "text")
    assert ("is not checked" in result.stderr) != may_read_history


def test_all_that_aws_would_refuse_is_reported_before_the_first_write(account: Account) -> None:
    account.lab.client("ssm").put_parameter(Name=account.parameter, Value="7", Type="String", AllowedPattern=r"^\d+$")
    result = call("promote", account.built(), *account.everything, *(f"--tag=t{number}=x" for number in range(48)))
    assert (result.exit_code, account.writes) == (1, [])
    assert "tags, expected at most 50" in result.stderr
    assert "allows only values that match" in result.stderr


def test_a_parameter_that_ssm_does_not_accept_is_an_error(account: Account) -> None:
    account.monkeypatch.setattr(promotion, "PARAMETER_SECONDS", 0)
    account.lost = "PutParameter"
    result = call("promote", account.built(), "--ssm-parameter", account.parameter)
    assert (result.exit_code, "SSM has not accepted" in result.stderr) == (1, True)


@pytest.mark.parametrize("done", range(5))
def test_an_interrupted_promotion_publishes_nothing_unprotected_and_can_be_finished(
    done: int, account: Account
) -> None:
    ami = account.built()
    parts = account.parts(ami)
    account.interrupt_at = done
    assert call("promote", ami, *account.everything, interrupted=True).exit_code == 130
    assert account.value() == {}
    if done == 0:
        assert len(account.down(ami)) == len(parts)
        return
    assert account.down(ami) == []
    json_answer("promote", ami, *account.everything)
    assert (account.value()["Value"], len(account.found("name"))) == (ami, 1)
    assert [account.tags(part).keys() & {RUN_TAG, EXPIRES_TAG, PROMOTED_TAG} for part in parts] == [{PROMOTED_TAG}] * 2


def test_a_night_keeps_a_promoted_ami_as_its_last_good_one(account: Account) -> None:
    ami = account.built()
    json_answer("promote", ami)
    account.monkeypatch.setattr(keep, "open_target", lambda *_, **__: nullcontext(account.lab))
    amis = keep.NightlyAmis(Settings(), account.name, print)
    (good,) = keep.last_good(amis.every())
    amis.delete(good)
    assert (good.ami_id, len(account.parts(ami))) == (ami, 2)


@pytest.mark.parametrize("form", ["--expired", "--older-than=1s"])
def test_no_sweep_deletes_a_promoted_ami(form: str, account: Account) -> None:
    """Both AMIs have expired, as after a night that was killed while it deleted them."""
    promoted, other = account.built(), account.built()
    parts = account.parts(promoted)
    expired = tag_list({EXPIRES_TAG: "2000-01-01T00:00:00Z"})
    account.ec2.create_tags(Resources=[*parts, *account.parts(other)], Tags=expired)
    account.interrupt_at = len(account.writes) + 1  # it still has the tags of its run
    assert call("promote", promoted, interrupted=True).exit_code == 130
    account.monkeypatch.setenv("AWS_ACCESS_KEY_ID", CREDENTIALS.access_key_id)
    account.monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", CREDENTIALS.secret_access_key)

    def swept() -> Ok[None] | Pending:
        json_answer("sweep", form, "--region", account.lab.region, "--endpoint-url", account.url)
        return Pending("the other AMI is too new") if find_image(account.ec2, other) else Ok(None)

    wait_until("the sweep", swept, deadline=Deadline.after(60))
    assert account.parts(promoted) == parts
    assert account.ec2.describe_snapshots(SnapshotIds=parts[1:])["Snapshots"]


def test_the_roles_of_nights_and_of_promotion_cannot_do_each_others_work(account: Account) -> None:
    good, red = account.built(), account.built(passed=False)
    json_answer("promote", good)
    promoter = account.lab.client("ec2", **account.log_in(policy_text("promote")))
    refused("UnauthorizedOperation", promoter.create_tags, Resources=[red], Tags=tag_list({PASSED_TAG: "now"}))
    refused("UnauthorizedOperation", promoter.delete_tags, Resources=[red], Tags=[{"Key": NAME_TAG}])
    refused("UnauthorizedOperation", promoter.deregister_image, ImageId=red)
    night = account.lab.client("ec2", **account.log_in(policy_text()))
    refused("UnauthorizedOperation", night.deregister_image, ImageId=good)
    refused("UnauthorizedOperation", night.delete_snapshot, SnapshotId=account.parts(good)[1])
    result = call("promote", account.built(), "--ssm-parameter", account.parameter)
    assert (result.exit_code, account.writes, "iam-policy --promote" in result.stderr) == (1, [], True)


@pytest.mark.parametrize("statement", json.loads(policy_text("promote"))["Statement"], ids=lambda one: one["Sid"])
def test_a_promotion_needs_each_statement_of_its_policy(statement: dict[str, Any], account: Account) -> None:
    policy = json.loads(policy_text("promote"))
    policy["Statement"].remove(statement)
    account.log_in(json.dumps(policy))
    result = call("promote", account.built(), *account.everything)
    assert (result.exit_code, "not authorized" in result.stderr) == (1, True), result.output
