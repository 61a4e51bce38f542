"""Sign instance identity documents, as described in "Instance identity documents" of the EC2 User Guide.

AWS signs with keys whose certificates it publishes. Each cloud has a key of its own, made at the first request; its
certificate is part of the PKCS #7 signatures.
"""

import base64
from datetime import UTC, datetime, timedelta
from functools import cache

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import hashes
lazy from cryptography.hazmat.primitives.asymmetric import padding, rsa
lazy from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
lazy from cryptography.hazmat.primitives.serialization import Encoding
lazy from cryptography.hazmat.primitives.serialization.pkcs7 import PKCS7Options, PKCS7SignatureBuilder
lazy from cryptography.x509 import Certificate


def signature(document: str) -> str:
    """Return the bare RSA signature of a document with SHA-256, in base64."""
    key, _ = _signer()
    return _lines(key.sign(document.encode(), padding.PKCS1v15(), hashes.SHA256()))


def pkcs7(document: str) -> str:
    """Return a PKCS #7 signature that contains the document, in base64 and without the lines around it."""
    key, certificate = _signer()
    builder = PKCS7SignatureBuilder().set_data(document.encode()).add_signer(certificate, key, hashes.SHA256())
    return _lines(builder.sign(Encoding.DER, [PKCS7Options.Binary]))


@cache
def _signer() -> tuple[RSAPrivateKey, Certificate]:

    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "nomad_testkit cloud")])
    now = datetime.now(UTC)
    unsigned = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    certificate = unsigned.not_valid_before(now - timedelta(days=1)).not_valid_after(now + timedelta(days=3650))
    return key, certificate.sign(key, hashes.SHA256())


def _lines(signed: bytes) -> str:
    text = base64.b64encode(signed).decode()
    return "\n".join(text[start : start + 64] for start in range(0, len(text), 64))
