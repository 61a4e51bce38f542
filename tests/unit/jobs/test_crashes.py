"""Which ends of a task count as a crash, and when; tests/hosts/colocated/test_crashing_jobs.py has real ones."""

import copy
import logging
import math
from typing import Any

import pytest
from support.cases.verdicts import broken, pending
from support.fakes.fake_clock import Clock

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs import crashes, recovery
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.crashes import CrashWatch
from nomad_testkit.jobs.task_runs import MIN_HEALTHY_TIME
from nomad_testkit.wait import Broken, Ok

Json = dict[str, Any]

SECOND = 10**9
IN_A_CHECK, AT_THE_END = MIN_HEALTHY_TIME, math.inf
FOR_EVER = {"RestartPolicy": {"Mode": "delay"}}


class Scene:
    """A job with one task, the Nomad that knows it, and the clocks of both machines."""

    namespace = "default"

    def __init__(self, clock: Clock, *, kind: str = "service", group: Json | None = None, task: Json | None = None):
        self.clock, self.skew, self.is_silent = clock, 0.0, False
        self.events: list[Json] = []
        self.state: Json = {"State": "pending", "Events": self.events}
        groups = [{"Name": "g", "Count": 1, "Tasks": [{"Name": "t", **(task or {})}], **(group or {})}]
        self.spec: Json = {"ID": "web", "Type": kind, "Version": 0, "CreateIndex": 1, "Stop": False}
        self.spec |= {"SubmitTime": 0, "TaskGroups": groups}
        self.allocation: Json = {"ID": "a", "Name": "web.g[0]", "NodeName": "n", "TaskGroup": "g", "JobID": "web"}
        self.allocation["NodeID"] = "node"
        self.earlier: list[Json] = []
        self.allocation |= {"Namespace": "default", "JobVersion": 0, "CreateIndex": 2, "TaskStates": {"t": self.state}}
        self.allocation |= {"DesiredStatus": "run", "ClientStatus": "running"}
        nomad: Any = self
        self.watch = CrashWatch(BaseJob(nomad, self.spec), may_crash=False)
        self.watch.note_submission()

    def in_namespace(self, name: str) -> Scene:
        return self

    def find_job(self, job_id: str) -> Json:
        return self.spec

    def job_allocations(self, job_id: str) -> list[Json]:
        if self.is_silent:
            raise AgentApiError("nomad", "http://nomad", None, "connection refused")
        return [self.allocation, *self.earlier]

    def logs(self, *_: str, **__: object) -> str:
        return "error: gave up\n"

    def event(self, kind: str, *, after: float = 0, **facts: Any) -> None:
        self.clock.now += after
        self.events.append({"Type": kind, "Time": int((self.clock.now + self.skew) * SECOND), **facts})
        self.state["State"] = "running" if kind in ("Started", "Signaling") else "pending"

    def exits(self, code: int, *, after: float, **details: str) -> None:
        details = {"exit_code": str(code), "signal": "0", **details}
        self.event("Terminated", after=after, DisplayMessage=f"Exit Code: {code}", Details=details)

    def passes_a_check(self) -> object:
        self.watch.end_wait()
        self.watch.rely()
        return self.watch.look(IN_A_CHECK)

    def look(self, *, after: float = 0, longest: float = IN_A_CHECK) -> object:
        self.clock.now += after
        return self.watch.look(longest)

    def ends_its_block(self) -> object:
        self.watch.end_wait()
        return self.watch.look(AT_THE_END)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock()
    monkeypatch.setattr(recovery, "logger", logging.getLogger(__name__))  # or this session's summary gets the lines
    monkeypatch.setattr(crashes, "time", type("Time", (), {"time": made, "monotonic": made}))
    return made


def started(clock: Clock, **how: Any) -> Scene:
    scene = Scene(clock, **how)
    scene.event("Started")
    return scene


def min_healthy_time(seconds: float) -> Json:
    return {"Update": {"MinHealthyTime": int(seconds * SECOND)}}


@pytest.mark.parametrize(
    ("how", "seconds"), [({}, 11), ({"kind": "system"}, 11), ({"group": min_healthy_time(2)}, 2.2)]
)
@pytest.mark.parametrize("skew", [0, -3600, 3600])
def test_a_check_waits_for_min_healthy_time_whatever_the_hosts_clock_says(
    clock: Clock, how: Json, seconds: float, skew: float
) -> None:
    scene = Scene(clock, **how)
    scene.skew = skew
    scene.event("Started")
    assert scene.passes_a_check() == pending("have not outlived")
    assert scene.look(after=seconds - 0.1) == pending()
    assert scene.look(after=0.2) == Ok(None)
    assert scene.ends_its_block() == Ok(None)


def test_a_task_that_is_old_enough_costs_no_wait(clock: Clock) -> None:
    scene = started(clock)
    clock.now += 12
    assert scene.passes_a_check() == Ok(None)


@pytest.mark.parametrize(
    ("event", "facts", "how", "is_crash"),
    [
        ("Terminated", {"Details": {"exit_code": "3"}}, {}, True),
        ("Terminated", {"Details": {"exit_code": "0"}}, {}, True),
        ("Terminated", {"Details": {"exit_code": "137", "signal": "9"}}, {}, True),
        ("Terminated", {"Details": {"exit_code": "3"}}, {"task": FOR_EVER}, True),
        ("Terminated", {"Details": {"exit_code": "0"}}, {"task": FOR_EVER}, False),
        ("Restart Signaled", {"DisplayMessage": 'healthcheck: check "alive" unhealthy'}, {}, True),
        ("Restart Signaled", {"DisplayMessage": "Template with change_mode restart re-rendered"}, {}, False),
        ("Killing", {"FailsTask": True}, {}, True),
        ("Killing", {}, {}, False),
        ("Sibling Task Failed", {}, {}, True),
    ],
)
def test_ends_during_a_wait(clock: Clock, event: str, facts: Json, how: Json, is_crash: bool) -> None:
    scene = started(clock, **how)
    assert scene.passes_a_check() == pending()
    scene.event(event, after=9, **facts)
    scene.exits(130, after=0.1)
    crashed = broken("web crashed: task t of web.g[0] on n ran for 9.0 s", "wrote: error: gave up", "may_crash=True")
    assert scene.look() == (crashed if is_crash else Ok(None))
    assert scene.ends_its_block() == Ok(None), "the test has been told"


@pytest.mark.parametrize(("sidecar", "verdict"), [(True, broken()), (False, pending())])
def test_a_sidecar_counts_and_a_hook_does_not(clock: Clock, sidecar: bool, verdict: object) -> None:
    scene = started(clock, task={"Lifecycle": {"Hook": "prestart", "Sidecar": sidecar}})
    scene.exits(3, after=1)
    assert scene.passes_a_check() == verdict


@pytest.mark.parametrize(
    ("code", "details", "is_disturbed", "is_crash"),
    [
        (3, {}, False, True),
        (139, {"signal": "11"}, False, True),
        (137, {"signal": "9", "oom_killed": "true"}, False, True),
        (137, {"signal": "9"}, False, False),
        (143, {}, False, False),
        (3, {}, True, False),
    ],
)
def test_an_earlier_end_counts_unless_the_test_may_have_caused_it(
    clock: Clock, code: int, details: dict[str, str], is_disturbed: bool, is_crash: bool
) -> None:
    scene = started(clock)
    scene.watch.is_disturbed = lambda: is_disturbed
    scene.exits(code, after=1, **details)
    scene.event("Started", after=15)
    assert scene.passes_a_check() == (broken() if is_crash else pending())
    assert scene.look(after=12) == Ok(None)


def test_the_cause_that_acceptances_hold_is_the_same_in_each_run(clock: Clock) -> None:
    scene = started(clock)
    scene.exits(3, after=1)
    verdict = scene.passes_a_check()
    assert isinstance(verdict, Broken)
    assert [cause.key for cause in verdict.causes] == [("job-crashed", "web: task t: Exit Code: 3")]


def test_a_crash_loop_fails_after_a_fault_too(clock: Clock) -> None:
    scene = started(clock)
    scene.watch.is_disturbed = lambda: True
    assert scene.passes_a_check() == pending()
    scene.exits(3, after=1)
    assert scene.look() == broken()


def test_a_job_that_nothing_relies_on_may_crash(clock: Clock) -> None:
    scene = started(clock)
    scene.exits(3, after=1)
    assert scene.ends_its_block() == Ok(None)


def test_a_test_may_break_a_job_that_has_proved_itself(clock: Clock) -> None:
    scene = started(clock)
    scene.passes_a_check()
    assert scene.look(after=12) == Ok(None)
    for _ in range(2):
        scene.exits(3, after=1)
        scene.event("Started", after=1)
    assert scene.ends_its_block() == Ok(None)


@pytest.mark.parametrize("how", [{"group": min_healthy_time(30)}, {"kind": "batch"}])
def test_the_end_of_the_block_watches_what_a_check_has_left(clock: Clock, how: Json) -> None:
    scene = started(clock, **how)
    scene.passes_a_check()
    assert scene.look(after=11.1 if "group" in how else 0) == Ok(None)
    assert scene.ends_its_block() == pending()
    scene.exits(3, after=5)
    assert scene.look(longest=AT_THE_END) == broken("Exit Code: 3")


def test_a_task_that_starts_after_the_check_is_watched(clock: Clock) -> None:
    scene = Scene(clock)
    assert scene.passes_a_check() == pending("have not all started")
    scene.event("Started", after=1)
    scene.exits(3, after=0.01)
    assert scene.look() == broken("ran for 0.0 s")


def test_a_task_that_cannot_start_fails(clock: Clock) -> None:
    scene = Scene(clock)
    scene.passes_a_check()
    assert scene.look(after=11) == Ok(None)
    scene.event("Driver Failure", DisplayMessage="no such file")
    scene.state["Failed"] = True
    assert scene.ends_its_block() == broken("could not start: Driver Failure: no such file")


def test_an_update_is_watched_although_the_old_version_has_passed_the_check(clock: Clock) -> None:
    scene = started(clock)
    clock.now += 60
    scene.spec["Version"] = 1
    scene.watch.note_update()
    assert scene.passes_a_check() == pending("have not all started")
    scene.allocation |= {"ID": "b", "JobVersion": 1}
    scene.events.clear()
    scene.event("Started", after=1)
    scene.exits(3, after=1)
    assert scene.look() == broken()


def test_an_allocation_that_scaling_adds_counts_from_its_first_run(clock: Clock) -> None:
    scene = started(clock)
    clock.now += 60
    assert scene.passes_a_check() == Ok(None)
    scene.watch.note_change()
    scene.allocation |= {"ID": "b", "ClientStatus": "failed"}
    scene.event("Started", after=1)
    scene.exits(3, after=1)
    assert scene.passes_a_check() == broken()


@pytest.mark.parametrize("change", [{"Stop": True}, {"Version": 1}], ids=["stop", "scale"])
@pytest.mark.parametrize("has_crashed", [True, False])
def test_a_change_hides_no_earlier_crash(clock: Clock, change: Json, has_crashed: bool) -> None:
    scene = started(clock)
    scene.watch.rely()
    if has_crashed:
        scene.exits(3, after=1)
    for _ in range(2):  # as when scaling waits for a deployment
        scene.watch.save_crash()
    scene.spec |= change
    assert scene.ends_its_block() == (broken("Exit Code: 3") if has_crashed else Ok(None))
    assert scene.ends_its_block() == Ok(None), "the test has been told"


def test_a_silent_nomad_postpones_the_watch_but_passes_nothing(clock: Clock) -> None:
    scene = started(clock)
    scene.is_silent = True
    assert scene.passes_a_check() == Ok(None)
    with pytest.raises(AgentApiError):
        scene.ends_its_block()
    scene.exits(3, after=1)
    scene.is_silent = False
    assert scene.ends_its_block() == broken()


def test_a_watch_fails_if_nomad_stays_silent(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(crashes, "PATIENCE", 0)
    scene = started(clock)
    scene.is_silent = True
    scene.watch.rely()
    assert crashes.watch([scene.watch], AT_THE_END) == {scene.watch: pending("it is unknown", "connection refused")}


def lenient(clock: Clock, attempts: int = 3, **how: Any) -> Scene:
    """Return a job with the default of `may_crash`, whose task has crashed once during a check."""
    scene = started(clock, task={"RestartPolicy": {"Attempts": attempts}}, **how)
    scene.watch.may_crash = None
    scene.watch.rely()
    scene.exits(3, after=1)
    assert scene.look() == pending("has crashed, and has yet to stay up")
    return scene


def test_a_task_that_recovers_passes_with_a_line(clock: Clock, caplog: pytest.LogCaptureFixture) -> None:
    scene = lenient(clock)
    scene.event("Started", after=15)
    assert (scene.look(after=10), caplog.messages) == (pending(), [])
    assert (scene.look(after=1.1), scene.ends_its_block()) == (Ok(None), Ok(None))
    (line,) = caplog.messages
    assert line.startswith("a task has recovered: web crashed: task t of web.g[0] on n ran for 1.0 s")


def test_a_recovery_is_watched_for_the_jobs_own_time(clock: Clock) -> None:
    scene = lenient(clock, group=min_healthy_time(90))
    scene.event("Started", after=1)
    assert scene.look(after=12) == Ok(None)
    assert scene.ends_its_block() == pending()
    scene.exits(3, after=70)
    assert scene.look(longest=AT_THE_END) == broken()


@pytest.mark.parametrize(("attempts", "pause", "crashes_allowed"), [(0, 1, 2), (4, 1, 4), (100, 25, 3)])
@pytest.mark.parametrize("is_seen_running", [False, True])
def test_a_crash_loop_fails_after_its_attempts_or_a_minute(
    clock: Clock, attempts: int, pause: int, crashes_allowed: int, is_seen_running: bool
) -> None:
    scene = lenient(clock, attempts)
    scene.event("Started")
    for crash in range(2, crashes_allowed + 2):
        scene.exits(crash, after=1)
        if is_seen_running:
            scene.event("Started", after=pause)
            seen = scene.look()
        else:
            seen = scene.look(after=pause)
            scene.event("Started")
        assert seen == (pending() if crash <= crashes_allowed else broken("Exit Code: 3"))


def test_a_task_that_stays_down_fails(clock: Clock) -> None:
    assert lenient(clock).look(after=crashes.PATIENCE + 1) == broken()
    scene = lenient(clock)
    scene.allocation["ClientStatus"] = "failed"
    assert scene.look() == broken()


def test_a_task_may_recover_in_another_allocation(clock: Clock) -> None:
    scene = lenient(clock, 0, group={"ReschedulePolicy": {"Attempts": 1}})
    scene.allocation["ClientStatus"] = "failed"
    assert scene.look() == pending()
    scene.earlier.append(copy.deepcopy(scene.allocation))
    scene.allocation |= {"ID": "b", "CreateIndex": 3, "ClientStatus": "running"}
    scene.events.clear()
    scene.event("Started", after=5)
    assert (scene.look(), scene.look(after=12)) == (pending(), Ok(None))


def test_another_nodes_task_is_no_recovery(clock: Clock) -> None:
    scene = lenient(clock, kind="system")
    sound = {"t": {"State": "running", "Events": scene.events[:1]}}
    scene.earlier.append({**scene.allocation, "ID": "b", "NodeID": "other", "CreateIndex": 3, "TaskStates": sound})
    assert scene.look(after=crashes.PATIENCE + 1) == broken()
