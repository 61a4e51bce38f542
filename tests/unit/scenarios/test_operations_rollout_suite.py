"""The bundled test of a rollout, without a cluster: when it runs, and what its failure includes."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest
from support.cases.configurations import write

from nomad_testkit import Example, Settings
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.errors import CheckFailed, DeployError, HostError
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.plugin.session import JUDGED_ALL, RESULTS
from nomad_testkit.results.of_errors import failures_of, with_results
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.rollout import change as rollout_change
from nomad_testkit.scenarios.rollout.change import UNDEPLOYABLE, Change, undeployable
from nomad_testkit.scenarios.rollout.upgrade import Upgrade
from nomad_testkit.suite import test_rollout as bundled
from nomad_testkit.targets.embedded.target import EmbeddedTarget

CHANGE = Change(Settings(ami="ami-1"), Mock(), Settings(ami="ami-2"), Mock())


@pytest.mark.ci
@pytest.mark.parametrize(
    ("selection", "outcome"), [("", {"skipped": 2}), ("rollout or audit", {"skipped": 2}), ("rollout", {"errors": 2})]
)
def test_without_an_old_ami_nothing_is_deployed(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, selection: str, outcome: dict[str, int]
) -> None:
    monkeypatch.delenv("NOMAD_TESTKIT_FROM_AMI", raising=False)
    monkeypatch.setattr(bundled, "open_target", None)
    pytester.makepyfile("from nomad_testkit.suite.test_rollout import *")
    result = pytester.runpytest_inprocess("-m", selection, "-rsE")
    assert result.parseoutcomes() == outcome
    result.stdout.fnmatch_lines(["*--nomad-from-ami*"])


@pytest.mark.parametrize(("topology", "image"), [("colocated", "ami-plain"), ("docker", "ami-docker")])
def test_the_default_new_ami_fits_the_example(monkeypatch: pytest.MonkeyPatch, topology: str, image: str) -> None:
    monkeypatch.setattr(rollout_change, "require_image", Mock())
    monkeypatch.setattr(EmbeddedTarget, "_with_docker", lambda _: "ami-docker")
    example, target = Example.load(f"nomad-consul-{topology}-cluster"), EmbeddedTarget(Mock(), own_image="ami-plain")
    assert Change.of(Settings(ami="ami-old"), Settings(), example, target).only_ami == image


@pytest.mark.parametrize(
    ("diff", "note"), [("nomad 1 -> 2", "\nnomad 1 -> 2"), (HostError("no SSH"), "failed: no SSH")]
)
def test_a_failure_includes_the_difference_of_the_amis(monkeypatch: pytest.MonkeyPatch, diff: Any, note: str) -> None:
    def roll(*_: object, **__: object) -> None:
        raise DeployError("stopped")

    def diff_amis(_: Settings, *amis: str, **__: object) -> object:
        assert amis == ("ami-1", "ami-2")
        if isinstance(diff, Exception):
            raise diff
        return diff

    monkeypatch.setattr(rollout_change, "roll", roll)
    fakes: dict[str, Any] = {"diff_amis": diff_amis, "is_night": lambda _: False}
    fakes["request_of"] = lambda _: SessionRequest()
    fakes["prepared_rehearsal"] = lambda *_, **__: nullcontext(Mock())
    fakes["aged"] = lambda _: nullcontext(Mock())
    for name, fake in fakes.items():
        monkeypatch.setattr(bundled, name, fake)
    host = SimpleNamespace(instance=SimpleNamespace(group="servers", image_id="ami-1"))
    cluster: Any = SimpleNamespace(
        hosts=[host], example=None, agents=(), has=lambda _: False, target=Mock(), ssh_user="admin"
    )
    with pytest.raises(DeployError, match="stopped") as caught:
        bundled.test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
            cluster, Settings(), CHANGE, [], JobOptions(), (), Acceptance(), Upgrade(cluster, Mock()), MagicMock()
        )
    (added,) = caught.value.__notes__
    assert ("nomad-testkit ami diff ami-1 ami-2" in added, added.endswith(note)) == (True, True)


@pytest.mark.parametrize(
    ("has_terraform", "steps"),
    [
        (True, ["plan", "begin", "snapshots", "apply", "hasten", "roll"]),
        (False, ["begin", "snapshots", "hasten", "roll"]),
    ],
)
def test_only_the_plan_comes_before_the_rehearsal_begins(
    monkeypatch: pytest.MonkeyPatch, has_terraform: bool, steps: list[str]
) -> None:
    done: list[str] = []

    def roll_out(_: Upgrade, before_apply: Any) -> None:
        done.append("plan")
        before_apply()
        done.append("apply")

    monkeypatch.setattr(Upgrade, "roll_out", roll_out)
    monkeypatch.setattr(bundled, "request_of", lambda _: SessionRequest())
    monkeypatch.setattr(rollout_change, "roll", lambda *_, **__: done.append("roll"))
    monkeypatch.setattr(bundled, "hasten_votes", lambda _: done.append("hasten"))
    monkeypatch.setattr(bundled, "prepared_rehearsal", lambda *_, **__: nullcontext(lambda: done.append("begin")))
    monkeypatch.setattr(bundled, "aged", lambda _: nullcontext(Mock(take_snapshots=lambda: done.append("snapshots"))))
    host = SimpleNamespace(instance=SimpleNamespace(group="servers", image_id="ami-1"))
    cluster: Any = SimpleNamespace(hosts=[host], example=None, agents=(), has=lambda _: has_terraform)
    bundled.test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
        cluster, Settings(), CHANGE, [], JobOptions(), (), Acceptance(), Upgrade(cluster, Mock()), MagicMock()
    )
    assert done == steps


@pytest.mark.parametrize("stops", [False, True])
def test_a_review_loses_none_of_the_failures_that_it_has_postponed(fake: Any, stops: bool) -> None:
    @contextmanager
    def rehearsal(*_: object, on_failure: Any, **__: object) -> Iterator[Any]:
        yield Mock()
        for name in ("drain", "peers"):
            on_failure(with_results(CheckFailed(name), [Result(DEFECT, name, FAILED, name)]))
        if stops:
            raise DeployError("stopped")

    fake(rollout_change, roll=Mock())
    fake(bundled, prepared_rehearsal=rehearsal, aged=lambda _: nullcontext(Mock()), hasten_votes=Mock())
    fake(bundled, request_of=lambda _: SessionRequest(is_review=True), is_night=lambda _: True)
    host = SimpleNamespace(instance=SimpleNamespace(group="servers", image_id="ami-1"))
    cluster: Any = SimpleNamespace(hosts=[host], has=lambda _: False)
    request = Mock(node=Mock(stash={}, user_properties=[]))
    upgrade = Upgrade(cluster, Mock(), route={"a": "refreshed"})
    with pytest.raises(DeployError if stops else CheckFailed) as caught:
        bundled.test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
            cluster, Settings(), CHANGE, [], JobOptions(), (), Acceptance(), upgrade, request
        )
    found = request.node.stash[RESULTS] if stops else failures_of(caught.value, "")
    assert ([one.subject for one in found], JUDGED_ALL in request.node.stash) == (["drain", "peers"], not stops)
    assert request.node.user_properties == [("route", '{"a": "refreshed"}')]


@pytest.mark.ci
def test_an_old_configuration_that_fails_is_one_failure(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = write(pytester.path / "old", main="")
    change = replace(CHANGE, earlier=Mock(folder=old), after=Settings(from_example=old))
    monkeypatch.setattr(Change, "of", lambda *_: change)
    monkeypatch.setattr(bundled, "open_target", lambda *_, **__: nullcontext())
    monkeypatch.setattr(bundled, "own_cluster", Mock(side_effect=DeployError("no leader")))
    pytester.makepyfile("from nomad_testkit.suite.test_rollout import *")
    result = pytester.runpytest_inprocess(f"--nomad-from-infrastructure={old}", "-rs")
    assert result.parseoutcomes() == {"errors": 1, "skipped": 1}
    result.stdout.fnmatch_lines(["*can no longer be applied: no leader*", "SKIPPED *[0-9y]: needs a cluster of*"])


@pytest.mark.parametrize(("error", "cause"), [(None, "a bucket is destroyed"), (DeployError("no plan"), "no plan")])
def test_the_plan_is_judged_without_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: DeployError | None, cause: str
) -> None:
    destroyed = Result(DEFECT, "bucket", FAILED, "a bucket is destroyed")
    monkeypatch.setattr(Change, "upgrade", lambda *_: Mock(plan=Mock(side_effect=error), failures=[destroyed]))
    old = write(tmp_path / "old", main="")
    change = Change(Settings(), Mock(), Settings(from_example=old), Mock())
    change.plan_unformed(Mock())
    first, second = failures_of(undeployable(DeployError("no leader"), old, change.plan_failures), "")
    assert (first.subject, second.cause) == (UNDEPLOYABLE, cause)


@pytest.mark.ci
def test_after_a_lost_grant_the_rollout_gets_a_new_cluster(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    done: list[str] = []

    @contextmanager
    def own_cluster(*_: object, **__: object) -> Iterator[None]:
        done.append("deploy")
        yield
        done.append("destroy")

    losing = Mock(
        why_too_small="", warnings=[], failures=[], replaced=[], apply_around_hosts=lambda _, start_over: start_over()
    )
    monkeypatch.setattr(Change, "of", lambda *_: CHANGE)
    monkeypatch.setattr(
        Change, "upgrade", Mock(side_effect=[losing, Mock(why_too_small="the test ends here", replaced=[])])
    )
    monkeypatch.setattr(bundled, "open_target", lambda *_, **__: nullcontext())
    monkeypatch.setattr(bundled, "own_cluster", own_cluster)
    monkeypatch.setattr(bundled, "may_leave", lambda _: True)
    pytester.makepyfile("from nomad_testkit.suite.test_rollout import *")
    result = pytester.runpytest_inprocess(f"--nomad-from-infrastructure={write(pytester.path / 'old', main='')}")
    assert (result.parseoutcomes(), done) == ({"passed": 1, "skipped": 1}, ["deploy", "destroy"] * 2)


@pytest.mark.parametrize("is_rolled_out", [True, False])
def test_the_rollout_applies_the_plan_that_was_judged(monkeypatch: pytest.MonkeyPatch, is_rolled_out: bool) -> None:
    copy, plan = MagicMock(), Mock(return_value={"resource_changes": []})
    next_apply = copy.__enter__.return_value
    next_apply.context.settings.apply_first = ()
    monkeypatch.setattr(Upgrade, "_next_apply", lambda _: copy)
    monkeypatch.setattr(Upgrade, "_whole_plan", plan)
    upgrade = Upgrade(Mock(hosts=[]), Mock(directory=None))
    upgrade.prepare()
    if is_rolled_out:
        upgrade.roll_out(Mock())
    upgrade.close()
    assert (plan.call_count, next_apply.apply.called, copy.__exit__.call_count) == (1, is_rolled_out, 1)
