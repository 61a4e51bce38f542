"""A cluster whose hosts only the user's own `ssh` reaches, by a jump host that is one of them."""

import json
import sys
from pathlib import Path

import pytest
from support.labs.plain_agents import call, network, process_on

from nomad_testkit import Cluster
from nomad_testkit.checks import NodesReady

JUMP_HOST = "10.88.0.2"
SSH_CONFIG = f"""\
Host *
  User admin
  IdentityFile {{key}}
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
Host jump-host
  HostName {JUMP_HOST}
Host i-*
  ProxyJump jump-host
"""
TEST = """
import socket
from nomad_testkit.checks import AllocationsRunning, NodesReady
from nomad_testkit.jobs.probes import MESSAGE, probe_job

def test_a_port_is_forwarded(nomad_cluster):
    with probe_job(nomad_cluster, "http") as job:
        nomad_cluster.require(AllocationsRunning(job))
        with socket.create_connection(job.running()[0].address(), 30) as client, client.makefile() as response:
            client.sendall(b"GET / HTTP/1.0")
            client.shutdown(socket.SHUT_WR)  # only this ends the request
            assert MESSAGE in response.read()

def test_a_client_is_cut_off(nomad_cluster, nomad_faults):
    client, server = nomad_cluster.clients[0], nomad_cluster.servers[0]
    ask = f"curl --silent http://{server.private_ip}:8500/v1/status/leader"
    assert client.run(ask).stdout
    # Only the client's own shell reaches its agents.
    assert client.consul.agent()["Member"]["Addr"] == client.private_ip
    assert client.nomad.agent()["stats"]["client"]["node_id"] == client.agents["nomad"].node_id
    with nomad_faults.isolate(client):
        assert client.run(ask + " --max-time 3", check=False).status == 28
    for fault in (nomad_faults.stop("nomad", client), nomad_faults.freeze("consul", client)):
        with fault:
            pass
    nomad_cluster.require(NodesReady(len(nomad_cluster.clients)))
"""


def test_its_hosts_are_looked_into_and_cut_off(
    nomad_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    Path("ssh.conf").write_text(SSH_CONFIG.format(key=nomad_cluster.key_path))
    Path("test_fault.py").write_text(TEST)
    env = {"NOMAD_ADDR": f"http://{JUMP_HOST}:4646", "CONSUL_HTTP_ADDR": f"http://{JUMP_HOST}:8500"}
    with network(tmp_path) as user:
        user.join(process_on(nomad_cluster.servers[0].instance_id), "10.88.0.1", JUMP_HOST)
        done = call(user, env, "connect", "prod", "--ssh-config", "ssh.conf", "--allow-faults")
        assert done.returncode == 0, done.stderr
        done = call(user, env, "check", "--json")
        assert {one["verdict"] for one in json.loads(done.stdout)["checks"]} == {"ok"}, done.stdout
        done = user.run(sys.executable, "-m", "pytest", "test_fault.py", "--nomad-attach=prod", env=env, check=False)
        assert " 2 passed" in done.stdout, done.stdout
        assert "nothing was destroyed" in call(user, env, "down", "prod").stdout
    nomad_cluster.require(NodesReady(len(nomad_cluster.clients)))


def test_clients_are_rebooted_through_their_shells_if_faults_are_allowed(
    nomad_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    Path("ssh.conf").write_text(SSH_CONFIG.format(key=nomad_cluster.key_path))
    env = {"NOMAD_ADDR": f"http://{JUMP_HOST}:4646", "CONSUL_HTTP_ADDR": f"http://{JUMP_HOST}:8500"}
    suite = (sys.executable, "-m", "pytest", "--pyargs", "nomad_testkit.suite", "-m", "reboot", "--nomad-attach=prod")
    client = nomad_cluster.clients[0]
    boot_id = "cat /proc/sys/kernel/random/boot_id"
    boot = client.run(boot_id).stdout
    with network(tmp_path) as user:
        user.join(process_on(nomad_cluster.servers[0].instance_id), "10.88.0.1", JUMP_HOST)
        for options, status, said in (((), 1, "--allow-faults"), (("--allow-faults",), 0, " 1 passed, 1 skipped")):
            assert call(user, env, "connect", "prod", "--ssh-config", "ssh.conf", *options).returncode == 0
            # The jump host's link to this network would not survive its reboot.
            done = user.run(*suite, "-k", "not servers", env=env, check=False)
            assert (done.returncode, said in done.stdout) == (status, True), done.stdout
            assert (client.run(boot_id).stdout != boot) == bool(options)
            call(user, env, "down", "prod")
    nomad_cluster.require(NodesReady(len(nomad_cluster.clients)))
