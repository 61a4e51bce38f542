"""Public downloads under names of AWS leave the cloud, and nothing else does."""

import http.client
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from unittest.mock import Mock

import pytest
from support.labs.api_lab import Lab
from werkzeug.test import EnvironBuilder

from nomad_testkit.ec2.api import downloads
from nomad_testkit.ec2.machines.spec import NO_EGRESS
from nomad_testkit.ec2.vpc.download_names import public_download

CLI, BUCKET = "awscli.amazonaws.com", "tools.s3.amazonaws.com"
Seen = list[tuple[str, str, dict[str, str]]]


@pytest.mark.parametrize(
    ("name", "target", "bucket"),
    [
        (CLI, "/awscli-exe-linux-x86_64.zip", ""),
        ("AWSCLI.amazonaws.com.:443", "/a", ""),
        ("checkip.amazonaws.com", "/", ""),
        ("amazonlinux.eu-west-1.amazonaws.com", "/2/core/latest/x86_64/mirror.list?instance_id=i-1&region=x", ""),
        ("truststore.pki.rds.amazonaws.com", "/global/global-bundle.pem", ""),
        (
            "al2023-repos-us-east-1-de612dc2.s3.dualstack.us-east-1.amazonaws.com",
            "/a",
            "al2023-repos-us-east-1-de612dc2",
        ),
        ("us-east-1.ec2.archive.ubuntu.com.s3.amazonaws.com", "/ubuntu/", "us-east-1.ec2.archive.ubuntu.com"),
        ("s3.amazonaws.com", "/tools/a%20b+c?versionId=3", "tools"),
        ("s3-us-gov-west-1.amazonaws.com", "/tools/a", "tools"),
        ("s3.cn-north-1.amazonaws.com.cn", "/tools?list-type=2&prefix=a", "tools"),
        ("tools.s3-website-us-east-1.amazonaws.com", "/", "tools"),
        ("tools.s3-website.eu-central-1.amazonaws.com", "/", "tools"),
    ],
)
def test_public_downloads_are_recognized(name: str, target: str, bucket: str) -> None:
    download = public_download("GET", target, {"host": name})
    assert download is not None
    assert download.bucket == bucket


class Site(BaseHTTPRequestHandler):
    """The internet."""

    seen: Seen

    def do_GET(self) -> None:
        self.seen.append((self.command, self.path, {name.lower(): value for name, value in self.headers.items()}))
        self.send_response(302 if "moved" in self.path else 200)
        self.send_header("Location", "http://ec2.amazonaws.com/")
        self.send_header("Content-Length", "4")
        self.end_headers()
        self.wfile.write(b"file" * (self.command == "GET"))

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def seen(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> Iterator[Seen]:
    """Give the cloud egress to a local site; yields the requests that arrive there."""
    requests: Seen = []
    with HTTPServer(("127.0.0.1", 0), type("Site", (Site,), {"seen": requests})) as site:
        threading.Thread(target=site.serve_forever, args=(0.01,), daemon=True).start()
        address = "127.0.0.1", site.server_port
        monkeypatch.setattr(downloads, "connect_outside", lambda name, secure: socket.create_connection(address))
        monkeypatch.setattr(lab.api._hardware, "egress", True)
        yield requests
        site.shutdown()


def send(lab: Lab, method: str, target: str, *headers: tuple[str, str]) -> tuple[int, str]:
    connection = http.client.HTTPConnection("127.0.0.1", lab.api.ports[0], timeout=60)
    try:
        connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
        for header in headers:
            connection.putheader(*header)
        connection.endheaders()
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_a_download_leaves_with_only_harmless_headers(lab: Lab, seen: Seen) -> None:
    headers = ("Host", BUCKET), ("Range", "bytes=0-"), ("X-Team", "private")
    assert send(lab, "GET", "/a%2Fb", *headers) == (200, "file")
    assert seen == [("GET", "/a%2Fb", {"host": BUCKET, "range": "bytes=0-", "accept-encoding": "identity"})]
    assert send(lab, "HEAD", "/a", ("Host", CLI)) == (200, "")
    assert send(lab, "GET", "/moved", ("Host", CLI))[0] == 302
    assert len(seen) == 3, "the redirect was followed"


@pytest.mark.parametrize(
    ("egress", "closed", "is_admitted", "leaves"),
    [(True, [], True, True), (False, [], True, False), (True, ["10.0.0.4"], True, False), (True, [], False, False)],
)
def test_only_a_host_with_egress_reaches_the_site_beside_a_registry(
    seen: Seen, egress: bool, closed: list[str], is_admitted: bool, leaves: bool
) -> None:
    gate = Mock(**{"admits.return_value": is_admitted})
    relay = downloads.PublicDownloads(Mock(), Mock(egress=egress), Mock(), lambda: closed, gate).relay
    request = EnvironBuilder("/a", "http://r.example", method="PUT", headers={"Authorization": "mine"}).get_environ()
    response = relay(request | {"REMOTE_ADDR": "10.0.0.4", "REMOTE_PORT": "1"}, Mock())
    if response is not None:
        with closing(response):
            assert b"".join(response) == b""
    assert [(method, headers["authorization"]) for method, _, headers in seen] == [("PUT", "mine")] * leaves


STAYING: list[tuple[str, str, str, tuple[tuple[str, str], ...]]] = [
    *((method, BUCKET, "/a", ()) for method in ("PUT", "POST", "DELETE")),
    *(("GET", BUCKET, f"/a?{query}", ()) for query in ("X-Amz-Signature=1", "%58-Amz-Signature=1", "v=1;Signature=1")),
    *(("GET", BUCKET, f"/?{query}", ()) for query in ("acl", "policy", "Action=List", "token=1", "AWSAccessKeyId=1")),
    *(
        ("GET", BUCKET, "/a", ((name, "x"),))
        for name in ("Authorization", "X-Amz-Security-Token", "Cookie", "X-aws-ec2-metadata-token", "Origin", "Host")
    ),
    ("GET", CLI, "/AKIAIOSFODNN7EXAMPLE", ()),
    ("GET", CLI, "/a", (("User-Agent", "ASIAIOSFODNN7EXAMPLE"),)),
    *(
        ("GET", name, "/tools/a", ())
        for name in (
            *("ec2.amazonaws.com", "sts.us-east-1.amazonaws.com", "123456789012.s3-control.us-east-1.amazonaws.com"),
            *("a.execute-api.us-east-1.amazonaws.com", f"{CLI}.example.com", f"{CLI}:8443", f"user@{CLI}", ""),
            *(
                "own.s3.amazonaws.com",
                "OWN.s3.dualstack.us-east-1.amazonaws.com.",
                "own.s3-website-us-east-1.amazonaws.com",
            ),
        )
    ),
    *(
        ("GET", "s3.amazonaws.com", target, ())
        for target in ("/", "/own/a", "/%6fwn/a", "//own/a", "/tools/../own/a", "/tools/%2e%2e/own/a", "/Own/a")
    ),
    ("GET", CLI, "http://ec2.amazonaws.com/", ()),
]


def test_all_other_requests_stay_in_the_cloud(lab: Lab, seen: Seen) -> None:
    lab.client("s3").create_bucket(Bucket="own")
    for method, name, target, headers in STAYING:
        status, _ = send(lab, method, target, ("Host", name), *headers)
        assert (seen, status // 100) == ([], 4), (method, name, target, headers)


def test_without_egress_the_answer_names_the_setting(lab: Lab) -> None:
    status, text = send(lab, "GET", "/a", ("Host", CLI))
    assert status == 403
    assert f"{CLI} is outside this cloud, and egress is off: {NO_EGRESS}" in text


def test_this_machine_learns_its_address_without_egress(lab: Lab) -> None:
    assert send(lab, "GET", "/", ("Host", "checkip.amazonaws.com")) == (200, "127.0.0.1\n")
