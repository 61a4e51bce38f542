"""The rules by which a project's job is judged: exits, a busy machine, pages, outages, and where markers may go."""

import http.server
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from nomad_testkit import Host, substitutions
from nomad_testkit.baseline.losses import is_loss
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.job_state import JobState
from nomad_testkit.cluster.calls import Page, Response
from nomad_testkit.errors import CheckFailed, DeployError, UsageError
from nomad_testkit.operations.joining import HostsJoined, Membership
from nomad_testkit.operations.rollout import replacement
from nomad_testkit.operations.rollout.blame import blame, blamed
from nomad_testkit.scenarios.jobs import markers, outages, pages, prerequisites
from nomad_testkit.scenarios.jobs.busy import why_too_busy
from nomad_testkit.scenarios.jobs.calls import Listener
from nomad_testkit.scenarios.jobs.crashes import without_intended_exits
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import WORKS, Outcome
from nomad_testkit.scenarios.jobs.stopped import failure_on_new_hosts
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Pending

LISTED = {"ID": "a1", "Name": "w.g[0]", "TaskGroup": "g", "NodeID": "n1", "DesiredStatus": "run"}
RUNNING = ParsedAllocation.parse({**LISTED, "ClientStatus": "running"})

# -- exits


def as_listed(mode: str, *ends: str, seconds: int = 20, state: str = "running") -> tuple[Any, Any]:
    """Return an allocation and its group; its task was restarted after each exit code, or for each reason of Nomad."""
    events: list[dict[str, Any]] = []
    for number, end in enumerate(ends):
        began = (100 * number + 1) * 10**9
        events.append({"Type": "Started", "Time": began})
        if not end.isdigit():
            events.append({"Type": "Restart Signaled", "DisplayMessage": end})
        details = {"exit_code": end if end.isdigit() else "0", "signal": "0"}
        events += [{"Type": "Terminated", "Time": began + seconds * 10**9, "Details": details}, {"Type": "Restarting"}]
    states = {"t": {"State": state, "Restarts": len(ends), "Events": events[-10:]}}
    policy = {"Attempts": 2, "Interval": 1800e9, "Delay": 15e9, "Mode": mode}
    group = {"Name": "g", "Tasks": [{"Name": "t", "RestartPolicy": policy}]}
    return {**LISTED, "ClientStatus": state, "TaskStates": states}, group


def restarted(mode: str, *ends: str, **how: Any) -> ParsedAllocation:
    return ParsedAllocation.parse(*as_listed(mode, *ends, **how))


@pytest.mark.parametrize(
    ("alloc", "ran_before", "crashes"),
    [
        (restarted("delay", *"00000000"), None, 0),
        (restarted("delay", "0", "1", "0"), None, 1),
        (restarted("delay", "signaled"), None, 1),
        (restarted("fail", "0", "0"), None, 2),
        (restarted("delay", "0", "0"), 30, 0),
        (restarted("delay", "0", "0", seconds=1), 30, 2),
    ],
)
def test_only_an_intended_exit_is_no_crash(alloc: ParsedAllocation, ran_before: float | None, crashes: int) -> None:
    before = Outcome(WORKS, "", shortest_run=ran_before) if ran_before else None
    assert without_intended_exits(alloc, before).restarts == crashes


@pytest.mark.parametrize(("last", "runs"), [("0", True), ("1", False)])
def test_a_task_that_waits_for_its_intended_restart_counts_as_running(last: str, runs: bool) -> None:
    assert without_intended_exits(restarted("delay", "0", last, state="pending"), None).running == runs


@pytest.mark.parametrize(("end", "fails"), [("1", True), ("unhealthy", True), ("0", False), ("re-rendered", False)])
def test_a_stopped_rollout_blames_no_restart_that_the_job_asks_for(end: str, fails: bool) -> None:
    alloc, group = as_listed("delay", *[end] * 4)
    job = Mock(allocations=lambda: [alloc])
    job.spec = {"Type": "system", "TaskGroups": [group]}
    assert bool(failure_on_new_hosts(Mock(), job, old_nodes=[])) == fails


# -- a busy machine


@pytest.mark.parametrize(
    ("load", "status", "event", "seen", "is_excused"),
    [
        (9, "pending", "task t: Task Setup: Building Task Directory", "", True),
        (1, "pending", "task t: Task Setup: Building Task Directory", "", False),
        (9, "pending", "task t: Received: Task received, and its client logs: no CNI", "", False),
        (9, "pending", "task t: Driver Failure: no such file", "", False),
        (9, "failed", "task t: Driver Failure: timeout while waiting for plugin to start", "", True),
        (9, "failed", "task t: Terminated: Exit Code: 1", "context deadline exceeded", False),
        (9, "running", "", "check 'up' is critical: context deadline exceeded", True),
        (9, "running", "", "check 'up' is critical: 500", False),
    ],
)
def test_a_busy_machine_excuses_only_slowness(
    monkeypatch: pytest.MonkeyPatch, load: float, status: str, event: str, seen: str, is_excused: bool
) -> None:
    monkeypatch.setattr(os, "getloadavg", lambda: (load, 0, 0))
    monkeypatch.setattr(os, "cpu_count", lambda: 2)
    state = JobState("running", (replace(RUNNING, status=status, event=event),))
    assert bool(why_too_busy(state, seen)) == is_excused


# -- pages


class Site(http.server.ThreadingHTTPServer):
    statuses: dict[str, int]


@pytest.fixture
def site() -> Iterator[Site]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(server.statuses.get(self.headers["Host"] + self.path, 200))
            self.end_headers()

    with Site(("127.0.0.1", 0), Handler) as server:
        server.statuses = {}
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


def listener(port: int) -> Listener:
    caller = Mock(ssh=Mock(dial=lambda address, port: socket.create_connection((address, port))))
    return Listener(RUNNING, caller, "127.0.0.1", port, ["web"], ["http"], caller)


def with_checks(*checks: dict[str, Any]) -> dict[str, Any]:
    service = {"Name": "web", "PortLabel": "http", "Checks": [{"Type": "http", **check} for check in checks]}
    return {"ID": "w", "TaskGroups": [{"Name": "g", "Services": [service]}]}


def test_a_check_is_repeated_with_its_headers_unless_it_may_change_something(site: Site) -> None:
    listeners = [listener(site.server_port)]
    spec = with_checks(
        {"Path": "/up?token=hunter22", "Header": {"Host": ["shop"]}},
        {"Path": "/reset", "Method": "POST"},
        {"Path": "/metrics", "PortLabel": "admin"},
    )
    before = pages.find_pages(spec, listeners)
    assert list(before) == ["GET /up at the port http of g", "GET / at the port http of g"]
    site.statuses["shop/up?token=hunter22"] = 503
    assert list(pages.fallen(before, pages.ask(before, listeners))) == [
        "GET /up at the port http of g answered 200 before, and now gets HTTP 503 on n1"
    ]


def test_a_port_that_speaks_no_http_has_no_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pages, "_UNKNOWN_PORT_SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        listeners = [listener(silent.getsockname()[1])]
        assert pages.find_pages(with_checks(), listeners) == {}
        assert pages.pages_of_services({}, listeners) == {"web": None}


@pytest.mark.parametrize(
    ("before", "after", "has_fallen"),
    [
        ((200, 200), (200, 500), True),
        ((200,), (0,), True),
        ((200, 429), (429, 200), False),
        ((200, 429), (429, 429), True),
        ((404,), (500,), False),
        ((200,), (302,), False),
    ],
)
def test_a_status_may_not_fall(before: tuple[int, ...], after: tuple[int, ...], has_fallen: bool) -> None:
    def answers(statuses: tuple[int, ...]) -> dict[str, pages.Answers]:
        found = pages.Answers(Page(), "")
        for status in statuses:
            found = found.with_response(listener(1), Response(status))
        return {"GET /": found}

    assert any(pages.fallen(answers(before), answers(after))) == has_fallen


@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        (200, 500, True),
        (200, 401, False),
        (200, None, False),
    ],
)
def test_a_night_loses_a_page_that_answers_5xx(old: Any, new: Any, lost: bool) -> None:
    assert is_loss("jobs", "web", old, new) == lost


# -- outages

SURVIVOR = {"Name": "g", "Count": 2, "ShutdownDelay": 5e9, "Services": [{"Name": "web", "Checks": [{}]}], "Tasks": []}
IN_TASK = {"Services": [], "Tasks": [{"Name": "t", "Services": SURVIVOR["Services"]}]}
RESTARTING = {"Tasks": [{"Name": "t", "Templates": [{"EmbeddedTmpl": '{{ range service "db" }}{{ end }}'}]}]}


@pytest.mark.parametrize(
    ("change", "away", "lacking"),
    [
        ({}, [], ""),
        ({}, ["db"], "db to survive it too"),
        ({"Migrate": {"MaxParallel": 2}}, [], "a count above 2"),
        ({"Migrate": {"HealthCheck": "task_states"}}, [], "a check that its migrate block waits for"),
        (IN_TASK, [], "a shutdown_delay of 3s or more in t"),
        (RESTARTING, [], "a change_mode other than restart for the template that lists services"),
    ],
)
def test_what_a_service_needs_to_survive_a_drain(change: dict[str, Any], away: list[str], lacking: str) -> None:
    spec = {"ID": "web", "Type": "service", "TaskGroups": [SURVIVOR | change]}
    assert ", ".join(outages.remedies(spec, "web", away)) == lacking


# -- what may be written


@pytest.mark.parametrize(
    ("needs", "file_system", "tags", "why_not"),
    [
        ("dedicated shell embedded", "ext2/ext3", [], ""),
        ("dedicated shell", "xfs", [{"Key": "nomad-testkit-run", "Value": "nt-1"}], ""),
        ("dedicated shell", "xfs", [{"Key": "nomad-testkit-run", "Value": "nt-2"}], "a disk that is not this run's"),
        ("dedicated shell embedded", "nfs", [], "it is on nfs"),
        ("dedicated shell embedded", "fuseblk", [], "it is on fuseblk"),
        ("shell", "xfs", [], "nothing is written on a connected cluster"),
    ],
)
def test_a_marker_goes_only_where_no_other_cluster_sees_it(
    monkeypatch: pytest.MonkeyPatch, needs: str, file_system: str, tags: list[dict[str, str]], why_not: str
) -> None:
    host = Mock(instance_id="i-1", **{"run.return_value": CommandResult(0, file_system, "")})
    ec2 = Mock(**{"describe_volumes.return_value": {"Volumes": [{"Tags": tags}]}})
    attached = {"i-1": {"BlockDeviceMappings": [{"Ebs": {"VolumeId": "vol-1", "DeleteOnTermination": False}}]}}
    monkeypatch.setattr(markers, "host_of", lambda *_: host)
    monkeypatch.setattr(markers, "as_target", lambda _: Mock(client=lambda _: ec2))
    monkeypatch.setattr(markers, "find_instances", lambda *_, **__: attached)
    job = Mock()
    job.spec = {"TaskGroups": [{"Name": "g", "Tasks": [], "Volumes": {"v": {"Source": "db"}}}]}
    job.allocations.return_value = [{**LISTED, "ClientStatus": "running"}]
    job.nomad.node.return_value = {"HostVolumes": {"db": {"Path": "/srv/db"}}}
    cluster = Mock(run_id="nt-1", has=lambda *asked: set(asked) <= set(needs.split()))
    notes = markers.Markers(cluster).put(("default", "w"), job)
    assert why_not in "".join(notes)
    assert bool(notes) == bool(why_not)
    assert any(": > /srv/db/" in call.args[0] for call in host.run.call_args_list) == (not why_not)


def test_a_connected_cluster_gets_no_specification_and_no_script(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text('path = "a"\nitems {\n k = "v"\n}')
    (script := tmp_path / "seed.sh").write_text(f"touch {tmp_path}/ran")
    cluster = MagicMock(has=lambda *_: False)
    with substitutions.collected() as stated:
        prerequisites.Specifications(cluster, [], ExitStack()).apply([tmp_path])
        prerequisites.run_pre_script(cluster, script)
    assert (len(stated), cluster.mock_calls, (tmp_path / "ran").exists()) == (2, [], False)


def test_a_check_for_a_mistyped_job_is_refused() -> None:
    with pytest.raises(UsageError, match=r"^job_check: there is no job 'bakup'; did you mean backup\?"):
        JobOptions(checks={"bakup": Path("x")}).require_known({"backup", "web"})


def test_the_job_that_stopped_a_rollout_is_known_after_its_rollback() -> None:
    def roll() -> None:
        try:
            blame(first := CheckFailed("edge cannot be placed"), {("default", "edge"): "no meta.role"})
            raise first
        except CheckFailed:
            raise DeployError("rolled back") from None

    with pytest.raises(DeployError) as caught:
        roll()
    assert blamed(caught.value) == {("default", "edge"): "no meta.role"}


def test_a_driver_that_a_new_host_lacks_is_blamed_on_the_jobs_that_use_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def await_new_hosts(*_: object, drivers: set[str], within: float) -> None:
        node = {"Status": "ready", "Drivers": {"exec": {"Detected": True, "Healthy": True}}}
        verdict = HostsJoined((Mock(spec=Host),), tuple(drivers)).judge((Membership("clients-2", (), node),))
        assert isinstance(verdict, Pending)
        raise DeployError(verdict.seen).with_causes(verdict.causes)

    def allocation(driver: str) -> dict[str, Any]:
        job = {"TaskGroups": [{"Name": "g", "Tasks": [{"Driver": driver}]}]}
        return {"Namespace": "default", "JobID": f"{driver}-job", "TaskGroup": "g", "Job": job}

    monkeypatch.setattr(replacement, "await_new_hosts", await_new_hosts)
    replacer = replacement.Replacer(Mock(), drain=True, within=1, between=print)
    with pytest.raises(DeployError) as caught:
        replacer._await_new_hosts("clients", [], 1, [allocation("docker"), allocation("exec")])
    assert blamed(caught.value) == {("default", "docker-job"): "a new host has no healthy driver docker"}
