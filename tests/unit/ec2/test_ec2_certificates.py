import socket
import ssl
import tempfile
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.ec2.vpc.certificates import CertificateAuthority

NAMES = ("ec2.us-east-1.amazonaws.com", "iam.amazonaws.com", "*.s3.us-east-1.amazonaws.com")
CA, OTHER = CertificateAuthority("first CA"), CertificateAuthority("second CA")


@pytest.mark.parametrize(
    ("trusted", "name", "error"),
    [
        *((CA, name, "") for name in (*NAMES[:2], "bucket.s3.us-east-1.amazonaws.com")),
        (CA, "example.com", "Hostname mismatch"),
        (OTHER, NAMES[0], "certificate verify failed"),
    ],
)
def test_other_names_and_other_cas_are_refused(trusted: CertificateAuthority, name: str, error: str) -> None:
    client = ssl.create_default_context(cadata=trusted.cert_pem)
    client.verify_flags |= ssl.VERIFY_X509_STRICT  # the default from Python 3.13 on
    with (
        serving(QuietHandler, CA.server_context(NAMES)) as port,
        socket.create_connection(("127.0.0.1", port), timeout=120) as plain,
        pytest.raises(ssl.SSLCertVerificationError, match=error) if error else nullcontext(),
        client.wrap_socket(plain, server_hostname=name),
    ):
        pass


def test_further_names_are_certified_when_a_client_asks() -> None:
    trusting = ssl.create_default_context(cadata=CA.cert_pem)
    context = CA.server_context(NAMES, lambda name: name.endswith(".api.aws"))
    with serving(QuietHandler, context) as port:
        valid = ("ec2.eu-west-1.api.aws", f"{'long' * 15}.s3.api.aws", NAMES[0])
        for name, error in (*((name, "") for name in valid), ("example.com", "Hostname mismatch")):
            with (
                socket.create_connection(("127.0.0.1", port), timeout=120) as plain,
                pytest.raises(ssl.SSLCertVerificationError, match=error) if error else nullcontext(),
                trusting.wrap_socket(plain, server_hostname=name),
            ):
                pass


@pytest.mark.parametrize("pem", [CA.cert_pem, CA.issue(["server.dc1.consul"]).cert_pem], ids=["CA", "certificate"])
def test_certificates_outlive_a_kept_cluster(pem: str) -> None:
    certificate = x509.load_pem_x509_certificate(pem.encode())
    now = datetime.now(UTC)
    assert certificate.not_valid_before_utc < now - timedelta(hours=23), "hosts' clocks may be behind"
    assert now + timedelta(days=3650) < certificate.not_valid_after_utc


def test_no_private_key_stays_in_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[int] = []
    original = ssl.SSLContext.load_cert_chain

    def load(self: ssl.SSLContext, certfile: str, *more: str) -> None:
        assert [tmp_path / Path(certfile).name] == list(tmp_path.iterdir())
        seen.append(Path(certfile).stat().st_mode & 0o777)
        original(self, certfile, *more)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", load)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    CA.server_context(NAMES)
    assert seen == [0o600]
    assert list(tmp_path.iterdir()) == []
