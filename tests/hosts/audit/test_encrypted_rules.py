"""The defects that need ACLs and keys, and the look-alikes of those with which the cluster of test_rules.py starts."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest
from support.cases.audit_rows import ENCRYPTED, ENCRYPTED_LOOK_ALIKES, Defect, plant
from support.eventually import eventually

from nomad_testkit import Cluster, Example, Settings, deployed
from nomad_testkit.audit import Report
from nomad_testkit.audit.tokenless import ANONYMOUS_ID
from nomad_testkit.errors import AgentApiError

WITHIN = 180.0
Audit = Callable[[str, Cluster], Report]
CONSUL = """
export CONSUL_HTTP_ADDR=https://127.0.0.1:8501 CONSUL_CACERT=/opt/consul/tls/ca/ca.pem
export CONSUL_HTTP_TOKEN_FILE=/etc/nomad-testkit/consul-management.token
"""
READING = """
namespace "default" {
  # policy = "write"
  policy = "read"
}
namespace "other" { capabilities = ["deny", "submit-job"] }
"""


@pytest.fixture(scope="module")
def cluster(nomad_settings: Settings, nomad_target: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("audit") / "encrypted"
    shutil.copytree(Example.load("nomad-consul-encrypted-cluster").folder, folder)
    file, inputs = folder / "example.toml", "[groups.clients.inputs]\n"
    file.write_text(file.read_text().replace(inputs, f"{inputs}spot_price = 0.1\n"))
    settings = replace(nomad_settings, servers=3, clients=1)
    with deployed(settings, Example.load(folder).with_settings(settings), target=nomad_target, progress=print) as one:
        yield one


def await_agent(cluster: Cluster, agent: Any) -> None:
    def responds() -> bool:
        try:
            with closing(cluster.clients[0].connect_through_shell(agent)) as client:
                return bool(client.agent())
        except AgentApiError:
            return False

    eventually("the restarted agent", responds, bool, seconds=WITHIN)


@pytest.fixture(scope="module")
def before(cluster: Cluster, audit: Audit) -> Report:
    cluster.nomad.raw.acl.create_policy("anonymous", {"Name": "anonymous", "Rules": READING})
    cluster.nomad.raw.acl.create_token({"Name": "lasting", "Type": "management"})
    plant(
        cluster.servers[0], CONSUL + 'key=$(consul keygen); consul keyring -install "$key"; consul keyring -use "$key"'
    )
    plant(cluster.clients[0], "shift_version -1; restart nomad")
    await_agent(cluster, "nomad")
    return audit("encrypted-look-alikes", cluster)


@pytest.fixture(scope="module")
def after(cluster: Cluster, before: Report, audit: Audit) -> Report:
    hosts = {cluster.names[host.instance_id]: host for host in cluster.hosts}
    cluster.nomad.raw.acl.create_policy(
        "anonymous", {"Name": "anonymous", "Rules": 'namespace "default" { policy = "write" }'}
    )
    cluster.nomad.raw.acl.create_token({"Name": "deployer", "Type": "management", "ExpirationTTL": "2h"})
    plant(hosts["servers-0"], CONSUL + 'consul acl set-agent-token default "$(cat "$CONSUL_HTTP_TOKEN_FILE")"')
    opening = f"""
        consul acl policy create -name open -rules 'key_prefix "app/" {{ policy = "write" }}'
        consul acl token update -accessor-id {ANONYMOUS_ID} -policy-name open
        until consul kv put -token anonymous app/planted yes; do sleep 0.2; done
        consul keyring -remove "$(cat /etc/nomad-testkit/consul-gossip.key)"
        consul acl set-agent-token agent anonymous
        until journalctl -u consul --since -2s | grep 'update blocked by ACLs'; do sleep 0.5; done
    """
    plant(hosts["servers-1"], CONSUL + opening)
    plant(hosts["servers-2"], "chown root /opt/consul/tls/agent-key.pem")
    # A certificate of three days that nothing renews.
    short = """
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3 -subj /CN=short \
          -keyout /opt/consul/grpc-key.pem -out /opt/consul/grpc.pem
        chown consul /opt/consul/grpc*.pem
        echo 'ports { grpc_tls = 8503 } tls { grpc { cert_file = "/opt/consul/grpc.pem"
          key_file = "/opt/consul/grpc-key.pem" } }' > /opt/consul/config/grpc.hcl
        restart consul
    """
    plant(hosts["clients-0"], short)
    await_agent(cluster, "consul")
    return audit("encrypted-defects", cluster)


@pytest.mark.parametrize("rule", ENCRYPTED_LOOK_ALIKES)
def test_a_look_alike_is_no_finding(rule: str, before: Report) -> None:
    assert rule in before.passed, (ENCRYPTED_LOOK_ALIKES[rule], before.findings, before.not_checked)


def test_every_rule_looks_at_the_sound_cluster_and_finds_no_error(before: Report) -> None:
    assert (before.not_checked, [one for one in before.findings if one.severity == "error"]) == ({}, [])


@pytest.mark.parametrize("defect", ENCRYPTED, ids=str)
def test_a_planted_defect_is_one_finding(defect: Defect, after: Report) -> None:
    defect.require(after)
