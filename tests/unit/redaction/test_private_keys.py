"""Private keys in texts: whole, cut at either end, behind prefixes, and in the escapes of JSON."""

import pytest
from cryptography.hazmat.primitives import serialization as form
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from nomad_testkit.redaction import redact
from nomad_testkit.redaction.private_keys import hide_private_keys

PLAIN = form.NoEncryption()
EC, RSA, ED = ec.generate_private_key(ec.SECP256R1()), rsa.generate_private_key(65537, 2048), ed25519.Ed25519PrivateKey
KEYS = {
    "sec1": EC.private_bytes(form.Encoding.PEM, form.PrivateFormat.TraditionalOpenSSL, PLAIN).decode(),
    "pkcs1": RSA.private_bytes(form.Encoding.PEM, form.PrivateFormat.TraditionalOpenSSL, PLAIN).decode(),
    "pkcs8": RSA.private_bytes(form.Encoding.PEM, form.PrivateFormat.PKCS8, PLAIN).decode(),
    "ed25519": ED.generate().private_bytes(form.Encoding.PEM, form.PrivateFormat.PKCS8, PLAIN).decode(),
    "openssh": ED.generate().private_bytes(form.Encoding.PEM, form.PrivateFormat.OpenSSH, PLAIN).decode(),
    "encrypted": RSA.private_bytes(
        form.Encoding.PEM, form.PrivateFormat.TraditionalOpenSSL, form.BestAvailableEncryption(b"x")
    ).decode(),
}
PREFIX = "2026-12-01T02:00:04+0000 ip-172-31-16-5 cloud-init[412]: "


def written(key: str, how: str) -> str:
    """Return a key between two lines, as some program writes it, or what is left when it is cut off."""
    lines = key.splitlines()
    if how.startswith("cut"):
        lines = lines[: max(2, len(lines) // 2)]
    elif how == "headless":
        lines = lines[4 if "DEK-Info" in key else 1 :]
    around = ["key follows", *lines, "key ended"]
    return {
        "prefixed": "".join(f"{PREFIX}{line}\n" for line in around),
        "moving": "".join(f"{'.' * number} {line}\n" for number, line in enumerate(around)),
        "json": "key follows\n" + key.replace("\n", "\\n") + "\nkey ended",
        "in json": 'key follows\n"{\\"k\\": \\"' + key.replace("\n", "\\\\n") + '\\"}"\nkey ended',
        "joined": f"key follows\n{' '.join(lines)}\nkey ended",
    }.get(how.removeprefix("cut and "), "\n".join(around))


PREFIXED = ("prefixed", "moving")
WAYS = ["whole", "cut", "headless", "json", "in json", "joined", *PREFIXED, *(f"cut and {one}" for one in PREFIXED)]


@pytest.mark.parametrize("name", KEYS)
@pytest.mark.parametrize("how", WAYS)
def test_nothing_of_a_key_is_left_and_all_around_it_stays(name: str, how: str) -> None:
    text = written(KEYS[name], how)
    hidden = redact(text)
    body = [line for line in KEYS[name].splitlines()[1:-1] if line and ": " not in line]
    assert [line for line in body if line in hidden] == []
    assert "(hidden)" in hidden
    assert hidden.splitlines()[0].endswith("key follows")
    assert hidden.splitlines()[-1].endswith("key ended")
    assert redact(hidden) == hidden


@pytest.mark.parametrize(
    ("text", "hidden"),
    [
        (
            "x\n-----BEGIN EC PRIVATE KEY-----\nMHcC\nAQEE\n-----END EC PRIVATE KEY-----\ny",
            "x\n-----BEGIN EC PRIVATE KEY-----(hidden)-----END EC PRIVATE KEY-----\ny",
        ),
        ("-----BEGIN PRIVATE KEY-----\nMHcC\nAQ", "-----BEGIN PRIVATE KEY-----(hidden)"),
        ("-----BEGIN PRIVATE KEY-----\nMHcC...\nthe rest stays", "-----BEGIN PRIVATE KEY-----(hidden)\nthe rest stays"),
        ("found -----BEGIN PRIVATE KEY----- in a file\ndone", "found -----BEGIN PRIVATE KEY----- in a file\ndone"),
        ("-----BEGIN CERTIFICATE-----\nMHcC", "-----BEGIN CERTIFICATE-----\nMHcC"),
        ("-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYI\n", "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYI\n"),
    ],
)
def test_what_is_no_key_stays(text: str, hidden: str) -> None:
    assert hide_private_keys(text) == hidden


def test_a_short_last_line_behind_a_growing_prefix_is_hidden() -> None:
    lines = ["-----BEGIN PRIVATE KEY-----", "Ab1" * 22, "AAECAwQF", "-----END PRIVATE KEY-----"]
    hidden = redact("".join(f"{'.' * 3 * number} {line}\n" for number, line in enumerate(lines)))
    assert hidden == " -----BEGIN PRIVATE KEY-----(hidden)-----END PRIVATE KEY-----\n"
