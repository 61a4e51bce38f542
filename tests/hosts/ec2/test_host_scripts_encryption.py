"""The options of the host scripts for encryption and ACLs, on two real hosts."""

import base64
import os
import shlex
import uuid
from collections.abc import Mapping

import pytest
from support.labs.script_host import RUN_CONSUL, RUN_NOMAD, TAGS, File, ScriptHost

from nomad_testkit.ec2.vpc.certificates import CertificateAuthority

Pair = tuple[ScriptHost, ScriptHost]

CONSUL, NOMAD = "https://127.0.0.1:8501", "https://127.0.0.1:4646"
FOLDER = "/etc/cluster"
CA = f"{FOLDER}/ca/ca.pem"
TOKENS = ("management", "agent", "default", "nomad", "bootstrap")

GOSSIP = ["--enable-gossip-encryption", "--gossip-encryption-key-file", f"{FOLDER}/consul-gossip"]
RPC = [
    *("--enable-rpc-encryption", "--ca-path", f"{FOLDER}/ca", "--verify-server-hostname"),
    *("--cert-file-path", f"{FOLDER}/consul.pem", "--key-file-path", f"{FOLDER}/consul-key.pem"),
]
ACL = [
    *("--enable-https", "--verify-https-client", "--enable-acl", "--acl-agent-token-file", f"{FOLDER}/agent"),
    *("--acl-default-token-file", f"{FOLDER}/default"),
]
SERVER_ACL = [
    *("--acl-initial-management-token-file", f"{FOLDER}/management"),
    *("--acl-nomad-token-file", f"{FOLDER}/nomad"),
]
NOMAD_TLS = [
    *("--enable-rpc-encryption", "--ca-file-path", CA, "--verify-server-hostname", "--enable-https"),
    *("--cert-file-path", f"{FOLDER}/nomad.pem", "--key-file-path", f"{FOLDER}/nomad-key.pem"),
    *("--verify-https-client", "--enable-acl"),
    *("--consul-https", "--consul-ca-file-path", CA, "--consul-token-file", f"{FOLDER}/nomad"),
    *("--consul-cert-file-path", f"{FOLDER}/nomad.pem", "--consul-key-file-path", f"{FOLDER}/nomad-key.pem"),
]
NOMAD_SERVER = [
    *("--enable-gossip-encryption", "--gossip-encryption-key-file", f"{FOLDER}/nomad-gossip"),
    *("--acl-bootstrap-token-file", f"{FOLDER}/bootstrap"),
]
CERTIFICATE = ["--cert", f"{FOLDER}/nomad.pem", "--key", f"{FOLDER}/nomad-key.pem"]


def gossip_key() -> str:
    return base64.b64encode(os.urandom(32)).decode()


@pytest.fixture(scope="module")
def authority() -> CertificateAuthority:
    return CertificateAuthority("the tests' CA")


@pytest.fixture(scope="module")
def secrets() -> Mapping[str, str]:
    """Return the secrets of both hosts by the names of their files."""
    return {
        **{name: str(uuid.uuid4()) for name in TOKENS},
        **{name: gossip_key() for name in ("consul-gossip", "nomad-gossip")},
    }


def prepare(hosts: Pair, authority: CertificateAuthority, secrets: Mapping[str, str]) -> None:
    """Stop all agents, and copy certificates, keys and tokens to both hosts."""
    for role, host in zip(("server", "client"), hosts, strict=True):
        host.reset()
        files = [File(CA, authority.cert_pem), *certificates(authority, role)]
        for name, secret in secrets.items():
            files.append(File(f"{FOLDER}/{name}", f"{secret}\n", mode=0o600))
            # For curl, since sudo writes command lines into the journal.
            headers = f"X-Consul-Token: {secret}\nX-Nomad-Token: {secret}\n"
            files.append(File(f"{FOLDER}/{name}.headers", headers, mode=0o600))
        host.run(f"rm -rf {FOLDER}")
        host.put_files(files)


def certificates(authority: CertificateAuthority, role: str) -> list[File]:
    """Make certificates for both agents of a host, as `consul tls cert create` and `nomad tls cert create` do."""
    files = []
    for agent, name in (("consul", f"{role}.us-east-1.consul"), ("nomad", f"{role}.us-east-1.nomad")):
        made = authority.issue([name, "localhost"], ["127.0.0.1"])
        files.append(File(f"{FOLDER}/{agent}.pem", made.cert_pem))
        files.append(File(f"{FOLDER}/{agent}-key.pem", made.key_pem, mode=0o600, owner=agent))
    return files


@pytest.fixture(scope="module")
def secure(hosts: Pair, authority: CertificateAuthority, secrets: Mapping[str, str]) -> Pair:
    """A cluster with all options for encryption and ACLs, whose agents start at the same moment."""
    server, client = hosts
    prepare(hosts, authority, secrets)
    run_consul = shlex.join([RUN_CONSUL, "--client", *TAGS, *GOSSIP, *RPC, *ACL])
    client.start_script("/bin/sh", "-c", f"{run_consul} && {shlex.join([RUN_NOMAD, '--client', *NOMAD_TLS])}")
    server.script(RUN_CONSUL, "--server", *TAGS, *GOSSIP, *RPC, *ACL, *SERVER_ACL)
    server.script(RUN_NOMAD, "--server", "--num-servers", "1", *NOMAD_TLS, *NOMAD_SERVER)
    client.await_script()
    return hosts


def with_token(name: str) -> list[str]:
    return ["--cacert", CA, *CERTIFICATE, "-H", f"@{FOLDER}/{name}.headers"]


def test_a_cluster_with_everything(secure: Pair) -> None:
    server, client = secure
    # Both agents know each other, and their tokens. A node may still be initializing when its agent's unit is active.
    nodes = f"curl -s {shlex.join(with_token('bootstrap'))} {NOMAD}/v1/nodes"
    server.await_answer("a ready node", nodes, '"Status":"ready"')
    (node,) = server.get(f"{NOMAD}/v1/nodes", *with_token("bootstrap"))
    assert node["Name"] == client.instance_id
    server.await_answer(
        "the client's registration",
        f"curl -s {' '.join(with_token('agent'))} {CONSUL}/v1/catalog/service/nomad-client",
        client.instance_id,
    )
    own = server.get(f"{NOMAD}/v1/acl/token/self", *with_token("bootstrap"))
    assert own["Type"] == "management"
    policies = {
        name: [one["Name"] for one in server.get(f"{CONSUL}/v1/acl/token/self", *with_token(name))["Policies"]]
        for name in ("management", "agent", "default", "nomad")
    }
    assert policies == {
        "management": ["global-management"],
        "agent": ["consul-agent"],
        "default": ["consul-default"],
        "nomad": ["nomad-agent"],
    }

    consul = server.get(f"{CONSUL}/v1/agent/self", *with_token("management"))["Stats"]["serf_lan"]["encrypted"]
    nomad = server.get(f"{NOMAD}/v1/agent/self", *with_token("bootstrap"))["stats"]["serf"]["encrypted"]
    assert (consul, nomad) == ("true", "true")

    # With --verify-https-client, clients without a certificate are refused.
    for url in (f"{NOMAD}/v1/nodes", f"{CONSUL}/v1/acl/tokens"):
        said = server.run(f"curl -s -o /dev/null -w '%{{http_code}} %{{exitcode}}' --cacert {CA} {url} || true")
        assert said in ("000 55", "000 56")  # it cannot send, or receive


def test_the_scripts_may_run_again_and_refuse_another_first_token(secure: Pair) -> None:
    server, _ = secure
    again = [RUN_NOMAD, "--server", "--num-servers", "1", *NOMAD_TLS, *NOMAD_SERVER]
    assert "runs already" in server.script(RUN_CONSUL, "--server", *TAGS, *GOSSIP, *RPC, *ACL, *SERVER_ACL)
    assert "runs already" in server.script(*again)
    server.write("/root/another", str(uuid.uuid4()), mode=0o600)
    again[again.index(f"{FOLDER}/bootstrap")] = "/root/another"
    said = server.refused(*again)
    assert "status=1" in said
    assert "Nomad says 'ACL bootstrap already done (reset index: " in said
    assert "and does not know the token that was given" in said
