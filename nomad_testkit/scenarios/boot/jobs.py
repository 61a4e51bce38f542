"""Run a task of each driver on the client that has booted."""

from collections.abc import Collection

from nomad_testkit.checks.host_state import node_of
from nomad_testkit.checks.probe_tasks import drivers_of, started
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import NothingLookedAt
from nomad_testkit.jobs.probes import DRIVERS, Probe
from nomad_testkit.scenarios.actions.calls import has_bridge, http_probes, try_calls
from nomad_testkit.scenarios.actions.results import Action, Trial
from nomad_testkit.scenarios.reboot.coming_back import not_tried


def run_jobs(cluster: Cluster, host: Host, expected_drivers: Collection[str], *, within: float) -> None:
    """Require that a task of each driver runs on a client, and that one in each kind of network responds.

    An expected driver gets its task even if the node no longer offers it. Raises CheckFailed, and NothingLookedAt if
    the client is meant to have no driver that a probe can use.
    """
    node = once_started(lambda: node_of(cluster, host))
    offered = drivers_of(node)
    # No driver gets a second task: on an emulated host, one of exec takes a minute.
    proven: set[str] = set()
    if offered and _responds(cluster, host, within):
        proven = {probe.driver for probe in http_probes(node)}
    wanted = {*offered, *expected_drivers} - proven
    others = [(host, Probe(node, name)) for name in DRIVERS if name in wanted]
    if others or not proven:
        trial = Trial(cluster, "a task of each driver completes in a virtual machine")
        with started(cluster, "batch", others, within) as tasks:
            results = [Action(host, f"{one.probe.driver} task", one.outcome) for one in tasks]
            trial.conclude(results, needs="a driver for a probe job")
    if not has_bridge(node):
        not_tried(cluster, f"bridge network on {host.name}", "needs the CNI plugins")


def _responds(cluster: Cluster, host: Host, within: float) -> bool:
    """Call the client's probes; false if no call could be tried, which does not show that any task has run."""
    try:
        try_calls(cluster, within=within, only=host)
    except NothingLookedAt:
        return False
    return True
