"""The proof of a project's job: on the states that real servers reported, and over a simulated time."""

from collections.abc import Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.job_state import JobState
from nomad_testkit.checks.service_health import CheckResult, ServiceInstance
from nomad_testkit.cluster.calls import Response
from nomad_testkit.errors import CheckFailed, DeployError, NothingLookedAt, UsageError
from nomad_testkit.jobs.intended_exits import IntendedExits
from nomad_testkit.jobs.task_output import TaskOutput
from nomad_testkit.operations.rollout.blame import blame
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import FAILED
from nomad_testkit.scenarios.jobs import (
    calls,
    conclusions,
    health,
    markers,
    outages,
    own_checks,
    pages,
    placement,
    prerequisites,
    stopped,
    verdicts,
)
from nomad_testkit.scenarios.jobs import proof as proofs
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Broken, Ok, Pending
from support.detectors.case import TEST, Case, Cases, cluster_of, host, raises, refusal, shell, stub
from support.fakes.recorded_cluster import recorded

ALLOC = ParsedAllocation("0a1b2c3d", "web.web[0]", "web", "clients-0", "run", "running", "", node_id="n1")
CRASH = "task web: Terminated: Exit Code: 1"
SERVICE = {"Name": "web", "PortLabel": "http", "Checks": [{"Name": "up", "Type": "http", "Path": "/up"}]}
GROUP = {"Name": "web", "Count": 1, "Services": [SERVICE], "Tasks": [{"Name": "web"}]}
SPEC = {"ID": "web", "Name": "web", "Type": "service", "TaskGroups": [GROUP]}
TIMED_OUT, REFUSED = 124, CommandResult(1, "", "connect: Connection refused")
SETTLE = 30


def concluded(name: str, outcome: Outcome, state: str, says: str = "") -> Case:
    """Require a job's outcome, and return what a night stores of it."""
    assert (outcome.state, says in outcome.seen) == (state, True), f"{name}: {outcome}"
    row = Row(stub(name="web", source=None, notes=[], warnings=()), before=outcome)
    return name, [one for one in of_job(row.event(stub(run_id="nt-1", names={}), "")) if one.outcome == FAILED]


def recorded_jobs() -> Cases:
    """Each is looked at once, and is over at once, after the first grace, or only when it is late."""
    expected = {
        "batch-complete": (WORKS, 0),
        "batch-failed": (FAILS, 0),
        "batch-out-of-memory": (FAILS, 0),
        "batch-reschedule-delayed": (FAILS, None),
        "job-artifact-failed": (NOT_JUDGED, 10),
        "job-hook-failed": (FAILS, 0),
        "job-progress-deadline": (FAILS, 10),
        "job-reschedule-delayed": (FAILS, None),
        "system-failed": (FAILS, 10),
        "unplaceable-memory": (NOT_JUDGED, 10),
    }
    for name, (verdict, seconds) in expected.items():
        cluster = recorded(name)
        state = explained_state(cluster, cluster.job.nomad, cluster.job, stale=True)
        proof = proofs.Proof(cluster_of([], []), stub(spec=cluster.job.spec), SETTLE)
        with patch.multiple(proofs, explained_state=stub(return_value=state), **_QUIET):
            proof.look(1000, stub())
            found = next((wait for wait in (0, 10) if proof.is_over(1000 + wait, late=False)), None)
            assert found == seconds, f"{name}: {found}, {proof.outcome}"
            assert proof.is_over(1000, late=True)
            yield concluded(name, proof.conclusion(), verdict)


_QUIET: Any = {"failed_outputs": lambda *_: [], "why_too_busy": lambda *_: ""}


class Watched:
    """The proof of a sound service with one allocation. A case changes what its next look sees."""

    def __init__(self, before: Outcome | None = None, *, kind: str = "service", lacks: Sequence[str] = ()) -> None:
        self.facts: dict[str, Any] = {"allocations": [ALLOC], "verdict": Ok("it runs"), "state": {}, "check": "passing"}
        self.facts |= {"others": 0, "own": 0, "rule": "", "knows_rules": True, "address": "172.31.0.5", "callers": 1}
        self.facts |= {"page": Response(200, b"up"), "healthy": None, "output": "", "busy": "", "gone": (), "meta": {}}
        self.facts |= {"udp": "", "root": None, "refusal": "it listens only on 127.0.0.1"}
        self._lacks, self.now = lacks, 1000.0
        job = stub(id="web", spec=SPEC | {"Type": kind}, services=["web"])
        job.nomad.get = lambda _: {"DeploymentStatus": {"Healthy": self.facts["healthy"]}}
        job.nomad.node = lambda _: {"Attributes": {}, "Meta": self.facts["meta"]}
        self.proof = proofs.Proof(stub(), job, SETTLE, before)

    def look(self, after: float = 0, **changes: Any) -> Watched:
        self.now += after
        facts = self.facts = self.facts | changes
        home = host(run=shell({"udp": facts["udp"], "": facts["own"]}), addresses={"172.31.0.5"})
        callers = [host("servers-0", run=shell({"": facts["others"]}))] * facts["callers"]
        self.proof.cluster = cluster_of(callers, [home], self._lacks)
        state = replace(JobState("running", tuple(facts["allocations"]), clients=({"ID": "n1"},)), **facts["state"])
        checks = (CheckResult("up", facts["check"], "connection refused"),) if facts["check"] else ()
        instance = ServiceInstance("n1", facts["address"], 25000, (), service="web", allocation=ALLOC.id, checks=checks)
        instances = [instance] if facts["check"] is not None else []
        rules = stub(known=facts["knows_rules"], obstacle=lambda *_: facts["rule"])
        port = stub(address=facts["address"], number=25000, label="http", to=0)
        observed = stub(side_effect=facts.get("error"), return_value=state)
        refused = {"why_refused": lambda *_: facts["refusal"]}
        index = stub(**{"of.return_value.find.return_value": home})
        with (
            patch.multiple(proofs, explained_state=observed, judge_state=lambda *_, **__: facts["verdict"]),
            patch.multiple(health, _in_consul=lambda *_: instances, **refused),
            patch.multiple(calls, host_of=lambda *_: home, ports_of=lambda _: [port], **refused),
            patch.multiple(placement, host_of=lambda *_: home, gone_ids=lambda _: facts["gone"], HostIndex=index),
            patch.multiple(placement, Listed=stub(), node_facts=lambda *_: {"meta.role"}),
            patch.object(pages, "request", lambda *call, **_: (call[3].path == "/" and facts["root"]) or facts["page"]),
        ):
            self.proof.look(self.now, lambda: rules)
        return self

    def settled(self, **changes: Any) -> Watched:
        """Look until the settling time is over, and once more for the pages."""
        return self.look(**changes).look(SETTLE).look(1)

    def shows(self, name: str, state: str, says: str = "", *, over_in: float | None = None) -> Case:
        """Require its conclusion, and after how many more seconds its proof is over; None for only when it is late."""
        found = next((wait for wait in (0, 10, 30) if self.proof.is_over(self.now + wait, late=False)), None)
        assert found == over_in, f"{name}: it is over in {found} s: {self.proof.outcome}"
        outputs = [TaskOutput("web", ALLOC.id, "web", "stderr", text) for text in [self.facts["output"]] if text]
        with patch.multiple(proofs, failed_outputs=lambda *_: outputs, why_too_busy=lambda *_: self.facts["busy"]):
            return concluded(name, self.proof.conclusion(), state, says)


def crashed(restarts: int, **facts: Any) -> list[ParsedAllocation]:
    return [replace(ALLOC, **{"restarts": restarts, "event": CRASH} | facts)]


def services() -> Cases:
    whole = "1 running for 30 s without a restart, checks pass, responds to other hosts, answers HTTP 200"
    yield Watched().settled().shows("it works", WORKS, whole, over_in=0)
    yield Watched().look().look(SETTLE).shows("its pages are requested twice", WORKS)
    yield Watched().look().look(SETTLE - 1).shows("it has not settled", FAILS, "up for 29 of 30 s")
    assert not Watched().look().proof.is_over(1010, late=True)
    yield Watched().shows("no look", FAILS, "not looked at")
    yield Watched().look(error=refusal(None, "refused")).shows("no response", FAILS, "did not answer")
    shared = Watched(lacks=["dedicated"]).look(error=refusal(403))
    yield shared.shows("a token without rights", NOT_JUDGED, "more rights", over_in=10)

    yield Watched().look(check="critical").shows("a check fails", FAILS, "it listens only on 127.0.0.1")
    yield Watched().look(check="critical", healthy=False).shows("its deadline has passed", FAILS, over_in=10)
    yield Watched().look(check=None).shows("it is not registered", FAILS, "the service web is not registered")
    yield Watched().look(check="").shows("no check has run", FAILS, "its checks have not run yet")
    flapping = Watched().look().look(20, check="critical").look(1, check="passing").look(20)
    yield flapping.shows("a check has failed meanwhile", FAILS, "up for 20 of 30 s")
    yield Watched().look(gone=["i-0a1b2c3d0"]).shows("its host is gone", FAILS, "which is terminated")

    once = Watched().look().look(5, allocations=crashed(1))
    yield once.look(SETTLE).shows("it has just crashed", FAILS, "up for 30 of 60 s; web.web[0]")
    yield once.look(SETTLE).look(1).shows("it has crashed once", WORKS, "it crashed once before", over_in=0)
    twice = Watched().look().look(5, allocations=crashed(1)).look(15, allocations=crashed(2), output="KeyError: 'DB'")
    yield twice.shows("it keeps crashing", FAILS, "it keeps crashing", over_in=0)
    quickly = Watched().look().look(5, allocations=crashed(1)).look(5, allocations=crashed(2))
    yield quickly.shows("two crashes count as one", FAILS, "up for 0 of 60 s")
    rendered = Watched().look().look(5, allocations=crashed(1, event="task web: Template with change_mode re-rendered"))
    yield rendered.shows("a template has restarted it", FAILS, "up for 0 of 30 s")
    exits = [replace(ALLOC, restarts=1, intended_exits=IntendedExits(restarts=1, shortest_run=20))]
    yield (
        Watched().settled(allocations=exits).shows("it exits as intended", WORKS, "exits with 0 after 20 s", over_in=0)
    )


def absent_jobs() -> Cases:
    def absent(seen: str, before: Outcome | None = None, lacks: Sequence[str] = (), **facts: Any) -> Watched:
        pending = [replace(ALLOC, status="pending", event=seen)]
        return Watched(before, lacks=lacks).look(**{"verdict": Pending(seen), "allocations": pending} | facts)

    worked = Outcome(WORKS, "it ran")
    missing, pull = "Template: Missing: kv.block(db)", "Driver Failure: Failed to pull `app`"
    yield absent(missing).shows("it needs data", NOT_JUDGED, over_in=10)
    provided = Watched()
    provided.proof.provide = lambda event: True
    yield provided.look(verdict=Pending(missing)).shows("it has got data", NOT_JUDGED)
    yield absent(missing, worked).shows("it has lost its data", FAILS)
    yield absent(pull).shows("no download here", NOT_JUDGED, over_in=10)
    yield absent(pull, lacks=["embedded"]).shows("no download on AWS", FAILS)
    yield absent("is dead", state={"is_stopped": True}).shows("it was stopped", NOT_JUDGED, "stopped it", over_in=10)
    yield absent("is slow", busy="the machine was too busy").shows("a busy machine", NOT_JUDGED, "too busy")
    yield absent("is slow", lacks=["embedded"], busy="the machine was too busy").shows("a busy machine and AWS", FAILS)
    yield absent("", worked, verdict=Broken("its deployment failed")).shows("a longer grace", FAILS, over_in=30)
    invalid = [replace(ALLOC, status="failed", event="task web: Failed Validation: no command")]
    yield absent("has failed", allocations=invalid).shows("it is invalid", FAILS, over_in=0)

    running = Watched(kind="batch").look(verdict=Pending("it runs"))
    yield running.look(59).shows("a batch job runs", NOT_JUDGED, "has not ended after 59 s")
    yield running.look(1).shows("a batch job runs for long", NOT_JUDGED, over_in=0)
    yield Watched(worked, kind="batch").look(verdict=Pending("it runs")).shows("it no longer ends", FAILS)
    troubled = Watched(kind="batch").look(verdict=Pending("it runs"), allocations=crashed(1))
    yield troubled.shows("a batch job restarts", FAILS)


def ports_and_pages() -> Cases:
    def first(name: str, says: str, lacks: Sequence[str] = (), **facts: Any) -> Case:
        return Watched(lacks=lacks).settled(**facts).shows(name, WORKS, says, over_in=0)

    def again(**facts: Any) -> Watched:
        before = Watched().settled(meta={"role": "web"}).proof.outcome
        return Watched(before).look(**{"meta": {"role": "web"}} | facts).look(SETTLE)

    cut_off = Watched().look(others=TIMED_OUT).look(SETTLE)
    yield cut_off.shows("a firewall", FAILS, "so see the hosts' firewalls", over_in=10)
    yield first("unknown rules", "and security groups", others=TIMED_OUT, knows_rules=False)
    yield first("a closed group", "is not reached: no rule", others=TIMED_OUT, rule="no rule admits it")
    closed: Any = {"others": REFUSED, "own": REFUSED}
    yield Watched().settled(**closed).shows("it listens on loopback", FAILS, "only on 127.0.0.1", over_in=10)
    yield Watched().settled(**closed, refusal="").shows("nothing listens", FAILS, "on its registered port 25000")
    for name, facts in {"alone": {"callers": 0}, "behind a closed group": {"rule": "no rule admits it"}}.items():
        yield Watched().settled(**closed, **facts).shows(f"it is dead {name}", FAILS, "refuses", over_in=10)
    yield first("it is for UDP", "Connection refused", **closed, udp="00000000:61A8")
    other_port = Watched().settled(**closed, udp="00000000:0035")
    yield other_port.shows("another port is for UDP", FAILS, "refuses connections", over_in=10)
    for name, block in {
        "of the mesh": {"Connect": {"SidecarService": {}}},
        "a standby": {"OnUpdate": "ignore"},
    }.items():
        optional = Watched()
        optional.proof.job.spec = SPEC | {"TaskGroups": [GROUP | {"Services": [SERVICE | block]}]}
        yield optional.settled(**closed).shows(f"it is {name}", WORKS, "is not reached", over_in=0)
    yield first("on loopback", "is a loopback address", address="127.0.0.1")
    yield first("another address", "is no address of its host", address="10.9.9.9")
    yield first("a single host", "needs a second host", callers=0)
    yield first("no shell", "needs SSH", ["shell"])
    warming_up = Watched().settled(page=Response(503, b""))
    yield warming_up.look(SETTLE).shows("it keeps its error", FAILS, "the service web only answers 503")
    yield warming_up.look(SETTLE, page=Response(200, b"")).shows("it has warmed up", WORKS, over_in=0)
    rootless = Watched().settled(root=Response(500, b""))
    yield rootless.shows("its root may warm up", WORKS, "GET / at the port http of web answers 500")
    yield rootless.look(SETTLE).shows("only its root has an error", WORKS, over_in=0)
    yield Watched().settled(page=Response(501, b"")).look(SETTLE).shows("it takes no GET", WORKS, over_in=0)

    yield again().shows("it works again", WORKS, over_in=0)
    yield again(others=TIMED_OUT, own=TIMED_OUT).shows("it may start slowly", FAILS, "does not respond to other hosts")
    yield again(others=REFUSED, own=REFUSED).shows("it no longer listens", FAILS, over_in=30)
    yield again(others=TIMED_OUT, knows_rules=False).shows("it is no longer reached", FAILS)
    for name, facts in {"loopback": "127.0.0.1", "a foreign address": "10.9.9.9"}.items():
        yield again(address=facts).shows(f"it has moved to {name}", FAILS)
    yield again(callers=0).shows("no caller is left", FAILS)
    yield again(page=Response(500, b"")).shows("a page has fallen", FAILS, "answered 200 before", over_in=30)
    yield again(page=Response(error="no response within 20 s")).shows("a page hangs", FAILS, over_in=30)
    yield again(page=Response(200, b"other")).shows("another body", WORKS, "has another body", over_in=0)
    yield again(meta={}).shows("its client has lost a fact", FAILS, "${meta.role} had a value", over_in=0)
    system = Watched(Outcome(WORKS, "it ran", places=frozenset({("web", "gpu")})), kind="system")
    yield system.look(state={"everywhere": True}).shows("it has left a group", FAILS, "no longer fits", over_in=30)


def data() -> Cases:
    def looked(name: str, kind: str, says: str, *, has_marker: Any = 1, drained: bool = True, **disk: bool) -> Case:
        log = f"[WARN] client: error migrating data: alloc_id={ALLOC.id} error=403"
        client = host(run=shell({"stat -f": "xfs", "test -e": has_marker}), **{"journal.return_value": log})
        client.nomad.agent.return_value = {"config": {"Client": {}, "DataDir": "/opt/nomad/data"}}
        group = GROUP | ({"EphemeralDisk": disk} if disk else {"Volumes": {"v": {"Source": "db"}}})
        listed = {"ID": "old", "Name": ALLOC.name, "TaskGroup": "web", "NodeID": "n1", "NodeName": "clients-0"}
        listed |= {"DesiredStatus": "run", "ClientStatus": "running"}
        job = stub(spec={"TaskGroups": [group]}, everywhere=False, allocations=lambda: [listed])
        job.nomad.node.return_value = {"HostVolumes": {"db": {"Path": "/srv/db"}}}
        marks = markers.Markers(cluster_of([], [client]))
        with patch.object(markers, "host_of", lambda *_: client):
            assert marks.put(("default", "web"), job) == []
            listed |= {"ID": ALLOC.id, "ClientStatus": "lost" if "unknown" in name else "running"}
            found = vars(marks.look(("default", "web"), job, were_drained=drained))
        assert {key: says in texts[0] for key, texts in found.items() if texts} == {kind: True}, f"{name}: {found}"
        return _after_change(name, found["failures"])

    yield looked("it is kept", "notes", "it kept the data in its ephemeral disk", has_marker=0, Migrate=True)
    yield looked("it is not migrated", "failures", "asks for migrate; its client logs: 403", Migrate=True)
    yield looked("no drain", "warnings", "no drain has moved it", drained=False, Migrate=True)
    yield looked("only sticky", "warnings", "only a service with migrate", Sticky=True)
    yield looked("a host volume", "warnings", "the host volume db, which stays on its host")
    yield looked("it is unknown", "warnings", "is unknown")
    yield looked("a migration is unknown", "failures", "in its ephemeral disk is unknown", Migrate=True)


def _after_change(name: str, failures: Sequence[str]) -> Case:
    row = Row(stub(name="web", source=None, notes=[]), before=Outcome(WORKS, ""), after=Outcome(WORKS, ""))
    for why in failures:
        row.fail(why)
    return name, [one for one in of_job(row.event(stub(run_id="nt-1", names={}), "rollout")) if one.outcome == FAILED]


def outages_of_services() -> Cases:
    def measured(name: str, says: str, lost: int, lacking: Sequence[str] = (), sent: int = 9, why: str = "") -> Case:
        results = stub(measured=[None] * sent, explain=lambda **_: ["2 found no instance"])
        with patch.object(outages, "_why_unproven", lambda *_: why):
            verdict = outages.judge("web", stub(results=results, losses=lost, longest_outage=3.0), lacking)
        assert (says in verdict.text, verdict.fails) == (True, "although" in says), f"{name}: {verdict}"
        return _after_change(name, [verdict.text] if verdict.fails else [])

    yield measured("none", "had no outage in 9 requests", 0)
    yield measured("a slip", "lost 1 of 9 requests", 1)
    yield measured("an outage", "3.0 s, although it is built to survive a drain", 2)
    yield measured("a fragile service", "it needs a count above 1", 2, ["a count above 1"])
    yield measured("no request", "is not measured: no request could be sent", 0, ["a count above 1"], sent=0)
    yield measured("a gap", "is not measured, although", 0, why="no request was measured for more than 60 s")


class Project:
    """A job file, and the outcomes of its proofs in their order."""

    def __init__(self, *outcomes: str, lacks: Sequence[str] = (), **options: Any) -> None:
        self.outcomes = [Outcome(state, f"it {state}", services={"web": None}) for state in outcomes]
        self.file = JobFile(Path("web.nomad.hcl"), spec=SPEC)
        self.cluster = cluster_of([], [], lacks, **{"_lost_quorum.persists.return_value": False})
        self.cluster.nomad.nodes.return_value = [{"ID": "old"}]
        self.job = stub(spec=SPEC, allocations=list)
        self.submission = stub(name="web", key=("default", "web"), source=self.file, job=self.job, notes=[])
        self.submission.configure_mock(
            excuse="", redefined=None, is_paused=False, warnings=(), started=lambda: self.job
        )
        self.submission.configure_mock(**{"submit.return_value": None, "submit_again.return_value": ()})
        self.options, self.script_fails, self.data = JobOptions(**options), dict[str, str](), markers.Findings()
        self.outage, self.has_failed = outages.Verdict("web had no outage"), dict[Any, Any]()

    def judged(self, name: str, expected: str, says: str = "", *, change: Any = str) -> Case:
        """Require the job's last state; `change` is None for a plain run."""
        marks = stub(put=lambda *_: [], look=lambda *_, **__: self.data)
        fakes: Any = {"Submission": lambda *_: self.submission, "Markers": lambda _: marks, "_FAILED": self.has_failed}
        fakes |= {"prove": stub(), "Proof": lambda *_: stub(conclusion=lambda: self.outcomes.pop(0))}
        fakes |= {"emit": (emitted := stub()), "exceeded_limits": lambda *_: []}
        traffic: Any = {"watching": lambda *_: nullcontext({"web": stub()}), "judge": lambda *_: self.outage}
        scripts: Any = {"environment_of": lambda _: nullcontext({}), "script_command": lambda _: ["check"]}
        scripts["why_it_fails"] = lambda command, *_, **__: self.script_fails.get(command[1], "")
        failures = []
        with ExitStack() as stack:
            for module, names in ((verdicts, fakes), (outages, traffic), (own_checks, scripts)):
                stack.enter_context(patch.multiple(module, **names))
            try:
                self._run(change)
                assert change is not None or expected == WORKS, f"{name}: the run has passed"
            except NothingLookedAt:
                assert not self.file.is_asked_for, name
            except (CheckFailed, DeployError) as error:
                failures = failures_of(error, TEST)
        (event,) = emitted.call_args.args
        assert (event.after, says in event.cause) == (expected, True), f"{name}: {event}"
        judges_none = change is None and expected == NOT_JUDGED and self.file.is_asked_for
        assert bool(failures) == (expected == FAILS or change not in (str, None) or judges_none), name
        assert not self.outcomes, f"{name}: a proof is left"
        self.submission.stop.assert_called()
        return name, [*failures, *(one for one in of_job(event) if one.outcome == FAILED and one not in failures)]

    def _run(self, change: Any) -> None:
        if change is None:
            verdicts.require_working(self.cluster, [self.file], options=self.options)
            return
        with verdicts.surviving(self.cluster, "rollout", [self.file], options=self.options) as proved:
            proved.send_traffic()
            change()
            proved.verify()


def runs() -> Cases:
    yield Project(WORKS).judged("it works", WORKS, change=None)
    yield Project(FAILS).judged("it fails", FAILS, change=None)
    yield Project(NOT_JUDGED).judged("it is not judged", NOT_JUDGED, change=None)
    unasked = Project(NOT_JUDGED)
    unasked.file = replace(unasked.file, is_asked_for=False)
    yield unasked.judged("it is not asked for", NOT_JUDGED, change=None)
    yield Project(NOT_JUDGED, min_judged=50).judged("too few are judged", NOT_JUDGED, change=None)
    (excused := Project(FAILS)).submission.excuse = "with a lower count"
    yield excused.judged("it may be the test's fault", NOT_JUDGED, "with a lower count, it fails", change=None)
    (refused := Project()).submission.submit.side_effect = refusal(500, "1 error occurred: missing driver")
    yield refused.judged("its file is refused", FAILS, "missing driver", change=None)
    (empty := Project()).submission.started = lambda: Outcome(NOT_JUDGED, "its count is 0")
    yield empty.judged("it has nothing to run", NOT_JUDGED, change=None)
    (ended := Project(WORKS)).cluster.nomad.get.return_value = [{"Namespace": "default", "ID": "web", "Stop": True}]
    yield ended.judged("it was stopped afterwards", NOT_JUDGED, "has stopped it", change=None)
    yield Project(lacks=["dedicated"], once=["web"]).judged("only once", NOT_JUDGED, "only once", change=None)

    checks = {"web": Path("web.sh")}
    yield Project(WORKS, checks=checks).judged("its check passes", WORKS, "its check web.sh passes", change=None)
    (checked := Project(WORKS, checks=checks)).script_fails = {"before": "exits with 1: no rows"}
    yield checked.judged("its check fails", FAILS, "its check web.sh exits with 1", change=None)
    shared = Project(WORKS, lacks=["dedicated"], checks=checks)
    yield shared.judged("no check on a connected cluster", WORKS, "does not run", change=None)

    script = stub(name="seed.sh", read_bytes=bytes, **{"__str__.return_value": "jobs/seed.sh"})
    fakes: Any = {"has_happened": lambda *_: False, "environment_of": nullcontext, "script_command": id}
    with patch.multiple(prerequisites, why_it_fails=lambda *_, **__: "exits with 1", **fakes):
        yield raises("a pre-script fails", CheckFailed, prerequisites.run_pre_script, cluster_of([], []), script)


def placeholders() -> Cases:
    template = {"EmbeddedTmpl": 'URL={{ key "shop/url" }}', "Envvars": True}

    def reading(outcome: Outcome, config: Any = None, **options: Any) -> Project:
        project = Project(placeholders=True, **options)
        spec = SPEC | {"TaskGroups": [GROUP | {"Tasks": [{"Name": "web", "Templates": [template], "Config": config}]}]}
        project.outcomes, project.job.spec = [outcome], spec
        project.file = project.submission.source = replace(project.file, spec=spec)
        project.cluster.consul.get_key.return_value = None
        project.cluster.nomad.get.return_value = []
        return project

    def ended(event: str) -> Outcome:
        state = JobState("dead", tuple(crashed(0, status="failed", event=f"task web: {event}")))
        return conclusions.judge_failure(Outcome(FAILS, event), state, 1, None)

    crash = ended("Terminated: Exit Code: 1")
    excused = "with a placeholder for the key shop/url"
    yield reading(crash).judged("it may refuse the value", NOT_JUDGED, excused, change=None)
    same: Any = {"judged_before": ["web"], "unprovided_before": ["the key shop/url"]}
    yield reading(crash, **same).judged("the base had the same", FAILS, change=None)
    for name, other in {"another job had it": {"judged_before": []}, "it is new": {"unprovided_before": []}}.items():
        yield reading(crash, **same | other).judged(name, NOT_JUDGED, excused, change=None)
    missing = ended("Driver Failure: failed to launch command with executor: file /usr/bin/shop not found")
    own_faults = {
        "its program is missing": missing,
        "its shell finds no program": ended("Terminated: Exit Code: 127"),
        "it runs out of memory": ended("Terminated: Exit Code: 137, Signal: 9"),
        "its template is invalid": ended('Killing: Template failed: (dynamic): parse: function "envv" not defined'),
    }
    for name, outcome in own_faults.items():
        yield reading(outcome, {"args": ["${URL}"]}).judged(name, FAILS, change=None)
    yield reading(missing, {"command": "${PROGRAM}"}).judged("a value names its program", NOT_JUDGED, change=None)
    unknown = 'Failed Validation: failed to parse config: Unknown variable: There is no variable named "{}".'
    yield reading(ended(unknown.format("URL"))).judged("its template leaves a variable unset", NOT_JUDGED, change=None)
    yield reading(ended(unknown.format("ULR"))).judged("nothing sets its variable", FAILS, change=None)


def changes() -> Cases:
    def surviving(**attributes: Any) -> Project:
        project = Project(WORKS, WORKS, checks={"web": Path("web.sh")})
        vars(project).update(attributes)
        return project

    yield surviving().judged("it survives", WORKS, "web had no outage")
    yield Project(WORKS, FAILS).judged("it fails afterwards", FAILS)
    yield Project(WORKS, NOT_JUDGED).judged("it lacks something afterwards", FAILS)
    yield Project(FAILS).judged("it has never worked", NOT_JUDGED)
    yield surviving(script_fails={"after": "exits with 1"}).judged("its check fails afterwards", FAILS, "web.sh")
    yield surviving(data=markers.Findings(["it has lost the data"])).judged("it has lost data", FAILS, "lost the data")
    yield surviving(outage=outages.Verdict("web was away", fails=True)).judged("an outage", FAILS, "web was away")
    (refused := Project(WORKS)).submission.submit_again.side_effect = UsageError("unknown field: vault.policies")
    yield refused.judged("its file is refused afterwards", FAILS, "its file is no longer accepted")
    (redefined := Project(WORKS, WORKS, FAILS)).submission.redefined = SPEC
    yield redefined.judged("its next deployment fails", FAILS, "it survived, but fails when")
    (redefined := Project(WORKS, WORKS)).submission.redefined = SPEC
    redefined.submission.submit_redefined.side_effect = UsageError("unknown field")
    yield redefined.judged("its next deployment is refused", FAILS, "it survived, but fails when")

    def stops(culprits: Any) -> Any:
        blame(error := DeployError("the rollout stopped"), culprits)
        return stub(side_effect=error)

    culprit = stops({("default", "web"): "it cannot be placed"})
    yield Project(WORKS).judged("it stops the change", FAILS, "it stopped the rollout", change=culprit)
    listed = {"ID": "a", "Name": ALLOC.name, "TaskGroup": "web", "NodeName": "clients-2", "DesiredStatus": "run"}
    bystanders: dict[str, Any] = {
        "on an old host": (NOT_JUDGED, {"NodeID": "old", "ClientStatus": "failed"}),
        "runs on a new host": (NOT_JUDGED, {}),
        "fails on a new host": (FAILS, {"ClientStatus": "failed"}),
        "is unhealthy on a new host": (FAILS, {"DeploymentStatus": {"Healthy": False}}),
        "has no place": (FAILS, {}),
    }
    for name, (expected, facts) in bystanders.items():
        project = Project(WORKS)
        project.job.allocations = stub(return_value=[listed | {"NodeID": "new", "ClientStatus": "running"} | facts])
        why = "no node has the driver" if name == "has no place" else ""
        with patch.multiple(stopped, explained_state=stub(), why_no_place=stub(return_value=why)):
            yield project.judged(f"the change stops: {name}", expected, change=stops({}))
