"""The verdict on a rollout, whoever makes it: observe the cluster before, and judge it afterwards."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from nomad_testkit.audit import Report, audit
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.checks import Check, NodeGone, NoFailedMembers
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import CheckFailed, WaitTimeout
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.faults.workload import writing
from nomad_testkit.operations.health import WITHIN, once_started, server_checks
from nomad_testkit.operations.http_traffic.flow import traffic
from nomad_testkit.operations.http_traffic.sample import sample_service
from nomad_testkit.operations.rollout import losses
from nomad_testkit.operations.rollout.new_hosts import HostsJoined
from nomad_testkit.operations.rollout.replacement import running_jobs
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver


FINDING_SECONDS = 60.0
"""How long a new finding of the audit has to last."""
_CANARY = "nomad-testkit/rehearsal"


@dataclass(frozen=True)
class Baseline:
    """What a cluster had before its hosts were replaced; see `take_baseline`."""

    cluster: Cluster
    hosts: Collection[str]
    """The ids of its instances."""
    clients: Mapping[str, losses.Client] = field(repr=False)
    objects: Collection[str] = field(repr=False)
    """Its jobs, variables and ACL tokens, by name."""
    jobs: Sequence[Check[Any]] = field(repr=False)
    """A check for each job that had all its allocations running."""
    report: Report = field(repr=False)

    def verify(
        self,
        *,
        ami: str | None = None,
        groups: Collection[str] | None = None,
        waivers: Iterable[Waiver] = (),
        within: float = WITHIN,
        also: Iterable[Callable[[], object]] = (),
    ) -> None:
        """Raise CheckFailed, with everything that is wrong, unless the cluster has come through unharmed.

        - Every host runs `ami`, if one is given; with `groups`, every host of these.
        - No client was terminated before a drain had moved its services.
        - No job, variable or ACL token is lost, and the jobs that ran run again.
        - No terminated host remains as a Raft peer, a gossip member or a service's address, after `within` seconds.
        - The audit has no new finding that `waivers` do not cover.

        `also` are more judges, which raise CheckFailed. The cluster gets time to settle only if the rest has passed.
        """
        cluster = self.cluster
        cluster.refresh()
        problems = [
            *(self._judged("RunsAmi", f"every host runs {ami}", lambda: self._others(ami, groups)) if ami else ()),
            *self._judged("Drained", "every client drained", lambda: losses.undrained(cluster, self.clients)),
            *self._judged("NothingLost", "no job, variable or ACL token lost", self._lost),
            *(problem for judge in also for problem in _failure(judge)),
        ]
        problems = problems or _failure(lambda: cluster.require(*self._settled(), within=within))
        findings = partial(self._lasting_findings, tuple(waivers), within)
        problems = problems or self._judged("NoNewFinding", "no new audit finding", findings)
        if len(problems) > 1:
            first = f"{problems[0].splitlines()[0]} (and {len(problems) - 1} more)"
            raise CheckFailed("\n- ".join([first, *problems]))
        if problems:
            raise CheckFailed(problems[0])

    def _judged(self, name: str, wanted: str, judge: Callable[[], Iterable[str]]) -> list[str]:
        """Return a judge's problems, and tell the report."""
        began = time.time()
        problems = once_started(lambda: list(judge()))
        seen = "; ".join(problems) or wanted
        emit(CheckEvent(self.cluster.run_id, name, wanted, seen, not problems, began, time.time() - began))
        return problems

    def _others(self, ami: str, groups: Collection[str] | None) -> list[str]:
        hosts = self.cluster.hosts if groups is None else self.cluster.in_groups(*groups)
        others = [f"{host} runs {host.instance.image_id}" for host in hosts if host.instance.image_id != ami]
        if others or not hosts:
            return [f"expected every host to run {ami}, but {', '.join(others) or 'found none'}"]
        return []

    def _lost(self) -> list[str]:
        lost = sorted(set(self.objects) - losses.stored_objects(self.cluster))
        return [f"lost {', '.join(lost)}"] if lost else []

    def _settled(self) -> list[Check[Any]]:
        cluster = self.cluster
        gone = sorted({*self.hosts, *cluster.former_hosts} - {host.instance_id for host in cluster.hosts})
        checks = [*server_checks(cluster), HostsJoined(tuple(cluster.hosts)), NoFailedMembers(), *self.jobs]
        checks += [NodeGone(instance_id) for instance_id in gone if cluster.has("consul")]
        nodes = tuple(client.node for instance_id, client in self.clients.items() if instance_id in gone)
        return [*checks, *([losses.NoStaleServices(nodes)] if nodes else [])]

    def _lasting_findings(self, waivers: Sequence[Waiver], within: float) -> list[str]:
        """Audit until there is no new finding: a rule may catch a host that is busy, or has only just started."""
        deadline = Deadline.after(min(within, FINDING_SECONDS))

        def probe() -> Ok[list[str]] | Pending:
            final, found = deadline.passed, self._findings(waivers)
            return Pending(found[0]) if found and not final else Ok(found)

        return wait_until("the audit", probe, deadline=deadline, interval=2.0, longest=15.0)

    def _findings(self, waivers: Iterable[Waiver]) -> list[str]:
        # A rule that could not look before may have missed the same defect.
        found = [one for one in audit(self.cluster).findings if one.rule not in self.report.not_checked]
        groups = {host.name: host.instance.group for host in self.cluster.hosts}
        result = apply_waivers(Report(tuple(losses.new_findings(self.report.findings, found))), waivers, groups)
        entries = [entry for entry in result.entries() if entry.fails(strict=True)]
        return [f"new audit finding: {entry}; remedy: {entry.remedy}" for entry in entries]


def _failure(judge: Callable[[], object]) -> list[str]:
    try:
        judge()
    except (CheckFailed, WaitTimeout) as error:
        return [str(error)]
    return []


def take_baseline(cluster: Cluster) -> Baseline:
    """Observe a cluster before its hosts are replaced, by `roll` or in any other way; it only reads.

    Raises AgentApiError.

    >>> before = take_baseline(cluster)  # doctest: +SKIP
    >>> roll(cluster, ami=new)  # doctest: +SKIP
    >>> before.verify(ami=new)  # doctest: +SKIP
    """

    def jobs() -> Sequence[Check[Any]]:
        listed = [job for job in losses.lasting_jobs(cluster) if job["Type"] in ("service", "system")]
        return running_jobs(cluster, [cluster.nomad.in_namespace(job["Namespace"]).job(job["ID"]) for job in listed])

    return Baseline(
        cluster,
        hosts=[host.instance_id for host in cluster.hosts],
        clients=once_started(lambda: losses.clients_of(cluster)),
        objects=once_started(lambda: losses.stored_objects(cluster)),
        jobs=once_started(jobs) if cluster.has("nomad") else (),
        report=audit(cluster),
    )


@contextmanager
def rehearsal(
    cluster: Cluster,
    *,
    ami: str | None = None,
    groups: Collection[str] | None = None,
    service: str | None = None,
    waivers: Iterable[Waiver] = (),
    within: float = WITHIN,
) -> Iterator[None]:
    """Send requests and writes to a cluster while the block replaces its hosts, then judge it.

    The requests go to `service`, a name or a URL as for `traffic`; by default to a `sample_service`, if the cluster has
    Nomad clients. Raises CheckFailed if a request or an acknowledged write was lost, or as `Baseline.verify` does,
    which takes the other arguments.

    >>> with rehearsal(cluster, ami=new):  # doctest: +SKIP
    ...     roll(cluster, ami=new)
    """
    __tracebackhide__ = True
    cluster.needs("dedicated")
    with ExitStack() as stack:
        if service is None and cluster.nomad_clients:
            service = stack.enter_context(sample_service(cluster, count=max(2, len(cluster.nomad_clients))))
        if cluster.has("nomad"):  # the workload's variable is encrypted anew with each write
            once_started(lambda: cluster.nomad.put_variable(_CANARY, {"written": "before the rollout"}))
        before = take_baseline(cluster)
        judges: list[Callable[[], object]] = []
        if service is not None:
            judges.append(stack.enter_context(traffic(cluster, service, within=within)).require_no_loss)
        judges.append(partial(stack.enter_context(writing(cluster)).verify, within))
        yield
        before.verify(ami=ami, groups=groups, waivers=waivers, within=within, also=judges)
