"""Each download accepts a CA that curl accepts and Python's strict rules refuse, and none accepts an unknown CA."""

import socket
import ssl
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import urlsplit

import host_commons
import host_install
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.fakes.file_site import file_site

from nomad_testkit.downloads.agents import release
from nomad_testkit.downloads.tls import tls_context
from nomad_testkit.errors import AgentSourceError


def write_certificates(folder: Path) -> tuple[Path, Path]:
    """Return the files of a CA whose basic constraints are not critical, and of a server with its key."""
    ca_key, key, now = (
        ec.generate_private_key(ec.SECP256R1()),
        ec.generate_private_key(ec.SECP256R1()),
        datetime.now(UTC),
    )

    def certificate(name: str, own: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> bytes:
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={one}") for one in ("company", name))
        validity = now - timedelta(days=1), now + timedelta(days=1)
        builder = x509.CertificateBuilder(issuer, subject, own.public_key(), x509.random_serial_number(), *validity)
        signed = builder.add_extension(extension, critical=False).sign(ca_key, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM)

    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    secret = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (folder / "ca.pem").write_bytes(certificate("company", ca_key, x509.BasicConstraints(ca=True, path_length=None)))
    (folder / "site.pem").write_bytes(secret + certificate("site", key, names))
    return folder / "ca.pem", folder / "site.pem"


@pytest.fixture
def url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    ca, own = write_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own)
    with file_site(context) as site:
        site.files["/nomad/index.json"] = b'{"versions": {"9.9.9": {}}}'
        monkeypatch.setenv(release.SITE_VARIABLE, site.url)
        for variable in ("REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"):
            monkeypatch.setenv(variable, str(ca))
        yield site.url


def shake_hands(url: str, context: Callable[[], ssl.SSLContext]) -> None:
    with socket.create_connection(("127.0.0.1", urlsplit(url).port)) as plain:
        context().wrap_socket(plain, server_hostname="127.0.0.1").close()


def test_this_machine_and_the_embedded_ec2_accept_it(url: str) -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(url, ssl.create_default_context)
    shake_hands(url, tls_context)
    assert (release.newest_version("nomad"), release.versions_if_reachable("nomad")) == ("9.9.9", ["9.9.9"])


def test_a_host_accepts_it(url: str, tmp_path: Path) -> None:
    host = Mock(clock=host_commons.Clock())
    host_install.download(f"{url}/nomad/index.json", tmp_path / "index.json", host)
    assert "9.9.9" in (tmp_path / "index.json").read_text()


def test_an_unknown_ca_is_refused(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"):
        monkeypatch.delenv(variable)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(url, tls_context)
    with pytest.raises(AgentSourceError, match="CERTIFICATE_VERIFY_FAILED"):
        release.newest_version("nomad")
