"""`connect` and the checks on clusters that nomad_testkit did not make, each in a network of its own."""

import json
import os
import signal
import sys
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.plain_agents import (
    CLOUDS,
    LOAD_BALANCER,
    Network,
    PlainCluster,
    call,
    kill,
    network,
    programs,
    start_nomad,
    started,
)

CONNECT_PROXY = """
import http.server, select, socket, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_CONNECT(self):
        near, far = self.connection, socket.create_connection((sys.argv[1], 4646))
        self.send_response(200)
        self.end_headers()
        while data := (side := select.select([near, far], [], [])[0][0]).recv(65536):
            (far if side is near else near).sendall(data)

http.server.ThreadingHTTPServer(("127.0.0.1", 3128), Handler).serve_forever()
"""


@pytest.fixture(autouse=True)
def _own_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    yield
    assert not list((tmp_path / "state/runs").glob("*")), "expected every test to forget its cluster"


@pytest.fixture(name="alone")
def _alone(tmp_path: Path) -> Iterator[Network]:
    """A network with `nomad agent -dev` in it."""
    with network(tmp_path) as made:
        start_nomad(made)
        yield made


@pytest.fixture(name="cluster", scope="module")
def _cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlainCluster]:
    with network(tmp_path_factory.mktemp("cluster")) as made:
        yield PlainCluster(made)


def verdicts(inside: Network, env: Mapping[str, str], *options: str) -> tuple[int, dict[str, str]]:
    """Return the exit code of `check`, and each check's verdict."""
    done = call(inside, env, "check", "--json", *options)
    assert done.stdout, done.stderr
    return done.returncode, {one["name"]: one["verdict"] for one in json.loads(done.stdout)["checks"]}


def not_ok(found: Mapping[str, str]) -> set[str]:
    """Name the checks that do not hold; without SSH, that of the units is skipped."""
    return {name for name, verdict in found.items() if verdict != "ok"}


def test_a_development_agent_without_consul(alone: Network) -> None:
    assert "expected one of global" in call(alone, {"NOMAD_REGION": "us"}, "connect", "dev").stderr
    assert "dev: 1 Nomad server, 1 Nomad client; no Consul" in call(alone, {}, "connect", "dev").stdout
    code, found = verdicts(alone, {})
    assert (code, not_ok(found)) == (0, {"units-active"})
    assert not [name for name in found if "consul" in name]
    assert "nothing was destroyed" in call(alone, {}, "down", "dev").stdout


def test_a_development_agent_with_a_consul_that_has_another_name(tmp_path: Path) -> None:
    with network(tmp_path) as made:
        consul = programs()["consul"]
        started(made, consul, "agent", "-dev", "-node=elsewhere", "-log-level=error", ready=[consul, "members"])
        start_nomad(made)
        assert call(made, {}, "connect", "dev").returncode == 0
        code, found = verdicts(made, {})
        assert (code, not_ok(found)) == (0, {"units-active"})
        assert {"consul-registered", "nomad-client-registered"} <= found.keys()
        call(made, {}, "down")


def test_regions_that_are_federated_are_a_cluster_each(tmp_path: Path) -> None:
    nomad = programs()["nomad"]
    with network(tmp_path) as made:
        for number, region in enumerate(("eu", "us"), 1):
            address = f"127.0.0.{number}"
            facts = {
                "region": region,
                "name": f"{region}-1",
                "bind_addr": address,
                "advertise": dict.fromkeys(("http", "rpc", "serf"), address),
                "data_dir": str(tmp_path / region),
                "server": {"enabled": True, "bootstrap_expect": 1, "server_join": {"retry_join": ["127.0.0.1"]}},
                "client": {
                    "enabled": True,
                    "network_interface": "lo",
                    "options": {"fingerprint.denylist": CLOUDS},
                },
            }
            (tmp_path / f"{region}.json").write_text(json.dumps(facts))
            ready = [nomad, "node", "status", f"-address=http://{address}:4646", "-self"]
            started(made, nomad, "agent", f"-config={tmp_path / region}.json", "-log-level=ERROR", ready=ready)
        eventually("both regions", lambda: made.run(nomad, "server", "members").stdout, lambda said: "us-1.us" in said)
        for region in ("eu", "us"):
            env = {"NOMAD_REGION": region}
            assert f"{region}: 1 Nomad server, 1 Nomad client" in call(made, env, "connect", region).stdout
            code, found = verdicts(made, env, "--name", region)
            assert (code, not_ok(found)) == (0, {"units-active"})
            assert f"{region}-1" in call(made, env, "status", region).stdout
        for region in ("eu", "us"):
            call(made, {}, "down", region)


def test_servers_and_clients_with_acls_and_mutual_tls(cluster: PlainCluster, tmp_path: Path) -> None:
    """A server that stops is named, even if it is the leader and the one that NOMAD_ADDR names."""
    leader = cluster.leader()
    address = f"https://{cluster.addresses[leader]}:4646"
    inside, env = cluster.network, {**cluster.environment, "NOMAD_TOKEN": cluster.reader, "NOMAD_ADDR": address}
    refused = call(inside, cluster.environment, "connect", "prod")
    assert (refused.returncode, "NOMAD_TOKEN" in refused.stderr) == (1, True), refused.stderr
    assert call(inside, env, "connect", "prod", "--servers", "3", "--clients", "2").returncode == 0
    code, found = verdicts(inside, env)
    assert (code, not_ok(found)) == (0, {"units-active"})
    stored = [path for path in (tmp_path / "state").rglob("*") if path.is_file()]
    assert stored
    assert not [path for path in stored if cluster.reader in path.read_text()]
    cluster.stop(leader)
    try:
        done = call(inside, env, "check", "--within", "0")
        assert (done.returncode, done.stderr) == (1, "")
        assert leader in done.stdout.splitlines()[0]
    finally:
        cluster.start(leader)
    # It refuses every token until it has read its log.
    ask = ("operator", "api", f"{address}/v1/nodes?stale")
    eventually("the server to know the token", lambda: cluster.cli(*ask).stdout, lambda said: '"ready"' in said)
    assert verdicts(inside, env)[0] == 0
    call(inside, env, "down", "prod")


def test_a_load_balancer_before_the_servers(cluster: PlainCluster, tmp_path: Path) -> None:
    """Nothing but its address can be reached: whichever server is behind it answers for all hosts."""
    with network(tmp_path) as user:
        cluster.network.join(user.pid, "10.88.0.1", "10.88.0.2")
        servers = [address for name, address in cluster.addresses.items() if name.startswith("server")]
        cluster.network.start(sys.executable, str(LOAD_BALANCER), "10.88.0.1", "4646", *servers)
        env = {**cluster.environment, "NOMAD_TOKEN": cluster.reader, "NOMAD_ADDR": "https://10.88.0.1:4646"}
        eventually("it", lambda: call(user, env, "connect", "prod").stderr, lambda said: not said, seconds=60)
        code, found = verdicts(user, env)
        assert (code, not_ok(found)) == (0, {"units-active"})
        call(user, env, "down")


def test_another_cluster_at_the_same_address_is_refused(tmp_path: Path) -> None:
    """It has the same names and addresses too."""
    drain = "nomad_cluster.nomad.put(f'/v1/node/{nomad_cluster.nomad.nodes()[0][\"ID\"]}/eligibility', {})"
    with network(tmp_path) as made:
        staging = start_nomad(made)
        assert call(made, {}, "connect", "staging", "--allow-faults").returncode == 0
        kill(staging)
        start_nomad(made)
        for command in (["check"], ["status"], ["job", "run", "bundled:batch"], ["shell", "-c", drain]):
            done = call(made, {}, *command)
            assert (done.returncode, "expected staging, found a cluster" in done.stdout + done.stderr) == (1, True)
        assert call(made, {}, "connect", "staging").returncode == 0
        assert verdicts(made, {})[0] == 0
        call(made, {}, "down")


def test_a_cluster_whose_servers_were_all_replaced_is_the_same(tmp_path: Path) -> None:
    """It has ACLs, and nomad_testkit does not run between the replacements."""
    nomad, token = programs()["nomad"], str(uuid.uuid4())
    env = {"NOMAD_ADDR": "http://127.0.0.9:4646", "NOMAD_TOKEN": token}

    def start(number: int) -> Any:
        address = f"127.0.0.{number}"
        role = {"bootstrap_expect": 1} if number == 1 else {"server_join": {"retry_join": ["127.0.0.1"]}}
        facts = {
            "name": f"server-{number}",
            "bind_addr": address,
            "advertise": dict.fromkeys(("http", "rpc", "serf"), address),
            "data_dir": str(tmp_path / address),
            "acl": {"enabled": True},
            "leave_on_terminate": True,
            "autopilot": {"server_stabilization_time": "1s"},
            "server": {"enabled": True, **role},
        }
        (tmp_path / f"{address}.json").write_text(json.dumps(facts))
        return made.start(nomad, "agent", f"-config={tmp_path / address}.json", "-log-level=ERROR")

    def api(path: str) -> str:
        return made.run(nomad, "operator", "api", "-X", "GET", path, env=env, check=False).stdout

    with network(tmp_path) as made:
        made.start(sys.executable, str(LOAD_BALANCER), "127.0.0.9", "4646", "127.0.0.1", "127.0.0.2")
        old = start(1)
        (tmp_path / "token").write_text(token)
        bootstrap = [nomad, "acl", "bootstrap", str(tmp_path / "token")]
        eventually("a leader", lambda: made.run(*bootstrap, env=env, check=False).returncode == 0)
        eventually("the keyring", lambda: "kid" in api("/.well-known/jwks.json"))
        assert call(made, env, "connect", "prod").returncode == 0
        start(2)
        eventually("two voters", lambda: api("/v1/operator/raft/configuration").count('"Voter":true') == 2)
        os.killpg(old.pid, signal.SIGTERM)
        eventually("the new server alone", lambda: api("/v1/status/peers").strip() == '["127.0.0.2:4647"]')
        done = call(made, env, "check", "leader")
        assert (done.returncode, "leader is server-2" in done.stdout) == (0, True), done
        call(made, env, "down")


def test_tls_and_proxies_work_as_with_nomad(cluster: PlainCluster, tmp_path: Path) -> None:
    inside, env = cluster.network, {**cluster.environment, "NOMAD_TOKEN": f"{cluster.reader}\n", "NOMAD_CACERT": ""}
    (tmp_path / "authorities").mkdir()
    (tmp_path / "authorities/any name.crt").write_bytes(Path(cluster.environment["NOMAD_CACERT"]).read_bytes())
    inside.start(sys.executable, "-c", CONNECT_PROXY, cluster.addresses["server-1"])
    trusting = {"NOMAD_CAPATH": str(tmp_path / "authorities")}
    for more in (
        trusting,
        {"NOMAD_SKIP_VERIFY": "true", "NOMAD_TLS_SERVER_NAME": "another", "PYTHONWARNINGS": "error:Unverified"},
        {**trusting, "HTTPS_PROXY": "http://127.0.0.1:9", "NO_PROXY": "", "no_proxy": "", "CONSUL_HTTP_ADDR": ""},
    ):
        done = call(inside, env | more, "connect", "prod")
        assert (done.returncode, done.stderr) == (0, ""), more
    env |= {**trusting, "NOMAD_ADDR": "https://nomad.example:4646", "HTTPS_PROXY": "127.0.0.1:3128", "NO_PROXY": "-"}
    eventually("the proxy", lambda: call(inside, env, "connect", "prod").stderr, lambda said: not said, seconds=60)
    assert "prod (" in call(inside, env, "status").stdout
    assert call(inside, env, "check", "leader").returncode == 0
    call(inside, env, "down")
