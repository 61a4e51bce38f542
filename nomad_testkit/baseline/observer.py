"""Observe a running cluster until its record is complete, or until it shows no loss."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict

from nomad_testkit import substitutions
from nomad_testkit.audit import Report, audit
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline import merging
from nomad_testkit.baseline.comparison import Comparison, compare
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.finality import is_final
from nomad_testkit.baseline.look import Look, agents_of, general_for, look_at, metrics_of
from nomad_testkit.baseline.partners import partners_of
from nomad_testkit.baseline.record import (
    AT_TIMES,
    CONFIG,
    FINDINGS,
    LIMITS,
    METRICS,
    TASK,
    TASK_STARTS,
    UNIT,
    Facts,
    FindingValues,
    Group,
    Identity,
    Record,
    Value,
    kind_of,
    recorded_name,
)
from nomad_testkit.baseline.sources import findings
from nomad_testkit.checks.probe_tasks import STARTS, Started, one_client_a_group, started
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.jobs.probes import Probe
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
from nomad_testkit.words import short_list
lazy from nomad_testkit.agents.agent import AgentName
lazy from nomad_testkit.audit.waivers import Waiver
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host

LOSS_SECONDS = 60.0
"""How long a loss has to last if the fact may only be late, as with a driver that is not yet detected."""
_METRICS_SECONDS = 45.0
"""The agents collect metrics in intervals of ten seconds, unless that is configured."""
_THREADS = 16
_NEVER_LATE = (CONFIG, LIMITS, UNIT)


class Observer:
    """Looks at the hosts of a cluster, as often as it is asked to. It only reads."""

    def __init__(
        self,
        cluster: Cluster,
        probes: Sequence[Started] = (),
        waivers: Iterable[Waiver] = (),
        identities: Mapping[str, Identity] | None = None,
    ) -> None:
        self._identities = identities or {}
        self._cluster, self._probes, self._waivers = cluster, probes, tuple(waivers)
        self._hosts = list(cluster.own_hosts)
        self._looks: dict[Host, list[Look]] = {host: [] for host in self._hosts}
        self._intervals: dict[tuple[Host, AgentName], dict[str, Facts]] = {}
        self._unread: dict[tuple[Host, AgentName], str] = {}
        self._report: Report | None = None
        self._times: list[float] = []
        """When each look began."""
        self.has_stopped_watching = False
        """Whether a certain loss has ended `compared_with` while a new error could still recur."""

    def look(self) -> None:
        """Look at every host once more."""
        self._times.append(time.monotonic())
        self._on_each_host(self._look_at)

    def audit(self) -> Report:
        """Audit the cluster, and keep the findings for the record."""
        self._report = audit(self._cluster)
        return self._report

    def complete(self, *, whole_intervals: int = 1) -> None:
        """Look again, once each agent has ended so many intervals of metrics since the first look."""
        self._await_metrics(Deadline.after(_METRICS_SECONDS), dict.fromkeys(self._intervals, 1 + whole_intervals))
        self.look()

    def compared_with(
        self, old: Record, *, within: float = LOSS_SECONDS, is_intended: Callable[[Difference], bool] | None = None
    ) -> Comparison:
        """Compare the cluster with a record; look again while a lost fact may be late, or a new error may recur.

        A fact has `within` seconds from the first look, and an error as many from now.
        """
        deadline = Deadline.after(within)
        too_late = Deadline(min(self._times[0] + within, deadline.at))
        while True:
            found = compare(old, self.record())
            losses = [loss for loss in found.losses if not (is_intended and is_intended(loss))]
            kinds = {kind_of(loss.section) for loss in losses}
            if found.is_of_another_cluster or any(kind in _NEVER_LATE for kind in kinds) or deadline.passed:
                self.has_stopped_watching = not deadline.passed and self.may_have_a_new_error(old)
                return found
            may_be_late = self._times[-1] < too_late.at and not all(is_final(loss, self._hosts) for loss in losses)
            if not may_be_late and not self.may_have_a_new_error(old):
                return found
            one_more_interval = {agent: len(seen) + 1 for agent, seen in self._intervals.items()}
            self._await_metrics(too_late if may_be_late else deadline, one_more_interval)
            self.look()
            if FINDINGS in kinds:
                self.audit()

    def record(self) -> Record:
        """Return what the looks so far have shown."""
        groups: dict[str, Group] = {}
        details: dict[tuple[str, str, str], str] = {}
        roles = asdict(self._cluster.roles)
        for name in dict.fromkeys(host.instance.group for host in self._hosts):
            facts = {host.name: self._facts_of(host) for host in self._hosts if host.instance.group == name}
            groups[name] = merging.as_group(facts, tuple(role for role in roles if name in roles[role]))
            for one in facts.values():
                for (section, key), text in one.details.items():
                    details[name, section, key] = text
        example = recorded_name(self._cluster.example)
        return Record(groups, self._cluster.target.name, example, details, identities=self._identities)

    def unapplied(self) -> list[str]:
        """List the settings that this machine has not put into effect on some host."""
        return sorted({name for looks in self._looks.values() for name in looks[-1].unapplied})

    def may_have_a_new_error(self, old: Record) -> bool:
        """Return whether an error occurs now that `old` does not have, and that counts if it recurs."""
        partners = partners_of(old, self.record())
        for host in self._hosts:
            for section, key in merging.over_time(self._looks[host]).doubtful:
                if not _has(old, partners.get(host.instance.group, ""), section, key):
                    return True
        return False

    def _await_metrics(self, deadline: Deadline, wanted: Mapping[tuple[Host, AgentName], int]) -> None:
        """Wait until so many intervals of each agent are read, or else until the deadline."""

        def probe() -> Ok[None] | Pending:
            self._on_each_host(self._read_metrics)
            is_done = wanted and all(len(self._intervals[agent]) >= count for agent, count in wanted.items())
            if is_done:
                return Ok(None)
            return Pending("an agent has not published them")

        with suppress(WaitTimeout):  # with a longer interval, no name counts as regular
            wait_until("the next metrics", probe, deadline=deadline if wanted else deadline.child(10), interval=1.0)

    def _on_each_host(self, do: Callable[[Host], None]) -> None:
        with ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-baseline") as pool:
            list(pool.map(do, self._hosts))

    def _probes_on(self, host: Host) -> dict[str, str]:
        """Return the allocation of each driver's running probe."""
        return {
            task.probe.driver: task.outcome.value
            for task in self._probes
            if task.host == host and isinstance(task.outcome, Ok)
        }

    def _look_at(self, host: Host) -> None:
        looks = self._looks[host]
        since = next((look.clock for look in looks if look.clock), None)
        looks.append(look_at(self._cluster, host, self._probes_on(host), since))
        self._read_metrics(host)

    def _read_metrics(self, host: Host) -> None:
        for agent in agents_of(self._cluster, host):
            found = metrics_of(host, agent, self._probes_on(host).values())
            if isinstance(found, str):
                self._unread[host, agent] = found
            else:
                began, gauges = found
                self._intervals.setdefault((host, agent), {})[began] = gauges

    def _facts_of(self, host: Host) -> merging.HostFacts:
        facts = merging.over_time(self._looks[host])
        for agent in agents_of(self._cluster, host):
            section = f"{METRICS} {agent}"
            if intervals := self._intervals.get((host, agent)):
                facts.sections[section] = merging.over_intervals(list(intervals.values()))
            else:
                facts.unseen[section] = self._unread.get((host, agent), "the agent has only just started")
        for task in self._probes:
            if task.host == host:
                _add_outcome(facts, task)
        if self._report is not None:
            self._add_findings(facts, host, self._report)
        return facts

    def _add_findings(self, facts: merging.HostFacts, host: Host, report: Report) -> None:
        groups = {one.name: one.instance.group for one in self._cluster.hosts}
        result = apply_waivers(report, self._waivers, groups)
        general = general_for(host)
        known: dict[str, Value] = {}
        values: dict[str, FindingValues] = {}
        for rule in result.not_checked:
            known |= findings.not_checked(rule)
        # A waived finding is never new, and is not new either once its waiver has gone.
        for waived, _ in result.waived:
            key = findings.key_of(waived.rule, general(findings.stored(waived)))
            known[key], values[key] = AT_TIMES, findings.values_of(waived).joined(values.get(key))
        for one in result.findings:
            if host.name in one.hosts or not one.hosts:
                ((key, measure),) = findings.facts_of([(one.rule, general(findings.stored(one)))]).items()
                known[key], values[key] = measure, findings.values_of(one).joined(values.get(key))
                facts.details[FINDINGS, key] = f"{one.found}; remedy: {one.remedy}"
        facts.sections[FINDINGS], facts.findings = known, values


def _has(record: Record, group: str, section: str, key: str) -> bool:
    return group in record.groups and key in record.groups[group].sections.get(section, {})


def _add_outcome(facts: merging.HostFacts, task: Started) -> None:
    section = f"{TASK} {task.probe.driver}"
    if isinstance(task.outcome, Ok):
        facts.add(section, TASK_STARTS, True)
    elif isinstance(task.outcome, NotLookedAt):
        facts.unseen[section] = general_for(task.host)(task.outcome.why)
    else:
        why = task.outcome.seen if isinstance(task.outcome, Pending) else task.outcome.reason
        facts.add(section, TASK_STARTS, False, redact(why))


@contextmanager
def probed(
    cluster: Cluster,
    waivers: Iterable[Waiver] = (),
    is_enough: Callable[[Observer], bool] = lambda observer: False,
    identities: Mapping[str, Identity] | None = None,
) -> Iterator[Observer]:
    """Run a task with each driver on one client of each group, and yield an observer whose record is complete.

    If the first look `is_enough`, the record has no metrics to rely on.
    """
    probes: list[tuple[Host, Probe]] = []
    if cluster.has("nomad"):
        probes = [(client.host, probe) for client in one_client_a_group(cluster) for probe in client.probes]
    with started(cluster, "service", probes, STARTS) as tasks:
        observer = Observer(cluster, tasks, waivers, identities)
        observer.look()
        observer.audit()
        if not is_enough(observer):
            # The interval of the first look has ended before the tasks started, and lacks their metrics.
            observer.complete(whole_intervals=2)
        if names := short_list(observer.unapplied(), 6):
            substitutions.record([f"settings judged only by text: this machine cannot apply {names}"])
        yield observer
