"""A run's secrets: what is made, who gets what, and that nothing shows them."""

import io
import ipaddress
import tarfile
from pathlib import Path

import pytest
from cryptography import x509

from nomad_testkit import plugin
from nomad_testkit.cluster.secrets import RunSecrets, Secret, new_gossip_key
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.examples.security import Security
from nomad_testkit.files.archives import archive
from nomad_testkit.redaction import hide_known
from nomad_testkit.targets.network import Instance

ALL = Security(tls=True, gossip_encryption=True, acl=True)
COLOCATED = Roles(("servers",), ("servers",), ("clients",))
SEPARATE = Roles(("consul",), ("servers",), ("clients",))
TOKENS = {f"consul-{kind}.token" for kind in ("agent", "default", "management", "nomad")} | {"nomad-management.token"}
GOSSIP = {"consul-gossip.key", "nomad-gossip.key"}
KIT = {"ca.pem", "kit.pem", "kit-key.pem"}
COMMON = {"ca.pem", "consul.pem", "consul-key.pem", "consul-gossip.key"} | {
    f"consul-{kind}.token" for kind in ("agent", "default", "nomad")
}
NOMAD_TLS = {"nomad.pem", "nomad-key.pem"}


@pytest.fixture
def secrets(tmp_path: Path) -> RunSecrets:
    return RunSecrets.create(tmp_path / "secrets", ALL, region="us-east-1")


def for_host(secrets: RunSecrets, group: str, roles: Roles = COLOCATED) -> dict[str, Secret]:
    instance = Instance("i-1", group, "running", "172.31.0.4", "54.1.2.3", "us-east-1a", "ami-1")
    return secrets.for_host(instance, "127.31.0.4", roles)


def names(pem: str) -> tuple[set[str], set[str]]:
    certificate = x509.load_pem_x509_certificate(pem.encode())
    found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    addresses: list[ipaddress.IPv4Address] = found.get_values_for_type(x509.IPAddress)  # type: ignore[assignment]
    return set(found.get_values_for_type(x509.DNSName)), {str(address) for address in addresses}


def test_everything_that_is_demanded_is_made_and_only_its_owner_reads_it(secrets: RunSecrets) -> None:
    assert set(secrets.values) == TOKENS | GOSSIP | KIT
    assert secrets.folder.stat().st_mode & 0o777 == 0o700
    files = {path.name: path for path in secrets.folder.iterdir()}
    assert set(files) == set(secrets.values)
    assert {path.stat().st_mode & 0o777 for path in files.values()} == {0o600}
    assert {name: path.read_text() for name, path in files.items()} == dict(secrets.values)


@pytest.mark.parametrize(
    ("security", "made"),
    [(Security(tls=True), KIT), (Security(gossip_encryption=True), GOSSIP), (Security(acl=True), TOKENS)],
)
def test_only_what_is_demanded_is_made(tmp_path: Path, security: Security, made: set[str]) -> None:
    secrets = RunSecrets.create(tmp_path / "secrets", security, region="us-east-1")
    assert set(secrets.values) == made
    assert set(for_host(secrets, "servers")) == {name for name in made if not name.startswith("kit")} | (
        {"consul.pem", "consul-key.pem", *NOMAD_TLS} if security.tls else set()
    )


def test_a_folder_that_cannot_be_made_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(TestkitError, match=r"the run's secrets cannot be written: .*No such file or directory"):
        RunSecrets.create(tmp_path / "missing" / "secrets", ALL, region="us-east-1")
    with pytest.raises(TestkitError, match=r"the run's secrets cannot be read: .*No such file or directory"):
        RunSecrets.load(tmp_path / "missing")


NOMAD_SERVER = NOMAD_TLS | {"nomad-management.token", "nomad-gossip.key"}


@pytest.mark.parametrize(
    ("group", "roles", "files"),
    [
        ("servers", COLOCATED, COMMON | NOMAD_SERVER | {"consul-management.token"}),
        ("clients", COLOCATED, COMMON | NOMAD_TLS),
        ("consul", SEPARATE, COMMON | {"consul-management.token"}),
        ("servers", SEPARATE, COMMON | NOMAD_SERVER),
    ],
)
def test_a_host_gets_what_its_agents_need(secrets: RunSecrets, group: str, roles: Roles, files: set[str]) -> None:
    given = for_host(secrets, group, roles)
    assert set(given) == files
    assert {given[name] for name in set(given) & set(secrets.values)} <= set(secrets.values.values())


@pytest.mark.parametrize(
    ("group", "roles", "consul", "nomad"),
    [
        ("servers", COLOCATED, "server", {"server"}),
        ("clients", COLOCATED, "client", {"client"}),
        ("servers", SEPARATE, "client", {"server"}),
        ("all", Roles(("all",), ("all",), ("all",)), "server", {"server", "client"}),
    ],
)
def test_what_certificates_name(secrets: RunSecrets, group: str, roles: Roles, consul: str, nomad: set[str]) -> None:
    files = for_host(secrets, group, roles)
    addresses = {"127.0.0.1", "172.31.0.4", "54.1.2.3", "127.31.0.4"}
    assert names(files["consul.pem"]) == ({f"{consul}.us-east-1.consul", "localhost"}, addresses)
    assert names(files["nomad.pem"]) == ({"localhost", *(f"{role}.us-east-1.nomad" for role in nomad)}, addresses)
    others = for_host(secrets, group, roles)
    assert len({made[f"{agent}-key.pem"] for made in (files, others) for agent in ("consul", "nomad")}) == 4


def test_another_process_reads_them_but_issues_nothing(secrets: RunSecrets) -> None:
    loaded = RunSecrets.load(secrets.folder)
    assert dict(loaded.values) == dict(secrets.values)
    assert loaded.access == secrets.access
    with pytest.raises(TestkitError, match="only the process that deploys a cluster can issue certificates"):
        for_host(loaded, "servers")


def test_nothing_shows_a_secret_but_its_use(secrets: RunSecrets) -> None:
    shown = [repr(secrets), repr(secrets.access), repr(secrets.values), repr(for_host(secrets, "servers"))]
    shown += [repr(secrets.environment()), f"{secrets!r}", repr([new_gossip_key()])]
    assert {"consul-gossip.key", "nomad-management.token", "kit-key.pem"} < secrets.values.keys()
    for name, value in secrets.values.items():
        if name not in ("ca.pem", "kit.pem"):
            assert value.splitlines(), name
            assert not any(line in text for text in shown for line in value.splitlines()), name
    assert f"{Secret('b1gs33cr3t')}" == "b1gs33cr3t"


def test_pytests_comparison_of_two_texts_shows_none() -> None:
    assert plugin.pytest_assertrepr_compare("==", Secret("b1gs33cr3t"), "other") == ["'(hidden)' == 'other'"]
    assert plugin.pytest_assertrepr_compare("in", "x", Secret("b1gs33cr3t")) == ["'x' in '(hidden)'"]
    assert plugin.pytest_assertrepr_compare("==", "x", "y") is None


def test_they_are_hidden_in_a_text(secrets: RunSecrets) -> None:
    token, gossip = secrets["nomad-management.token"], secrets["consul-gossip.key"]
    lines = secrets["kit-key.pem"].splitlines()
    text = f"token={token} {gossip}\n{lines[1]}\nelse {secrets['ca.pem']}"
    hosts_key = for_host(secrets, "servers")["nomad-key.pem"]
    assert hide_known(hosts_key) == "-----BEGIN EC PRIVATE KEY-----(hidden)-----END EC PRIVATE KEY-----\n"
    assert hide_known(text) == f"token=(hidden) (hidden)\n(hidden)\nelse {secrets['ca.pem']}"


def test_an_archive_holds_files_that_only_their_owner_reads() -> None:
    with tarfile.open(fileobj=io.BytesIO(archive({"a.token": "t0p", "b.pem": "x\n"}))) as tar:
        found = {entry.name: (tar.extractfile(entry).read().decode(), entry.mode) for entry in tar}  # type: ignore[union-attr]
    assert found == {"a.token": ("t0p", 0o600), "b.pem": ("x\n", 0o600)}


def test_a_secret_that_begins_another_one_and_a_key_that_is_cut_short_leave_nothing(tmp_path: Path) -> None:
    short = "7c41e9b05d2fa836"  # later tests of this process hide it too, so it must not be part of their ids
    RunSecrets(tmp_path, {"a.token": Secret(short), "b.token": Secret(f"{short}-and-more")})
    assert hide_known(f"x {short}-and-more y {short}") == "x (hidden) y (hidden)"
    assert "MIGH" not in hide_known("-----BEGIN PRIVATE KEY-----\nMIGHsecret")
