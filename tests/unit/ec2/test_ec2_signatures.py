"""Requests with valid, wrong and missing signatures, sent over HTTP, and each service's errors."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlencode

import pytest
import requests
from botocore import auth
from botocore.awsrequest import AWSPreparedRequest, AWSRequest
from botocore.credentials import Credentials as Signing
from support.labs.api_lab import CREDENTIALS, REGION, Lab, cloud_lab, refused

from nomad_testkit.ec2.access_key import AccessKey

VERSIONS = {"ec2": "2016-11-15", "iam": "2010-05-08", "sts": "2011-06-15", "autoscaling": "2011-01-01"}
CHANGES = {
    "ec2": {"Action": "CreateKeyPair", "KeyName": "mine"},
    "iam": {"Action": "CreateRole", "RoleName": "mine", "AssumeRolePolicyDocument": "{}"},
}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as made:
        yield made


@dataclass(frozen=True)
class Request:
    """A request of the AWS Query protocol, or the creation of an S3 bucket, with its signature."""

    service: str
    credentials: AccessKey = CREDENTIALS
    token: str | None = None
    age: timedelta = timedelta()
    presigned: int | None = None
    """The validity of a presigned URL in seconds."""
    parameters: dict[str, str] = field(default_factory=dict)
    unsigned: bool = False
    unsigned_body: bool = False
    """Sign the headers, and say in one of them that the body is not signed."""
    alter: Callable[[AWSPreparedRequest], object] = lambda request: None
    """Changes the signed request before it is sent."""

    def send(self, lab: Lab) -> tuple[int, str]:
        """Send the request; return the status and the error code."""
        parameters = {"Version": VERSIONS.get(self.service, ""), **(self.parameters or CHANGES.get(self.service, {}))}
        s3 = self.service == "s3"
        request: Any = AWSRequest(
            method="GET" if self.presigned else "PUT" if s3 else "POST",
            url=url_of(lab, "/bucket" if s3 else f"/?{urlencode(parameters)}" if self.presigned else "/"),
            data=b"" if s3 or self.presigned else urlencode(parameters).encode(),
            headers={} if s3 or self.presigned else {"Content-Type": "application/x-www-form-urlencoded"},
        )
        if self.unsigned_body:
            request.headers["X-Amz-Content-SHA256"] = auth.UNSIGNED_PAYLOAD
        if not self.unsigned:
            self._sign(request)
        sent = request.prepare()
        self.alter(sent)
        answer = HTTP.request(sent.method, sent.url, data=sent.body, headers=dict(sent.headers), timeout=120)
        return answer.status_code, "".join(re.findall(r"<Code>(\w+)</Code>", answer.text)[:1])

    def _sign(self, request: Any) -> None:
        moment = datetime.now(UTC) - self.age
        signing = Signing(self.credentials.access_key_id, self.credentials.secret_access_key, self.token)
        s3 = self.service == "s3"
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(auth, "get_current_datetime", lambda: moment)
            if self.presigned:
                query = auth.S3SigV4QueryAuth if s3 else auth.SigV4QueryAuth
                query(signing, self.service, REGION, expires=self.presigned).add_auth(request)
            else:
                header = auth.S3SigV4Auth if s3 else auth.SigV4Auth
                header(signing, self.service, REGION).add_auth(request)


HTTP = requests.Session()
HTTP.trust_env = False  # such as proxies


def url_of(lab: Lab, path: str) -> str:
    return f"http://127.0.0.1:{lab.api.ports[0]}{path}"


def header(name: str, value: str) -> Callable[[AWSPreparedRequest], None]:
    return lambda sent: sent.headers.__setitem__(name, value)


def another_body(sent: Any) -> None:
    sent.body = (sent.body or b"").replace(b"mine", b"more") or b"more"


def another_query(sent: AWSPreparedRequest) -> None:
    sent.url = sent.url.replace("GetCallerIdentity", "GetSessionToken").replace("mine", "more")


def without_host(sent: AWSPreparedRequest) -> None:
    sent.headers["Authorization"] = sent.headers["Authorization"].replace("host;", "")


def cut_off(sent: AWSPreparedRequest) -> None:
    sent.headers["Authorization"] = sent.headers["Authorization"].partition(", Signature")[0]


STRANGER = AccessKey.generate()
WRONG = AccessKey(CREDENTIALS.access_key_id, STRANGER.secret_access_key)
LATE, EARLY = timedelta(minutes=16), timedelta(minutes=-16)
WHO, LOOK = {"Action": "GetCallerIdentity"}, {"Action": "DescribeRegions"}

TAKEN = [
    Request("ec2", parameters=LOOK),
    Request("ec2", parameters=LOOK, age=timedelta(minutes=14)),
    Request("ec2", presigned=60, parameters={"Action": "DescribeRegions", "Filter.1.Name": "region-name"}),
    Request("ec2", parameters=LOOK, alter=header("User-Agent", "none that was signed")),
    Request("iam", parameters={"Action": "ListRoles"}),
    Request("autoscaling", parameters={"Action": "DescribeAutoScalingGroups"}),
    Request("sts", parameters=WHO),
    Request("sts", presigned=60, parameters=WHO),
    Request("sts", presigned=3600, parameters=WHO, age=timedelta(minutes=50)),
    Request("s3"),
]

# The request, the status and the error code.
REFUSED = [
    (Request("ec2", WRONG), 401, "AuthFailure"),
    (Request("ec2", STRANGER), 401, "AuthFailure"),
    (Request("ec2", token="none that STS gave"), 401, "AuthFailure"),
    (Request("ec2", age=LATE), 400, "RequestExpired"),
    (Request("ec2", age=EARLY), 400, "RequestExpired"),
    (Request("ec2", unsigned=True), 403, "MissingAuthenticationToken"),
    (Request("ec2", alter=another_body), 401, "AuthFailure"),
    (Request("ec2", unsigned_body=True), 401, "AuthFailure"),
    (Request("ec2", alter=without_host), 401, "AuthFailure"),
    (Request("ec2", alter=header("X-Amz-Security-Token", "added")), 401, "AuthFailure"),
    (Request("ec2", alter=header("X-Amz-Date", "20200101T000000Z")), 401, "AuthFailure"),
    (Request("ec2", alter=cut_off), 401, "AuthFailure"),
    (Request("iam", WRONG), 403, "SignatureDoesNotMatch"),
    (Request("iam", STRANGER), 403, "InvalidClientTokenId"),
    (Request("iam", age=LATE), 403, "SignatureDoesNotMatch"),
    (Request("iam", alter=another_body), 403, "SignatureDoesNotMatch"),
    (Request("iam", unsigned_body=True), 403, "SignatureDoesNotMatch"),
    (Request("iam", alter=header("X-Amz-Target", "unsigned")), 403, "SignatureDoesNotMatch"),
    (Request("iam", alter=cut_off), 400, "IncompleteSignature"),
    (Request("iam", unsigned=True, alter=header("Host", "iam.amazonaws.com")), 403, "MissingAuthenticationToken"),
    (Request("sts", WRONG, presigned=60, parameters=WHO), 403, "SignatureDoesNotMatch"),
    (Request("sts", STRANGER, presigned=60, parameters=WHO), 403, "InvalidClientTokenId"),
    (Request("sts", presigned=60, age=LATE, parameters=WHO), 403, "SignatureDoesNotMatch"),
    (Request("sts", presigned=60, parameters=WHO, alter=another_query), 403, "SignatureDoesNotMatch"),
    (Request("ec2", presigned=60, age=LATE), 400, "RequestExpired"),
    (Request("s3", WRONG), 403, "SignatureDoesNotMatch"),
    (Request("s3", STRANGER), 403, "InvalidAccessKeyId"),
    (Request("s3", token="none that STS gave"), 400, "InvalidToken"),
    (Request("s3", age=LATE), 403, "RequestTimeTooSkewed"),
    (Request("s3", unsigned=True), 403, "AccessDenied"),
    (Request("s3", alter=another_body), 400, "XAmzContentSHA256Mismatch"),
    (Request("s3", alter=header("x-amz-acl", "public-read")), 403, "AccessDenied"),
    (Request("s3", presigned=60, age=LATE), 403, "AccessDenied"),
    # moto only pretends to answer these.
    (Request("sts", parameters={"Action": "AssumeRoleWithSAML"}), 501, "NotImplemented"),
    (Request("sts", parameters={"Action": "AssumeRoleWithWebIdentity"}), 501, "NotImplemented"),
]


def state(lab: Lab) -> list[Any]:
    return [
        [pair["KeyName"] for pair in lab.ec2.describe_key_pairs()["KeyPairs"]],
        [role["RoleName"] for role in lab.iam.list_roles()["Roles"]],
        [bucket["Name"] for bucket in lab.client("s3").list_buckets()["Buckets"]],
    ]


@pytest.mark.parametrize("request_", REFUSED, ids=lambda one: f"{one[0].service}-{one[2]}")
def test_an_invalid_signature_is_refused_and_changes_nothing(lab: Lab, request_: tuple[Request, int, str]) -> None:
    request, status, code = request_
    before = state(lab)
    assert request.send(lab) == (status, code)
    assert state(lab) == before


@pytest.mark.parametrize("request_", TAKEN, ids=lambda one: one.service)
def test_a_valid_signature_is_accepted(lab: Lab, request_: Request) -> None:
    assert request_.send(lab) == (200, "")


@pytest.mark.parametrize("service", ["ec2", "sts", "s3"])
def test_a_roles_session_token_is_checked_and_expires(lab: Lab, service: str, monkeypatch: pytest.MonkeyPatch) -> None:
    codes = {"ec2": ("AuthFailure", "RequestExpired"), "sts": ("InvalidClientTokenId", "ExpiredToken")}
    wrong, expired = codes.get(service, ("InvalidToken", "ExpiredToken"))
    lab.iam.create_role(RoleName=f"of-{service}", AssumeRolePolicyDocument="{}")
    try:
        session = lab.api._sts.assume_role(
            region_name=REGION,
            role_session_name="session",
            role_arn=f"arn:aws:iam::123456789012:role/of-{service}",
            policy="",
            duration=900,
            external_id="",
        )
        key = AccessKey(session.access_key_id, session.secret_access_key)
        request = Request(service, key, session.session_token, parameters=WHO if service == "sts" else {})
        assert request.send(lab)[1] not in {wrong, expired}
        assert replace(request, token=None).send(lab)[1] == wrong
        assert replace(request, token=session.session_token + "x").send(lab)[1] == wrong
        session.expiration = datetime.now(UTC).replace(tzinfo=None)
        assert request.send(lab)[1] == expired
    finally:
        lab.iam.delete_role(RoleName=f"of-{service}")
    assert request.send(lab)[1] in {"AuthFailure", "InvalidClientTokenId", "InvalidAccessKeyId"}


def test_an_inactive_key_is_refused(lab: Lab) -> None:
    key = lab.user()
    who = lab.client("sts", **key)
    assert who.get_caller_identity()["Arn"] == "arn:aws:iam::123456789012:user/someone"
    lab.iam.update_access_key(UserName="someone", AccessKeyId=key["aws_access_key_id"], Status="Inactive")
    refused("InvalidClientTokenId", who.get_caller_identity)


@pytest.mark.parametrize("path", ["/moto-api/data.json", "/moto-api/", "/moto-api/reset", "/favicon.ico"])
def test_motos_own_pages_are_not_served(lab: Lab, path: str) -> None:
    for method in ("GET", "POST"):
        answer = HTTP.request(method, url_of(lab, path), timeout=120)
        assert (answer.status_code, "<Code>" in answer.text) == (403, True)


@pytest.mark.parametrize(
    ("method", "headers"),
    [
        ("OPTIONS", {"Origin": "https://evil.example", "Access-Control-Request-Method": "POST"}),
        ("OPTIONS", {}),
        ("GET", {"Origin": "null"}),
        ("POST", {"Origin": "http://127.31.255.1", "Content-Type": "text/plain"}),
    ],
)
def test_requests_from_web_pages_are_refused(lab: Lab, method: str, headers: dict[str, str]) -> None:
    answer = HTTP.request(method, url_of(lab, "/"), headers=headers, timeout=120)
    assert (answer.status_code, "Requests from web pages are not accepted" in answer.text) == (403, True)
    assert not any(name.lower().startswith("access-control-") for name in answer.headers)


def test_a_web_page_cannot_use_a_valid_signature(lab: Lab) -> None:
    before = state(lab)
    assert Request("ec2", alter=header("Origin", "https://evil.example")).send(lab) == (403, "AccessDenied")
    assert state(lab) == before
