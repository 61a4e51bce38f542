"""What the basics conclude from processes, secrets and servers, and which hosts they disturb together."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest

from nomad_testkit.checks import probe_tasks
from nomad_testkit.checks.confinement import with_confinement
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import AgentApiError, CheckFailed, JobError
from nomad_testkit.jobs.allocation import Allocation
from nomad_testkit.scenarios.actions.results import Trial
from nomad_testkit.scenarios.basics import leaks
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, until
from nomad_testkit.scenarios.basics.restarts import waves
from nomad_testkit.scenarios.basics.workload import Running, Workload, fate
from nomad_testkit.wait import Broken, Deadline, Pending

TOKEN = "11111111-2222-4333-8444-555555555555"


@pytest.mark.parametrize(
    ("status", "pids", "kind"),
    [
        ("running", [7], None),
        ("running", [7, 9], "task-orphaned"),
        ("failed", [7], "task-orphaned"),
        ("running", [9], "task-restarted"),
        ("failed", [], "task-restarted"),
        ("lost", [7], "allocation-lost"),
        ("gone", [], "allocation-lost"),
    ],
)
def test_a_task_is_adopted_only_with_its_one_process(status: str, pids: list[int], kind: str | None) -> None:
    failure = fate(Running("exec", MagicMock(), 7), status, pids)
    assert (None if failure is None else failure.causes[0].key) == (kind and (kind, "exec"))


@pytest.mark.parametrize(
    ("consul", "nomad", "hosts", "expected"),
    [
        ("abc", "abc", "ax", ["ax"]),
        ("a", "a", "ax", ["a", "x"]),
        ("abc", "def", "adxy", ["adxy"]),
        ("abc", "d", "adx", ["ad", "x"]),
        ("abc", "abc", "abcx", ["ax", "b", "c"]),
    ],
)
def test_no_two_servers_of_an_agent_are_down_together(consul: str, nomad: str, hosts: str, expected: list[str]) -> None:
    cluster: Any = SimpleNamespace(agents=("consul", "nomad"), consul_servers=list(consul), nomad_servers=list(nomad))
    named: Any = list(hosts)
    assert ["".join(map(str, wave)) for wave in waves(cluster, named)] == expected


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("CONSUL_HTTP_TOKEN", TOKEN, True),
        ("acl.tokens.agent", TOKEN, True),
        ("server.encrypt", "/Hq0Yx2bW5vK/9sTn3c4Zw==", True),
        ("-consul-token", TOKEN, True),
        ("CONSUL_HTTP_TOKEN_FILE", "/etc/consul.d/token", False),
        ("VAULT_TOKEN", "/run/vault/token", False),
        ("acl.tokens.default", "anonymous", False),
        ("acl.token_ttl", "30000000s", False),
        ("DB_SECRET", "prod/database", False),
        ("client.meta.secrets", "vault-2024", False),
        ("node_id", TOKEN, False),
    ],
)
def test_which_settings_are_secrets(name: str, value: str, is_secret: bool) -> None:
    assert bool(list(leaks.secrets_in([(name, value)]))) == is_secret


def test_a_leak_is_named_without_its_value() -> None:
    known = {TOKEN: "nomad's consul.token"}
    assert leaks.judge("exec", known, {"PATH": "/bin"}, []) is None
    failure = leaks.judge("exec", known, {"PATH": "/bin", "URL": f"http://c/?t={TOKEN}"}, ["/etc/nomad.d/a.hcl"])
    assert failure is not None
    assert [cause.subject for cause in failure.causes] == ["exec: variable URL", "exec: file /etc/nomad.d/a.hcl"]
    assert "its variable URL has the value of nomad's consul.token" in failure.reason
    assert TOKEN not in f"{failure} {failure.causes}"


@pytest.mark.parametrize(
    ("error", "settings", "subjects"),
    [
        ("stat /bin/sh: permission denied", "Umask:\t0077\n", ["UMask=0077"]),
        ("mkdir: read-only file system", "Umask:\t0022\nProtectSystem=strict\n", ["ProtectSystem=strict"]),
        ("stat /bin/sh: permission denied", "Umask:\t0022\n#PrivateTmp=yes\nProtectHome=no\n", []),
        ("out of memory", "Umask:\t0077\n", []),
    ],
)
def test_a_denied_task_gets_its_agents_confinement_as_cause(error: str, settings: str, subjects: list[str]) -> None:
    host = MagicMock(**{"survey.return_value": {"nomad": SimpleNamespace(pid=7, unit="nomad.service")}})
    host.run.return_value.stdout = settings
    failure = with_confinement(host, Broken(error))
    assert [cause.subject for cause in failure.causes] == subjects
    assert all(text in failure.reason for text in (error, *subjects))


@pytest.mark.parametrize(
    ("workers", "is_missing"),
    [([(2, "batch")], True), ([(0, "sysbatch")], True), ([(2, "batch"), (2, "sysbatch")], False)],
)
def test_a_job_fails_at_once_if_no_server_schedules_its_type(workers: list[tuple[int, str]], is_missing: bool) -> None:
    configs = [{"num_schedulers": count, "enabled_schedulers": [kind]} for count, kind in workers]
    cluster = MagicMock(nomad_servers=[MagicMock(**{"nomad.get.return_value": config}) for config in configs])
    job = MagicMock(**{"evaluations.return_value": [{"Type": "sysbatch", "Status": "pending"}]})
    failure = probe_tasks._without_scheduler(cluster, job)
    key = None if failure is None else failure.causes[0].key
    assert key == (("scheduler-missing", "sysbatch") if is_missing else None)
    assert failure is None or ("num_schedulers" in failure.causes[0].remedy) == (workers[0][0] == 0)


def refusing(status: int) -> Callable[[], str]:
    def call() -> str:
        raise AgentApiError("nomad", "http://nomad", status, "no")

    return call


def test_a_failed_attempt_has_a_cause_with_its_host_and_remedy() -> None:
    host = MagicMock()
    host.name = "clients-1"
    failed = Attempt(host, "alloc logs", lambda: until(refusing(500), 0), "Read the log.").run()
    with pytest.raises(CheckFailed, match=r"(?s)alloc logs: .*answered 500.*\nremedy: Read the log\.") as caught:
        Trial(MagicMock(run_id="run"), "logs").conclude([failed], needs="a client")
    assert [(cause.key, cause.host) for cause in caught.value.causes] == [
        (("action-failed", "alloc logs"), "clients-1")
    ]


def test_what_the_token_may_not_do_is_not_tried() -> None:
    for steps in (refusing(403), lambda: until(refusing(403))):
        assert isinstance(Attempt(MagicMock(), "alloc logs", steps, "").run().outcome, NotLookedAt)


@pytest.mark.parametrize("status", [None, 400, 403, 500])
@pytest.mark.parametrize("wait", [lambda step: step(), lambda step: until(step, 0)], ids=["once", "until"])
def test_a_method_of_an_allocation_fails_as_its_request_does(status: int | None, wait: Callable[[Any], str]) -> None:
    job = MagicMock(**{"nomad.put.side_effect": AgentApiError("nomad", "http://nomad", status, "no")})
    allocation = Allocation(job, {"ID": "a1", "Name": "probe[0]"}, lambda node: None)

    def outcome(step: Callable[[], object]) -> object:
        return Attempt(MagicMock(), "alloc stop", lambda: wait(step), "").run().outcome

    assert outcome(allocation.stop) == outcome(job.nomad.put)


def test_a_method_of_a_job_that_fails_without_a_request_fails_the_attempt() -> None:
    steps = MagicMock(side_effect=JobError("cannot scale"))
    assert Attempt(MagicMock(), "job scale", steps, "").run().outcome == Broken("cannot scale")


@pytest.mark.parametrize(
    ("message", "is_final"),
    [
        ("failed to create snapshot file: open /tmp/snapshot12: read-only file system", True),
        ("mkdir /opt/nomad/x: permission denied", True),
        ("open /alloc/logs/probe.stdout.0: no such file or directory", False),
        ("rpc error: Permission denied", False),
    ],
)
def test_a_path_that_the_kernel_refuses_is_not_tried_again(message: str, is_final: bool) -> None:
    request = MagicMock(side_effect=[AgentApiError("nomad", "url", 500, message), "it works"])
    assert Attempt(MagicMock(), "snapshot save", lambda: until(request), "").run().failed == is_final


def test_a_wait_that_ends_pending_stops_the_attempt() -> None:
    with pytest.raises(Stopped, match="not yet after 0 s"):
        until(lambda: Pending("not yet"), 0)


@pytest.mark.parametrize(
    ("refusal", "seconds", "is_final"),
    [("Task not running", 0, True), ("Task not running", 600, False), ("No cluster leader", 0, False)],
)
def test_a_process_that_its_client_does_not_know_is_an_orphan(refusal: str, seconds: int, is_final: bool) -> None:
    client = MagicMock()
    client.host.nomad.put.side_effect = AgentApiError("nomad", "http://nomad", 500, refusal)
    client.host.run.return_value.stdout = "7 1 a1\n"
    workload = Workload(MagicMock(), client, [])
    workload.job = MagicMock(id="probe")
    seen = workload._fate(Running("exec", MagicMock(id="a1", status="running"), 7), Deadline.after(seconds))
    assert isinstance(seen, list) == is_final
    assert "is an orphan" in str(seen)
