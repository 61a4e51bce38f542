"""The ways to fail that tests/unit/checks does not take."""

from dataclasses import replace
from typing import Any
from unittest.mock import patch

from nomad_testkit.checks import BatchCompleted, agent_token, scheduling, services
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.entry import EntryAnswers
from nomad_testkit.checks.registration import unresolved
from nomad_testkit.errors import HostError
from nomad_testkit.wait import Ok
from support.detectors.case import Cases, fails, host, passes, raises, stub, waits
from support.fakes.recorded_cluster import recorded


def addresses_and_names() -> Cases:
    yield passes("the address answers", EntryAnswers().judge({"http://nomad:4646": ""}))
    yield waits("the address is dead", EntryAnswers().judge({"http://nomad:4646": "connection refused"}))
    yield passes("a plain name", unresolved("web"))
    yield fails("a name with a reference", unresolved("web-${node.datacenter}"))
    own = stub(service="web", among=lambda _: [], objection=lambda _: None)
    yield waits("only others' instances resolve", services._objection(own, stub()))
    with patch.multiple(agent_token, _clock=lambda _: 0.0, logged=lambda *_: [], judge_token=lambda *_, **__: None):
        yield raises("a token is never used", HostError, agent_token.is_accepted, host())


def jobs() -> Cases:
    def state_in(name: str) -> Any:
        cluster = recorded(name)
        return explained_state(cluster, cluster.job.nomad, cluster.job, stale=True)

    yield waits("a server is behind", scheduling.judge_state(state_in("batch-complete"), "complete", asked_version=9))
    yield waits("no client yet", scheduling.judge_placement(replace(state_in("system-no-datacenter"), clients=())))

    cluster = recorded("batch-complete")
    view, check = BatchCompleted(cluster.job).observe(cluster), BatchCompleted(cluster.job, output="hello")
    ids = [alloc.id for alloc in view.answers[0].value.allocations]
    yield passes("each has printed it", check.judge(replace(view, logs=dict.fromkeys(ids, "hello"))))
    yield waits("one has not", check.judge(replace(view, logs={ids[0]: "goodbye"})))
    yield waits("a log is missing", check.judge(replace(view, logs={})))

    def after_change(seconds: float) -> Any:
        freshness = stub(seconds_left_of=lambda *_: seconds, **{"outages.objection.return_value": None})
        running = recorded("web-running")
        view = scheduling.observe_job(running, running.job)
        with (
            patch.object(scheduling, "Freshness", lambda *_: freshness),
            patch.object(scheduling, "observe_job", lambda *_, **__: view),
            patch.object(scheduling.AllocationsRunning, "judge", lambda *_: Ok("")),
        ):
            return scheduling.AllocationsRunning(cluster.job)._look(cluster)

    yield passes("its results are fresh", after_change(0))
    yield waits("its results are older than a change", after_change(5))
