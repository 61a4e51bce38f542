"""A job's way from the base's version to the branch's: its deployment, and scripted reviews."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import FAILED
from nomad_testkit.scenarios.jobs import left_out, outages, own_checks, updates, verdicts
from nomad_testkit.scenarios.jobs.base_versions import paired
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.wait import Broken, Pending
from support.detectors.case import Case, Cases, cluster_of, refusal, stub
from support.detectors.jobs import ALLOC, SETTLE, Watched, crashed

CANARY = replace(ALLOC, version=1)
OLD = replace(ALLOC, id="old", restarts=3, event="task web: Template with change_mode re-rendered")


def _updating(status: str = "running", description: str = "", healthy: int | None = None, **facts: Any) -> Watched:
    canaries = {"web": {"DesiredCanaries": 1, "HealthyAllocs": healthy, "PlacedCanaries": [CANARY.id]}}
    deployment = Deployment("d1", status, description, 1, {} if healthy is None else canaries)
    watched = facts.pop("watched", None) or Watched()
    watched.proof.deploys = 1
    return watched.look(**{"allocations": [OLD, CANARY], "state": {"deployments": (deployment,)}} | facts)


def deployments() -> Cases:
    going_on = _updating(allocations=[CANARY]).look(SETTLE).look(1)
    yield going_on.shows("its deployment goes on", FAILS, "has not ended")
    ended = _updating("successful", allocations=[CANARY], watched=going_on).look(1)
    yield ended.shows("its deployment has succeeded", WORKS, over_in=0)

    waits = Broken("awaits promotion")
    for healthy in (0, 1):
        watched = _updating(healthy=healthy, verdict=waits)
        assert watched.proof.job.nomad.put.call_count == healthy
        yield watched.shows(f"{healthy} canaries are healthy", FAILS, "canaries")

    sick = _updating(verdict=Pending("1 of version 0 still run"), check="critical")
    yield sick.shows("its canary is not healthy", FAILS, "connection refused")
    rollback = "Failed due to progress deadline - rolling back to job version 0"
    facts: Any = {"verdict": Broken("deployment failed, reverted"), "allocations": [OLD, replace(OLD, version=2)]}
    reverted = _updating("failed", rollback, watched=sick, **facts)
    yield reverted.shows("Nomad has reverted it", FAILS, "reverted; web.web[0] on clients-0: check", over_in=0)

    crashing = _updating(verdict=Pending("0 of 1 run"))
    for restarts in (1, 2):
        crashing.look(15, allocations=[replace(OLD, restarts=3 + restarts), *crashed(restarts, version=1)])
    yield crashing.shows("its canary crashes", FAILS, "it keeps crashing", over_in=0)
    old_crashes = _updating(verdict=Pending("0 of 1 run"))
    for restarts in (4, 5):
        old_crashes.look(15, allocations=[*crashed(restarts, id="old"), CANARY])
    yield old_crashes.shows("only the old version crashes", FAILS, "0 of 1 run")


def file_of(name: str, version: str = "old", *looks_up: str, **group: Any) -> JobFile:
    """Return a job whose service is built to survive an update, unless `group` says otherwise."""
    templates = [{"EmbeddedTmpl": f'{{{{ service "{one}" }}}}', "ChangeMode": "noop"} for one in looks_up]
    sound = {
        "Name": "g",
        "Count": 2,
        "ShutdownDelay": 5 * 10**9,
        "Update": {"MaxParallel": 1, "HealthCheck": "checks"},
        "Services": [{"Name": name, "Checks": [{"Name": "up"}]}],
        "Tasks": [{"Name": "t", "Templates": templates}],
    }
    spec = {"ID": name, "Name": name, "Type": "service", "Meta": {"v": version}, "TaskGroups": [sound | group]}
    return JobFile(Path(f"{name}.nomad.hcl"), spec=spec)


UNPLACED = Outcome(NOT_JUDGED, "reserved port collision http=8080", is_crowded_out=True)
CRASHES = Outcome(FAILS, "it keeps crashing", has_crashed=True)


class Review:
    """Jobs on a cluster that does as a script says.

    Its keys are steps such as ``start web old``, ``update web new`` and ``prove proxy old``. Any other step works.
    """

    def __init__(self, base: Sequence[JobFile], branch: Sequence[JobFile], script: Mapping[str, Any] = {}) -> None:
        marked, deleted = paired(branch, [replace(file, folder=Path("/base")) for file in base])
        self.files, self.script, self.steps = [*marked, *deleted], dict(script), list[str]()
        self.options, self.is_declared, self.is_short_of_room = JobOptions(), True, False
        self.losses: dict[str, int] = {}
        self.failing_checks: dict[str, str] = {}
        self.proofs: dict[str, Any] = {}

    def _submission(self, _: Any, file: JobFile, *, is_update: bool = False) -> Any:
        spec = file.spec or {"ID": file.path, "Meta": {"v": ""}}
        step = f"{'update' if is_update else 'start'} {spec['ID']} {spec['Meta']['v']}"
        job = stub(spec=spec, step=step, allocations=list, version=int(is_update))
        own = stub(source=file, key=file.key, job=job, notes=[], moves=[], excuse="", warnings=(), is_update=is_update)
        own.configure_mock(name=spec["ID"], is_short_of_room=self.is_short_of_room, started=lambda: job)

        def submit(*_: Any) -> None:
            self.steps.append(step)
            if isinstance(error := self.script.get(step), Exception):
                raise error

        def submit_again(**_: Any) -> None:
            job.step = step.replace("start", "prove")
            self.steps.append(job.step)
            if isinstance(error := self.script.get(job.step), Exception):
                raise error

        own.submit, own.submit_again = submit, submit_again
        own.successor = lambda successor: self._submission(None, successor, is_update=True)
        own.is_only_refused_as_update = lambda: is_update and "cannot update" in str(self.script.get(step))
        own.stop = lambda: self.steps.append(f"stop {spec['ID']}")
        return own

    def _proof(self, _: Any, job: Any, *__: Any) -> Any:
        outcome = self.script.get(job.step, Outcome(WORKS, "it runs", services={job.spec["ID"]: None}))
        if isinstance(outcome, list):
            outcome = outcome.pop(0)
        works = outcome.state == WORKS
        facts = {"done": works, "has_run": outcome != UNPLACED, "is_settling": False, "is_given_up": not works}
        why_unplaced = outcome.seen if outcome == UNPLACED else ""
        proof = stub(conclusion=lambda: outcome, outcome=outcome, why_unplaced=why_unplaced, deploys=None, **facts)
        self.proofs[job.step] = proof
        return proof

    def _watching(self, _: Any, pages: Mapping[str, Any]) -> Any:
        results = stub(measured=[None] * 9, explain=lambda **_: ["2 found no instance"])
        return nullcontext(
            {name: stub(results=results, losses=self.losses.get(name, 0), longest_outage=3.0) for name in pages}
        )

    def run(self) -> dict[str, JobEvent]:
        cluster = cluster_of([], [], ["example"], **{"nomad.get.return_value": [], "nomad.nodes.return_value": []})
        scripts: Any = {"environment_of": lambda _: nullcontext({}), "script_command": lambda _: ["check"]}
        scripts["why_it_fails"] = lambda command, *_, **__: self.failing_checks.get(command[1], "")
        fakes: Any = {
            verdicts: {"Submission": self._submission, "Proof": self._proof, "prove": stub(), "Markers": stub()}
            | {"_FAILED": {}, "missing_dependencies": lambda *_: []},
            updates: {"Submission": self._submission, "declared_example": lambda _: self.is_declared or None},
            left_out: {"Submission": self._submission, "prove": stub()},
            outages: {"watching": self._watching, "_why_unproven": lambda *_: ""},
            own_checks: scripts,
        }
        with ExitStack() as stack:
            for module, names in fakes.items():
                stack.enter_context(patch.multiple(module, **names))
            with updates.UpdatedJobs(cluster, "", 0, 0, self.options).running(self.files) as proved:
                proved.prove_first()
                self.until_end = list(self.steps)
        return {row.submission.name: row.event(cluster, "") for row in proved.rows}

    def shows(self, name: str, job: str, state: str, says: str, steps: str | None = None) -> Case:
        """Require one job's row, and all steps before the final stop."""
        event = self.run()[job]
        whole = "; ".join([event.cause, event.why_fresh, event.remedy])
        assert (event.after, says in whole) == (state, True), f"{name}: {event}"
        assert steps in (None, ", ".join(self.until_end)), f"{name}: {self.until_end}"
        return name, [one for one in of_job(event) if one.outcome == FAILED]


def _edited(script: Mapping[str, Any] = {}, **group: Any) -> Review:
    return Review([file_of("web", **group)], [file_of("web", "new", **group)], script)


def reviews() -> Cases:
    updated, fresh = "start web old, update web new", "stop web, start web new"
    yield (sound := _edited()).shows("it is updated", "web", WORKS, "as an update of the base's version", updated)
    assert {step: proof.deploys for step, proof in sound.proofs.items()} == {"start web old": 0, "update web new": 1}
    crashing = _edited({"update web new": CRASHES})
    yield crashing.shows("its update crashes", "web", FAILS, "its earlier version worked here", updated)
    yield Review([], [file_of("web", "new")]).shows("it is new", "web", WORKS, "it runs", "start web new")
    repaired = _edited({"start web old": CRASHES})
    yield repaired.shows("its base fails", "web", WORKS, "does not work here: it keeps", f"start web old, {fresh}")
    once = _edited()
    once.options = JobOptions(once=["web"])
    with patch.multiple(verdicts.prerequisites, has_happened=lambda *_: False, record=stub()):
        yield once.shows("it runs only once", "web", WORKS, "it runs", "start web new")

    refused = {"update web new": refusal(500, 'cannot update job from type "service" to "system"')}
    yield _edited(refused).shows("Nomad refuses it", "web", FAILS, "stop the job before", f"{updated}, {fresh}")
    hopeless = _edited(refused | {"start web new": CRASHES})
    yield hopeless.shows("it is refused, and crashes", "web", FAILS, "nor does it work if it is stopped first")
    invalid = _edited({"update web new": refusal(500, "port label not defined")})
    yield invalid.shows("it is invalid", "web", FAILS, "port label not defined", updated)
    unset = JobFile(Path("web.nomad.hcl"), obstacle=Outcome(NOT_JUDGED, "its variable tag has no value"))
    yield Review([file_of("web")], [unset]).shows("a variable is lost", "web.nomad.hcl", FAILS, "no value", "")

    unplaced = {"update web new": UNPLACED}
    yield _edited(unplaced).shows("it has no place", "web", FAILS, "cannot place its update: reserved port")
    yield _edited(unplaced).shows("no declared client for a canary", "web", FAILS, "its declared clients")
    (first := _edited(unplaced)).is_declared = False
    yield first.shows("its first canary has no room", "web", FAILS, "cannot place its update")
    (small := _edited(unplaced)).is_short_of_room = True
    yield small.shows("no update has room", "web", WORKS, "no room for its update")

    for moment in ("before", "after"):
        (checked := _edited()).options = JobOptions(checks={"web": Path("web.sh")})
        checked.failing_checks = {moment: "exits with 1"}
        yield checked.shows(f"its own check fails {moment}", "web", FAILS, "its check web.sh exits with 1")


def users() -> Cases:
    proxy = file_of("proxy", "old", "web")

    def behind_proxy(script: Mapping[str, Any] = {}) -> Review:
        return Review([file_of("web"), proxy], [file_of("web", "new"), proxy], script)

    begun = "start web old, start proxy old, update web new"
    yield behind_proxy().shows("it still works", "proxy", WORKS, "it runs", f"{begun}, prove proxy old")
    yield behind_proxy({"prove proxy old": CRASHES}).shows("it breaks", "proxy", FAILS, "after the update of a job")
    rejected = behind_proxy({"prove proxy old": refusal(500, "no way")})
    yield rejected.shows("its new run is refused", "proxy", FAILS, "no way")
    (checked := behind_proxy()).options = JobOptions(checks={"proxy": Path("proxy.sh")})
    checked.failing_checks = {"after": "exits with 1"}
    yield checked.shows("its own check fails", "proxy", FAILS, "its check proxy.sh exits with 1")
    unreached = behind_proxy({"update web new": CRASHES})
    yield unreached.shows("the update has failed", "proxy", WORKS, "that was before the update of web", begun)
    refused = {"update web new": refusal(500, 'cannot update job from type "service" to "system"')}
    stopped_first = behind_proxy(refused | {"prove proxy old": CRASHES})
    yield stopped_first.shows("it breaks after a stop that may be accepted", "proxy", FAILS, "after the update of")
    (lossy := behind_proxy({"prove proxy old": CRASHES})).losses = {"web": 2}
    yield lossy.shows("it breaks after an outage that may be accepted", "proxy", FAILS, "after the update of")
    revived = Review([proxy], [file_of("web", "new"), proxy], {"start proxy old": [CRASHES, Outcome(WORKS, "at last")]})
    steps = "start proxy old, stop proxy, start web new, start proxy old"
    yield revived.shows("it has waited for a new job", "proxy", WORKS, "at last", steps)
    hopeless = behind_proxy({"start proxy old": CRASHES})
    yield hopeless.shows("it fails on the base", "proxy", FAILS, "it keeps crashing", begun)
    orphaned = Review([file_of("web"), proxy], [proxy], {"prove proxy old": CRASHES})
    steps = "start proxy old, start web old, stop web, prove proxy old"
    yield orphaned.shows("the job is deleted", "proxy", FAILS, "after the update", steps)
    both = Review([proxy, file_of("web")], [file_of("proxy", "new", "web"), file_of("web", "new")])
    steps = "start proxy old, start web old, update web new, update proxy new"
    yield both.shows("it is updated after what it needs", "proxy", WORKS, "as an update", steps)


def lost_requests() -> Cases:
    def losing(review: Review, **losses: int) -> Review:
        review.losses = losses or {"web": 2}
        return review

    all_at_once = {"Update": {"MaxParallel": 2, "HealthCheck": "checks"}}
    built = "although it is built to survive an update"
    yield losing(_edited()).shows("it is built to survive", "web", FAILS, built)
    yield losing(_edited(), web=1).shows("one request is lost", "web", WORKS, "lost 1 of 9")
    yield losing(_edited(Count=1)).shows("it has one instance", "web", WORKS, "it needs a canary, or a count")
    yield losing(_edited(ShutdownDelay=0)).shows("it has no delay", "web", WORKS, "it needs a shutdown_delay")
    unchecked = _edited(Update={"MaxParallel": 1, "HealthCheck": "task_states"})
    yield losing(unchecked).shows("it waits for no check", "web", WORKS, "a check that its update block waits for")
    given_up = Review([file_of("web")], [file_of("web", "new", **all_at_once)])
    yield losing(given_up).shows("the branch gives up its strategy", "web", FAILS, built)
    delayed = Review([file_of("web", ShutdownDelay=0)], [file_of("web", "new")])
    yield losing(delayed).shows("only the branch has a delay", "web", WORKS, "it needs a shutdown_delay")
    versions = [[file_of("web", one, "db"), file_of("db", one, Count=1)] for one in ("old", "new")]
    yield losing(Review(*versions), web=2, db=5).shows("its database is away", "web", WORKS, "db to survive it too")


def unnamed_needs() -> Cases:
    def beside_others(review: Review) -> Review:
        review.options = JobOptions(left_out=[file_of("other")])
        return review

    needy = beside_others(Review([], [file_of("web", "new")], {"start web new": [CRASHES, Outcome(WORKS, "at last")]}))
    steps = "start web new, start other old, stop web, start web new"
    yield needy.shows("a new job needs another", "web", WORKS, "at last", steps)
    yield beside_others(_edited()).shows("a sound job needs none", "web", WORKS, "", "start web old, update web new")
    update = beside_others(_edited({"update web new": CRASHES}))
    yield update.shows("an update needs none", "web", FAILS, "crashing", "start web old, update web new")
    unplaced = beside_others(Review([], [file_of("web", "new")], {"start web new": UNPLACED}))
    yield unplaced.shows("one that has not started needs none", "web", NOT_JUDGED, "", "start web new")
