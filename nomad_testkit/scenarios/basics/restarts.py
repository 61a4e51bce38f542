"""A restart and a kill of each agent on one host of each group, under a running task of each driver."""

from collections.abc import Callable, Collection, Sequence, Set
from contextlib import ExitStack
from functools import partial

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.host_state import abilities, abilities_before, belongings, identity, remedy_for_loss
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.probe_tasks import one_client_a_group, one_host_a_group
from nomad_testkit.checks.retries import PATIENCE, once_started
from nomad_testkit.cluster.check import NotLookedAt, Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.responses import agents_on
from nomad_testkit.errors import Cause, stable
from nomad_testkit.faults.changes import make_eligible
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.operations.health import server_checks
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, concluded, run_all, until
from nomad_testkit.scenarios.basics.supervisors import Supervised, reconnect, resume_gossip
from nomad_testkit.scenarios.basics.workload import LOST, RESTARTED, Workload
from nomad_testkit.scenarios.reboot.next_boot import remember_starts
from nomad_testkit.wait import Broken, Ok, Pending, causes_in

IsWaived = Callable[[str, Host], bool]
"""Whether the project accepts the finding of an audit rule on a host."""

_STEPS: Sequence[tuple[str, AgentName]] = (
    ("kill", "consul"),
    ("restart", "consul"),
    ("kill", "nomad"),
    ("restart", "nomad"),
)
_LEAST_SPARING = 3
"""The fewest servers that keep their quorum without one."""
_AFTER_A_FAILURE = 5.0
"""Seconds for a task's processes to end, if the test has failed anyway."""
_KILL_MODE_WAIVED = NotLookedAt("KillMode=process, which the project has waived")
_REMEDY = "Restart the agent by hand, and read its log."
_FIND_SOURCE = "Find where the agent got it from: only its configuration and its data directory outlast a restart."


def try_restarts(cluster: Cluster, *, is_waived: IsWaived = lambda *_: False) -> None:
    """Require that agents return from a restart and a kill, that tasks keep their processes, and end at their purge."""
    __tracebackhide__ = True
    trial = Trial(cluster, "agents return from a restart and a kill, and adopt their tasks")
    cluster.require(*server_checks(cluster), within=PATIENCE * 3)
    clients = one_client_a_group(cluster)
    groups = {client.host.instance.group for client in clients}
    others = one_host_a_group(cluster, [host for host in cluster.hosts if host.instance.group not in groups])
    hosts = [*others, *(client.host for client in clients)]
    workloads = [Workload(cluster, client, client.probes) for client in clients]
    with ExitStack() as stack:
        for workload in workloads:
            stack.enter_context(workload.submitted())
        remember_starts(hosts)
        results = _Restarts(cluster, workloads, is_waived).run(hosts)
        within = _AFTER_A_FAILURE if any(result.failed for result in results) else PATIENCE
        purges = [
            Attempt(one.host, "purge after the restarts", partial(one.purge, within), _REMEDY) for one in workloads
        ]
        trial.conclude(results + run_all(purges), needs="an agent")


def waves(cluster: Cluster, hosts: Sequence[Host]) -> list[list[Host]]:
    """Divide hosts into those that may be down together: one server of each agent at most.

    The other hosts join the first wave if the servers keep their quorum. Otherwise they come last, since an agent that
    starts without a leader may wait long before it tries again.
    """
    servers = [servers_of(cluster, agent) for agent in cluster.agents]
    result: list[list[Host]] = []
    for host in [host for host in hosts if any(host in peers for peers in servers)]:
        rivals = {peer for peers in servers if host in peers for peer in peers}
        if (wave := next((wave for wave in result if rivals.isdisjoint(wave)), None)) is None:
            result.append(wave := [])
        wave.append(host)
    if rest := [host for host in hosts if not any(host in wave for wave in result)]:
        if result and all(len(peers) >= _LEAST_SPARING for peers in servers):
            result[0] += rest
        else:
            result.append(rest)
    return result


def judge_adoption(fates: Collection[Broken], *, is_kill_mode_waived: bool, was_too_slow: bool) -> Outcome:
    """Judge what has happened to the tasks of a client that were not adopted."""
    causes = causes_in(fates)
    kinds = {cause.kind for cause in causes}
    if kinds == {RESTARTED} and is_kill_mode_waived:  # Nomad's unit may stop with Consul's
        return _KILL_MODE_WAIVED
    if was_too_slow:
        return NotLookedAt("a less busy machine: the client missed a heartbeat while it waited for a CPU")
    if fates:
        return Broken("; ".join(failure.reason for failure in fates), causes)
    return Ok("each has its process")


def judge_possessions(before: Set[str], now: Set[str]) -> Verdict:
    """Require that a host's agents have all that they had before their restarts."""
    lost = sorted(before - now)
    if not lost:
        return Ok("they have what they had")
    causes = tuple(Cause("lost-at-restart", stable(one), remedy=remedy_for_loss(one) or _FIND_SOURCE) for one in lost)
    return Pending(f"it is missing {'; '.join(lost)}", causes)


class _Restarts:
    """The steps on all hosts. They end at the first failure, which may have cost the cluster an agent."""

    def __init__(self, cluster: Cluster, workloads: Sequence[Workload], is_waived: IsWaived) -> None:
        self._cluster, self._workloads, self._is_waived = cluster, workloads, is_waived
        self._drains = {one.host: one.client.node.get("LastDrain") for one in workloads}

    def run(self, hosts: Sequence[Host]) -> list[Action]:
        cluster = self._cluster
        before = {host: once_started(partial(self._possessions, host, abilities_before)) for host in hosts}
        results = at_once(self._workloads, Workload.start)
        for wave in waves(cluster, hosts):
            for verb, agent in _STEPS:
                done = self._step(verb, agent, [host for host in wave if agent in agents_on(cluster, host)])
                results += done
                if any(result.failed for result in done):
                    return results
            results += run_all(
                [
                    Attempt(host, "agents after their restarts", partial(self._has_all, host, before[host]), _REMEDY)
                    for host in wave
                ]
            )
            if any(host in servers_of(cluster, agent) for host in wave for agent in cluster.agents):
                self._reconnect_clients()
                cluster.require(*server_checks(cluster), within=PATIENCE * 3)
        return results

    def _step(self, verb: str, agent: AgentName, hosts: Sequence[Host]) -> list[Action]:
        action = f"{verb} of {agent}"
        with Repairs() as repairs:
            for one in (one for one in self._workloads if one.host in hosts):  # it may drain when it stops
                node = one.client.node["ID"]
                repairs.plan(
                    f"keep {one.host} eligible",
                    make_eligible,
                    self._cluster,
                    [one.host],
                    instead=partial(self._restore_eligibility, one),
                    node=node,
                )
            results = run_all([Attempt(host, action, partial(self._do, verb, host, agent), _REMEDY) for host in hosts])
            if not any(isinstance(one.outcome, Ok) for one in results) or any(one.failed for one in results):
                return results
            results += run_all(
                [
                    Attempt(one.host, f"tasks after a {action}", partial(self._adopted, one, hosts), _REMEDY)
                    for one in self._workloads
                    if one.tasks
                ]
            )
        if not any(result.failed for result in results):
            results += at_once(self._workloads, Workload.start)
        return results

    def _do(self, verb: str, host: Host, agent: AgentName) -> str:
        if agent == "nomad" and host in self._cluster.nomad_clients and self._is_waived("kill-mode", host):
            # Such a unit ends its tasks, and systemd then waits minutes for their executors.
            raise Stopped(_KILL_MODE_WAIVED)
        supervised = Supervised.find(self._cluster, host, agent)
        if verb == "kill":
            supervised.kill(may_stay_down=self._is_waived("no-restart", host))
        else:
            supervised.restart()
        return "a new process responds"

    def _adopted(self, workload: Workload, disturbed: Sequence[Host]) -> str:
        host = workload.host
        reconnect(host)
        node = until(lambda: self._cluster.nomad.node(workload.client.node["ID"]))
        if node.get("LastDrain") != self._drains[host] and host in disturbed:
            workload.tasks.clear()
            if node["SchedulingEligibility"] == "ineligible":  # else their replacements may run already
                workload.await_end("the drain of its client")
            return "the client drained itself"
        fates = workload.fates()
        has_lost_one = any(cause.kind == LOST for cause in causes_in(fates.values()))
        outcome = judge_adoption(
            fates.values(),
            is_kill_mode_waived=self._is_waived("kill-mode", host),
            was_too_slow=has_lost_one and self._was_too_slow(workload),
        )
        if isinstance(outcome, NotLookedAt):
            workload.forget(list(fates))
        return concluded(outcome)

    def _was_too_slow(self, workload: Workload) -> bool:
        """Return whether the servers took the client for dead, because its host is overloaded."""
        statuses = {one["ClientStatus"] for one in until(workload.job.allocations)}
        return "lost" in statuses and Supervised.find(self._cluster, workload.host, "nomad").was_starved()

    def _restore_eligibility(self, workload: Workload) -> None:
        """Undo a drain with which the client has stopped; the reboots judge whether it returns by itself."""
        cluster, node_id = self._cluster, workload.client.node["ID"]
        node = once_started(lambda: next((one for one in cluster.nomad.nodes() if one["ID"] == node_id), None))
        if node and node.get("LastDrain") != self._drains[workload.host]:
            make_eligible(cluster, [workload.host], node=node_id)
            self._drains[workload.host] = once_started(lambda: cluster.nomad.node(node_id)).get("LastDrain")

    def _reconnect_clients(self) -> None:
        def nudge(host: Host) -> list[Action]:
            reconnect(host)
            return []

        at_once(self._cluster.nomad_clients, nudge)

    def _possessions(self, host: Host, able: Callable[[Cluster, Host], set[str]]) -> set[str]:
        """Describe what a host's agents have. The reboots would not miss what a restart has taken before them."""
        facts = {(agent, *fact) for agent in agents_on(self._cluster, host) for fact in identity(host, agent).items()}
        named = {f"{agent}'s {name} {value}" for agent, name, value in facts if value}
        return named | able(self._cluster, host) | belongings(self._cluster, host)

    def _has_all(self, host: Host, before: set[str]) -> str:
        if host in self._cluster.nomad_servers:
            resume_gossip(host, self._cluster.nomad_servers)
        return until(lambda: judge_possessions(before, self._possessions(host, abilities))).value
