"""Where a job's allocations run, and what they get from these clients."""

from collections.abc import Set

from nomad_testkit.cluster.matching import HostIndex, Listed, gone_ids, host_of
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import node_facts
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job
lazy from nomad_testkit.scenarios.jobs.outcome import Outcome


def queued_jobs(cluster: Cluster) -> set[tuple[str, str]]:
    """Return the namespace and id of each job whose allocations are all pending, with one request for all jobs."""
    try:
        listed = cluster.nomad.get("/v1/allocations", namespace="*", task_states="false")
    except AgentApiError:  # then each job is looked at
        return set()
    pending = {(one["Namespace"], one["JobID"]) for one in listed if one["ClientStatus"] == "pending"}
    return pending - {(one["Namespace"], one["JobID"]) for one in listed if one["ClientStatus"] != "pending"}


def on_former_hosts(cluster: Cluster, state: JobState) -> str:
    """Name the allocations that Nomad takes for running only because it has not missed their hosts yet."""
    index = HostIndex.of(cluster)
    hosts = {client["ID"]: index.find(Listed.of(client)) for client in state.clients}
    former = gone_ids(cluster)
    stale = [alloc for alloc in state.running if (host := hosts.get(alloc.node_id)) and host.instance_id in former]
    return "; ".join(f"{alloc.name} is on {alloc.node}, which is terminated" for alloc in stale)


def places(cluster: Cluster, state: JobState) -> frozenset[tuple[str, str]]:
    """Pair each task group of a system job with each group of hosts on which it runs."""
    hosts = {client["ID"]: host_of(cluster, client) for client in state.clients if state.everywhere}
    return frozenset((one.group, host.instance.group) for one in _placed(state) if (host := hosts.get(one.node_id)))


def known_node_facts(job: Job, state: JobState) -> frozenset[str]:
    """Name the job's references to its client that have a value on each of its clients. Raises AgentApiError."""
    used = {group["Name"]: node_facts(job.spec, group) for group in job.spec["TaskGroups"]}
    unknown: set[str] = set()
    for group, node_id in {(alloc.group, alloc.node_id) for alloc in _placed(state) if used.get(alloc.group)}:
        node = job.nomad.node(node_id)
        known = {f"attr.{name}" for name in node["Attributes"]} | {f"meta.{name}" for name in node["Meta"]}
        unknown |= used[group] - known
    return frozenset(fact for facts in used.values() for fact in facts) - unknown


def losses(cluster: Cluster, job: Job, state: JobState, before: Outcome) -> str:
    """Describe what a job has lost with its clients, and about which Nomad says nothing. Raises AgentApiError."""
    left = {(group, hosts) for group, hosts in before.places - places(cluster, state) if cluster.in_groups(hosts)}
    still_used = {fact for group in job.spec["TaskGroups"] for fact in node_facts(job.spec, group)}
    unset = before.node_facts & still_used
    if unset:
        unset -= known_node_facts(job, state)
    return judge_losses(left, unset)


def judge_losses(left: Set[tuple[str, str]], unset: Set[str]) -> str:
    """Describe the `places` that a job has left, and the references to its clients that no longer have a value."""
    found = []
    for group, hosts in sorted(left):
        found.append(f"its group {group!r} ran on the hosts of {hosts}, and no longer fits them")
    for fact in sorted(unset):
        text = f"${{{fact}}} had a value, but its client no longer has {fact}, so its task gets that text itself"
        found.append(text)
    return "; ".join(found)


def _placed(state: JobState) -> list[ParsedAllocation]:
    return [alloc for alloc in state.allocations if alloc.running or alloc.complete]
