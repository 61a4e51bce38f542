"""The commands with which agents are restarted, reloaded and watched, and how their results are judged."""

from contextlib import nullcontext
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, shell, stub

from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import AgentApiError, Cause, NothingLookedAt
from nomad_testkit.scenarios import timers
from nomad_testkit.scenarios.actions import certificates, reloads, tasks
from nomad_testkit.scenarios.actions.results import Action, Trial
from nomad_testkit.scenarios.basics import restarts, supervisors, workload
from nomad_testkit.scenarios.reboot import coming_back, expected, next_boot
from nomad_testkit.scenarios.rollout import rehearsal
from nomad_testkit.wait import Broken, Ok

LATE = {"Id": "nomad.service", "ActiveState": "activating", "SubState": "auto-restart", "RestartUSec": "1h"}


def supervised(unit: str) -> Any:
    client = host(run=stub(side_effect=shell({})), known_agents={"nomad": stub(unit=unit)})
    return supervisors.Supervised(cluster_of([host("servers-0")], [client]), client, "nomad", 7, unit, "nomad")


def commands(agent: Any) -> list[str]:
    return [" ".join(call.args[0].split()[:2]) for call in agent.host.run.call_args_list]


@pytest.mark.parametrize(
    ("unit", "run"),
    [("nomad.service", ["systemctl reset-failed", "systemctl restart"]), ("", ["supervisorctl restart"])],
)
def test_an_agent_is_restarted_by_its_own_supervisor(fake: Any, unit: str, run: list[str]) -> None:
    fake(supervisors, until=stub())
    (agent := supervised(unit)).restart()
    assert commands(agent) == run


def test_a_late_start_fails_and_is_not_awaited(fake: Any) -> None:
    fake(supervisors.remedies, properties_of=lambda *_: LATE)
    (failure,) = (agent := supervised("nomad.service"))._respawn_failures(30.0)
    assert failure.reason.endswith("(RestartSec), and the servers give up its tasks within 30 s")
    assert commands(agent) == ["systemctl restart"]


def test_the_servers_are_only_asked_for_their_patience_if_a_start_may_be_late(fake: Any) -> None:
    fake(supervisors.remedies, properties_of=lambda *_: LATE | {"RestartUSec": "2s"})
    assert supervised("nomad.service")._tolerated_absence() is None


def test_a_task_without_a_process_is_told_from_a_restarted_one() -> None:
    fates = [workload.fate(stub(pid=7), "running", pids) for pids in ([], [8], [7])]
    assert ["lost its process" in fates[0].reason, "not adopted" in fates[1].reason, fates[2]] == [True, True, None]


@pytest.mark.parametrize(("is_waived", "kind"), [(True, NotLookedAt), (False, Broken)])
def test_a_waived_kill_mode_excuses_restarted_tasks(is_waived: bool, kind: type) -> None:
    fates = [Broken("it was restarted", Cause(restarts.RESTARTED))]
    assert isinstance(restarts.judge_adoption(fates, is_kill_mode_waived=is_waived, was_too_slow=False), kind)


def test_a_trial_that_has_tried_nothing_does_not_pass() -> None:
    with pytest.raises(NothingLookedAt):
        Trial(cluster_of([], []), "jobs run").conclude([Action(host(), "a job", NotLookedAt("SSH"))], needs="a client")
    assert tasks.judge_as_nobody(Ok("a1"), "nomad") == Ok("completed")


@pytest.mark.parametrize(
    ("file", "served", "is_outdated"), [("/pem", "old", True), ("/pem", "new", False), ("", "old", False)]
)
def test_a_certificate_is_outdated_if_its_file_has_another(
    fake: Any, file: str, served: str, is_outdated: bool
) -> None:
    fake(certificates, listeners=lambda *_: [stub(file=file)], _served=lambda *_: served)
    fake(certificates, x509=stub(load_pem_x509_certificate=lambda _: "new"))
    assert certificates.is_outdated(host(), "nomad", {}) == is_outdated


def test_a_failed_boot_gets_only_the_logged_errors_that_add_something(fake: Any) -> None:
    failure = Broken("nomad fails: no data_dir")
    errors = ["no data_dir", "No cluster leader", "disk full"]
    assert expected.with_logged_errors(failure, {"nomad": errors}).reason.splitlines()[1:] == [
        "    nomad logs: disk full"
    ]
    fake(coming_back, last_errors=lambda *_: errors, agents_on=lambda *_: ["nomad"])
    explained = Broken("nomad has failed", Cause(coming_back.AGENT_FAILED))
    assert coming_back._with_errors(stub(), host(), explained) == explained


def test_a_timers_service_is_judged_once_it_has_run() -> None:
    assert timers._run(host(run=shell({"systemctl restart": 1})), "a.service").startswith(timers.CANNOT_RUN)
    assert timers.how_it_ended({"Job": "7", "SubState": "dead"}) == timers.RUNS_ON


@pytest.mark.parametrize(
    ("driver", "lacks", "expected"), [("docker", [], True), ("exec", [], False), ("docker", ["shell"], False)]
)
def test_a_rollout_has_to_keep_containers_reachable(fake: Any, driver: str, lacks: Any, expected: bool) -> None:
    fake(rehearsal, ready_clients=lambda _: [{"ID": "n1"}], drivers_of=lambda _: [driver], try_calls=stub())
    fake(rehearsal, http_probes=lambda _: [stub(driver=driver, bridge=False)])
    assert rehearsal._containers_respond(cluster_of([], [host()], lacks)) == expected


def test_a_unit_without_a_reload_is_not_judged() -> None:
    seen = stub(state_before="", has_exited=False, can_reload=False)
    assert isinstance(reloads.judge_reload(seen), NotLookedAt)


@pytest.mark.parametrize(("agent", "reloaded"), [("consul", [True]), ("nomad", [True, False])])
def test_a_failed_second_reload_ends_the_attempt(agent: str, reloaded: list[bool]) -> None:
    attempt = stub(_agent=agent, _reload=stub(side_effect=reloaded), _reload_by_api=lambda: "invalid")
    reloads._Reload._reload_twice(attempt, stub(), await_signal=True)
    attempt._ask_agent.assert_not_called()


def test_a_client_has_to_have_everything_again_after_its_first_job(fake: Any) -> None:
    fake(coming_back, wait_until=stub(), _run_job=lambda *_: True)
    client = host()
    assert coming_back.failure_of(cluster_of([], [client]), client, stub(), 1) is None
    assert coming_back.wait_until.call_count == 2


def test_a_change_has_to_last_before_it_counts(fake: Any) -> None:
    fake(next_boot, read_starts=stub(), changes=stub(side_effect=[["a change"], []]), is_starting=lambda *_: False)
    fake(next_boot, _first_starts={(client := host()): stub()}, _GRACE=1e6)
    assert next_boot._changes_on(stub(), client) == []


@pytest.mark.parametrize("message", ['key "a" not found in keyring', "No cluster leader"])
def test_only_a_lost_key_makes_a_variable_unreadable(message: str) -> None:
    cluster = stub(**{"nomad.in_namespace.return_value.variable.side_effect": refusal(500, message)})
    with nullcontext() if "keyring" in message else pytest.raises(AgentApiError):
        assert not rehearsal._is_readable(cluster, {"Namespace": "default", "Path": "a"})


def test_a_rollouts_baseline_has_a_complete_record_unless_the_cluster_is_shared(fake: Any) -> None:
    fake(rehearsal, audit=stub(), stored_objects=stub(), _strangers=stub(), Observer=stub())
    cluster = cluster_of([], [], ["nomad"])
    observer = rehearsal._observing(cluster)
    assert rehearsal._baseline(cluster, observer).clients == {}
    observer.complete.assert_called_once()
    cluster.nomad.nodes.assert_not_called()
    assert rehearsal._observing(cluster_of([], [], ["dedicated"])) is None
