"""The faults of a killed process are listed and undone by the next process that uses the cluster.

The last test but one fills the disk of an agent's data, on a host whose own disk has room.
"""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
from support.command_line import call
from support.labs.pytest_runs import Project, PytestRun, project_in

from nomad_testkit.cli.lookup import opened_cluster
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.faults.journal import FOLDER
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import as_target

pytestmark = pytest.mark.destructive

EXAMPLE = "nomad-consul-colocated-cluster"
SECONDS = 300.0

TEST = """
from contextlib import ExitStack

from nomad_testkit.checks import Leader, NodesReady
from nomad_testkit.operations import drained


def test_inner(nomad_cluster, nomad_faults, signs):
    server, client = nomad_cluster.servers[0], nomad_cluster.clients[0]
    nomad_cluster.require(Leader(), NodesReady(1), within=240)
    with ExitStack() as stack:
        for fault in ({faults},):
            stack.enter_context(fault)
"""
KILLED = """
        signs.give("made{number}")
        signs.wait("never")
"""
ENDED = """
    nomad_cluster.require(Leader(), NodesReady(1), within=240)
"""
AGENTS_AND_NETWORK = """
    drained(nomad_cluster, client),
    nomad_faults.partition([server], [client]),
    nomad_faults.block_port(4647, server),
    nomad_faults.lose(0.5, client),
    nomad_faults.throttle(50, client),
    nomad_faults.delay(0.1, client),
    nomad_faults.kill("nomad", client),
    nomad_faults.stop("consul", client),
    nomad_faults.freeze("nomad", server)
"""
UNDONE = (
    "make the node of",
    "remove the nftables table",
    "end the delay of packets on",
    "start nomad on",
    "start consul on",
    "thaw nomad on",
)
INSTANCE_AND_DISK = """
    nomad_faults.block_port(1234, server),
    nomad_faults.fill_disk(server, server.nomad.agent()["config"]["DataDir"]),
    nomad_faults.stop_instance(client)
"""
ENDED_INSTANCES = """
    nomad_faults.terminate_instance(client, power_cut=True),
    nomad_faults.reboot_instance(server)
"""
LEFT = """
nft list tables; mount; systemctl cat nomad consul; ls /run
tc qdisc; ip rule; ip -o link; systemctl list-units --all --plain 'nomad-testkit*'
"""
ATTACHED = """
from nomad_testkit.checks import Leader, NodesReady, NoFailedMembers


def test_it_is_whole(nomad_cluster):
    nomad_cluster.require({checks}, within=240)
"""
FULL = """
import pytest

from nomad_testkit.checks import Leader, NodesReady
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Ok, Pending, wait_until


LARGE = "x" * 60_000


def put(host, agent, key, value):
    if agent == "consul":
        assert host.consul.put_key(key, value)
    else:
        host.nomad.put(f"/v1/var/{key}", {"Items": {"value": value}})


def value_of(host, agent, key):
    if agent == "consul":
        return host.consul.read_key(key, "consistent")[0].decode()
    return host.nomad.get(f"/v1/var/{key}")["Items"]["value"]


def refusal_for_lack_of_space(host, agent, since):
    # The fault has just restarted the agent, which also refuses writes until it listens and leads.
    with pytest.raises(AgentApiError) as refused:
        for _ in range(100):
            put(host, agent, "large", LARGE)
    told = host.run(f"journalctl -u {agent} --since @{since}", sudo=True).stdout
    return Ok(None) if "no space left on device" in told else Pending(str(refused.value))


@pytest.mark.parametrize("agent", ["consul", "nomad"])
def test_an_agent_has_no_room(agent, nomad_cluster, nomad_faults):
    server = nomad_cluster.servers[0]
    nomad_cluster.require(Leader(), NodesReady(1), within=120)
    folder = {
        "consul": lambda: server.consul.agent()["DebugConfig"]["DataDir"],
        "nomad": lambda: server.nomad.agent()["config"]["DataDir"],
    }[agent]()
    put(server, agent, "before", "kept")
    disk = server.run(f"stat -f -c %b {folder}").stdout
    since = server.run("date +%s").stdout.strip()
    with nomad_faults.fill_disk(server, folder):
        written = server.run(f"sudo -u $(stat -c %U {folder}) cp /etc/hostname {folder}/more", check=False)
        assert "No space left on device" in written.stderr
        wait_until("a write to fail for lack of space", lambda: refusal_for_lack_of_space(server, agent, since))
    nomad_cluster.require(Leader(), NodesReady(1), within=240)
    assert server.run(f"stat -f -c %b {folder}").stdout == disk
    assert "fault" not in server.run("mount; ls /run; sudo ls " + folder).stdout
    assert value_of(server, agent, "before") == "kept"
    put(server, agent, "large", LARGE)
"""


@dataclass
class Attached:
    """A running cluster, with the processes and commands that use it."""

    project: Project
    run: Run

    @contextmanager
    def killed_in(self, faults: str, number: int) -> Iterator[PytestRun]:
        """Attach a process that makes faults, and kill it after the block."""
        self.project.write(TEST.format(faults=faults.strip()) + KILLED.format(number=number))
        process = self.project.start("--nomad-attach", "dev")
        self.project.await_sign(process, f"made{number}")
        yield process
        process.kill()

    def status(self) -> list[tuple[str, str]]:
        result = call("status", "dev", "--json")
        assert result.stdout, repr(result.exception)
        told = json.loads(result.stdout)["runs"][0]
        return [(fault["state"], fault["undo"]) for fault in told["faults"]]

    @property
    def journals(self) -> list[str]:
        return [path.name for path in (self.run.folder / FOLDER).glob("*-*")]

    def require_healthy(self, checks: str = "Leader(), NodesReady(1)") -> None:
        """Wait in an attached process until the checks hold."""
        self.project.write(ATTACHED.format(checks=checks))
        status, text = self.project.run("--nomad-attach", "dev", within=SECONDS)
        assert status == 0, text

    def require_nothing_left(self) -> None:
        """Prove that no fault has left anything on the hosts."""
        assert self.journals == []
        with opened_cluster(self.run) as cluster:
            cluster.refresh()
            assert len(cluster.hosts) == 2
            for host in cluster.hosts:
                found = host.run(LEFT, sudo=True).stdout
                assert not re.search("nomad.testkit.fault|ntfault|netem|fwmark", found), found
                for unit in host.unit_states("consul", "nomad"):
                    assert unit.active in ("active", "activating")
            assert suspended(cluster) == []


def suspended(cluster: Cluster) -> list[str]:
    groups = as_target(cluster.target).client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]
    return [one["ProcessName"] for group in groups for one in group.get("SuspendedProcesses", ())]


@pytest.fixture(scope="module")
def attached(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Attached]:
    with project_in(tmp_path_factory.mktemp("killed")) as project, project.commands():
        run = project.start_module("nomad_testkit", "up", EXAMPLE, "--servers", "1", "--clients", "1", "--name", "dev")
        assert run.await_end(SECONDS) == 0, run.text
        yield Attached(project, Run.find("dev"))


def test_status_undoes_faults_of_agents_and_the_network_once_their_process_is_dead(attached: Attached) -> None:
    with attached.killed_in(AGENTS_AND_NETWORK, 1):
        held = attached.status()
        assert len(held) == 10  # a partition has one on each side
        assert {state for state, _ in held} == {"held"}, held
        with opened_cluster(attached.run) as cluster:
            assert "fault" in cluster.nomad_servers[0].run("nft list tables", sudo=True).stdout
            assert "fault" in cluster.clients[0].run("systemctl cat nomad", sudo=True).stdout
            assert re.search("ntfault|netem", cluster.clients[0].run("tc qdisc; ip -o link").stdout)
            assert cluster.clients[0].unit_state("consul").active == "inactive"
    text = call("status", "dev").stdout
    for what in UNDONE:
        assert f"fault of a killed process, undone now: {what}" in text, text
    assert "not undone" not in text, text
    attached.require_nothing_left()
    assert attached.status() == []
    attached.require_healthy()
    with opened_cluster(attached.run) as cluster:
        assert [node["SchedulingEligibility"] for node in cluster.nomad.nodes()] == ["eligible"]


def test_a_block_that_ends_starts_agents_before_their_network_is_whole(attached: Attached) -> None:
    # Nomad's start waits for Consul's, which waits for servers that are cut off until the partition ends later.
    attached.project.write(TEST.format(faults=AGENTS_AND_NETWORK.strip()) + ENDED)
    status, text = attached.project.run("--nomad-attach", "dev", within=SECONDS)
    assert status == 0, text
    attached.require_nothing_left()


def test_check_undoes_what_can_be_undone_and_attaching_is_refused_while_something_is_left(attached: Attached) -> None:
    with opened_cluster(attached.run) as cluster:
        server = cluster.nomad_servers[0]
        with attached.killed_in(INSTANCE_AND_DISK, 2):
            assert sorted(set(suspended(cluster))) == ["HealthCheck", "ReplaceUnhealthy"]
            assert "nomad-testkit-fault on /" in server.run("mount").stdout
        # Without nft one of the faults cannot be undone.
        server.run("mv /usr/sbin/nft /usr/sbin/nft.away", sudo=True)
        try:
            result = call("check", "--name", "dev", "--within", "0")
            assert result.exit_code == 1, result.output
            for what in ("start clients-0 (i-", "resume HealthCheck, ReplaceUnhealthy of ", "give /"):
                assert f"fault of a killed process, undone now: {what}" in result.stdout
            assert "fault of a killed process, not undone: remove the nftables table" in result.stdout
            assert [state for state, _ in attached.status()] == ["left"]
            status, text = attached.project.run("--nomad-attach", "dev")
            assert status != 0
            assert "has left faults" in text
        finally:
            server.run("mv /usr/sbin/nft.away /usr/sbin/nft", sudo=True)
    result = call("check", "--name", "dev", "--within", "240")
    assert result.exit_code == 0, result.output
    assert "fault of a killed process, undone now: remove the nftables table" in result.stdout
    assert attached.status() == []
    attached.require_nothing_left()


def test_agents_whose_disk_is_full_say_so_and_have_their_data_afterwards(attached: Attached) -> None:
    attached.project.write(FULL)
    status, text = attached.project.run("--nomad-attach", "dev", within=SECONDS)
    assert status == 0, text
    attached.require_nothing_left()


def test_attaching_waits_for_instances_that_were_ended(attached: Attached) -> None:
    with attached.killed_in(ENDED_INSTANCES, 3):
        assert {state for state, _ in attached.status()} == {"held"}
    assert attached.journals != []
    # This is the last test: after its reboot the Nomad server takes the terminated instance's node for ready for
    # 5 minutes (failover_heartbeat_ttl).
    attached.require_healthy("Leader(), NoFailedMembers()")
    attached.require_nothing_left()
