"""A credential goes only to the cluster that it belongs to, at an address that has shown to be that cluster's."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext, suppress
from dataclasses import replace
from itertools import chain, repeat
from pathlib import Path
from typing import Any

import pytest
from support.eventually import eventually
from support.fakes.scripted_agent import ScriptedAgent, scripted_agent

from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.agents.clients.transport import POOL_SIZE
from nomad_testkit.cluster.shell_environment import shell_environment
from nomad_testkit.errors import AgentApiError, WrongCluster
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.connected import credentials
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.credentials import fingerprint, objection
from nomad_testkit.targets.connected.source import ConnectedSource

IDENTITY = {"nomad": {"keys": ["key-1"], "servers": ["id-1"], "addresses": ["10.0.0.1"]}}
KEYS, MEMBERS, PEERS = "/.well-known/jwks.json", "/v1/agent/members", "/v1/status/peers"
LAB, PROD = "http://lab.example", "http://prod.example"


@pytest.fixture(autouse=True)
def _environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setenv("NOMAD_TOKEN", "token-of-lab")
    monkeypatch.delenv("NOMAD_ADDR", raising=False)


def showing(key: str | None, server: str, address: str, *, acls: bool = True) -> dict[str, dict[str, Any]]:
    """Return the answers of a cluster with one server."""
    member = {"Name": "s.eu", "Addr": address, "Status": "alive", "Tags": {"id": server, "region": "eu"}}
    public = {PEERS: [f"{address}:4647"], "/v1/nodes": []} | ({KEYS: {"keys": [{"kid": key}]}} if key else {})
    listed = {MEMBERS: {"Members": [member]}}
    return {"public": public, "private": listed} if acls else {"public": public | listed, "private": {}}


def lab_at(url: str, **more: Any) -> Connection:
    facts: dict[str, Any] = {"identity": IDENTITY, "fingerprints": [fingerprint("token-of-lab")], **more}
    return Connection("lab", url, None, "eu", **facts)


def stored(connection: Connection, without: tuple[str, ...] = ()) -> Run:
    run, target = Run.new(connection.label), ConnectedSource(connection).describe()
    hosts = [{"instance_id": "s", "group": "nomad-servers", "private_ip": "10.0.0.1"}]
    target = {name: value for name, value in target.items() if name not in without}
    run.note({"target": target, "hosts": hosts, "roles": {"nomad_servers": ["nomad-servers"]}, "kept": True})
    return run


@pytest.fixture(name="lab")
def _lab() -> Iterator[ScriptedAgent]:
    with scripted_agent(**showing("key-1", "id-1", "10.0.0.1")) as agent:
        yield agent


@pytest.mark.parametrize(
    ("answers", "accepted", "sees_token"),
    [
        pytest.param(showing("key-1", "id-9", "10.0.0.9"), True, True, id="all servers were replaced"),
        pytest.param(showing("key-9", "id-1", "10.0.0.1", acls=False), True, True, id="the keys were rotated"),
        pytest.param(showing(None, "id-1", "10.0.0.1"), True, True, id="no public keys"),
        pytest.param(showing("key-9", "id-9", "10.0.0.9"), False, False, id="another cluster"),
        pytest.param(showing("key-9", "id-9", "10.0.0.1"), False, False, id="another one with the same addresses"),
        pytest.param(showing(None, "id-9", "10.0.0.9"), False, False, id="another one without public keys"),
        pytest.param(showing(None, "id-9", "10.0.0.1"), False, True, id="only the token can tell"),
        pytest.param({}, False, False, id="a web server"),
        pytest.param({"public": dict.fromkeys((KEYS, MEMBERS, PEERS), "hello")}, False, False, id="another API"),
    ],
)
def test_what_is_at_the_address_decides(answers: dict[str, Any], accepted: bool, sees_token: bool) -> None:
    with scripted_agent(**answers) as agent, closing(ConnectedSource(lab_at(agent.url))) as source:
        if accepted:
            source.nomad.get("/v1/nodes")
        else:
            with pytest.raises(WrongCluster, match=r"expected lab, found .*`nomad-testkit connect lab` again"):
                source.nomad.get("/v1/nodes")
    assert ("/v1/nodes" in [path for _, path, _ in agent.requests], bool(agent.credentials)) == (accepted, sees_token)


def test_a_proxy_without_agents_is_not_taken_for_another_cluster() -> None:
    with (
        scripted_agent(public=dict.fromkeys((KEYS, MEMBERS, PEERS), 503)) as agent,
        closing(ConnectedSource(lab_at(agent.url))) as source,
        pytest.raises(AgentApiError, match="answered 503") as caught,
    ):
        source.nomad.get("/v1/nodes")
    assert (caught.value.is_transient, agent.credentials) == (True, set())


@pytest.mark.parametrize("path", [KEYS, PEERS])
def test_a_passing_error_is_not_taken_for_another_cluster(path: str) -> None:
    answers = showing("key-1", "id-9", "10.0.0.9") if path == KEYS else showing(None, "id-1", "10.0.0.1")
    with scripted_agent(**answers) as agent, closing(ConnectedSource(lab_at(agent.url))) as source:
        agent.public[path] = chain([500], repeat(agent.public[path])).__next__
        with pytest.raises(AgentApiError, match="answered 500") as caught:
            source.nomad.get("/v1/nodes")
    assert caught.value.is_transient


def test_a_tunnel_that_is_redirected_while_tests_run_is_noticed(
    lab: ScriptedAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credentials, "VALID_SECONDS", 3600)
    with closing(ConnectedSource(lab_at(lab.url, allows_faults=True))) as source:
        source.nomad.get("/v1/nodes")
        lab.public |= showing("key-9", "id-9", "10.0.0.9")["public"]
        with pytest.raises(WrongCluster):
            source.nomad.put("/v1/node/1/drain", {})
    assert lab.writes == []


def test_reads_verify_the_address_again_after_a_while(lab: ScriptedAgent) -> None:
    def refused() -> bool:
        with suppress(WrongCluster):
            return source.nomad.get("/v1/nodes") is None
        return True

    with closing(ConnectedSource(lab_at(lab.url))) as source:
        assert not refused()
        lab.public |= showing("key-9", "id-9", "10.0.0.9")["public"]
        eventually("a refusal", refused, seconds=60)


def test_the_record_follows_a_cluster_that_changes_step_by_step(lab: ScriptedAgent) -> None:
    run = stored(lab_at(lab.url))
    lab.public[KEYS] = {"keys": [{"kid": "key-1"}, {"kid": "key-2"}]}
    for _ in range(2):
        with ConnectedSource.attach(run.description()["target"]) as source:
            source.look()
        lab.public |= showing("key-2", "id-9", "10.0.0.9")["public"]
    assert run.description()["target"]["identity"]["nomad"]["keys"] == ["key-2"]


@pytest.mark.parametrize(("address", "accepted"), [("10.0.0.1", True), ("10.0.0.9", False)])
def test_a_record_without_an_identity_is_told_by_its_servers_and_gets_one(address: str, accepted: bool) -> None:
    with scripted_agent(**showing("key-1", "id-1", address)) as agent:
        run = stored(lab_at(agent.url), without=("identity", "fingerprints", "proxied"))
        with ConnectedSource.attach(run.description()["target"]) as source, suppress(WrongCluster):
            source.look()
    assert run.description()["target"].get("identity") == (IDENTITY if accepted else None)
    assert bool(agent.credentials) is accepted


def test_such_a_record_has_the_gossip_addresses_which_may_not_be_rafts() -> None:
    with scripted_agent(**showing("key-1", "id-1", "10.0.0.1", acls=False)) as agent:
        agent.public[PEERS] = ["192.168.0.1:4647"]
        run = stored(lab_at(agent.url), without=("identity", "fingerprints", "proxied"))
        with ConnectedSource.attach(run.description()["target"]) as source:
            assert list(source.look()) == ["s"]


@pytest.mark.parametrize(
    ("token", "address", "expected"),
    [
        ("token-of-lab", None, ""),
        ("token-of-lab", PROD, ""),
        ("a new one", LAB, ""),
        ("a new one", PROD, f"`connect` did not use it, and NOMAD_ADDR is not {LAB}"),
        ("a new one", None, f"`connect` did not use it, and NOMAD_ADDR is not {LAB}"),
        ("token-of-prod", LAB, "it belongs to prod"),
    ],
)
def test_whose_a_token_is(token: str, address: str | None, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    stored(Connection("prod", PROD, None, "eu", fingerprints=[fingerprint("token-of-prod")]))
    monkeypatch.setenv("NOMAD_ADDR", address or "")
    monkeypatch.setenv("NOMAD_TOKEN", token)
    assert objection(lab_at(LAB), "nomad", token) == expected
    environment = shell_environment(stored(lab_at(LAB)).description(), region="eu")
    assert ("NOMAD_TOKEN" in environment.unset) is bool(expected)


@pytest.mark.parametrize(("url", "key", "expected"), [(LAB, "key-9", "it belongs to prod"), (PROD, "key-1", "")])
def test_clusters_are_told_apart_by_identity_not_by_address(
    url: str, key: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    identity = {"nomad": {"keys": [key]}}
    stored(Connection("prod", url, None, "eu", identity=identity, fingerprints=[fingerprint("token-of-prod")]))
    monkeypatch.setenv("NOMAD_ADDR", LAB)
    assert objection(lab_at(LAB), "nomad", "token-of-prod") == expected


@pytest.mark.parametrize("server", ["id-1", "id-9"])
def test_a_consul_client_without_servers_is_told_by_its_members(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "token-of-lab")
    public = {PEERS: (500, {"X_Consul_Default_Acl_Policy": "deny"})}
    with scripted_agent(public=public, private={MEMBERS: [{"Tags": {"id": server, "role": "consul"}}]}) as agent:
        connection = replace(lab_at(LAB, identity={"consul": IDENTITY["nomad"]}), consul_url=agent.url)
        refusal = pytest.raises(AgentApiError, match="500") if server == "id-9" else nullcontext()
        with closing(ConnectedSource(connection)) as source, refusal:
            assert source.consul_members()


def test_a_proxy_that_leads_to_no_agent_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    with scripted_agent() as proxy, closing(ConnectedSource(lab_at(LAB, proxied=["nomad"]))) as source:
        monkeypatch.setenv("HTTP_PROXY", proxy.url)
        monkeypatch.setenv("NO_PROXY", "-")
        with pytest.raises(AgentApiError, match="expected an agent behind the proxy, found HTTP 404"):
            source.endpoint("nomad", LAB).gate.has_acls()
    assert proxy.credentials == set()


def test_consuls_token_is_not_sent_in_clear_text_if_tls_is_asked_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CONSUL_HTTP_SSL", "true")
    connection = Connection("lab", LAB, LAB, "eu", fingerprints=[fingerprint("token-of-lab")])
    assert "asks for TLS" in objection(connection, "consul", "token-of-lab")


def test_a_refusal_names_the_credentials_that_were_withheld(
    lab: ScriptedAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TOKEN", "token-of-prod")
    monkeypatch.setenv("NOMAD_HTTP_AUTH", "admin:of-prod")
    with (
        closing(ConnectedSource(lab_at(lab.url))) as source,
        pytest.raises(AgentApiError, match=r"403: .*NOMAD_TOKEN was not sent: .*NOMAD_HTTP_AUTH was not sent"),
    ):
        source.nomad.members()
    assert lab.credentials == set()


def test_a_redirect_to_another_host_gets_no_token(lab: ScriptedAgent) -> None:
    with scripted_agent(public={"/": []}) as elsewhere:
        lab.public["/v1/nodes"] = (307, {"Location": elsewhere.url})
        with closing(ConnectedSource(lab_at(lab.url))) as source, closing(NomadClient(lab.url, "deployed")) as deployed:
            assert source.nomad.get("/v1/nodes") == deployed.get("/v1/nodes") == []
    assert (lab.credentials, elsewhere.credentials) == ({"token-of-lab", "deployed"}, set())


def test_a_sign_in_page_in_place_of_the_public_keys_is_no_obstacle(lab: ScriptedAgent) -> None:
    lab.public[KEYS] = (302, {"Location": "http://127.0.0.1:9/sign-in"})
    with closing(ConnectedSource(lab_at(lab.url))) as source:
        assert source.nomad.get("/v1/nodes") == []


def test_all_clients_of_an_address_share_a_few_connections(lab: ScriptedAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    # So many connections overflow the server's backlog, and the kernel repeats each only after a second or more.
    monkeypatch.setattr("nomad_testkit.agents.clients.session.CONNECT_TIMEOUT", 120.0)
    full = threading.Barrier(POOL_SIZE, timeout=120)
    lab.public["/v1/nodes"] = lambda: [full.wait()]
    with closing(ConnectedSource(lab_at(lab.url))) as source, ThreadPoolExecutor(4 * POOL_SIZE) as pool:
        clients = [source.nomad_at(lab.url, timeout=120) for _ in range(4 * POOL_SIZE)]
        assert all(pool.map(lambda client: client.get("/v1/nodes"), clients))
    assert len(lab.ports) == POOL_SIZE
