"""The instance metadata service, with requests like those of hosts, which differ by their source address."""

import base64
import http.client
import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization.pkcs7 import load_pem_pkcs7_certificates
from support.fakes.fake_clock import Clock
from support.labs.api_lab import PUBLIC_KEY, Lab, cloud_lab

from nomad_testkit.ec2.imds.server import VERSIONS, MetadataService, TokenMint
from nomad_testkit.ec2.machines.spec import InstanceView
from nomad_testkit.errors import Ec2Error

IP_MINTTL = 21
"""Of ip(7); the module socket lacks it."""
FULL_AT, BARE_AT, STRICT_AT, DISABLED_AT = (f"127.0.0.{number}" for number in range(2, 6))
CALLERS: dict[str, InstanceView] = {}
"""What is known of each caller, by its address."""
CLOCK = Clock()


def launched(lab: Lab) -> Iterator[InstanceView]:
    """Launch an instance with everything that metadata can have, and one without; yield their views."""
    lab.profile()
    lab.ec2.import_key_pair(KeyName="my-key", PublicKeyMaterial=PUBLIC_KEY.encode())
    tags = [{"Key": "Name", "Value": "x"}]
    full = {
        "KeyName": "my-key",
        "SecurityGroupIds": [lab.security_group("web"), lab.security_group("ssh")],
        "IamInstanceProfile": {"Name": "profile"},
        "UserData": b"#!/bin/sh\n\xff\x00",
        "BlockDeviceMappings": [{"DeviceName": f"/dev/{name}", "Ebs": {"VolumeSize": 1}} for name in ("sdf", "sdg")],
        "TagSpecifications": [{"ResourceType": "instance", "Tags": tags}],
        "MetadataOptions": {"InstanceMetadataTags": "enabled"},
    }
    private = {"SubnetId": lab.subnet("172.31.200.0/24")}
    for request in (full, private):
        yield lab.view(lab.running(**request))


@pytest.fixture(scope="module")
def service() -> Iterator[MetadataService]:
    with cloud_lab() as lab:
        full, bare = launched(lab)
    strict = replace(bare, token_required=True)
    disabled = replace(bare, metadata_enabled=False)
    CALLERS.update({FULL_AT: full, BARE_AT: bare, STRICT_AT: strict, DISABLED_AT: disabled})
    with MetadataService(CALLERS.get, "127.0.0.1", 0, mint=TokenMint(CLOCK)) as service:
        yield service
        service.shutdown()


Headers = dict[str, str]


def ask(
    service: MetadataService, path: str, *, at: str = FULL_AT, method: str = "GET", headers: Headers | None = None
) -> tuple[int, bytes, Headers]:
    connection = http.client.HTTPConnection("127.0.0.1", service.server_port, timeout=120, source_address=(at, 0))
    with closing(connection):
        connection.request(method, path, headers=headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read(), {name.lower(): value for name, value in answer.getheaders()}


def get(service: MetadataService, path: str, *, at: str = FULL_AT) -> str:
    status, body, _ = ask(service, path, at=at)
    assert status == 200, (path, status)
    return body.decode()


def token(service: MetadataService, ttl: str = "60", *, at: str = FULL_AT) -> str:
    headers = {"X-aws-ec2-metadata-token-ttl-seconds": ttl}
    status, body, answered = ask(service, "/latest/api/token", at=at, method="PUT", headers=headers)
    assert status == 200
    assert answered["x-aws-ec2-metadata-token-ttl-seconds"] == ttl
    return body.decode()


def test_the_identity_document_is_signed(service: MetadataService, tmp_path: Path) -> None:
    """openssl verifies it with the command of the EC2 User Guide."""
    identity = "/latest/dynamic/instance-identity"
    document = get(service, f"{identity}/document")
    found = json.loads(document)
    assert (found["instanceId"], found["region"]) == (CALLERS[FULL_AT].instance_id, "us-east-1")
    assert (found["privateIp"], found["accountId"]) == ("172.31.0.4", "123456789012")
    datetime.strptime(found["pendingTime"], "%Y-%m-%dT%H:%M:%SZ")
    for name in ("pkcs7", "rsa2048"):
        (tmp_path / name).write_text(
            f"-----BEGIN PKCS7-----\n{get(service, f'{identity}/{name}')}\n-----END PKCS7-----\n"
        )
        verify = ["openssl", "smime", "-verify", "-in", str(tmp_path / name), "-inform", "PEM", "-noverify"]
        assert subprocess.run(verify, capture_output=True, text=True, check=True).stdout == document
    (certificate,) = load_pem_pkcs7_certificates((tmp_path / "rsa2048").read_bytes())
    key = certificate.public_key()
    assert isinstance(key, RSAPublicKey)
    signature = base64.b64decode(get(service, f"{identity}/signature"))
    key.verify(signature, document.encode(), PKCS1v15(), SHA256())


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("ami-launch-index", "0"),
        ("block-device-mapping/ami", "xvda"),
        ("block-device-mapping/root", "/dev/xvda"),
        ("block-device-mapping/ebs2", "sdg"),
        ("network/interfaces/macs/0a:ff:ac:1f:00:04/subnet-ipv4-cidr-block", "172.31.0.0/20"),
        ("network/interfaces/macs/0a:ff:ac:1f:00:04/public-ipv4s", "127.31.0.4"),
        ("network/interfaces/macs/0a:ff:ac:1f:00:04/security-groups", "web\nssh"),
        ("network/interfaces/macs/", "0a:ff:ac:1f:00:04/"),
        ("placement/availability-zone-id", "use1-az6"),
        ("public-hostname", "ec2-127-31-0-4.compute-1.amazonaws.com"),
        ("public-keys/0", "openssh-key"),
        ("services/domain", "amazonaws.com"),
        ("iam/", "info\nsecurity-credentials/"),
        ("iam/security-credentials/", "role"),
        ("tags/instance/", "Name"),
    ],
)
def test_metadata(service: MetadataService, path: str, value: str) -> None:
    """tests/hosts/ec2/test_instance.py and test_module_variables.py have further paths."""
    assert get(service, f"/latest/meta-data/{path}") == value
    assert get(service, f"/2009-04-04/meta-data/{path}") == value


def test_every_listed_leaf_answers_in_every_version(service: MetadataService) -> None:
    assert get(service, "/").split("\n") == list(VERSIONS)
    leaves = set[str]()

    def walk(path: str) -> None:
        for line in get(service, path).split("\n"):
            name = line.split("=")[0]
            if line.endswith("/") or "=" in line or (path == "/latest/" and name != "user-data"):
                assert get(service, f"{path}{name.rstrip('/')}") == get(service, f"{path}{name.rstrip('/')}/")
                walk(f"{path}{name.rstrip('/')}/")
            else:
                status, body, _ = ask(service, f"{path}{name}")
                assert (status, body != b"") == (200, True), path + name
                leaves.add(path + name)

    walk("/latest/")
    assert {f"/latest/{name}" for name in ("user-data", "meta-data/instance-id")} <= leaves
    assert {get(service, f"/{version}/meta-data/") for version in VERSIONS} == {get(service, "/latest/meta-data/")}


LACKED = ["public-ipv4", "public-hostname", "public-keys/", "iam/", "iam/security-credentials/", "tags/instance/Name"]


@pytest.mark.parametrize("path", LACKED)
def test_missing_metadata_is_neither_listed_nor_found(service: MetadataService, path: str) -> None:
    assert ask(service, f"/latest/meta-data/{path}", at=BARE_AT)[0] == 404
    assert path.split("/")[0] not in get(service, "/latest/meta-data/", at=BARE_AT).replace("/", "").split("\n")


TTL, TOKEN = "X-aws-ec2-metadata-token-ttl-seconds", "X-aws-ec2-metadata-token"
REFUSED: dict[HTTPStatus, list[dict[str, Any]]] = {
    HTTPStatus.NOT_FOUND: [
        *({"path": f"/latest/{path}"} for path in ("nothing", "meta-data/nothing", "meta-data/mac/x", "api/token")),
        {"path": "/1999-01-01/meta-data/"},
        {"path": "/latest/meta-data/", "method": "PUT"},
    ],
    HTTPStatus.METHOD_NOT_ALLOWED: [{"path": "/latest/meta-data/", "method": "POST"}],
    HTTPStatus.UNAUTHORIZED: [
        {"path": "/latest/meta-data/", "headers": {TOKEN: bad}}
        for bad in ("", "x", "i-0.9999999999.00", "a.b.c", "i-0.x.é")
    ],
    HTTPStatus.BAD_REQUEST: [
        {"path": "/latest/api/token", "method": "PUT", "headers": headers}
        for headers in ({}, *({TTL: bad} for bad in ("", "0", "21601", "-1", "1.5", "x", "²")))
    ],
    HTTPStatus.FORBIDDEN: [
        {"path": "/latest/api/token", "method": "PUT", "headers": {TTL: "60", "X-Forwarded-For": "10.0.0.1"}}
    ],
}


@pytest.mark.parametrize(("status", "asked"), [(status, one) for status, these in REFUSED.items() for one in these])
def test_bad_requests_are_refused(service: MetadataService, status: HTTPStatus, asked: dict[str, Any]) -> None:
    found, body, headers = ask(service, **asked)
    assert (found, headers["content-type"]) == (status, "text/html")
    assert f"{status.value} - {status.phrase}" in body.decode()


def test_each_caller_sees_itself_and_strangers_see_nothing(service: MetadataService) -> None:
    assert get(service, "/latest/meta-data/instance-id", at=BARE_AT) == CALLERS[BARE_AT].instance_id
    assert ask(service, "/latest/user-data", at=BARE_AT)[0] == 404
    assert ask(service, "/latest/meta-data/instance-id", at="127.0.0.99")[0] == 404
    assert ask(service, "/latest/meta-data/instance-id", at=DISABLED_AT)[0] == 403


def test_a_token_is_valid_for_its_instance_until_it_expires(service: MetadataService) -> None:
    mine = {"X-aws-ec2-metadata-token": token(service)}
    path = "/latest/meta-data/instance-id"
    status, body, answered = ask(service, path, headers=mine)
    assert (status, body.decode()) == (200, CALLERS[FULL_AT].instance_id)
    assert answered["x-aws-ec2-metadata-token-ttl-seconds"] == "60"
    assert ask(service, path, at=BARE_AT, headers=mine)[0] == 401
    forged = mine["X-aws-ec2-metadata-token"].rpartition(".")[0] + ".00"
    assert ask(service, path, headers={"X-aws-ec2-metadata-token": forged})[0] == 401
    CLOCK.now += 60
    assert ask(service, path, headers=mine)[0] == 401


def test_a_token_is_required_where_the_instance_says_so(service: MetadataService) -> None:
    path = "/latest/meta-data/instance-id"
    assert ask(service, path, at=STRICT_AT)[0] == 401
    headers = {"X-aws-ec2-metadata-token": token(service, at=STRICT_AT)}
    assert ask(service, path, at=STRICT_AT, headers=headers)[1].decode() == CALLERS[STRICT_AT].instance_id


def test_a_token_goes_no_further_than_the_hop_limit(service: MetadataService, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(CALLERS, FULL_AT, replace(CALLERS[FULL_AT], hop_limit=3))
    request = f"PUT /latest/api/token HTTP/1.1\r\nHost: metadata\r\n{TTL}: 60\r\n\r\n".encode()

    def answer(hops: int, seconds: float) -> bytes:
        """Return what a client receives that ignores packets which could not go this far."""
        with socket.create_connection(
            ("127.0.0.1", service.server_port), seconds, source_address=(FULL_AT, 0)
        ) as client:
            client.setsockopt(socket.IPPROTO_IP, IP_MINTTL, hops)
            client.sendall(request)
            try:
                return client.recv(99)
            except TimeoutError:
                return b""

    assert answer(3, seconds=60).startswith(b"HTTP/1.1 200")
    # Long enough for several retransmissions.
    assert answer(4, seconds=1) == b""


def test_a_taken_port_is_named(service: MetadataService) -> None:
    with pytest.raises(Ec2Error, match=f"127.0.0.1 port {service.server_port}"):
        MetadataService(CALLERS.get, "127.0.0.1", service.server_port)
