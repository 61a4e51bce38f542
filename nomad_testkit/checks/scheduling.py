"""Whether a job is placed, runs, is spread over the clients, or has completed."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, ClassVar

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.capacity import first_few
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.job_state import Goal, JobState
from nomad_testkit.checks.placement import lacks_room, nowhere, open_failures, why_not_placed
from nomad_testkit.checks.replacements import crowded_out, describe_endings, replacement_lines, unreplaced
from nomad_testkit.cluster.check import (
    Answer,
    Check,
    ClusterView,
    Verdict,
    ask_every,
    merged,
    seen_in,
)
from nomad_testkit.cluster.freshness import Freshness, Settling
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.jobs.demands import unavailable
from nomad_testkit.jobs.deployments import deployment_of, why_failed, why_it_waits
from nomad_testkit.jobs.health_checks import failing_checks
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.versions import expected_version, why_behind
from nomad_testkit.wait import Broken, Ok, Pending, led_by, with_lines

__all__ = ["AllocationsRunning", "BatchCompleted", "JobState", "JobView", "Spread"]


@dataclass(frozen=True, slots=True)
class JobView:
    """A job as every Nomad server knows it."""

    job_id: str
    answers: tuple[Answer[JobState], ...]
    version: int | None = None
    """The version that was submitted, if known."""
    growth: str = ""
    """Why clients may still come for what Nomad has no room for; empty if none are expected."""
    processes: tuple[Answer[frozenset[str]], ...] | None = None
    """The ids of the allocations that have a process on each client; None if the hosts were not asked."""
    logs: Mapping[str, str] = field(default_factory=dict)
    """What completed allocations wrote, by id."""
    has_consul: bool = False
    objection: Pending | None = None
    """Why it proves nothing that the allocations run."""
    failing_checks: str = ""
    """The health checks that hold up its deployment."""

    def done(self, goal: Goal) -> int:
        """Count the allocations that have reached the goal, according to the first server."""
        state = self.answers[0].value
        return sum(state.done(goal, name) for name in state.counts)


def observe_job(cluster: ClusterView, job: Job, *, autoscaled: bool = False) -> JobView:
    """Ask every Nomad server for its own view of a job, and the cluster whether clients may come that it waits for."""

    def ask(host: Host) -> JobState:
        return explained_state(cluster, host.nomad.in_namespace(job.namespace), job, stale=True)

    answers = ask_every(cluster.nomad_servers, ask)
    growth = ""
    if any(lacks_room(answer.value.decisive) for answer in answers):
        # A user's own ClusterView need not know.
        growth = "an autoscaler may add clients" if autoscaled else getattr(cluster, "growth", str)()
    version = job.version
    if answers:
        lowest = min(answer.value.version for answer in answers)
        version = expected_version(cluster.nomad_servers[0].nomad, job, lowest)
    failing = _holding_up(job, answers[0].value) if answers else ""
    return JobView(job.id, answers, version, growth, has_consul=not unmet(cluster, "consul"), failing_checks=failing)


def _holding_up(job: Job, state: JobState) -> str:
    """Describe the checks for which a deployment waits, or has failed."""
    deployment = deployment_of(state.deployments, state.version, job.version)
    # Under a fault a client may not respond, which would cost each look a time-out.
    if deployment is None or deployment.status == "successful" or job.changes.outages():
        return ""
    running = [alloc.id for alloc in state.running]
    if why_no_place(state) or unreplaced(state) or why_it_waits([deployment], deployment.version, running):
        return ""  # it has another cause, and the checks of the other allocations may only be new
    return failing_checks(job, job.history.listed or (), deployment.version)


def on_hosts(cluster: ClusterView, view: JobView, keep: Sequence[str] = ()) -> JobView:
    """Replace the node of each allocation by the instance id of its host, unless its name is one to `keep`."""
    hosts = HostIndex.of(cluster)

    def with_hosts(server: Host) -> JobState:
        nodes = {node.id: node for node in map(Listed.of, server.nomad.nodes(stale=True))}
        state = states[server.instance_id]
        allocations = tuple(
            replace(one, node=hosts.label(nodes.get(one.node_id) or Listed(one.node, id=one.node_id)))
            if one.node not in keep
            else one
            for one in state.allocations
        )
        return replace(state, allocations=allocations)

    states = {answer.host.instance_id: answer.value for answer in view.answers}
    return replace(view, answers=ask_every(cluster.nomad_servers, with_hosts))


_DOES: Mapping[Goal, str] = {"running": "run", "complete": "are complete"}


def judge_state(
    state: JobState, goal: Goal, *, asked_version: int | None = None, growth: str = "", has_consul: bool = False
) -> Verdict:
    """Decide from one server's answer whether a job has reached its goal, may still reach it, or cannot.

    It cannot if its deployment failed or waits for a person, if no node fits it, or if it is dead for good: no
    deployment runs, no evaluation is pending or delayed, and no allocation is due to be replaced. A system job should
    have an allocation on every client that it fits, and on every client that is left out only by a defect. `growth`
    says why clients may come for what waits for room. The groups and counts are those of the current version, also if
    somebody has changed them since the submission. The last clauses say whether Nomad replaces what has ended.
    """
    verdict = _judge_goal(state, goal, asked_version, growth, has_consul=has_consul)
    return verdict if isinstance(verdict, Ok) else with_lines(verdict, replacement_lines(state), separator="; ")


def _judge_goal(state: JobState, goal: Goal, asked_version: int | None, growth: str, *, has_consul: bool) -> Verdict:
    if behind := why_behind(state.version, asked_version):
        return Pending(behind)
    if state.launches:
        return Broken(f"is {state.launches}: it has no allocations of its own, but starts jobs (Job.children) that do")
    if failed := why_failed(state.deployments, state.version, asked_version):
        return Broken(f"is not deployed: {_with_reasons(failed, state, goal)}")
    if awaits_scheduler(state):
        return Pending("the scheduler has not looked at it yet")
    if (unplaced := judge_placement(state, growth=growth, has_consul=has_consul)) is not None:
        return unplaced
    if faults := _faults(state, goal):
        return _judge_faults(state, goal, ", ".join(faults))
    return Ok("")


def awaits_scheduler(state: JobState) -> bool:
    """Return whether it is still unknown on which clients a system job belongs."""
    if not state.everywhere:
        return False
    return state.in_flux or any(evaluation.unfinished for evaluation in state.evaluations)


def _faults(state: JobState, goal: Goal) -> list[str]:
    """List what separates a job from its goal."""
    faults = []
    for name, count in sorted(state.counts.items()):
        done = state.done(goal, name)
        wanted = _wanted_count(state, name, count)
        if done != wanted:
            faults.append(f"{done} of {wanted} allocations of group {name!r} {_DOES[goal]}")
    if goal == "running" and (older := _older(state)):
        nodes = first_few(sorted({alloc.node for alloc in older}))
        faults.append(f"{len(older)} of version {max(alloc.version for alloc in older)} still run, on {nodes}")
    if absent := [str(client) for client in state.left_out if client.is_fault]:
        faults.append(first_few(absent, "; "))
    return faults


def _wanted_count(state: JobState, group: str, count: int) -> int:
    """Return how many allocations of a group have to reach the goal; `count` is the one in the job."""
    if not state.everywhere:
        return count
    # The scheduler decides how many allocations a system job gets, but none at all is no success.
    least = 1 if count else 0
    return max(least, state.alive(group))


def _older(state: JobState) -> list[ParsedAllocation]:
    """List the running allocations of earlier versions."""
    return [alloc for alloc in state.running if alloc.version != state.version]


def _judge_faults(state: JobState, goal: Goal, faults: str) -> Pending | Broken:
    """Decide whether a job that is placed, but has not reached its goal, may still reach it."""
    if waits := why_it_waits(state.deployments, state.version, [alloc.id for alloc in state.running]):
        return Broken(f"is not deployed: {waits}; {faults}")
    current = tuple(alloc for alloc in state.allocations if alloc.version == state.version)
    text = _with_reasons("; ".join([faults, *state.scaled]), replace(state, allocations=current), goal)
    if may_come := state.why_pending():
        return Pending("; ".join([text, *may_come]))
    if state.status == "dead":
        return Broken(f"is dead: {text}")
    if state.everywhere:
        return _judge_idle_system_job(state, goal, current, text)
    return Pending(text)


def _judge_idle_system_job(
    state: JobState, goal: Goal, current: Sequence[ParsedAllocation], text: str
) -> Pending | Broken:
    """Judge a system job for which Nomad plans nothing more; `current` are the allocations of its version."""
    if goal == "running" and _has_stalled(state):
        return Broken(f"has a stalled update: {text}; no deployment or evaluation is left to replace them")
    if any(alloc.status == "failed" for alloc in current):
        return Pending(f"{text}; Nomad does not reschedule the allocations of a system or sysbatch job")
    return Pending(text)


def _has_stalled(state: JobState) -> bool:
    """Return whether the scheduler has left an earlier version on a client that stays in use."""
    in_use = {client["ID"] for client in state.clients if not unavailable(client)}  # a drain ends the others
    return bool(state.evaluations) and any(alloc.node_id in in_use for alloc in _older(state))


def judge_placement(state: JobState, *, growth: str = "", has_consul: bool = False) -> Pending | Broken | None:
    """Decide whether what Nomad could not place may still be placed; None if there is no such allocation."""
    if not (why := why_no_place(state)):
        return None
    if state.volumes:
        return Pending(f"waits for host volumes: {', '.join(state.volumes)}; {why}")
    if growth and lacks_room(state.decisive) and not state.everywhere:
        return Pending(f"waits for room: {why}; {growth}")
    if state.everywhere and not state.clients:
        return Pending(f"waits for a client: {why}")
    # A client that has started before its Consul agent finds it at a later fingerprint.
    if has_consul and "${attr.consul.version}" in why:
        return Pending(f"waits for clients to find their Consul agent: {why}")
    # A client that was down restarts its lost allocations beside their replacements, until it learns to stop them.
    if any(failure.met_colliding_ports for failure in open_failures(state.decisive)):
        return Pending(f"waits for an allocation to stop: {why}")
    return Broken(f"cannot be placed: {why}")


def why_no_place(state: JobState) -> str:
    """Say why Nomad cannot place some allocations, and what helps; empty if it can."""
    needs = {one.group: one for one in state.needs}
    settled: set[str] = set()  # the groups of a system job that have found at least one client
    if state.everywhere:
        settled = {alloc.group for alloc in state.allocations if alloc.desired == "run"}
    candidates = {group: _clients_without(state, group) for group in settled}
    ended = crowded_out(state)
    why = why_not_placed(state.decisive, needs, state.clients, settled, candidates, {alloc.group for alloc in ended})
    if why and ended:
        return "; ".join([*describe_endings(ended), why])
    if not why and state.everywhere and state.decisive:  # without any node to try, the scheduler reports no failure
        why = "; ".join(
            f"group {name!r}: {reason}"
            for name in sorted(needs.keys() - settled)
            for reason in nowhere(needs[name], state.clients)
        )
    if why and state.remedy:
        return f"{why}; {state.remedy}"
    return why or ""


def _clients_without(state: JobState, group: str) -> list[Mapping[str, Any]]:
    """List the clients that a group of a system job has left out."""
    absent = {client.node_id for client in state.left_out if client.group == group}
    return [client for client in state.clients if client["ID"] in absent]


def _with_reasons(text: str, state: JobState, goal: Goal) -> str:
    """Add the allocations that have not reached the goal, with Nomad's own reasons; of each name the newest."""

    def slot(alloc: ParsedAllocation) -> tuple[str, ...]:
        node = alloc.node if state.everywhere else ""  # the allocations of a system job all have the same name
        return alloc.name, alloc.status, node

    newest: dict[tuple[str, ...], ParsedAllocation] = {}
    for alloc in sorted(state.allocations, key=lambda alloc: alloc.changed_at):
        if not state.reached(goal, alloc):
            newest[slot(alloc)] = alloc
    number = Counter(map(slot, state.allocations))
    parts = [text]
    for key, alloc in sorted(newest.items()):
        if number[key] > 1:
            parts.append(f"{alloc} (the last of {number[key]})")
        else:
            parts.append(str(alloc))
    return "; ".join(parts)


def _judge(view: JobView, goal: Goal) -> Verdict:
    """Combine the servers' answers; Broken only if all say so, since one that lags may report an earlier state."""

    def judge_one(state: JobState) -> Verdict:
        return _judge_goal(state, goal, view.version, view.growth, has_consul=view.has_consul)

    def faults(verdict: Verdict) -> list[str]:
        if isinstance(verdict, Ok):
            return []
        return [f"{view.job_id}: {seen_in(verdict)}"]

    verdicts = [Answer(answer.host, judge_one(answer.value)) for answer in view.answers]
    if verdicts and all(isinstance(answer.value, Broken) for answer in verdicts):
        return with_causes(Broken(f"{view.job_id} {seen_in(verdicts[0].value)}"), view)
    if waits := merged(verdicts, faults):
        return with_causes(Pending("; ".join(waits)), view)
    summary = f"{view.done(goal)} allocations of {view.job_id} {_DOES[goal]}"
    return Ok("; ".join([summary, *_remarks(view.answers[0].value)]))


def with_causes[V: Pending | Broken](verdict: V, view: JobView) -> V:
    """Put the failing checks before a symptom, and add whether Nomad replaces the allocations that have ended."""
    return with_lines(led_by(view.failing_checks, verdict), replacement_lines(view.answers[0].value))


def _remarks(state: JobState) -> list[str]:
    """List what is worth knowing about a job that has reached its goal."""
    remarks = list(state.scaled)
    remarks += [str(alloc) for alloc in state.running if alloc.troubled]
    if state.left_out:
        remarks.append(first_few([str(client) for client in state.left_out], "; "))
    return remarks


def judge_running(view: JobView) -> Verdict:
    """Expect each group's number of running allocations, and the same ones on every server."""
    verdict = _judge(view, "running")
    if not isinstance(verdict, Ok):
        return verdict
    sets = {frozenset(alloc.id for alloc in answer.value.running) for answer in view.answers}
    if len(sets) > 1:
        return Pending(f"the servers disagree on which allocations of {view.job_id} run")
    return verdict


def _wanted(job: Job, state: str) -> str:
    if job.everywhere:
        return f"{state} allocations of {job.id} on every client that it fits"
    return f"{job.count} {state} allocations of {job.id}"


@dataclass(frozen=True)
class JobCheck(Check[JobView]):
    """An expectation of a job, as every Nomad server knows it.

    With `autoscaled` a job that waits for room is not Broken, since an autoscaler may add clients. Without it, that is
    so while a group of clients lacks hosts or has not reached its maximum size.
    """

    job: Job
    autoscaled: bool = field(default=False, kw_only=True)

    _is_about_now: ClassVar[bool] = True
    """Whether it says that tasks run now. No later action or fault can undo a deployment or a completion."""

    def observe(self, cluster: ClusterView) -> JobView:
        """Ask every Nomad server (GET /v1/job/:id with evaluations, deployments and allocations)."""
        freshness = Freshness(cluster, [self.job])
        view = observe_job(cluster, self.job, autoscaled=self.autoscaled)
        return replace(view, objection=_why_no_evidence(self.job, view, freshness)) if self._is_about_now else view

    def _watched_jobs(self, cluster: ClusterView) -> Sequence[Job]:
        return (self.job,)

    def _objection(self, observed: JobView) -> Pending | None:
        return getattr(observed, "objection", None)  # a user's subclass may observe something else


def _why_no_evidence(job: Job, view: JobView, freshness: Freshness) -> Pending | None:
    """Object to the servers' word that a job's allocations run, if it may be from before a fault or an action."""
    groups = {group["Name"]: group for group in job.spec["TaskGroups"]}
    seconds = 0.0
    for allocation in {one.id: one for answer in view.answers for one in answer.value.running}.values():
        unnoticed = freshness.outages.objection("nomad", partial(freshness.host_of_allocation, allocation))
        if unnoticed is not None:
            return unnoticed
        seconds = max(seconds, freshness.seconds_left_of(job, allocation, groups.get(allocation.group, {})))
    if seconds:
        return Settling(f"{job.id} has no results yet from after the last change", seconds=seconds)
    return None


@dataclass(frozen=True)
class AllocationsRunning(JobCheck):
    """As many allocations run as the job asks for, according to every server; a system job's on every client it fits.

    An allocation runs if all its main tasks do and its hooks have ended well. One that was restarted or replaced after
    a failure within the last 8 s does not count, and `require` fails if a task crashes within its `min_healthy_time`.
    A job that cannot be placed is Broken at once, with Nomad's reasons, so wait for NodesReady before submitting.

    >>> with cluster.submitted("bundled:exec", count=3) as job:  # doctest: +SKIP
    ...     require(cluster, AllocationsRunning(job), within=60)
    """

    @property
    def wanted(self) -> str:
        return f"{_wanted(self.job, 'running')}, the same on every Nomad server"

    def judge(self, observed: JobView) -> Verdict:
        return judge_running(observed)


# Nomad puts the allocation's id into every task's environment, with any driver.
_ALLOCATIONS_COMMAND = "grep -hsza '^NOMAD_ALLOC_ID=' /proc/[0-9]*/environ | tr '\\0' '\\n' | sort -u | cut -d= -f2"


def allocations_on(host: Host) -> frozenset[str]:
    """List the ids of the allocations that have a process on a host."""
    return frozenset(host.run(_ALLOCATIONS_COMMAND, sudo=True, check=False).stdout.split())


def _without_process(allocations: Sequence[ParsedAllocation], processes: Sequence[Answer[frozenset[str]]]) -> list[str]:
    """Describe the allocations that have no process on the host that Nomad reports for them."""
    on_host = {answer.host.instance_id: answer for answer in processes}
    missing = []
    for alloc in allocations:
        answer = on_host.get(alloc.node)
        if answer is None:
            missing.append(f"{alloc.name} is on {alloc.node}, which is no client of this cluster")
        elif alloc.id not in answer.value:
            missing.append(f"{answer.host} has no process of {alloc.name} ({alloc.id[:8]})")
    return missing


@dataclass(frozen=True)
class Spread(JobCheck):
    """All allocations run, on at least `clients` different clients, according to Nomad and to the hosts.

    On its host, each allocation has a process with the allocation's id in its environment (`NOMAD_ALLOC_ID`), with any
    driver. Without SSH only Nomad is asked. A job that cannot be placed is Broken, as in AllocationsRunning.

    >>> with cluster.submitted("bundled:web", count=6) as job:  # doctest: +SKIP
    ...     require(cluster, Spread(job, clients=3), within=60)
    """

    clients: int

    @property
    def wanted(self) -> str:
        running = _wanted(self.job, "running")
        return f"{running}, on at least {self.clients} clients, each with a process on its host"

    def observe(self, cluster: ClusterView) -> JobView:
        """Ask every Nomad server; once all allocations run, look for their processes on every client."""
        view = super().observe(cluster)
        if not isinstance(judge_running(view), Ok):
            return view
        view = on_hosts(cluster, view)
        if not all(host.has_ssh for host in cluster.nomad_clients):
            return view
        return replace(view, processes=ask_every(cluster.nomad_clients, allocations_on))

    def judge(self, observed: JobView) -> Verdict:
        running = judge_running(observed)
        if not isinstance(running, Ok):
            return running
        placed = observed.answers[0].value.running
        nodes = sorted({alloc.node for alloc in placed})
        if len(nodes) < self.clients:
            return Pending(f"{observed.job_id} runs on {len(nodes)} clients: {', '.join(nodes)}")
        if observed.processes is not None and (missing := _without_process(placed, observed.processes)):
            return Pending("; ".join(missing))
        return Ok(f"{len(placed)} allocations of {observed.job_id} run on {len(nodes)} clients")


@dataclass(frozen=True)
class BatchCompleted(JobCheck):
    """Every allocation of a batch job is complete, and the standard output of each contains `output`.

    Its main tasks, or its leader, must have exited with 0 by themselves: Nomad also calls complete what it has killed.
    A job that cannot be placed, or that is dead with a failed task, is Broken at once, and so is one without
    allocations: a group's count of 0 would leave nothing to look at.

    >>> with cluster.submitted("bundled:batch", message="hello") as job:  # doctest: +SKIP
    ...     require(cluster, BatchCompleted(job, output="hello"), within=30)
    """

    output: str = ""

    _is_about_now: ClassVar[bool] = False

    @property
    def wanted(self) -> str:
        logged = f", each having written {self.output!r}" if self.output else ""
        return f"{_wanted(self.job, 'complete')}{logged}"

    def _watched_jobs(self, cluster: ClusterView) -> Sequence[Job]:
        return ()  # what has completed cannot crash any more

    def observe(self, cluster: ClusterView) -> JobView:
        """Ask every Nomad server; once all are complete, read the logs (GET /v1/client/fs/logs/:id)."""
        view = super().observe(cluster)
        if not self.output or not isinstance(_judge(view, "complete"), Ok):
            return view
        complete = {alloc.id for alloc in view.answers[0].value.allocations if alloc.complete}
        return replace(view, logs={alloc: text for alloc, text in self.job.logs().items() if alloc in complete})

    def judge(self, observed: JobView) -> Verdict:
        verdict, done = _judge(observed, "complete"), observed.done("complete")
        if not isinstance(verdict, Ok):
            return verdict
        if not done:
            return Broken(f"{observed.job_id} asks for no allocations, so none can complete")
        if not self.output:
            return verdict
        logs = sorted(observed.logs.items())
        if silent := [f"{alloc[:8]} wrote {text[-200:]!r}" for alloc, text in logs if self.output not in text]:
            return Pending("; ".join(silent))
        if len(logs) < done:
            return Pending(f"{len(logs)} logs of {done} could be read")
        return verdict
