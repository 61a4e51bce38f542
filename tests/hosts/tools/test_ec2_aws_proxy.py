"""Programs that know only AWS's own endpoints reach the embedded EC2, and nothing else changes for them."""

import os
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from support.fakes.user_proxy import user_proxy
from support.labs.api_lab import AMI, CREDENTIALS, REGION, Lab, cloud_lab
from support.running.own_servers import only_own_servers  # noqa: F401

from nomad_testkit.ec2.aws_proxy import Route, aws_proxy, route
from nomad_testkit.ec2.upstream_proxy import UpstreamProxy, basic
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority

pytestmark = pytest.mark.ci

DESCRIBE = 'import boto3; print(boto3.client("ec2").describe_images(Owners=["self"])["Images"][0]["ImageId"])'


def curl(proxy: str, url: str, *options: str) -> str:
    """Return what curl receives, or its error."""
    command = ["curl", "-sS", "--noproxy", "", *options, "--proxy", proxy, url]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout or done.stderr


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as served:
        yield served


@pytest.fixture
def bundle(lab: Lab, tmp_path: Path) -> Path:
    path = tmp_path / "ca.pem"
    path.write_text(lab.ca.cert_pem)
    return path


def test_requests_for_aws_come_to_the_cloud(lab: Lab, bundle: Path) -> None:
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    with aws_proxy(("127.0.0.1", lab.api.ports[1]), bundle, {}) as variables:
        environment = {**kept, **CREDENTIALS.environment(), "AWS_DEFAULT_REGION": REGION, **variables}
        done = subprocess.run(
            [sys.executable, "-c", DESCRIBE], env=environment, capture_output=True, text=True, check=False
        )
    assert done.stdout.strip() == AMI, done.stderr


def test_other_requests_go_their_way_and_strangers_are_refused(lab: Lab, bundle: Path) -> None:
    api, elsewhere = ("127.0.0.1", 1), f"http://127.0.0.1:{lab.api.ports[0]}"
    with aws_proxy(api, bundle, {"HTTPS_PROXY": elsewhere}) as variables:
        url = variables["HTTPS_PROXY"]
        assert "AccessDenied" in curl(url, elsewhere, "--proxytunnel")
        # As git does, it sends the password only when it is asked for it.
        assert "AccessDenied" in curl(url, elsewhere, "--proxy-anyauth")
        assert "407" in curl(f"http://{url.partition('@')[2]}", elsewhere, "--proxytunnel")
        assert "Connection refused" in curl(url, "https://ec2.us-east-1.amazonaws.com", "--include")


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("sts.amazonaws.com", Route.CLOUD),
        ("EC2-FIPS.us-east-1.amazonaws.com.", Route.CLOUD),
        ("ec2.eu-west-1.api.aws", Route.CLOUD),
        ("bucket.elb.s3.amazonaws.com", Route.CLOUD),
        ("123456789012.127.31.255.254", Route.CLOUD),
        ("169.254.169.254", Route.NOWHERE),
        ("fd00:ec2::254", Route.NOWHERE),
        ("vault-1.eu-west-1.elb.amazonaws.com", Route.ONWARD),
        ("vault-1.elb.us-gov-west-1.amazonaws.com", Route.ONWARD),
        ("registry.example.com", Route.ONWARD),
    ],
)
def test_where_a_host_is_routed(host: str, expected: Route) -> None:
    assert route(host, "127.31.255.254") is expected


def test_plain_http_for_aws_goes_to_the_cloud_and_the_rest_to_the_users_proxy(lab: Lab, bundle: Path) -> None:
    with user_proxy(b"got ") as users:
        environ = dict.fromkeys(("http_proxy", "HTTPS_PROXY"), f"me:p%40ss@127.0.0.1:{users.port}")
        with aws_proxy(("127.0.0.1", 1), bundle, environ, http_port=lab.api.ports[0]) as variables:
            url = variables["http_proxy"]
            assert "MissingAuthenticationToken" in curl(url, "http://ec2.us-east-1.amazonaws.com")
            assert curl(url, "http://service.invalid/a?b", "--data", "the body") == "got the body"
            assert "502 the proxy 127.0.0.1 responded 403" in curl(url, "https://service.invalid", "--include")
    login = basic("me:p@ss")
    assert users.requests == [("POST http://service.invalid/a?b", login), ("CONNECT service.invalid:443", login)]


def test_the_users_proxy_may_speak_tls(bundle: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ca = CertificateAuthority("company")
    (tmp_path / "company.pem").write_text(ca.cert_pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "company.pem"))
    with (
        user_proxy(b"content", tls=ca.server_context(["localhost"])) as users,
        aws_proxy(("127.0.0.1", 1), bundle, {"HTTP_PROXY": f"https://localhost:{users.port}"}) as variables,
    ):
        assert curl(variables["HTTP_PROXY"], "http://service.invalid") == "content"


ANONYMOUS = (b"\x05\x01\x00", b"\x05\x00")
ASKS_FOR_LOGIN = (b"\x05\x02\x00\x02", b"\x05\x02")
BY_NAME = b"\x05\x01\x00\x03\x0fservice.invalid\x00\x50"


@contextmanager
def socks_server(*dialogue: tuple[bytes, bytes]) -> Iterator[str]:
    """Yield the address of a server that expects these requests, and gives these responses."""

    class Socks(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for expected, response in dialogue:
                assert self.rfile.read(len(expected)) == expected
                self.wfile.write(response)

    with socketserver.TCPServer(("127.0.0.1", 0), Socks) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}"


@pytest.mark.parametrize(
    ("start", "login"),
    [
        ("socks5h://", b""),
        ("socks5://me:pass@", b"\x01\x02me\x04pass"),
        ("socks5://me@", b"\x01\x02me\x00"),
        ("socks5h://me:p%C3%A4%40@", b"\x01\x02me\x04p\xc3\xa4@"),
    ],
)
def test_the_users_proxy_may_speak_socks(start: str, login: bytes, bundle: Path) -> None:
    with (
        socks_server(
            *([ASKS_FOR_LOGIN, (login, b"\x01\x00")] if login else [ANONYMOUS]),
            (BY_NAME, b"\x05\x00\x00\x04" + bytes(18)),
            (b"GET / HTTP/1.1\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\ncontent"),
        ) as address,
        aws_proxy(("127.0.0.1", 1), bundle, {"ALL_PROXY": start + address}) as variables,
    ):
        assert curl(variables["HTTP_PROXY"], "http://service.invalid", "--max-time", "60") == "content"


@pytest.mark.parametrize(
    "responses",
    [(b"\x01\x01",), (b"\x01",), (b"\x01\x00", b"\x05\x05\x00\x01" + bytes(6))],
    ids=["login refused", "closed", "host refused"],
)
def test_a_socks_error_is_an_os_error_without_the_password(responses: tuple[bytes, ...]) -> None:
    with socks_server(ASKS_FOR_LOGIN, *zip((b"\x01\x02me\x06s3cret", BY_NAME), responses, strict=False)) as address:
        with pytest.raises(OSError, match="the proxy") as raised:
            UpstreamProxy(urlsplit(f"socks5://me:s3cret@{address}")).tunnel("service.invalid", 80)
        assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize(
    ("no_proxy", "host", "direct"),
    [
        ("", "git.example.com", False),
        ("", "127.31.0.4", True),
        ("*", "git.example.com", True),
        ("other, .Example.com", "git.example.com", True),
        ("*.example.com:443", "git.example.com", True),
        ("example.com:8443", "git.example.com", False),
        ("example.com", "notexample.com", False),
        ("10.0.0.0/8", "10.1.2.3", True),
        ("10.0.0.0/8", "192.0.2.1", False),
    ],
)
def test_the_users_exceptions_still_apply(no_proxy: str, host: str, direct: bool) -> None:
    environ = {"https_proxy": "proxy.invalid:3128", "no_proxy": no_proxy}
    assert (UpstreamProxy.find(environ, "https", host, 443) is None) == direct


def test_programs_get_the_users_authorities_and_none_of_their_exceptions(bundle: Path, tmp_path: Path) -> None:
    (tmp_path / "company.pem").write_text("the company's")
    environ = {"AWS_CA_BUNDLE": str(tmp_path / "company.pem"), "NO_PROXY": "*"}
    (tmp_path / "usual.pem").write_text("the usual ones")
    environ["SSL_CERT_FILE"] = str(tmp_path / "usual.pem")
    with aws_proxy(("127.0.0.1", 1), bundle, environ) as variables:
        assert Path(variables["AWS_CA_BUNDLE"]).read_text() == f"{bundle.read_text()}\nthe company's"
        assert Path(variables["SSL_CERT_FILE"]).read_text() == f"{bundle.read_text()}\nthe usual ones"
        assert variables["NO_PROXY"] == variables["no_proxy"] == "localhost,127.0.0.1,127.0.0.0/8,::1"
