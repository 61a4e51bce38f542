"""Check the signatures of SHA256SUMS with the real gpgv."""

import hashlib
import shutil
from datetime import UTC, datetime
from pathlib import Path

import host_signature
import pytest
from support.fakes.file_site import FileSite
from support.fakes.release_keys import SigningKeys

from nomad_testkit.downloads.agents import get_agent, preflight
from nomad_testkit.downloads.agents.release import published_sha256, zip_name
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentSourceError

SUMS = f"{'a' * 64}  {zip_name('nomad', '9.9.9')}\n".encode()
PATH = "/nomad/9.9.9/nomad_9.9.9_SHA256SUMS"


def published() -> str:
    return published_sha256("nomad", "9.9.9")


@pytest.fixture
def site(site: FileSite) -> FileSite:
    site.files[PATH] = SUMS
    return site


@pytest.mark.parametrize(
    ("signed_by", "known"),
    [(["ours"], ["ours"]), (["another", "ours"], ["ours"]), (["ours"], ["another", "ours"])],
)
def test_one_signature_by_a_known_key_is_enough(
    site: FileSite, release_keys: SigningKeys, tmp_path: Path, signed_by: list[str], known: list[str]
) -> None:
    site.sign = lambda content: release_keys.sign(content, *signed_by)
    (tmp_path / "releases.asc").write_bytes(release_keys.public(*known))
    assert published() == "a" * 64
    assert site.requests == [PATH, f"{PATH}.sig"]


def refused(reason: str) -> None:
    with pytest.raises(AgentSourceError, match=f"the signature of https://.*{PATH} is refused: {reason}") as caught:
        published()
    assert "name the file with its public key in $NOMAD_TESTKIT_RELEASES_KEY" in str(caught.value)


def test_another_keys_signature_is_refused_with_both(site: FileSite, release_keys: SigningKeys, tmp_path: Path) -> None:
    site.sign = lambda content: release_keys.sign(content, "another")
    refused(f"it is signed by {release_keys.fingerprint('another')[-16:]}, expected a key of {tmp_path}/releases.asc")


def test_sums_that_were_changed_are_refused(site: FileSite, release_keys: SigningKeys) -> None:
    site.files[f"{PATH}.sig"] = release_keys.sign(SUMS, "ours")
    site.files[PATH] = SUMS.replace(b"a", b"b")
    refused("the signature, by the key [0-9A-F]{16}, does not match the file")


@pytest.mark.parametrize("signature", [b"", b"<html>", SUMS])
def test_what_is_no_signature_is_refused(site: FileSite, signature: bytes) -> None:
    site.files[f"{PATH}.sig"] = signature
    refused("it is no signature: ")


@pytest.mark.parametrize(
    ("key", "reason"),
    [
        (b"-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nmQIN", "its end is missing"),
        (b"-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nm?QIN\n-----END PGP PUBLIC KEY BLOCK-----\n", "base64 is damaged"),
        (None, "No such file or directory"),
    ],
)
def test_a_key_that_cannot_be_read_is_named(site: FileSite, key: bytes | None, reason: str, tmp_path: Path) -> None:
    (tmp_path / "releases.asc").unlink()
    if key is not None:
        (tmp_path / "releases.asc").write_bytes(key)
    refused(f"the key {tmp_path}/releases.asc cannot be read: .*{reason}")


def test_sums_without_a_signature_are_refused_and_nothing_else_is_tried(site: FileSite, tmp_path: Path) -> None:
    site.sign = None
    with pytest.raises(AgentSourceError, match=r"comes without its signature: .*SHA256SUMS\.sig: HTTP 404"):
        get_agent("nomad", "9.9.9", cache=Cache(tmp_path / "cache"), progress=print)
    assert [path for path in (tmp_path / "cache").rglob("*") if path.is_file()] == []
    (missing,) = preflight("nomad", "9.9.9", cache=Cache(tmp_path / "cache"))
    assert "comes without its signature" in missing.remedy


def test_hashicorps_own_key_is_the_one_by_default(site: FileSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOMAD_TESTKIT_RELEASES_KEY")
    refused("it is signed by [0-9A-F]+, expected C874011F0AB405110D02105534365D9472D7468F")
    assert site.requests[-1] == f"{PATH}.72D7468F.sig"


def test_a_signature_without_the_keys_name_is_checked_with_the_same_key(
    site: FileSite, release_keys: SigningKeys, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NOMAD_TESTKIT_RELEASES_KEY")
    site.files[f"{PATH}.sig"], site.sign = release_keys.sign(SUMS, "ours"), None
    refused("it is signed by [0-9A-F]+, expected C874011F0AB405110D02105534365D9472D7468F")
    assert site.requests == [PATH, f"{PATH}.72D7468F.sig", f"{PATH}.sig"]


def test_the_key_that_is_brought_along_is_the_pinned_one() -> None:
    """A key of version 4 begins with its public key packet, whose hash is the fingerprint (RFC 4880, 12.2)."""
    key = host_signature.binary(host_signature.KEY.read_bytes())
    assert key[0] == 0x99, "a public key packet with two bytes of length"
    packet = key[1 : 3 + int.from_bytes(key[1:3], "big")]
    assert hashlib.sha1(b"\x99" + packet).hexdigest().upper() == host_signature.FINGERPRINT


def test_a_missing_gpgv_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "install the package gpgv" in host_signature.signature_fault(tmp_path / "sums", tmp_path / "sums.sig")


def test_gpg_serves_where_gpgv_is_missing(
    release_keys: SigningKeys, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "gpg").symlink_to(str(shutil.which("gpg")))
    monkeypatch.setenv("PATH", str(tmp_path))
    (sums := tmp_path / "sums").write_bytes(SUMS)
    (key := tmp_path / "key").write_bytes(release_keys.public("ours"))

    def fault(content: bytes, signer: str) -> str:
        (tmp_path / "sig").write_bytes(release_keys.sign(content, signer))
        return host_signature.signature_fault(sums, tmp_path / "sig", key)

    assert fault(SUMS, "ours") == ""
    assert "does not match the file" in fault(b"other sums", "ours")
    assert fault(SUMS, "another").startswith("it is signed by")


@pytest.mark.parametrize("subkey", ["B0B441097685B676", "C820C6D5CD27AB87"])
def test_gpgv_checks_a_signature_of_each_signing_subkey(subkey: str, tmp_path: Path) -> None:
    """A made-up signature (RFC 4880, 5.2.3) does not match a key that gpgv has; of any other, it names the issuer."""
    created = b"\x05\x02" + int(datetime(2021, 5, 1, tzinfo=UTC).timestamp()).to_bytes(4, "big")
    issuer = b"\x09\x10" + bytes.fromhex(subkey)
    packet = b"\x04\x00\x01\x08" + b"\x00\x06" + created + b"\x00\x0a" + issuer + b"\x00\x00" + b"\x00\x01\x01"
    (tmp_path / "sums").write_bytes(SUMS)
    (tmp_path / "sig").write_bytes(bytes([0x88, len(packet)]) + packet)
    fault = host_signature.signature_fault(tmp_path / "sums", tmp_path / "sig")
    assert fault == f"the signature, by the key {subkey}, does not match the file"
