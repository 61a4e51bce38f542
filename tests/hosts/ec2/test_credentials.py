"""Tokens and certificates of agents that the kit did not set up: real agents on one host."""

import json
import socket
import subprocess
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.labs.ec2_box import Box, Launch

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.cluster.shell_environment import shell_environment
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import AgentApiError, BrokenError, SettingsError
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.hosts import tokens
from nomad_testkit.provision.terraform.hosts.credentials import await_credentials
from nomad_testkit.provision.terraform.state import Applied, Resource, State
from nomad_testkit.redaction import redact
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline, Pending, wait_until

pytestmark = pytest.mark.ci

CONSUL_TOKEN = "not-a-uuid-at-all"
# Nomad's CA file has only an intermediate certificate, its paths are relative, and its name is not the host's address.
USER_DATA = f"""#!/bin/bash -e
mkdir -p /srv/n /srv/c; cd /srv/n
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
openssl req -x509 $key -subj /CN=root -keyout root.key -out root.pem
openssl req -x509 $key -subj /CN=issuer -CA root.pem -CAkey root.key -keyout ca.key -out ca.pem
openssl req -x509 $key -subj /CN=agent -CA ca.pem -CAkey ca.key -keyout agent.key -out agent.pem \\
  -addext subjectAltName=DNS:server.global.nomad -addext basicConstraints=CA:FALSE
cat > nomad.hcl <<END
data_dir = "/srv/n/data"
server {{
  enabled = true
  bootstrap_expect = 1
}}
consul {{
  ca_file = "/not/this/one"
  auto_advertise = false
  server_auto_join = false
}}
acl {{ enabled = true }}
tls {{
  http = true
  ca_file = "ca.pem"
  cert_file = "agent.pem"
  key_file = "agent.key"
  verify_https_client = true
}}
END
cat > /srv/c/consul.json <<END
{{"server": true, "bootstrap": true, "data_dir": "/srv/c/data", "bind_addr": "127.0.0.1",
 "performance": {{"raft_multiplier": 1}},
 "acl": {{"enabled": true, "default_policy": "deny", "tokens": {{"initial_management": "{CONSUL_TOKEN}"}}}}}}
END
systemd-run -u own-consul $(command -v consul) agent -config-file /srv/c/consul.json
systemd-run -u own-nomad -p WorkingDirectory=/srv/n $(command -v nomad) agent -config /srv/n/nomad.hcl
"""
UNKNOWN = "0a1b2c3d-1111-2222-3333-444455556666"


@dataclass
class Attempt:
    """One search for credentials, with a run's folder of its own."""

    cluster: Cluster
    said: list[str]

    @property
    def token(self) -> str:
        """Nomad's token, as another process reads it."""
        assert self.cluster.secrets is not None
        return str(RunSecrets.load(self.cluster.secrets.folder).access.nomad_token)


Search = Callable[..., Attempt]


@pytest.fixture(scope="module")
def server(own_image: LocalImage, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Box]:
    with EmbeddedEc2.start(region="us-east-1", images=[own_image]) as cloud:
        launch = Launch(cloud, tmp_path_factory.mktemp("key"), ImageId=own_image.image_id)
        with launch(UserData=USER_DATA, InstanceType="t3.small") as box:
            box.await_user_data()
            yield box


@pytest.fixture(scope="module")
def search(server: Box, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Search]:
    target = EmbeddedTarget(server.cloud, own_image="")
    instance = Instance(server.instance_id, "servers", "running", server.private_ip, "", "us-east-1a", "")

    def run_it(state: State | None = None, *, pending: Callable[[], object] = str, **options: Any) -> Attempt:
        """`pending` is called whenever a credential is not there yet."""
        run, said = Run("nt-20300101-c4ed00", tmp_path_factory.mktemp("run")), list[str]()
        how: Any = {"ssh_user": "admin", "key_path": server.ssh.key_path, "secrets": RunSecrets.empty(run.secrets_path)}
        host = stack.enter_context(closing(Host(instance, address=server.address, **how)))
        host.survey()
        cluster = Cluster(run.run_id, target, [host], Roles(("servers",), ("servers",)), **how)
        settings = Settings.load(options={f"nomad_{name}": value for name, value in options.items()})
        deadline = Deadline.after(120)

        def phase(name: str, probe: Callable[[], Any]) -> Any:
            def look() -> Any:
                if isinstance(answer := probe(), Pending):
                    pending()
                return answer

            return wait_until(name, look, deadline=deadline)

        readiness: Any = SimpleNamespace(deadline=deadline, phase=phase)
        applied = Applied(Example.load("nomad-consul-colocated-cluster"), {}, {}, state=state or State())
        await_credentials(cluster, applied, readiness, Context(run, "", target, {}, settings, said.append))
        return Attempt(cluster, said)

    with ExitStack() as stack:
        yield run_it


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tokens, "LATE_SECONDS", 0.0)
    monkeypatch.setattr(tokens, "NAMED_SECONDS", 0.0)


@pytest.fixture(scope="module")
def bootstrapped(search: Search) -> Attempt:
    return search(bootstrap_acls="true")


def test_a_bootstrapped_cluster_with_mutual_tls_answers_this_and_other_processes(bootstrapped: Attempt) -> None:
    cluster = bootstrapped.cluster
    assert bootstrapped.said == [
        "Consul has ACLs: token from the setting acl.tokens.initial_management of the servers",
        "Nomad requires TLS: CA from host:ca.pem, client certificate from host:agent.pem",
        "Nomad has ACLs: token from --nomad-bootstrap-acls",
    ]
    description = json.loads(json.dumps(cluster.describe()))
    with closing(Cluster.from_description(description, target=cluster.target)) as other:
        for one in (cluster, other):
            assert one.nomad.get("/v1/acl/token/self")["Type"] == "management"
            assert one.consul.agent()["Config"]["Server"]
            assert one.secrets
            assert (one.secrets.has_set_up_acls("nomad"), one.secrets.has_set_up_acls("consul")) == (True, False)
    environment = shell_environment(description, region="us-east-1")
    assert bootstrapped.token not in json.dumps(description) + str(environment) + redact(f"x {bootstrapped.token} x")
    assert all(path.stat().st_mode & 0o077 == 0 for path in Path(description["secrets_path"]).iterdir())
    (nomad,) = (agent.path for agent in get_agents(Settings.load(environ={}), progress=print) if agent.name == "nomad")
    script = f"{environment}\n{nomad} acl token self"
    assert "management" in subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=True).stdout


@pytest.mark.usefixtures("bootstrapped", "impatient")
@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({}, "found none. Name its source with --nomad-credential nomad_token=... .* with --nomad-bootstrap-acls"),
        ({"bootstrap_acls": "true"}, "nomad_token=... .* cannot be bootstrapped: ACL bootstrap already done"),
        ({"credential": ["nomad_token=output:id"]}, "nomad_token in the output id .*, but Nomad does not accept"),
        ({"credential": ["nomad_token=host:/none"]}, "in the file /none .*, but no host has that"),
        (
            {"credential": ["nomad_token=secret:no/such-1"]},
            "secret no/such-1 .* but it does not exist, or has no value",
        ),
        ({"credential": ["nomad_token=output:typo"]}, "option --nomad-credential.* no such output; found: id"),
        ({"credential": ["nomad_ca=output:id"]}, "but it has no certificate in PEM format"),
    ],
)
def test_without_a_credential_the_error_names_the_setting(
    search: Search, bootstrapped: Attempt, options: Mapping[str, Any], said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TOKEN", bootstrapped.token)  # would be accepted, but is never looked at
    with pytest.raises((BrokenError, SettingsError), match=said) as caught:
        search(State(outputs={"id": UNKNOWN}), **options)
    assert UNKNOWN not in str(caught.value)
    assert redact(str(caught.value)) == str(caught.value)


def test_the_management_token_is_preferred_to_a_weaker_one(search: Search, bootstrapped: Attempt) -> None:
    nomad = bootstrapped.cluster.nomad
    nomad.put("/v1/acl/policy/reads", {"Name": "reads", "Rules": 'agent { policy = "read" }'})
    weak = nomad.raw.acl.create_token({"Type": "client", "Policies": ["reads"]})["SecretID"]
    generated = Resource("", "random_uuid", "root", None, {"result": bootstrapped.token})
    found = search(State((generated,), {"id": UNKNOWN, "user_token": weak}))
    assert (found.token, found.said[-1]) == (bootstrapped.token, "Nomad has ACLs: token from random_uuid.root")


@pytest.mark.parametrize("kind", ["secret", "parameter", "host", "consul"])
@pytest.mark.parametrize("is_named", [False, True], ids=["found", "named"])
def test_a_token_that_is_stored_late(
    search: Search, server: Box, bootstrapped: Attempt, kind: str, is_named: bool
) -> None:
    secrets, ssm, consul = (
        server.cloud.client("secretsmanager"),
        server.cloud.client("ssm"),
        bootstrapped.cluster.consul,
    )
    name, text = f"late-{is_named}", json.dumps({"AccessorID": UNKNOWN, "SecretID": bootstrapped.token})
    resources = (
        Resource("", "aws_secretsmanager_secret", "it", None, {"arn": name}),
        Resource("", "aws_ssm_parameter", "it", None, {"name": name, "value": "placeholder"}),
    )
    places: dict[str, tuple[str, Callable[[], object], Callable[[], object]]] = {
        "secret": (
            name if is_named else "aws_secretsmanager_secret.it",
            lambda: secrets.create_secret(Name=name, SecretString=text),
            lambda: secrets.delete_secret(SecretId=name, ForceDeleteWithoutRecovery=True),
        ),
        "parameter": (
            "aws_ssm_parameter.it",
            lambda: ssm.put_parameter(Name=name, Value=text, Type="SecureString"),
            lambda: ssm.delete_parameter(Name=name),
        ),
        "host": ("/root/a", lambda: server.ssh.put(text, "/root/a", sudo=True), lambda: server.run("rm /root/a")),
        "consul": ("a/b", lambda: consul.put_key("a/b", text), lambda: consul.delete_key("a/b")),
    }
    source, store, remove = places[kind]
    source = f"{kind}:{source}{'#SecretID' * is_named}"
    try:
        found = search(State(resources), pending=cache(store), credential=[f"nomad_token={source}"] * is_named)
    finally:
        remove()
    assert (found.token, found.said[-1]) == (bootstrapped.token, f"Nomad has ACLs: token from {source}")


def test_named_certificates_replace_those_of_the_host(search: Search, server: Box, bootstrapped: Attempt) -> None:
    files = {name: server.run(f"cat /srv/n/{name}") for name in ("ca.pem", "agent.pem", "agent.key")}
    outputs = {
        "tls": {"ca": b64encode(files["ca.pem"].encode()).decode()},
        "both": files["agent.pem"] + files["agent.key"],
    }
    state = State(outputs={**outputs, "token": bootstrapped.token})
    found = search(state, credential=["nomad_ca=output:tls#ca", "nomad_cert=output:both"])
    assert found.said[1] == "Nomad requires TLS: CA from output:tls#ca, client certificate from output:both"
    assert found.cluster.nomad.agent()["config"]["ACL"]["Enabled"]


def test_an_agent_with_a_certificate_of_another_ca_or_name_is_refused(server: Box, bootstrapped: Attempt) -> None:
    secrets = bootstrapped.cluster.secrets
    assert secrets is not None
    access = secrets.access

    def dial(timeout: float) -> socket.socket:
        return socket.create_connection((server.address, 4646), timeout)

    other = secrets.folder.parent / "other.pem"
    other.write_text(server.cloud.certificate())
    for wrong in (replace(access.https["nomad"], ca_path=other), replace(access.https["nomad"], server_name="other")):
        with (
            closing(replace(access, https={"nomad": wrong}).nomad(server.address, dial=dial)) as client,
            pytest.raises(AgentApiError, match="TLS failed"),
        ):
            client.leader()
