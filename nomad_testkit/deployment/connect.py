"""Connect to a cluster that was there before: find its hosts, and record them as a run that is never destroyed."""

import logging
import os
from contextlib import closing

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.deployment.lifecycle import cluster_of, record
from nomad_testkit.errors import AgentApiError, FaultError, TestkitError
from nomad_testkit.faults.recovery import recover
from nomad_testkit.provision.base import Request
from nomad_testkit.provision.existing.provisioner import Existing, open_connection
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets import attach_target
from nomad_testkit.targets.connected.environment import ADDRESS, TOKEN
from nomad_testkit.targets.source import is_connected
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)


def connect(
    name: str,
    *,
    servers: int | None = None,
    clients: int | None = None,
    ssh_config: str | None = None,
    allow_faults: bool = False,
) -> Run:
    """Find the cluster at NOMAD_ADDR and CONSUL_HTTP_ADDR, and record it under a name, also in place of an earlier one.

    `servers` and `clients` are how many there should be, by default at least as many as there are. Raise TestkitError
    if Nomad does not answer, or the token may not list the hosts.
    """
    try:
        return _connect(name, servers, clients, ssh_config, allow_faults)
    except AgentApiError as error:
        agent: AgentName = "consul" if error.agent == "consul" else "nomad"
        rule = 'node_prefix ""' if agent == "consul" else "node"
        variables = (ADDRESS[agent],) if error.status is None else TOKEN[agent]
        asked = next(filter(os.environ.get, variables), variables[-1])
        found = "the one in" if os.environ.get(asked) else "none, without"
        hint = {
            None: f"expected an address where it answers, found {found} {asked}",
            403: f'expected a token whose policy has `{rule} {{ policy = "read" }}`, found {found} {asked}',
        }.get(error.status)
        raise TestkitError(f"{error}; {hint}" if hint else str(error)) from error


def _connect(name: str, servers: int | None, clients: int | None, ssh_config: str | None, allow_faults: bool) -> Run:
    if earlier := connected_run(name):
        _undo_faults(earlier)
    unsized = [role for role, count in (("nomad_servers", servers), ("nomad_clients", clients)) if count is None]
    with open_connection(name, unsized, ssh_config=ssh_config, allow_faults=allow_faults) as source:
        run = earlier or Run.new(name)
        provisioner, settings = Existing(run, source), Settings(servers=servers, clients=clients)
        machines = provisioner.create(Request(settings, Deadline.after(settings.timeout), logger.info, logger.info))
        # Unlike a deployment it waits for nothing: a broken cluster is one to check.
        with closing(cluster_of(provisioner, machines)) as cluster:
            cluster.refresh()
            record(cluster, run, kept=True)
    return run


def connected_run(name: str) -> Run | None:
    """Return the run to replace: that of an earlier `connect` with this name."""
    return next((run for run, facts in Run.described() if run.name == name and is_connected(facts)), None)


def _undo_faults(run: Run) -> None:
    """Undo what killed tests have left before the name may stand for another cluster. Raises FaultError."""
    facts = run.description()
    with attach_target(facts["target"]) as target, closing(Cluster.from_description(facts, target=target)) as cluster:
        faults = recover(cluster)
    for fault in faults:
        logger.warning("%s: %s", run, fault)
    if any(fault.state == "left" for fault in faults):
        raise FaultError(
            f"{run} has faults that cannot be undone; `nomad-testkit down --force {run.name}` forgets them"
        )
