"""The main job: a cluster forms, schedules, serves and forgets, seen from every server; the same in each topology."""

from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, cast

import pytest

from nomad_testkit import Cluster, Example, Job, Settings, wait_until
from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.checks import (
    AdvertisedAddresses,
    AllocationsRunning,
    AutopilotHealthy,
    BatchCompleted,
    BootstrapExpectAgrees,
    ConsulAgents,
    HealthyServers,
    Leader,
    NodesReady,
    NoFailedMembers,
    NotSplit,
    Ok,
    Pending,
    RaftPeers,
    Registered,
    SameDrivers,
    ServiceGone,
    ServiceHealthy,
    ServiceResolves,
    Spread,
    UnitsActive,
)
from nomad_testkit.checks.entry import EntryAnswers
from nomad_testkit.errors import NothingLookedAt
from nomad_testkit.jobs.probes import DRIVERS, MESSAGE, driver_states, has_client_before, probe_clients, probe_job
from nomad_testkit.plugin.audit_hooks import warn_of
from nomad_testkit.plugin.baseline_hooks import baseline_of
from nomad_testkit.scenarios.actions import (
    require_enabled_drivers,
    try_calls,
    try_handshakes,
    try_reloads,
    try_tasks_as_nobody,
    try_writes_without_token,
)
from nomad_testkit.scenarios.balancers.services import Services
from nomad_testkit.scenarios.balancers.verdicts import try_balancers
from nomad_testkit.scenarios.jobs.misfits import declared_example
from nomad_testkit.scenarios.jobs.updates import UpdatedJobs
from nomad_testkit.scenarios.jobs.verdicts import require_working
from nomad_testkit.scenarios.sizes import missing_hosts
from nomad_testkit.suite.declared_jobs import judge_declared_jobs
from nomad_testkit.suite.late_failures import failing_at_end
from nomad_testkit.suite.other_environments import in_other_environments, reported, without_repeats
from nomad_testkit.suite.own_jobs import example_job_files, job_options, provided_jobs, wants_proof
from nomad_testkit.suite.reviewed_jobs import with_changes
from nomad_testkit.targets import as_target
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.base import group_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from nomad_testkit.events import JobEvent
    from nomad_testkit.examples.roles import AgentCounts
    from nomad_testkit.results.result import Result

TOPOLOGIES = ("colocated", "separate", "encrypted")

# The fixture too, so that the tests have both topologies even where nomad_cluster is overridden.
pytestmark = [pytest.mark.nomad_topology(*TOPOLOGIES), pytest.mark.usefixtures("nomad_topology")]

STARTS = 180.0
"""Seconds that tasks may take to start on a busy machine."""

ANY_CLUSTER = pytest.mark.nomad_topology(*TOPOLOGIES, "connected")
"""Marks the tests that also suit a cluster that others use: they read and run small jobs, or are skipped there."""

TRIES = pytest.mark.nomad_needs("dedicated", "shell")
"""Marks the tests that try what the settings promise, which is only harmless on the run's own cluster."""


@pytest.fixture(name="sizes")
def _sizes(nomad_cluster: Cluster) -> AgentCounts:
    """The sizes of the example as it was deployed, whatever the settings changed in it, or those of `connect`."""
    return cast("Example", nomad_cluster.example).sizes if nomad_cluster.has("example") else nomad_cluster.wanted_agents


@ANY_CLUSTER
def test_it_forms(nomad_cluster: Cluster, sizes: AgentCounts) -> None:
    found = (len(nomad_cluster.consul_servers), len(nomad_cluster.nomad_servers))
    assert found == (sizes.consul_servers, sizes.nomad_servers)
    if nomad_cluster.has("dedicated"):  # elsewhere only eligible clients count, which NodesReady checks
        assert len(nomad_cluster.nomad_clients) == sizes.nomad_clients
    servers = {"consul": sizes.consul_servers, "nomad": sizes.nomad_servers}
    nomad_cluster.require(
        *(RaftPeers(servers[agent], (agent,)) for agent in nomad_cluster.agents),
        NotSplit(),
        Leader(),
        AutopilotHealthy(),
        HealthyServers(),
        NoFailedMembers(),
        BootstrapExpectAgrees() if nomad_cluster.has("dedicated") else EntryAnswers(),
    )


def test_it_has_the_requested_size(nomad_cluster: Cluster, request: pytest.FixtureRequest) -> None:
    with failing_at_end(request) as results:
        results += missing_hosts(nomad_cluster)


@pytest.mark.nomad_needs("scaling-group")
def test_hosts_are_spread_over_zones(nomad_cluster: Cluster) -> None:
    """Each group is spread over the zones that offer its instance type."""
    autoscaling = as_target(nomad_cluster.target).client("autoscaling")
    of_run = scaling_groups(autoscaling, nomad_cluster.run_id)
    groups = [group for group in of_run if group_of(group) in nomad_cluster.sizes]
    assert groups
    for group in groups:
        ids = {instance["InstanceId"] for instance in group["Instances"]}
        azs = [host.instance.availability_zone for host in nomad_cluster.hosts if host.instance_id in ids]
        counts = {zone: azs.count(zone) for zone in group["AvailabilityZones"]}
        assert sum(counts.values()) == len(ids)
        assert max(counts.values()) - min(counts.values()) <= 1, f"{group['AutoScalingGroupName']}: {counts}"


@ANY_CLUSTER
@pytest.mark.nomad_needs("nomad")
def test_clients_are_registered_with_a_healthy_driver(nomad_cluster: Cluster) -> None:
    """Nomad calls a client ready also if it can run nothing."""
    addresses = [AdvertisedAddresses()] if nomad_cluster.has("dedicated") else []
    nomad_cluster.require(NodesReady(), *addresses)

    def look() -> Ok[None] | Pending:
        idle = [node for node in nomad_cluster.nomad.nodes() if node["Status"] == "ready" and not healthy_drivers(node)]
        return Pending("; ".join(f"{node['Name']} {driver_states(node)}" for node in idle)) if idle else Ok(None)

    wait_until("a healthy driver on every client", look, within=60)
    if nomad_cluster.has("dedicated") and nomad_cluster.nomad_clients:
        nomad_cluster.require(SameDrivers(), within=STARTS)


@ANY_CLUSTER
@TRIES
@pytest.mark.nomad_needs("nomad")
def test_enabled_drivers_are_detected(nomad_cluster: Cluster) -> None:
    require_enabled_drivers(nomad_cluster)


@ANY_CLUSTER
@pytest.mark.nomad_needs("nomad")
def test_a_batch_job_completes_and_its_log_is_read_back(nomad_cluster: Cluster) -> None:
    """With each driver on each client that calls it healthy; where others work, a single task."""
    with ExitStack() as stack:
        if nomad_cluster.has("dedicated"):
            drivers = {driver for client in probe_clients(nomad_cluster) for driver in healthy_drivers(client)}
            probes = [probe_job(nomad_cluster, "batch", count=None, driver=name) for name in DRIVERS if name in drivers]
        else:
            probes = [probe_job(nomad_cluster, "batch")]
        jobs = [stack.enter_context(probe) for probe in probes]
        nomad_cluster.require(*(BatchCompleted(job, output=MESSAGE) for job in jobs), within=STARTS)


@ANY_CLUSTER
@TRIES
@pytest.mark.nomad_needs("nomad")
def test_a_task_runs_as_nobody(nomad_cluster: Cluster, request: pytest.FixtureRequest) -> None:
    """A data directory that keeps it out only warns, since that may be intended."""
    closed = try_tasks_as_nobody(nomad_cluster)
    found = f'a raw_exec task with user = "nobody" cannot start: {", ".join(sorted(set(closed.values())))}'
    warn_of(request.node, "task-as-nobody", closed, found)


@ANY_CLUSTER
@pytest.mark.nomad_needs("nomad")
def test_the_examples_jobs_run(
    nomad_cluster: Cluster, nomad_settings: Settings, request: pytest.FixtureRequest
) -> None:
    """The jobs of --nomad-jobs and of Terraform; else those at the top of the example; without any, a probe.

    The load balancers are tried while they run.
    """
    if declared_example(nomad_cluster):
        judge_declared_jobs(request, nomad_cluster, nomad_settings)
        return
    own, files = provided_jobs(request, nomad_cluster, nomad_settings), example_job_files(nomad_cluster)
    # Otherwise the example's own job files only have to run, which saves the settling time.
    if own and (wants_proof(request, nomad_settings) or [job.file for job in own] != files):
        options = job_options(request, nomad_settings, own)
        of_others = in_other_environments(request, nomad_cluster, nomad_settings)

        def judge_the_rest(events: Sequence[JobEvent]) -> None:
            results.extend(reported(nomad_cluster, without_repeats(nomad_cluster, of_others, events)))
            results.extend(_balancers(request, nomad_cluster, Services(own, events)))

        with failing_at_end(request) as results:
            require_working(
                nomad_cluster,
                with_changes(request, nomad_cluster, nomad_settings, own),
                settle=nomad_settings.job_settle_time,
                options=options,
                meanwhile=judge_the_rest,
                kind=UpdatedJobs,
            )
        return
    with failing_at_end(request) as results, ExitStack() as stack:
        submissions = [nomad_cluster.submitted(file) for file in files] or [probe_job(nomad_cluster, "service")]
        jobs = [stack.enter_context(submission) for submission in submissions]
        # A periodic or parameterized job has no allocations: it is enough that Nomad has accepted it.
        if checks := [_outcome(job) for job in jobs if not job.launches]:
            nomad_cluster.require(*checks, within=STARTS)
        results += _balancers(request, nomad_cluster, Services())


def _balancers(request: pytest.FixtureRequest, cluster: Cluster, services: Services) -> list[Result]:
    baseline = baseline_of(request.config)
    return try_balancers(cluster, services, baseline.results if baseline else ())


def _outcome(job: Job) -> BatchCompleted | AllocationsRunning:
    return BatchCompleted(job) if job.spec["Type"] in ("batch", "sysbatch") else AllocationsRunning(job)


@pytest.mark.nomad_needs("nomad")
def test_services_run_on_every_client(nomad_cluster: Cluster) -> None:
    """One service is registered by Nomad itself, and one in Consul if the cluster has it."""
    providers = [
        one for one in nomad_cluster.agents if one == "consul" or not has_client_before(nomad_cluster, "1.4.0")
    ]
    if not providers:
        pytest.skip("needs Consul, or Nomad 1.4, whose own services have checks")
    with ExitStack() as stack:
        jobs = [
            stack.enter_context(probe_job(nomad_cluster, "http", count=None, provider=agent, stop_within=STARTS))
            for agent in providers
        ]
        # The jobs are new, and nothing that is done to one can affect the other.
        for job in jobs:
            nomad_cluster.require(
                AllocationsRunning(job),
                Spread(job, clients=job.count),
                ServiceHealthy(job.name, job.count),
                within=STARTS,
                fresh=False,
            )
            # DNS reads the catalog, in which every server has the service by now.
            nomad_cluster.require(ServiceResolves(job.name), within=30, fresh=False)
            assert MESSAGE in job.running()[0].fetch(timeout=STARTS)
    nomad_cluster.require(*(ServiceGone(job.name) for job in jobs))


@ANY_CLUSTER
@TRIES
@pytest.mark.nomad_needs("nomad")
def test_jobs_respond_to_other_hosts(nomad_cluster: Cluster) -> None:
    """On a port of the host, and where a client has Docker or CNI also on a mapped port and in a bridge network."""
    try_calls(nomad_cluster)


@ANY_CLUSTER
@TRIES
def test_agents_with_acls_deny_writes_without_a_token(nomad_cluster: Cluster) -> None:
    try_writes_without_token(nomad_cluster)


@ANY_CLUSTER
@TRIES
def test_agents_serve_current_certificates(nomad_cluster: Cluster) -> None:
    try_handshakes(nomad_cluster)


# These two come late, because they would have to wait: Consul first checks Nomad's health up to ten seconds after its
# start, and a unit counts as steady only after some time.


@ANY_CLUSTER
@pytest.mark.nomad_needs("consul")
def test_everything_is_registered_in_the_one_consul_cluster(
    nomad_cluster: Cluster, sizes: AgentCounts, request: pytest.FixtureRequest
) -> None:
    nomad_cluster.require(ConsulAgents(), Registered("consul", sizes.consul_servers))
    # Nomad may be configured to register nothing, or have no clients. The summary then lists the check as skipped.
    with suppress(NothingLookedAt):
        nomad_cluster.require(Registered("nomad", sizes.nomad_servers), Registered("nomad-client"))
    if not nomad_cluster.has("nomad"):  # otherwise the test of the jobs has tried them
        with failing_at_end(request) as results:
            results += _balancers(request, nomad_cluster, Services())


@ANY_CLUSTER
def test_every_agent_is_a_unit_that_runs(nomad_cluster: Cluster) -> None:
    nomad_cluster.require(UnitsActive())


@ANY_CLUSTER
@TRIES
def test_agents_reload(nomad_cluster: Cluster) -> None:
    """It comes last, since a broken reload may stop an agent."""
    try_reloads(nomad_cluster)
