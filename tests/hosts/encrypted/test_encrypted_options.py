"""What run-consul and run-nomad set up with their options for ACLs and TLS."""

import ssl

import pytest

from nomad_testkit import Cluster, Host
from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.credentials import CONSUL_HTTP_PORT, CONSUL_HTTPS_PORT
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.cluster.secrets import CA, CONSUL_AGENT, CONSUL_NOMAD, KIT_CERT, KIT_KEY, RunSecrets
from nomad_testkit.errors import AgentApiError
from nomad_testkit.suite.test_encrypted import shake_hands

pytestmark = pytest.mark.encrypted


@pytest.fixture
def secrets(nomad_cluster: Cluster) -> RunSecrets:
    assert nomad_cluster.secrets is not None
    return nomad_cluster.secrets


def consul_of(host: Host, secrets: RunSecrets, token: str | None = None) -> ConsulClient:
    return ConsulClient(f"https://{host.address}:{CONSUL_HTTPS_PORT}", token, verify=str(secrets.folder / CA))


def test_consul_serves_no_plain_http_on_its_own_host_either(nomad_cluster: Cluster) -> None:
    for host in nomad_cluster.hosts:
        with pytest.raises(ConnectionRefusedError):
            host.ssh.dial("127.0.0.1", CONSUL_HTTP_PORT).close()


def test_nomads_rpc_requires_the_name_of_an_agent_in_a_certificate(nomad_cluster: Cluster, secrets: RunSecrets) -> None:
    for host in nomad_cluster.nomad_servers:
        with pytest.raises((ssl.SSLError, ConnectionResetError), match=r"(?i)bad.certificate"):
            shake_hands(host, "nomad", secrets, secrets.folder / KIT_CERT, secrets.folder / KIT_KEY)


def test_anonymous_requests_see_what_consuls_dns_shows_anyone(nomad_cluster: Cluster, secrets: RunSecrets) -> None:
    anonymous = consul_of(nomad_cluster.consul_servers[0], secrets)
    assert {"consul", "nomad", "nomad-client"} <= set(anonymous.services())
    assert {node["Node"] for node in anonymous.nodes()} == {host.instance_id for host in nomad_cluster.hosts}


def test_the_agents_own_tokens_have_least_privileges(nomad_cluster: Cluster, secrets: RunSecrets) -> None:
    host = nomad_cluster.consul_servers[0]
    for name in (CONSUL_AGENT, CONSUL_NOMAD):
        consul = consul_of(host, secrets, secrets[name])
        assert consul.nodes() != []
        with pytest.raises(AgentApiError, match="answered 403"):
            consul.put_key("x", "y")
        with pytest.raises(AgentApiError, match="answered 403"):
            consul.get("/v1/acl/tokens")


KEY = "nomad-testkit/greeting"
READS = """
job "reads" {
  type = "batch"
  group "one" {
    consul {}
    task "cat" {
      driver = "raw_exec"
      config {
        command = "/bin/cat"
        args    = ["local/value"]
      }
      template {
        destination = "local/value"
        data        = <<-EOF
          {{ key "nomad-testkit/greeting" }} {{ with nomadVar "nomad/jobs" }}{{ .greeting }}{{ end }}
        EOF
      }
    }
  }
}
"""


def test_a_job_reads_consuls_keys_and_nomads_variables(nomad_cluster: Cluster) -> None:
    """With Nomad 1.10 and newer it logs in to Consul with its workload identity, or its template waits for ever."""
    assert nomad_cluster.consul.put_key(KEY, "hello from Consul")
    assert nomad_cluster.nomad.put_variable("nomad/jobs", {"greeting": "and from Nomad"})
    try:
        with nomad_cluster.submitted(READS) as job:
            nomad_cluster.require(BatchCompleted(job, output="hello from Consul and from Nomad"), within=120)
    finally:
        nomad_cluster.consul.delete_key(KEY)
