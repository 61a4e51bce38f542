"""Other programs get the credentials that were checked.

tests/hosts/terraform/test_expiring_credentials.py runs real ones.
"""

import configparser
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import boto3
import pytest
from botocore.exceptions import MissingDependencyException
from support.fakes.aws_user import ACCOUNT, REGION, settings_for
from support.fakes.company_account import ROLE, SSO, START_URL, Portal, create_role, logged_in
from support.fakes.mfa_terminal import with_mfa_code
from support.fakes.scripted_aws import Call, scripted_aws
from support.labs.api_lab import CREDENTIALS, Lab, cloud_lab

from nomad_testkit.cluster import scripts
from nomad_testkit.targets import open_target
from nomad_testkit.targets.aws.account import AwsSession, identity_error
from nomad_testkit.targets.aws.profiles import handed_over

KEY = f"aws_access_key_id = {CREDENTIALS.access_key_id}\naws_secret_access_key = {CREDENTIALS.secret_access_key}\n"
ASSUMES = f"[profile test]\nrole_arn = {ROLE}\nsource_profile = test\n"
LEGACY = f"[profile test]\nsso_start_url = {START_URL}\nsso_region = {REGION}\nsso_account_id = {ACCOUNT}\n"
SESSION = f"arn:aws:sts::{ACCOUNT}:assumed-role/Tester/"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as served:
        create_role(served.client)
        yield served


@pytest.fixture(autouse=True)
def portal(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Portal]:
    monkeypatch.setattr("nomad_testkit.targets.aws.account._ROLES", {})

    def web_identity(call: Call) -> tuple[int, str] | None:
        """The embedded EC2 has no identity provider."""
        if (name := call.action) != "AssumeRoleWithWebIdentity":
            return None
        keys = "".join(f"<{key}>{value}</{key}>" for key, value in served.issue().items())
        return 200, f"<{name}Response><{name}Result><Credentials>{keys}</Credentials></{name}Result></{name}Response>"

    with (
        logged_in(lab.client, tmp_path, monkeypatch) as served,
        scripted_aws(web_identity, lab.ec2.meta.endpoint_url) as aws,
    ):
        monkeypatch.setenv("AWS_ENDPOINT_URL", aws.url)
        yield served


def asked(variables: Mapping[str, str], profile: str = "test") -> subprocess.CompletedProcess[str]:
    """Do as an SDK that knows only `credential_process`, in another directory."""
    config = configparser.ConfigParser()
    config.read(variables["AWS_CONFIG_FILE"])
    assert all(name == "default" or name.startswith("profile ") for name in config.sections())
    assert set(config[f"profile {profile}"]) <= {"credential_process", "region"}
    command = shlex.split(config[f"profile {profile}"]["credential_process"])
    return subprocess.run(
        command, env={**os.environ, **variables}, cwd="/", capture_output=True, text=True, check=False
    )


def owner(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stderr
    keys = json.loads(done.stdout)
    key = {"aws_access_key_id": keys["AccessKeyId"], "aws_secret_access_key": keys["SecretAccessKey"]}
    key["aws_session_token"] = keys.get("SessionToken")
    return str(boto3.Session().client("sts", REGION, **key).get_caller_identity()["Arn"])


def test_each_request_gets_a_new_session_which_ends_early(lab: Lab, portal: Portal) -> None:
    with open_target(settings_for(lab.ec2.meta.endpoint_url), progress=print) as target:
        checked = portal.issued[-1]
        with target.in_place_of_aws() as variables:
            done = asked(variables)
    keys = json.loads(done.stdout)
    assert owner(done).startswith(SESSION)
    assert keys["AccessKeyId"] == portal.issued[-1]["AccessKeyId"] != checked["AccessKeyId"]
    assert datetime.now(UTC) < datetime.fromisoformat(keys["Expiration"]) < checked["Expiration"]
    assert not Path(variables["AWS_CONFIG_FILE"]).parent.exists()


@pytest.mark.ci
@pytest.mark.parametrize(
    ("config", "variables"),
    [
        pytest.param(f"{LEGACY}sso_role_name = Tester\n", {}, id="legacy SSO"),
        pytest.param(ASSUMES, {}, id="a role beside the key that assumes it"),
        pytest.param("[profile test]\ncredential_process = cat keys.json\n", {}, id="a process with a relative path"),
        pytest.param(
            "[profile test]\n", {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": "jwt"}, id="web identity"
        ),
        pytest.param(SSO, {"AWS_PROFILE": "other", "AWS_DEFAULT_PROFILE": "test"}, id="two variables"),
    ],
)
def test_every_kind_becomes_a_process(
    config: str, variables: dict[str, str], portal: Portal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path(".aws/config").write_text(config)
    Path(".aws/credentials").write_text(f"[other]\n{KEY}" + (f"[test]\n{KEY}" if config == ASSUMES else ""))
    Path("keys.json").write_text(json.dumps({"Version": 1, **portal.issue()}, default=datetime.isoformat))
    Path("jwt").write_text("nobodys.token")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with handed_over(AwsSession(REGION), ACCOUNT) as given:
        complete = {**os.environ, **given}
        assert (complete["AWS_PROFILE"], complete.get("AWS_WEB_IDENTITY_TOKEN_FILE", "")) == ("test", "")
        assert owner(asked(given)).startswith(SESSION)
        written = "".join(file.read_text() for file in Path(given["AWS_CONFIG_FILE"]).parent.iterdir())
    assert CREDENTIALS.secret_access_key not in written


def test_keys_of_the_environment_stay_and_a_named_profile_keeps_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in CREDENTIALS.environment().items():
        monkeypatch.setenv(name, value)
    with handed_over(AwsSession(REGION), ACCOUNT) as given:
        assert CREDENTIALS.environment().items() <= given.items()
        assert owner(asked(given)).startswith(SESSION)


def test_credentials_that_have_moved_to_another_account_are_refused() -> None:
    with handed_over(AwsSession(REGION), "210987654321") as given:
        done = asked(given)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"found AWS credentials of the account {ACCOUNT} " in done.stderr


def test_scripts_get_them_too(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.cluster.shell_environment.cached_programs", lambda cluster: ())
    with open_target(settings_for(lab.ec2.meta.endpoint_url), progress=print) as target:
        cluster: Any = SimpleNamespace(agents=(), is_connected=False, target=target, describe=dict)
        with scripts.environment_of(cluster) as environment:
            assert "credential_process" in Path(environment["AWS_CONFIG_FILE"]).read_text()


_NIGHT = """
import sys
from nomad_testkit.nightly.session.child import run_child
from nomad_testkit.targets.aws.account import AwsSession

AwsSession("us-east-1")
child = "from nomad_testkit.targets.aws.account import *; s = AwsSession('us-east-1'); "
child += "print(s.identity().arn, round(s.credentials_end().seconds / 3600), 'h')"
sys.exit(run_child([sys.executable, "-c", child], log=sys.stdout).status)
"""


@pytest.mark.ci
def test_the_children_of_a_night_need_no_mfa_code(tmp_path: Path) -> None:
    (tmp_path / ".aws" / "config").write_text(f"{ASSUMES}mfa_serial = arn:aws:iam::{ACCOUNT}:mfa/bob\n{KEY}")
    status, text, prompts = with_mfa_code([sys.executable, "-c", _NIGHT], "123456")
    assert (status, prompts) == (0, 1), text
    assert SESSION in text
    assert " 1 h" in text


def test_a_profile_of_aws_login_names_the_missing_package() -> None:
    error = identity_error(MissingDependencyException(msg="crt"), REGION, "test")
    assert "-m pip install 'botocore[crt]'" in str(error)
