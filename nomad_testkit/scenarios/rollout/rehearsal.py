"""The verdict on a rollout, whoever makes it: observe the cluster before, and judge it afterwards."""

import re
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.audit import Finding, Report, audit
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.baseline.difference import lines, require_no_loss
from nomad_testkit.baseline.known_findings import Findings, Newcomers
from nomad_testkit.baseline.observer import LOSS_SECONDS, Observer
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.sources.findings import finding_result, values_of
from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks import Answer, Check, ClusterView, NodeGone, NoFailedMembers, Verdict, ask_every
from nomad_testkit.checks.probe_tasks import drivers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.answers import Unanswered
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.errors import AgentApiError, CheckFailed, TestkitError, WaitTimeout
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.faults.arguments import number
from nomad_testkit.faults.workload import writing
from nomad_testkit.jobs.demands import ready_clients
from nomad_testkit.operations.health import WITHIN, server_checks
from nomad_testkit.operations.http_traffic.flow import traffic
from nomad_testkit.operations.http_traffic.sample import sample_service
from nomad_testkit.operations.joining import HostsJoined
from nomad_testkit.operations.rollout.replacement import running_jobs
from nomad_testkit.results.of_errors import FOUND, failures_of, with_results
from nomad_testkit.results.result import CHECK, FAILED, Result
from nomad_testkit.results.values import on_group, value_of
from nomad_testkit.scenarios.actions.calls import http_probes, try_calls
from nomad_testkit.scenarios.jobs.options import JobOptions, given_options
from nomad_testkit.scenarios.jobs.proof import SETTLE
from nomad_testkit.scenarios.jobs.sources import JobFile, read_jobs
from nomad_testkit.scenarios.jobs.submission import present_jobs
from nomad_testkit.scenarios.jobs.verdicts import ROLLOUT, ProvedJobs
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
lazy from nomad_testkit.audit.waivers import Waiver

FINDING_SECONDS = 60.0
"""How long a new finding of the audit has to last."""
_NO_LOSS, _NO_OPTIONS = Acceptance(), JobOptions()
_CANARY = "nomad-testkit/rehearsal"
Json = Mapping[str, Any]


def stored_objects(cluster: Cluster) -> set[str]:
    """Name the jobs, variables and ACL tokens that are meant to last. Raises AgentApiError.

    A variable counts only if it can be read: new servers need the keys that encrypt it.
    """
    names: set[str] = set()
    if cluster.has("nomad"):
        nomad = cluster.nomad
        names |= {f"the job {job['ID']} in {job['Namespace']}" for job in lasting_jobs(cluster)}
        for variable in _listed(nomad, "/v1/vars", namespace="*"):
            if not variable.get("Lock") and _is_readable(cluster, variable):
                names.add(f"the variable {variable['Path']} in {variable['Namespace']}")
    for agent in cluster.agents:
        for token in _listed(getattr(cluster, agent), "/v1/acl/tokens"):
            # Those of logins end with their allocations. An accessor id is no secret.
            if not token.get("AuthMethod") and not token.get("ExpirationTime"):
                names.add(f"{agent.title()}'s ACL token {token['AccessorID'][:8]}")
    return names


def lasting_jobs(cluster: Cluster) -> list[Json]:
    """List the jobs of all namespaces that do not end by themselves (GET /v1/jobs). Raises AgentApiError."""
    return [
        job
        for job in cluster.nomad.get("/v1/jobs", namespace="*")
        if not job["Stop"] and job["Status"] != "dead" and not job["ParentID"]
        if job["Type"] in ("service", "system") or job["Periodic"] or job["ParameterizedJob"]
    ]


def _listed(api: Any, path: str, **params: str) -> list[Json]:
    """List objects; none if ACLs are disabled, or if the agent is older than this kind."""
    try:
        return list(api.get(path, **params) or ())
    except AgentApiError as error:
        if error.status == 404 or "ACL support disabled" in error.message:
            return []
        raise


def _is_readable(cluster: Cluster, variable: Json) -> bool:
    try:
        return cluster.nomad.in_namespace(variable["Namespace"]).variable(variable["Path"]) is not None
    except AgentApiError as error:
        if "key" not in error.message:  # such as `key "..." not found in keyring`
            raise
        return False


@dataclass(frozen=True, slots=True)
class Client:
    """A Nomad client at one moment."""

    node: str
    last_drain: str
    """When its last drain began; empty if it had none."""
    services: tuple[str, ...]
    """The names of its running allocations of service jobs."""


def clients_of(cluster: Cluster) -> dict[str, Client]:
    """Describe each Nomad client, by its instance id. Raises AgentApiError."""
    if not cluster.has("nomad"):
        return {}
    nodes = HostIndex.of(cluster).current(cluster.nomad.nodes())
    return {
        host.instance_id: Client(node["ID"], _last_drain(node), _services(cluster, node["ID"], "running"))
        for host in cluster.nomad_clients
        if (node := nodes.get(host.instance_id))
    }


def _last_drain(node: Json) -> str:
    return str((node.get("LastDrain") or {}).get("StartedAt", ""))


def _services(cluster: Cluster, node: str, *states: str) -> tuple[str, ...]:
    """Name the allocations of service jobs that no drain has moved: a client may exit before it reports their end."""
    allocations = cluster.nomad.get(f"/v1/node/{node}/allocations")
    services = [one for one in allocations if one["ClientStatus"] in states and one["Job"]["Type"] == "service"]
    return tuple(sorted(one["Name"] for one in services if not (one.get("DesiredTransition") or {}).get("Migrate")))


def undrained(cluster: Cluster, before: Mapping[str, Client]) -> list[str]:
    """Describe each client that was terminated before its services had moved. Raises AgentApiError.

    Nomad's records decide, since a lucky request misses the moment in which a service is gone. If there is such a
    client, the idle ones without a drain follow: which group has lost a service is up to the scheduler.
    """
    running = {host.instance_id for host in cluster.hosts}
    nodes = {node["ID"]: node for node in cluster.nomad.nodes()} if before else {}
    harmed, idle = [], []
    for instance_id, client in before.items():
        if instance_id in running or client.node not in nodes:  # a hook may purge the node after its drain
            continue
        name, node = f"{cluster.names.get(instance_id, '')} ({instance_id})", nodes[client.node]
        left = _services(cluster, client.node, "running", "lost", "unknown")
        has_drained = _last_drain(node) != client.last_drain
        if not has_drained and (ran := left or client.services):
            harmed.append(
                f"{name} was terminated without a drain while it ran {', '.join(ran)}; drain clients first, by "
                "`drain_on_shutdown` or a lifecycle hook"
            )
        elif not has_drained:
            idle.append(f"{name} was terminated without a drain too, while it ran no service")
        elif left:
            harmed.append(f"{name} was terminated before its drain had moved {', '.join(left)}{_cut_short(node)}")
    return [*harmed, *idle] if harmed else []


def _cut_short(node: Json) -> str:
    """Name https://github.com/hashicorp/nomad/issues/25199 if a node has it."""
    version = re.match(r"\d+\.\d+\.\d+", node.get("Version", ""))
    if version and is_newer("1.10.1", version[0]):
        return f"; Nomad {version[0]} exits 5 s into drain_on_shutdown, which 1.10.1 fixes"
    return ""


@dataclass(frozen=True)
class NoStaleServices(Check[tuple[Answer[list[str]], ...]]):
    """Nomad's own service discovery lists nothing on some nodes."""

    nodes: tuple[str, ...]

    wanted = "no service of a terminated client in Nomad's service discovery"

    def observe(self, cluster: ClusterView) -> tuple[Answer[list[str]], ...]:
        """Ask a server for every service (GET /v1/services and /v1/service/:name), which it asks the leader."""
        return ask_every(cluster.nomad_servers[:1], lambda host: self._stale(host.nomad))

    def _stale(self, nomad: Any) -> list[str]:
        return [
            f"{one['ServiceName']} at {one['Address']}:{one['Port']}"
            for space in _listed(nomad, "/v1/services", namespace="*")
            for service in space["Services"]
            for one in nomad.get(f"/v1/service/{in_path(service['ServiceName'])}", namespace=space["Namespace"])
            if one["NodeID"] in self.nodes
        ]

    def judge(self, observed: tuple[Answer[list[str]], ...]) -> Verdict:
        stale = [service for answer in observed for service in answer.value]
        if stale:
            return Pending(f"Nomad still lists {', '.join(stale)}")
        return Ok("none is listed")


def new_findings(before: Iterable[Finding], after: Iterable[Finding]) -> list[Finding]:
    """Return the findings that are new or clearly worse; counts, versions and hosts may differ.

    >>> old, new = (Finding("ports", "error", (), text, "") for text in ("ssh on web-1", "ssh, http on web-4"))
    >>> [len(new_findings([old], [one])) for one in (old, new)]
    [0, 1]
    """
    known = Findings.of(before)
    return [one for one in after if not known.has(one)]


@dataclass(frozen=True)
class Baseline:
    """What a cluster had before its hosts were replaced; see `take_baseline`."""

    cluster: Cluster
    hosts: Collection[str]
    """The ids of its instances."""
    clients: Mapping[str, Client] = field(repr=False)
    objects: Collection[str] = field(repr=False)
    """Its jobs, variables and ACL tokens, by name."""
    jobs: Sequence[Check[Any]] = field(repr=False)
    """A check for each job that had all its allocations running."""
    report: Report = field(repr=False)
    record: Record | None = field(default=None, repr=False)
    """How its hosts and agents behaved."""
    strangers: frozenset[str] = field(default=frozenset(), repr=False)
    """The gossip members that were none of its hosts. The cluster suite reports them; a rollout is not to blame."""

    def verify(
        self,
        *,
        ami: str | None = None,
        groups: Collection[str] | None = None,
        waivers: Iterable[Waiver] = (),
        within: float = WITHIN,
        also: Iterable[Callable[[], object]] = (),
        accepted: Acceptance = _NO_LOSS,
        on_failure: Callable[[CheckFailed], object] | None = None,
    ) -> None:
        """Raise CheckFailed, with everything that is wrong, unless the cluster has come through unharmed.

        - Every host runs `ami`, if one is given; with `groups`, every host of these.
        - No client was terminated before a drain had moved its services.
        - No job, variable or ACL token is lost, and the jobs that ran run again.
        - No terminated host remains as a Raft peer, a gossip member or a service's address, after `within` seconds.
        - The audit has no new or clearly worse finding that `waivers` do not cover.
        - The hosts have lost nothing that the old ones had, such as a setting, a metric or a unit, unless `accepted`.

        `also` are more judges, which raise CheckFailed. The cluster gets time to settle only if the rest has passed.
        With `on_failure`, that gets each CheckFailed instead, and everything is judged.
        """

        def require(judges: Iterable[Callable[[], object]]) -> None:
            try:
                _require_all(judges, accepted)
            except CheckFailed as error:
                if on_failure is None:
                    raise
                on_failure(error)

        cluster = self.cluster
        cluster.refresh()
        judges: list[Callable[[], object]] = [
            partial(self._require, "Drained", "every client drained", self._undrained),
            partial(self._require, "NothingLost", "no job, variable or ACL token lost", self._lost),
            *also,
        ]
        if ami:
            judges.insert(
                0, partial(self._require, "RunsAmi", f"every host runs {ami}", partial(self._others, ami, groups))
            )
        require(judges)
        require([lambda: cluster.require(*self._settled(), within=within)])
        observer = _observing(cluster) if self.record else None  # now, so that a finding and a loss share their time
        findings = partial(self._lasting_findings, tuple(waivers), within, accepted)
        comparisons = [
            partial(self._require, "NoNewFinding", "no new audit finding", findings),
            partial(self._require_same_behaviour, observer, accepted, within),
        ]
        require(comparisons)

    def _require_same_behaviour(self, observer: Observer | None, accepted: Acceptance, within: float) -> None:
        if self.record is None or observer is None:
            return
        began = time.time()
        found = observer.compared_with(self.record, within=min(within, LOSS_SECONDS), is_intended=accepted.covers)
        losses = [loss for loss in found.losses if not accepted.covers(loss)]
        wanted = "no loss of what the old hosts had"
        seen = "; ".join([*lines(found.differences), *(f"not compared: {why}" for why in found.not_compared)])
        emit(CheckEvent(self.cluster.run_id, "NoLoss", wanted, seen or wanted, not losses, began, time.time() - began))
        require_no_loss(losses, "the rollout began")

    def _require(self, name: str, wanted: str, judge: Callable[[], list[Result]]) -> None:
        """Tell the report about a judge, and raise CheckFailed with its failures."""
        began = time.time()
        failures = once_started(judge)
        seen = "; ".join(one.cause for one in failures) or wanted
        emit(CheckEvent(self.cluster.run_id, name, wanted, seen, not failures, began, time.time() - began))
        if failures:
            raise with_results(CheckFailed(_listing([one.cause for one in failures])), failures)

    def _undrained(self) -> list[Result]:
        return list(map(_not_drained, undrained(self.cluster, self.clients)))

    def _others(self, ami: str, groups: Collection[str] | None) -> list[Result]:
        hosts = self.cluster.hosts if groups is None else self.cluster.in_groups(*groups)
        others = [f"{host} runs {host.instance.image_id}" for host in hosts if host.instance.image_id != ami]
        if others or not hosts:
            return [
                _failed("RunsAmi", f"expected every host to run {ami}, but {', '.join(others) or 'found none'}", FOUND)
            ]
        return []

    def _lost(self) -> list[Result]:
        lost = sorted(set(self.objects) - stored_objects(self.cluster))
        return [_failed("NothingLost", f"lost {', '.join(lost)}", *map(value_of, lost))] if lost else []

    def _settled(self) -> list[Check[Any]]:
        cluster = self.cluster
        gone = sorted(
            {*self.hosts, *cluster.former_hosts} - self.strangers - {host.instance_id for host in cluster.hosts}
        )
        members = NoFailedMembers(besides=self.strangers - {host.instance_id for host in cluster.hosts})
        checks = [*server_checks(cluster), HostsJoined(tuple(cluster.hosts)), members, *self.jobs]
        checks += [NodeGone(instance_id) for instance_id in gone if cluster.has("consul")]
        nodes = tuple(client.node for instance_id, client in self.clients.items() if instance_id in gone)
        return [*checks, *([NoStaleServices(nodes)] if nodes else [])]

    def _lasting_findings(self, waivers: Sequence[Waiver], within: float, accepted: Acceptance) -> list[Result]:
        """Audit until there is no new finding: a rule may catch a host that is busy, or has only just started."""
        deadline = Deadline.after(min(within, FINDING_SECONDS))

        def probe() -> Ok[list[Result]] | Pending:
            final, found = deadline.passed, self._findings(waivers, accepted)
            if found and not final:
                return Pending(found[0].cause)
            return Ok(found)

        return wait_until("the audit", probe, deadline=deadline, interval=2.0, longest=15.0)

    def _findings(self, waivers: Iterable[Waiver], accepted: Acceptance) -> list[Result]:
        # A rule that could not look before may have missed the same defect.
        found = [one for one in audit(self.cluster).findings if one.rule not in self.report.not_checked]
        groups = {host.name: host.instance.group for host in self.cluster.hosts}
        new = [one for one in new_findings(self.report.findings, found) if not accepted.covers_finding(one)]
        if self.record:
            newcomers = Newcomers.since(self.record, groups.values())
            new = [one for one in new if not newcomers.bring(values_of(one), one.found)]
        result = apply_waivers(Report(tuple(new)), waivers, groups)
        entries = [entry for entry in result.entries() if entry.fails(strict=True)]
        losses = [
            replace(finding_result(one, FAILED), cause=f"new audit finding: {one}; remedy: {one.remedy}", is_loss=True)
            for one in entries
        ]
        return [loss for loss in losses if not accepted.accepts(loss)]


def _failed(check: str, cause: str, *values: str) -> Result:
    return Result(CHECK, check, FAILED, cause, values=values)


def _not_drained(cause: str) -> Result:
    """Return the failure of a client's group; `cause` begins with its name. Its allocations are up to the scheduler."""
    group = cause.partition(" (")[0].rpartition("-")[0]
    return Result(CHECK, "Drained", FAILED, cause, values=(on_group(group, FOUND),), hosts=(group,))


def _failure(judge: Callable[[], object]) -> CheckFailed | WaitTimeout | None:
    try:
        judge()
    except (CheckFailed, WaitTimeout) as error:
        return error
    return None


def _require_all(judges: Iterable[Callable[[], object]], accepted: Acceptance) -> None:
    """Call all judges, and raise CheckFailed with what is not accepted."""
    errors, failures = [], []
    for error in filter(None, map(_failure, judges)):
        if left := [one for one in failures_of(error, "the rollout") if not accepted.accepts(one)]:
            errors.append(error)
            failures += left
    if errors:
        raise as_one(errors, failures)


def as_one(errors: Sequence[TestkitError], failures: Iterable[Result]) -> CheckFailed:
    """Return an error that lists others, and stands for some failures."""
    causes = [cause for error in errors for cause in error.causes]
    return with_results(CheckFailed(_listing(list(map(str, errors)))).with_causes(causes), failures)


def _listing(problems: Sequence[str]) -> str:
    if len(problems) == 1:
        return problems[0]
    return "\n- ".join([f"{problems[0].splitlines()[0]} (and {len(problems) - 1} more)", *problems])


def take_baseline(cluster: Cluster) -> Baseline:
    """Observe a cluster before its hosts are replaced, by `roll` or in any other way; it only reads.

    Raises AgentApiError.

    >>> before = take_baseline(cluster)  # doctest: +SKIP
    >>> roll(cluster, ami=new)  # doctest: +SKIP
    >>> before.verify(ami=new)  # doctest: +SKIP
    """
    return _baseline(cluster, _observing(cluster))


def _observing(cluster: Cluster) -> Observer | None:
    """Take a first look at the hosts of the run's own cluster; a record needs a second one, some seconds later."""
    if not cluster.has("dedicated", "shell"):
        return None
    observer = Observer(cluster)
    observer.look()
    return observer


def _baseline(cluster: Cluster, observer: Observer | None, without: Collection[tuple[str, str]] = ()) -> Baseline:
    """Take a baseline `without` checks for some jobs, each given by its namespace and id."""

    def jobs() -> Sequence[Check[Any]]:
        listed = [job for job in lasting_jobs(cluster) if job["Type"] in ("service", "system")]
        listed = [job for job in listed if (job["Namespace"], job["ID"]) not in without]
        return running_jobs(cluster, [cluster.nomad.in_namespace(job["Namespace"]).job(job["ID"]) for job in listed])

    report = audit(cluster)
    if observer is not None:
        observer.complete()
    return Baseline(
        cluster,
        hosts=[host.instance_id for host in cluster.hosts],
        clients=once_started(lambda: clients_of(cluster)),
        objects=once_started(lambda: stored_objects(cluster)),
        jobs=once_started(jobs) if cluster.has("nomad") else (),
        report=report,
        record=observer.record() if observer else None,
        strangers=_strangers(cluster),
    )


def _strangers(cluster: Cluster) -> frozenset[str]:
    try:
        views = NoFailedMembers().observe(cluster)
    except AgentApiError, Unanswered:  # then none is excused
        return frozenset()
    members = frozenset(name for view in views for answer in view.answers for name in answer.value)
    return members - {host.instance_id for host in cluster.hosts}


@changes_hosts
@with_block
def rehearsal(
    cluster: Cluster,
    *,
    ami: str | None = None,
    groups: Collection[str] | None = None,
    service: str | None = None,
    waivers: Iterable[Waiver] = (),
    within: float = WITHIN,
    jobs: Iterable[str | Path] = (),
    job_var_files: Iterable[str | Path] = (),
    settle: float = SETTLE,
    accept_losses: bool = False,
    job_pre_script: str | Path | None = None,
    job_checks: Mapping[str, str | Path] | None = None,
    job_once: Iterable[str] = (),
    job_placeholders: bool = False,
) -> Iterator[None]:
    """Send requests and writes to a cluster while the block replaces its hosts, then judge it.

    The requests go to `service`, a name or a URL as for `traffic`; by default to a `sample_service`, if the cluster has
    Nomad clients. Raises CheckFailed if a request or an acknowledged write was lost, or as `Baseline.verify` does,
    which takes `ami`, `groups`, `waivers` and `within`. With `accept_losses`, the new hosts may lack what the old had.

    `jobs` are job files, directories and globs to run meanwhile, with the variables of `job_var_files`. These jobs, and
    those that the cluster has already, are proved before and after the block: a service stays healthy and reachable
    for `settle` seconds, and a batch, periodic or parameterized job completes a new run. CheckFailed names each job
    that worked and no longer does. The other arguments that begin with ``job_`` are like the settings of their names.

    >>> with rehearsal(cluster, ami=new):  # doctest: +SKIP
    ...     roll(cluster, ami=new)
    """
    __tracebackhide__ = True
    cluster.needs("dedicated")
    options = given_options(jobs, job_pre_script, job_checks or {}, job_once, placeholders=job_placeholders)
    with prepared_rehearsal(
        cluster,
        ami=ami,
        groups=groups,
        service=service,
        waivers=waivers,
        within=within,
        files=read_jobs(cluster, options.paths, job_var_files),
        options=options,
        settle=settle,
        accepted=Acceptance(everything=accept_losses),
    ) as begin:
        begin()
        yield


@contextmanager
def prepared_rehearsal(
    cluster: Cluster,
    *,
    ami: str | None = None,
    groups: Collection[str] | None = None,
    service: str | None = None,
    waivers: Iterable[Waiver] = (),
    within: float = WITHIN,
    files: Sequence[JobFile] = (),
    options: JobOptions = _NO_OPTIONS,
    settle: float = SETTLE,
    accepted: Acceptance = _NO_LOSS,
    on_failure: Callable[[CheckFailed], object] | None = None,
) -> Iterator[Callable[[], None]]:
    """Like `rehearsal`, but the block starts while the jobs still settle, for work that only reads, such as a plan.

    The block has to call the yielded function before it changes the cluster. That waits for the jobs' proof, takes the
    baseline, and starts the requests and writes. `on_failure` is that of `Baseline.verify`.
    """
    __tracebackhide__ = True
    cluster.needs("dedicated")
    settle = number("settle", settle, least=0, unit="s")
    with ExitStack() as stack:
        present, sample = present_jobs(cluster), None
        if service is None and cluster.nomad_clients:
            service = sample = stack.enter_context(sample_service(cluster, count=max(2, len(cluster.nomad_clients))))
        if cluster.has("nomad"):  # the workload's variable is encrypted anew with each write
            once_started(lambda: cluster.nomad.put_variable(_CANARY, {"written": "before the rollout"}))
        await_proof = stack.enter_context(ProvedJobs(cluster, ROLLOUT, settle, within, options).proving(files, present))
        observer = _observing(cluster)
        judges: list[Callable[[], object]] = []
        before: Baseline | None = None

        def begin() -> None:
            __tracebackhide__ = True
            nonlocal before
            proved = await_proof()
            if _containers_respond(cluster):
                judges.append(partial(try_calls, cluster))
            before = _baseline(cluster, observer, without=proved.ids)
            if service is not None:
                judges.append(stack.enter_context(traffic(cluster, service, within=within)).require_no_loss)
            proved.send_traffic()
            judges.append(partial(stack.enter_context(writing(cluster)).verify, within))
            judges.append(proved.verify)  # once the requests have ended: it may stop a job

        yield begin
        if before is None:
            raise CheckFailed("the rehearsal proves nothing: its block did not begin it")
        before.verify(
            ami=ami,
            groups=groups,
            waivers=waivers,
            within=within,
            also=judges,
            accepted=accepted,
            on_failure=on_failure,
        )
        if sample is not None:
            # Its shutdown delay passes while the other jobs stop; `sample_service` then stops it again, and waits.
            with suppress(AgentApiError):
                cluster.nomad.deregister(sample)


def _containers_respond(cluster: Cluster) -> bool:
    """Return whether clients have Docker or CNI, and probes there respond to other hosts; the sample uses neither."""
    if not (cluster.has("nomad", "shell") and cluster.nomad_clients):
        return False
    nodes = once_started(lambda: [cluster.nomad.node(node["ID"]) for node in ready_clients(cluster.nomad.nodes())])
    probes = [probe for node in nodes if drivers_of(node) for probe in http_probes(node)]
    if not any(probe.bridge or probe.driver == "docker" for probe in probes):
        return False
    return _failure(partial(try_calls, cluster)) is None
