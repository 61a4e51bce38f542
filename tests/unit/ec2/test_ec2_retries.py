"""A change is carried out once although its response is lost, and every such failure is in the cloud's log."""

import logging
import socket
import struct
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import ConnectionClosedError
from support.eventually import eventually
from support.labs.api_lab import Lab, cloud_lab, refused

from nomad_testkit.ec2.api import retries
from nomad_testkit.ec2.api_failures import LOG_FORMAT, failures_in
from nomad_testkit.errors import Ec2Error

SECRET = "nobody-is-to-see-this"
SSH = [{"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "10.0.0.0/8"}]}]
EVERYTHING = [{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]
Failures = Callable[[], list[str]]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as made:
        yield made


@pytest.fixture
def failures(caplog: pytest.LogCaptureFixture) -> Failures:
    """List the entries so far, without their times."""
    caplog.handler.setFormatter(logging.Formatter(LOG_FORMAT))
    return lambda: [entry.split(" ", 2)[2] for entry in failures_in(caplog.text)]


def retrying(lab: Lab, service: str, *, lose: bool) -> Any:
    """Return a client that makes a second attempt at once; with `lose`, it never sees the response to the first."""
    client = lab.client(service, config=Config(retries={"mode": "standard", "total_max_attempts": 2}, proxies={}))

    def send(request: Any, **_: Any) -> None:
        if lose and b"attempt=1" in request.headers["amz-sdk-request"]:
            assert client._endpoint.http_session.send(request).status_code == 200
            raise ConnectionClosedError(endpoint_url=request.url)

    client.meta.events.register("before-send", send)
    return client


@pytest.fixture(autouse=True)
def no_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.001)


def test_changes_whose_responses_are_lost_are_carried_out_once(lab: Lab, failures: Failures) -> None:
    ec2 = retrying(lab, "ec2", lose=True)
    group = ec2.create_security_group(GroupName="lost", Description=SECRET)["GroupId"]
    ec2.revoke_security_group_egress(GroupId=group, IpPermissions=EVERYTHING)
    (rule,) = ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=SSH)["SecurityGroupRules"]
    (found,) = ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [group]}])[
        "SecurityGroupRules"
    ]
    assert found["SecurityGroupRuleId"] == rule["SecurityGroupRuleId"]
    retrying(lab, "iam", lose=True).create_role(RoleName="lost", AssumeRolePolicyDocument="{}")
    again = "from 127.0.0.1 was retried after it had succeeded; it gets the first response again"
    assert failures() == [
        f"ec2:CreateSecurityGroup {again}",
        f"ec2:RevokeSecurityGroupEgress {again}",
        f"ec2:AuthorizeSecurityGroupIngress {again}",
        "ec2:DescribeSecurityGroupRules from 127.0.0.1 was retried, attempt 2",
        f"iam:CreateRole {again}",
    ]
    # Another call with the same parameters is no retry.
    refused("InvalidPermission.Duplicate", lab.ec2.authorize_security_group_ingress, GroupId=group, IpPermissions=SSH)


def test_a_change_is_not_repeated_after_its_network_rules_failed(
    lab: Lab, failures: Failures, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = lab.security_group("in-use")
    lab.running(SecurityGroupIds=[group])
    errors = [Ec2Error("nft was killed\npassword = hunter2hunter2")]

    def protect(groups: Any) -> None:
        if errors:
            raise errors.pop()
        lab.machines.protected.append(groups)

    monkeypatch.setattr(lab.machines, "protect", protect)
    lab.machines.protected.clear()
    retrying(lab, "ec2", lose=False).authorize_security_group_ingress(GroupId=group, IpPermissions=SSH)
    assert len(lab.machines.protected) == 1
    failed, retried = failures()
    assert failed.splitlines()[:3] == [
        "ec2:AuthorizeSecurityGroupIngress from 127.0.0.1 got HTTP 500: Ec2Error",
        "  nft was killed",
        "  password = (hidden)",
    ]
    assert failed.endswith(" in protect")
    assert "was retried after it had succeeded" in retried


def with_one_id(client: Any) -> Any:
    def name(request: Any, **_: Any) -> None:
        request.headers.replace_header("amz-sdk-invocation-id", "one")

    client.meta.events.register_last("request-created", name)
    return client


def test_only_the_same_successful_change_of_the_same_caller_is_replayed(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    iam = with_one_id(lab.client("iam"))
    refused("NoSuchEntity", iam.create_access_key, UserName="late")
    iam.create_user(UserName="late")
    first = iam.create_access_key(UserName="late")["AccessKey"]
    assert iam.create_access_key(UserName="late")["AccessKey"] == first
    refused("AccessDenied", with_one_id(lab.client("iam", **lab.user())).create_access_key, UserName="late")
    before = iam.list_users()["Users"]
    monkeypatch.setattr(retries, "_KEPT", 1)
    lab.api._application._retries._responses.clear()
    iam.create_user(UserName="forgotten")
    iam.create_user(UserName="other")
    assert len(iam.list_users()["Users"]) == len(before) + 2
    refused("EntityAlreadyExists", iam.create_user, UserName="forgotten")


@pytest.mark.parametrize("raises", [True, False])
def test_a_server_error_is_logged_without_the_request(
    raises: bool, lab: Lab, failures: Failures, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: object, start_response: Any) -> list[bytes]:
        if raises:
            raise ValueError(SECRET)
        start_response("503 Service Unavailable", [("Content-Type", "text/html")])
        return [SECRET.encode()]

    monkeypatch.setitem(lab.api._application._applications, "iam", fail)
    refused("InternalError", lab.iam.create_login_profile, UserName="someone", Password=SECRET)
    (entry,) = failures()
    assert entry.startswith(f"iam:CreateLoginProfile from 127.0.0.1 got HTTP {'500: ValueError' if raises else 503}")
    assert SECRET not in entry


@pytest.mark.parametrize(("tls", "reason"), [(False, "ConnectionResetError"), (True, "HTTP_REQUEST")])
def test_a_dropped_connection_is_logged(tls: bool, reason: str, lab: Lab, failures: Failures) -> None:
    with socket.create_connection(("127.0.0.1", lab.api.ports[tls]), timeout=60) as connection:
        connection.sendall(b"POST / HTTP/1.1\r\nHost")
        if tls:
            eventually("the entry", failures)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # closes with a reset
    assert eventually("the entry", failures) == [f"a request from 127.0.0.1 lost its connection: {reason}"]


def test_headers_and_body_are_sent_together(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[bytes] = []

    def recording(method: Callable[..., Any]) -> Callable[..., Any]:
        def record(connection: socket.socket, data: bytes, *flags: int) -> Any:
            if connection.getsockname()[1] == lab.api.ports[0]:
                sent.append(bytes(data))
            return method(connection, data, *flags)

        return record

    for name in ("send", "sendall"):
        monkeypatch.setattr(socket.socket, name, recording(getattr(socket.socket, name)))
    lab.security_group("together")
    (response,) = sent
    assert response.startswith(b"HTTP/1.1 200 OK")
    assert response.endswith(b"</CreateSecurityGroupResponse>")


def test_a_client_that_expects_100_continue_gets_it_before_it_sends_the_body(lab: Lab) -> None:
    scope = f"Credential=KEY/20250101/{lab.region}/s3/aws4_request, SignedHeaders=host, Signature=0"
    head = f"PUT /a/b HTTP/1.1\r\nAuthorization: AWS4-HMAC-SHA256 {scope}\r\nX-Amz-Date: 20250101T000000Z\r\n"
    with socket.create_connection(("127.0.0.1", lab.api.ports[0]), timeout=60) as connection:
        connection.sendall(f"{head}Expect: 100-continue\r\nContent-Length: 1\r\n\r\n".encode())
        assert connection.recv(4096) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"x")
        assert b"InvalidAccessKeyId" in connection.makefile("rb").read()
