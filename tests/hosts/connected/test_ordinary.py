"""Real agents on IPv6 that differ from the defaults in every name and port, on a Consul that others use."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.plain_agents import CLOUDS, Network, call, kill, network, programs

SERVER, CLIENT, TWIN, DATABASE = (f"fd00::{number}" for number in (1, 2, 3, 4))
SERVICES = """
from nomad_testkit.checks import ServiceGone, ServiceResolves
print(ServiceResolves("blue").verdict(nomad_cluster), ServiceGone("red").verdict(nomad_cluster))
"""


def start(inside: Network, agent: str, address: str, facts: dict[str, Any]) -> Any:
    path = inside.folder / f"{agent}-{address[-1]}"
    own = {"data_dir": str(path), "disable_update_check": True, "bind_addr": address}
    path.with_suffix(".json").write_text(json.dumps(own | facts))
    option = "-config-file" if agent == "consul" else "-config"
    return inside.start(programs()[agent], "agent", f"{option}={path}.json", log_name=path.name)


def start_consul(inside: Network, address: str) -> Any:
    facts = {"node_name": f"ip-{address[-1]}", "client_addr": address, "domain": "example", "datacenter": "lab"}
    ports = {"http": 8510, "dns": 8653, "server": 8310, "grpc_tls": -1}
    role = {"server": True, "bootstrap": True, "performance": {"raft_multiplier": 1}} if address == SERVER else {}
    joins = {"retry_join": [f"[{SERVER}]:8301"], "retry_interval": "1s"}
    return start(inside, "consul", address, facts | role | joins | {"ports": ports})


def start_nomad(inside: Network, address: str) -> Any:
    options = {"fingerprint.denylist": CLOUDS, "driver.allowlist": "raw_exec"}
    client = {"enabled": True, "servers": [f"[{SERVER}]:4657"], "network_interface": "lo", "options": options}
    services = {"server_service_name": "blue", "client_service_name": "blue-client", "checks_use_advertise": True}
    facts = {"ports": {"http": 4656, "rpc": 4657}, "consul": {"address": f"[{address}]:8510", **services}}
    server = {"name": "server", "server": {"enabled": True, "bootstrap_expect": 1}}
    worker = {"name": "worker", "client": client | {"node_pool": f"pool-{address[-1]}"}}
    return start(inside, "nomad", address, facts | (server if address == SERVER else worker))


def test_an_ordinary_cluster_is_green_until_it_loses_a_client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    env = {"NOMAD_ADDR": f"http://[{CLIENT}]:4656", "CONSUL_HTTP_ADDR": f"[{DATABASE}]:8510"}
    with network(tmp_path) as made:

        def api(url: str) -> str:
            return made.run(programs()["nomad"], "operator", "api", "-X", "GET", url, check=False).stdout

        def check(*options: str) -> tuple[int, str]:
            done = call(made, env, "check", *options)
            return done.returncode, done.stdout + done.stderr

        nomad, consul = f"http://[{SERVER}]:4656/v1", f"http://[{SERVER}]:8510/v1"
        for address in (SERVER, CLIENT, TWIN, DATABASE):
            made.run("ip", "address", "add", f"{address}/128", "dev", "lo", "nodad")
        *_, database = [start_consul(made, address) for address in (SERVER, CLIENT, TWIN, DATABASE)]
        eventually("Consul", lambda: api(f"{consul}/catalog/nodes").count('"Node"') == 4)
        start_nomad(made, SERVER)
        eventually("a leader", lambda: ":4657" in api(f"{nomad}/status/leader?stale"))
        entry = start_nomad(made, CLIENT)
        eventually("a client", lambda: api(f"{nomad}/nodes").count('"ready"') == 1)
        assert call(made, env, "connect", "prod").returncode == 0

        # A scale-out by a client of the same name; then another team's host dies, which was the way to Consul.
        start_nomad(made, TWIN)
        kill(database)
        eventually("both clients", lambda: api(f"{nomad}/nodes").count('"ready"') == 2)
        eventually("a failed member", lambda: '"Status":4' in api(f"{consul}/agent/members"))
        verdicts = json.loads(check("--within", "0", "--json")[1])["checks"]
        others = {one["name"]: one for one in verdicts}
        assert f"[{DATABASE}]:8510/v1/status/peers did not answer" in others.pop("entry-answers")["seen"]
        assert others.pop("units-active")["verdict"] == "not looked at"
        code, printed = check(*others, "--within", "160")
        assert (code, "not looked at" in printed) == (0, False), printed
        assert "service nomad-client (named blue-client) passes on 2 nodes" in printed
        assert call(made, env, "status").returncode == 0
        done = call(made, env, "shell", "-c", SERVICES)
        assert "blue.service.example resolves on 1 servers" in done.stdout, done
        assert "service red is gone" in done.stdout

        # The way to Nomad dies, and that is a client of the cluster.
        kill(entry)
        assert check("leader", "--within", "0")[0] == 0
        eventually("its node", lambda: '"down"' in api(f"{nomad}/nodes"))
        code, printed = check("nodes-ready", "--within", "0")
        assert (code, "worker is down" in printed) == (1, True), printed
        call(made, env, "down")
