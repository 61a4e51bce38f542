"""The bundled tests that try an action find the defects that need ACLs or TLS; tests/hosts/colocated has the others."""

import re
from contextlib import ExitStack
from functools import partial

import pytest
from support.eventually import eventually
from support.labs.tried_actions import failures, planted, untried

from nomad_testkit import Cluster
from nomad_testkit.errors import CheckFailed
from nomad_testkit.scenarios import actions
from nomad_testkit.suite import test_cluster as bundled

pytestmark = pytest.mark.encrypted

WRITES = bundled.test_agents_with_acls_deny_writes_without_a_token
ANONYMOUS = "/v1/acl/token/00000000-0000-0000-0000-000000000002"


def await_denial(cluster: Cluster) -> None:
    """Wait until clients have dropped the rights in their caches."""

    def error() -> str:
        try:
            WRITES(cluster)
        except CheckFailed as failure:
            return str(failure)
        return ""

    eventually("every write to be denied", error, "".__eq__)


def leftovers(cluster: Cluster) -> list[str]:
    consul, nomad = cluster.consul, cluster.nomad
    listed = [
        *(consul.send("GET", "/v1/acl/policies").text, str(consul.raw.kv.get("", keys=True))),
        *(str(host.consul.get("/v1/agent/services")) for host in cluster.hosts),
        *(str(nomad.get(path, namespace="*")) for path in ("/v1/jobs", "/v1/vars")),
    ]
    return re.findall(r"nomad-testkit-anonymous-\w+", " ".join(listed))


def test_a_default_token_that_may_write_is_found_at_its_agent(nomad_cluster: Cluster) -> None:
    assert nomad_cluster.secrets is not None
    victim = nomad_cluster.clients[0]
    victim.consul.put("/v1/agent/token/default", {"Token": str(nomad_cluster.secrets["consul-management.token"])})
    try:
        (failure,) = failures(WRITES, nomad_cluster)
    finally:
        victim.consul.put("/v1/agent/reload", None)  # it takes the token from its file again
    could = "could write a key, register a service, create an ACL policy, configure autopilot;"
    assert re.match(rf"clients-0 .*: write to consul without a token: .*{could}", failure)
    assert leftovers(nomad_cluster) == []
    WRITES(nomad_cluster)


def test_consuls_anonymous_token_with_a_policy_of_any_name_is_found(nomad_cluster: Cluster) -> None:
    consul = nomad_cluster.consul
    token, rules = consul.get(ANONYMOUS), 'key_prefix "" { policy = "write" }'
    with ExitStack() as stack:
        policy = consul.send("PUT", "/v1/acl/policy", {"Name": "open", "Rules": rules}).json()
        stack.callback(consul.delete, f"/v1/acl/policy/{policy['ID']}")
        consul.put(ANONYMOUS, {**token, "Policies": [*(token.get("Policies") or ()), {"ID": policy["ID"]}]})
        stack.callback(consul.put, ANONYMOUS, token)
        found = failures(WRITES, nomad_cluster)
    assert any(re.match(r"servers-\d .*: write to consul without a token: .* could write a key;", one) for one in found)
    assert leftovers(nomad_cluster) == []
    await_denial(nomad_cluster)


def test_nomads_anonymous_policy_is_judged_by_what_it_allows(nomad_cluster: Cluster) -> None:
    nomad, path = nomad_cluster.nomad, "/v1/acl/policy/anonymous"
    with ExitStack() as stack:
        # Other tests expect that an anonymous request may not read the namespace default.
        nomad.put("/v1/namespace/open", {"Name": "open"})
        stack.callback(nomad.delete, "/v1/namespace/open")
        nomad.put(path, {"Name": "anonymous", "Rules": 'namespace "open" {\n# policy = "write"\npolicy = "read"\n}'})
        stack.callback(nomad.delete, path)
        WRITES(nomad_cluster)
        variables = 'variables { path "*" { capabilities = ["write"] } }'
        rules = f'namespace "open" {{\npolicy = "write"\n{variables}\n}}\n'
        rules += 'node { policy = "write" }\noperator { policy = "write" }'
        nomad.put(path, {"Name": "anonymous", "Rules": rules})
        found = failures(WRITES, nomad_cluster)
    could = "could configure autopilot, change a node, submit a job in the namespace open, write a variable in the name"
    assert re.match(rf"servers-\d .*: write to nomad without a token: .*{could}space open;", found[0]), found
    assert leftovers(nomad_cluster) == []
    await_denial(nomad_cluster)


def test_a_renewed_certificate_is_found_on_each_port_and_no_reload_hides_it(nomad_cluster: Cluster) -> None:
    one, other = "/opt/consul/tls/agent.pem", "/opt/nomad/tls/agent.pem"
    swap = f"mv {one} {one}.old; mv {other} {one}; mv {one}.old {other}"
    with planted(nomad_cluster.servers[0], swap, swap):
        listed = untried(bundled.test_agents_reload, nomad_cluster)
        found = failures(partial(actions.try_handshakes, renewal_seconds=0), nomad_cluster)
    assert list(listed) == ["reload of consul on servers-0", "reload of nomad on servers-0"]
    ports = re.findall(r"^servers-0 .* with (.*) port: .* while \S+ has another", "\n".join(found), re.MULTILINE)
    assert {"consul's HTTPS", "consul's RPC", "nomad's HTTPS", "nomad's RPC"} <= set(ports), found
