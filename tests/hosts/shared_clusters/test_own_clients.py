"""A test's own clients and programs reach its jobs and its cluster, in a namespace that leaves nothing behind."""

import json
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
import requests
from support.cases.own_jobs import hcl
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster, wait_until
from nomad_testkit.agents.access import SHELL

pytestmark = [pytest.mark.ci, pytest.mark.nomad_topology("colocated", "separate", "encrypted")]

# It listens only on the host's private address. `wc` answers only at the end of its input.
SERVE = r"""
serve() { systemd-socket-activate --listen "$1" --accept --inetd /bin/sh -c "$2"; }
serve $NOMAD_ADDR_count 'wc -c' &
serve $NOMAD_ADDR_http 'sed -n "/^.$/q"; printf "HTTP/1.0 200 OK\r\n\r\nhello"'
"""
SERVER = 'variable "space" {}' + hcl(
    f'command = "/bin/sh"\nargs = ["-c", {json.dumps(SERVE)}]',
    job="namespace = var.space",
    group='network {\nport "http" {}\nport "count" {}\n}\nupdate { min_healthy_time = "0s" }',
)


@pytest.fixture
def cluster(nomad_cluster: Cluster) -> Iterator[Cluster]:
    """The cluster with new connections, as `--nomad-attach` and the workers of pytest-xdist have it."""
    with closing(Cluster.from_description(nomad_cluster.describe(), target=nomad_cluster.target)) as attached:
        yield attached


def run(environment: dict[str, str], line: str, stdin: str = "") -> str:
    done = subprocess.run(line.split(), env=environment, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def page(url: str) -> str:
    try:
        return requests.get(url, timeout=SECONDS, proxies={"http": ""}).text
    except requests.ConnectionError:
        return ""


def tunnels() -> set[threading.Thread]:
    return {one for one in threading.enumerate() if one.name in ("nomad-testkit tunnel", "nomad-testkit forwarder")}


def test_clients_reach_an_allocation(cluster: Cluster) -> None:
    before = tunnels()
    with cluster.namespace() as space, cluster.submitted(SERVER, space=space) as job, ExitStack() as stack:
        (allocation,) = wait_until("its allocation", job.running)
        web, count = allocation.address("http"), allocation.address("count")
        assert (job.namespace, web.host, job.running()[0].address("http")) == (space, "127.0.0.1", web)
        assert wait_until("its page", lambda: page(f"http://{web}/")) == "hello"
        wait_until("its other port", lambda: allocation.host.run(f"ss -Hltn sport = {allocation.port('count')}").stdout)

        acted_at = cluster.changes.acted_at()
        # More than sshd has sessions, and all open at once.
        clients = [stack.enter_context(socket.create_connection(count, SECONDS)) for _ in range(12)]
        for number, client in enumerate(clients):
            client.sendall(bytes(number * 100_000))
        for number, client in enumerate(clients[1:], 1):
            client.shutdown(socket.SHUT_WR)
            assert int(client.recv(100)) == number * 100_000
        assert cluster.changes.acted_at() > acted_at

        allocation.host.close()
        assert clients[0].recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(web, SECONDS)
    cluster.close()
    eventually("the end of the tunnels", lambda: tunnels() <= before)


@pytest.mark.parametrize("through_ssh", [False, True])
def test_programs_reach_the_cluster(cluster: Cluster, through_ssh: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("NOMAD_ADDR", "CONSUL_HTTP_ADDR"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    for name in ("NOMAD_TOKEN", "NOMAD_REGION", "NOMAD_CACERT", "CONSUL_HTTP_TOKEN", "CONSUL_TLS_SERVER_NAME"):
        monkeypatch.setenv(name, "of-production")
    for host in cluster.hosts if through_ssh else ():
        for agent in cluster.agents:
            host._inventory.note(agent, route=SHELL)
    environment = os.environ | cluster.environment()
    assert ("//127.0.0.1:" in environment["NOMAD_ADDR"]) == through_ssh
    assert len(json.loads(run(environment, "nomad node status -json"))) == len(cluster.nomad_clients)
    assert "consul" in run(environment, "consul catalog services").split()
    assert environment.get("NOMAD_TOKEN") == "" or environment["NOMAD_TOKEN"] not in repr(environment)


def test_an_interrupted_block_leaves_nothing(cluster: Cluster) -> None:
    environment, names = cluster.environment(), []

    def interrupted() -> None:
        with cluster.namespace("shop") as space:
            names.append(space)
            environment["NOMAD_NAMESPACE"] = space
            run(environment, f"nomad namespace apply -description changed {space}")
            run(environment, "nomad var put app/settings key=value")
            run(environment, "nomad job run -detach -", hcl(job='type = "batch"\nparameterized {}'))
            run(environment, "nomad job dispatch -detach case")
            wait_until("its child", lambda: "running" in run(environment, "nomad alloc status -json"))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt) as raised:
        interrupted()
    assert not hasattr(raised.value, "__notes__")
    assert names[0].startswith("shop-")
    assert names[0] not in [one["Name"] for one in cluster.nomad.get("/v1/namespaces")]
    for kind in ("jobs", "vars"):
        assert names[0] not in [one["Namespace"] for one in cluster.nomad.get(f"/v1/{kind}", namespace="*")]
