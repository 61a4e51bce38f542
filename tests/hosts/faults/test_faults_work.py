"""Each kind of fault has its effect on real hosts, and leaves nothing behind.

The bundled tests are imported, so that they and these share a cluster.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from support.eventually import eventually

from nomad_testkit import Cluster, Host
from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks import NodesReady, RaftPeers, SameNodes, leader_of, node_ids
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.errors import CheckFailed, FaultError
from nomad_testkit.faults import Faults
from nomad_testkit.scenarios.reboot.hosts import reboot_clients, reboot_servers
from nomad_testkit.suite import test_faults as bundled
from nomad_testkit.suite.test_faults import *  # noqa: F403

CONSUL_HTTP = 8500


@pytest.mark.ci
@pytest.mark.nomad_topology("colocated")
def test_the_bundled_test_of_killed_leaders_passes(nomad_cluster, nomad_faults, require_reelected, workload, heal):
    test = bundled.test_killed_leaders_are_replaced_and_a_deployment_in_progress_goes_on
    test(nomad_cluster, nomad_faults, require_reelected, workload, heal)


def reaches(one: Host, other: Host, port: int = CONSUL_HTTP) -> bool:
    """Return whether Consul on another host answers a host."""
    url = f"http://{other.private_ip}:{port}/v1/status/leader"
    return one.run(f"curl -s --connect-timeout 2 -m 50 -o /dev/null {url}", check=False).status == 0


def test_the_network_fails_as_it_is_told_and_ssh_goes_on(nomad_cluster: Cluster, nomad_faults: Faults) -> None:
    server, another = nomad_cluster.consul_servers[:2]
    client, other = nomad_cluster.clients[:2]
    assert reaches(client, server)
    with nomad_faults.partition([client], [server]):
        assert (reaches(client, server), reaches(client, another), reaches(other, server)) == (False, True, True)
    with nomad_faults.partition([client], [server], one_way=True):
        assert not reaches(client, server)
        assert "fault" not in client.run("nft list tables", sudo=True).stdout  # only what arrives at the server
    with nomad_faults.block_port(CONSUL_HTTP, server), nomad_faults.partition([other], [another]):
        assert (reaches(client, server), reaches(server, server), reaches(other, another)) == (False, True, False)
        assert reaches(client, another)
    assert nomad_cluster.consul.put_key("nomad-testkit/large", "x" * LARGE)
    download = f"curl -sf -m 60 -o /dev/null -w '%{{speed_download}}' '{_large(server)}'"
    fastest = max(float(client.run(download).stdout) for _ in range(5))  # of several, since a machine is busy
    assert fastest > 10 * SLOW * 1024
    with nomad_faults.throttle(SLOW, client):
        assert float(client.run(download).stdout) < 2 * SLOW * 1024
    # This comes last: lost packets may cause an election, and the write and the downloads need a leader.
    with nomad_faults.lose(0.3, server):
        answered = int(client.run(ASK_DNS.format(address=server.private_ip), timeout=120).stdout)
        assert 30 < answered < 95  # of 100, when 70 are to be expected
    assert reaches(client, server)
    for host in (server, another, client, other):
        assert "fault" not in host.run("nft list tables", sudo=True).stdout


LARGE = 400_000
SLOW = 50
# One question a socket, as a resolver does it; those that get no answer are counted by who is left.
ASK_DNS = """python3 - <<'EOF'
import socket
question = bytes.fromhex("000101000001000000000000") + b"\\x06consul\\x07service\\x06consul\\0" + bytes([0, 1, 0, 1])
sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(100)]
for one in sockets:
    one.settimeout(2)
    one.sendto(question, ("{address}", 8600))
answered = 0
for one in sockets:
    try:
        answered += bool(one.recv(2000))
    except TimeoutError:
        [each.settimeout(0.001) for each in sockets]
print(answered)
EOF"""


def _large(host: Host) -> str:
    return f"http://{host.private_ip}:{CONSUL_HTTP}/v1/kv/nomad-testkit/large?raw"


DELAY = 0.3


def round_trip(one: Host, other: Host) -> float:
    """Measure the seconds for a connection from one host to another; the least of several, since a machine is busy."""
    url = f"http://{other.private_ip}:{CONSUL_HTTP}/v1/status/leader"
    connect = f"curl -s -m 30 -o /dev/null -w '%{{time_connect}}\\n' {url}"
    return min(map(float, one.run(f"for i in 1 2 3 4 5; do {connect}; done", timeout=240).stdout.split()))


def test_a_hosts_packets_are_delayed_and_those_of_others_are_not(nomad_cluster: Cluster, nomad_faults: Faults) -> None:
    server, pair = nomad_cluster.consul_servers[0], nomad_cluster.clients[:2]
    before = {host: host.run(DELAYED, sudo=True, check=False).stdout for host in pair}
    least = 0.9 * DELAY
    # Each host is delayed once, so that both bounds are seen to tell a delayed host from another.
    for host, other in (pair, reversed(pair)):
        with nomad_faults.delay(DELAY, host):
            assert round_trip(host, server) >= least > round_trip(other, server)
            # The server's packets arrive in time, and the host's answers do not.
            assert round_trip(server, host) >= least
            assert other.run(DELAYED, sudo=True, check=False).stdout == before[other]
            with pytest.raises(FaultError, match="delays packets already"), nomad_faults.delay(1, host):
                pytest.fail("a second delay was made")
        assert round_trip(host, server) < least
        assert host.run(DELAYED, sudo=True, check=False).stdout == before[host]


# Everything on a host that a delay may leave.
DELAYED = """
tc qdisc; nft list tables; ip rule; ip -o link; ls -d /run/nomad-testkit*; systemctl list-units --all 'nomad-testkit*'
"""


def test_a_disk_is_full_for_a_while(nomad_cluster: Cluster, nomad_faults: Faults) -> None:
    host = nomad_cluster.clients[0]
    host.run("mkdir -p /mnt/small && mount -t tmpfs -o size=16m small /mnt/small", sudo=True)
    try:
        with nomad_faults.fill_disk(host, "/mnt/small"):
            written = host.run("sh -c 'echo more > /mnt/small/file'", sudo=True, check=False)
            assert (written.status != 0, host.run("stat -f -c %a /mnt/small").stdout) == (True, "0\n")
        assert host.run("ls /mnt/small", sudo=True).stdout in ("", "file\n")
        assert host.run("stat -f -c %a /mnt/small").stdout != "0\n"
    finally:
        host.run("umount /mnt/small", sudo=True)
    with pytest.raises(FaultError, match=r"are free in /, and at most \d+ MiB may be taken"):
        nomad_faults.fill_disk(host, most=1).__enter__()


def test_a_fault_is_undone_when_the_test_fails(nomad_cluster: Cluster, nomad_faults: Faults) -> None:
    host = nomad_cluster.clients[0]

    def failing() -> None:
        with nomad_faults.stop("nomad", host):
            assert host.unit_state("nomad").active == "active", "it fails here"

    with pytest.raises(AssertionError, match="it fails here"):
        failing()
    assert host.unit_state("nomad").active in ("active", "activating")
    # One that was never left by its block is undone by the fixture.
    fault = nomad_faults.block_port(1234, host)
    fault.__enter__()
    nomad_faults.undo()
    assert "fault" not in host.run("nft list tables", sudo=True).stdout


def test_a_clock_is_shifted_where_it_is_the_hosts_own(nomad_cluster: Cluster, nomad_faults: Faults) -> None:
    host = nomad_cluster.clients[0]
    if host.run("systemd-detect-virt --container", check=False).status == 0:
        with pytest.raises(FaultError, match=r"has no clock of its own: it is a container \(systemd-nspawn\)"):
            nomad_faults.shift_clock(60, host).__enter__()
        assert reaches(host, nomad_cluster.consul_servers[0])
        return

    def ahead() -> float:
        return float(host.run("date +%s").stdout) - time.time()

    before = ahead()
    with nomad_faults.shift_clock(60, host):
        assert ahead() - before == pytest.approx(60, abs=10)
    assert ahead() == pytest.approx(before, abs=10)
    assert reaches(host, nomad_cluster.consul_servers[0])


@contextmanager
def planted(host: Host, defect: str, repair: str) -> Iterator[None]:
    """Plant a defect that shows at the next start of an agent; afterwards repair it and restart the host's agents."""
    units = "$(systemctl list-unit-files --no-legend consul.service nomad.service | cut -d ' ' -f 1)"
    host.run(defect, sudo=True)
    try:
        yield
    finally:
        host.run(f"{repair}; systemctl reset-failed; systemctl restart {units}", sudo=True, timeout=330)


VOLUME = "/opt/nomad/config/zz-volume.hcl"
NO_VOLUME = (f"""printf 'client {{\\n host_volume "db" {{\\n path = "/srv/db"\\n }}\\n}}' > {VOLUME}""", f"rm {VOLUME}")


def test_a_dead_client_fails_while_the_servers_still_list_it_as_ready(
    nomad_cluster: Cluster, nomad_faults: Faults, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, before, nodes = nomad_cluster.clients[0], node_ids(nomad_cluster), nomad_cluster.nomad.nodes()
    with planted(client, *NO_VOLUME), monkeypatch.context() as servers:
        with nomad_faults.stop("nomad", client):
            pass
        # A slow machine would otherwise give the servers the time to notice.
        servers.setattr(type(nomad_cluster.nomad), "nodes", lambda *_, **__: nodes)
        for check in (NodesReady(), SameNodes(before, (client,))):
            with pytest.raises(CheckFailed, match=f"{client.name}: nomad is failed.*failed to validate volume db"):
                nomad_cluster.require(check, within=120)


def test_a_reboot_names_what_each_client_has_lost(nomad_cluster: Cluster) -> None:
    dead, renamed, sound = nomad_cluster.clients[:3]
    other = "/opt/consul/config/zz-other.json"
    with (
        planted(dead, *NO_VOLUME),
        planted(renamed, f"""echo '{{"datacenter": "other"}}' > {other}""", f"rm {other}"),
        pytest.raises(CheckFailed) as caught,
    ):
        reboot_clients(nomad_cluster, [dead, renamed, sound], within=120)
    first, second = (line for line in str(caught.value).splitlines() if not line.startswith(" "))
    assert first.startswith(f"{dead} did not come back from a reboot: nomad does not start: ")
    assert "failed to validate volume db" in first
    assert second == f"{renamed} did not come back from a reboot: consul's datacenter was us-east-1 and is other"


def test_no_server_is_rebooted_after_one_that_stays_down(nomad_cluster: Cluster) -> None:
    leaders = {nomad_cluster.leader(agent) for agent in nomad_cluster.agents}
    broken, *others = sorted(nomad_cluster.consul_servers, key=leaders.__contains__)
    boot = "cat /proc/sys/kernel/random/boot_id"
    boots = [host.run(boot).stdout for host in others]
    raft = "/opt/consul/data/raft"
    with (
        planted(broken, f"chown -R root: {raft}", f"chown -R consul: {raft}"),
        pytest.raises(CheckFailed, match=r"consul does not start: .*raft\.db: permission denied") as caught,
    ):
        reboot_servers(nomad_cluster, [broken, *others], within=120)
    assert caught.value.__notes__ == [f"not rebooted, to keep the quorum: {', '.join(host.name for host in others)}"]
    assert [host.run(boot).stdout for host in others] == boots


@pytest.mark.parametrize("agent", ["consul", "nomad"])
def test_raft_peers_waits_for_the_vote_of_a_server_that_comes_back(
    nomad_cluster: Cluster, nomad_faults: Faults, agent: AgentName
) -> None:
    leader, check = leader_of(nomad_cluster, agent), RaftPeers(3, (agent,))
    follower = next(host for host in servers_of(nomad_cluster, agent) if host != leader)
    api, address = leader.api(agent), follower.rpc_address(agent)

    def peers() -> list[dict[str, Any]]:
        return list(api.get("/v1/operator/raft/configuration")["Servers"])

    def has_passed() -> bool:
        verdict = check.verdict(nomad_cluster)
        assert not verdict or [peer["Voter"] for peer in peers()] == [True] * 3
        return bool(verdict)

    [peer_id] = [peer["ID"] for peer in peers() if peer["Address"] == address]
    with nomad_faults.stop(agent, follower):
        api.delete("/v1/operator/raft/peer", id=peer_id)
    eventually("its vote", has_passed)
