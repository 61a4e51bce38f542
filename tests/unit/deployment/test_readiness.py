"""The wait for a cluster: for its instances, for logins, and for what its servers know of each other."""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from itertools import chain, count, repeat
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest
from botocore.exceptions import ConnectionClosedError, NoCredentialsError
from support.eventually import eventually
from support.fakes.faulty_api import REFUSED, THROTTLED, refusal

from nomad_testkit.cluster import auto_join, host_watch, waiting_user_data
from nomad_testkit.cluster.state import joined_consul, ready_in_nomad
from nomad_testkit.cluster.timeline import CONSUL_JOINED, NOMAD_READY
from nomad_testkit.deployment import readiness
from nomad_testkit.deployment.boot import HEARTBEAT_SECONDS, Boot
from nomad_testkit.deployment.readiness import Readiness
from nomad_testkit.errors import AgentApiError, BrokenError, HostError, WaitTimeout
from nomad_testkit.examples.roles import Roles
from nomad_testkit.ssh import CommandResult
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline, Pending, wait_until

RUN, FULL = "nt-1", "We currently do not have sufficient t2.micro capacity"


def scaling(group: str, *, refused: bool = False) -> Any:
    """Return a client that tells a group's failed activities, or may not."""
    told = [("Failed", FULL), ("Failed", FULL), ("Successful", "Launched")]
    activities = {"Activities": [{"StatusCode": code, "StatusMessage": message} for code, message in told]}
    tags = [{"Key": "nomad-testkit-group", "Value": group}]
    found = [{"AutoScalingGroups": [{"AutoScalingGroupName": "pool", "Tags": tags}]}]
    client = MagicMock()
    client.get_paginator("describe_auto_scaling_groups").paginate.return_value = found
    client.describe_scaling_activities.side_effect = refusal(*REFUSED) if refused else repeat(activities)
    return client


def host_of(instance: Any) -> Any:
    return Mock(instance=instance, instance_id=instance.instance_id)


def provisioner(target: Any, machines: Any = list) -> Any:
    return SimpleNamespace(source=target, run=SimpleNamespace(run_id=RUN), machines=machines, runs_users_scripts=False)


@pytest.fixture
def waiting() -> Callable[..., Any]:
    """Give a function that waits for two clients of which none comes."""

    def wait(limits: dict[str, float | None], autoscaling: Any, machines: Any = list) -> Any:
        looks = count()
        deadline = Deadline.after(40, clock=lambda: next(looks))  # counts looks at the clock, not seconds
        target: Any = SimpleNamespace(client=lambda service: autoscaling, console=lambda instance: "")
        boot = Boot("a cluster", deadline, say=lambda line: None)
        with Readiness(provisioner(target, machines), boot, Roles((), (), ()), host_of) as wait_for:
            return wait_for.await_hosts({"clients": 2}, limits)

    return wait


@pytest.mark.parametrize(
    ("autoscaling", "reasons"),
    [(scaling("clients"), 1), (scaling("servers"), 0), (scaling("clients", refused=True), 0)],
    ids=["its own", "another group's", "refused"],
)
def test_a_groups_own_limit_ends_the_wait_and_says_why(
    waiting: Callable[..., Any], autoscaling: Any, reasons: int
) -> None:
    with pytest.raises(BrokenError) as caught:
        waiting({"clients": 0.01}, autoscaling)
    assert "0 of 2 clients are up after 0.01 s, the wait_for_capacity_timeout of clients" in str(caught.value)
    assert str(caught.value).count(FULL) == reasons


def test_a_group_says_why_it_has_ended_a_host(waiting: Callable[..., Any]) -> None:
    cause = "an instance was taken out of service in response to an ELB system health check failure"
    activity = {"Description": "Terminating EC2 instance: i-1", "Cause": f"At 2027-01-01T00:00:00Z {cause}."}
    autoscaling = scaling("clients")
    autoscaling.describe_scaling_activities.side_effect = repeat({"Activities": [activity]})
    ended = Instance("i-1", "clients", "terminated", "172.31.0.4", "", "us-east-1a", "ami-1")
    with pytest.raises(BrokenError, match=f"of clients is terminated: {cause}"):
        waiting({"clients": None}, autoscaling, lambda: [ended])


LOST = ConnectionClosedError(endpoint_url="https://ec2")


@pytest.mark.parametrize(
    ("errors", "raised", "words"),
    [
        ([LOST, refusal(*THROTTLED)], WaitTimeout, f"0 of 2 clients are up; clients cannot be launched: {FULL}"),
        ([LOST] * 1000, WaitTimeout, "ConnectionClosedError"),
        ([refusal(*REFUSED)], BrokenError, "UnauthorizedOperation: not you"),
        ([LOST, NoCredentialsError()], BrokenError, "NoCredentialsError"),
    ],
)
def test_an_error_that_passes_ends_no_deployment(
    waiting: Callable[..., Any],
    errors: list[Exception],
    raised: type[Exception],
    words: str,
) -> None:
    instances = Mock(side_effect=chain(errors, repeat([])))
    with pytest.raises(raised, match=words):
        waiting({"clients": None}, scaling("clients"), instances)
    assert instances.call_count > 1 or raised is BrokenError


@pytest.mark.parametrize(
    ("interval", "then", "looks", "broken"),
    [
        (1e6, "terminated", 2, ""),  # after all have run, nobody looks before it is due
        (0.0, "running", 5, ""),
        (0.0, "terminated", 3, "instance i-2 of clients is terminated"),
    ],
)
def test_instances_that_run_are_not_asked_after_on_every_attempt(
    monkeypatch: pytest.MonkeyPatch, interval: float, then: str, looks: int, broken: str
) -> None:
    states, asked = ["pending", "running"], list[None]()
    attempts = iter([False] * 6 + [True] * 2)  # whether each host is up, twice for each attempt with both

    def instances(*_: object, **__: object) -> list[Instance]:
        asked.append(None)
        state = states.pop(0) if states else then
        two = (("i-1", "running"), ("i-2", state))
        return [Instance(name, "clients", one, "172.31.0.4", "", "us-east-1a", "ami-1") for name, one in two]

    monkeypatch.setattr(readiness, "_INSTANCES_INTERVAL", interval)
    monkeypatch.setattr(readiness, "_PENDING_INTERVAL", 0.0)
    monkeypatch.setattr(readiness, "stuck_hosts", lambda *_: "")
    monkeypatch.setattr(readiness, "wait_until", partial(wait_until, interval=0.001, longest=0.001))
    boot = Boot("a cluster", Deadline.after(600), say=lambda line: None)
    with Readiness(provisioner(MagicMock(), instances), boot, Roles((), (), ()), host_of) as wait_for:
        wait_for.watch = Mock(broken=None, is_up=lambda host: len(asked) > 1 and next(attempts), slowdown=lambda: 1)
        with pytest.raises(BrokenError, match=broken) if broken else nullcontext():
            hosts = wait_for.await_hosts({"clients": 2})
            assert [host.instance_id for host in hosts] == ["i-1", "i-2"]
    assert len(asked) == looks


class Ssh:
    """A host's SSH that refuses the login, or does not answer, or lets in."""

    def __init__(self, *answers: str) -> None:
        self.answers, self.refused, self.patience, self.tries = list(answers), "", 20.0, 0
        self.expected = "the user of its image"

    def ensure(self, deadline: Deadline, *, interval: float = 0.2) -> None:
        self.tries += 1
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        self.refused = "nobody is not let in" if answer == "refused" else ""
        if answer != "in" or deadline.remaining() < self.patience:  # a busy host needs all of it
            raise HostError(answer)


@pytest.mark.parametrize(
    ("answers", "console", "patience", "up", "broken"),
    [
        (("silent", "refused", "in"), "", 60.0, True, ""),
        (("refused",), "Cloud-init v. 22.4 finished at Mon, 01 Dec", 60.0, False, "nobody is not let in; expected the"),
        (("refused",), "Cloud-init v. 22.4 running 'init'", 60.0, False, ""),
        (("refused",), "", 0.0, False, "nobody is not let in; expected the"),
        (("silent",), "Cloud-init v. 22.4 finished at Mon, 01 Dec", 0.0, False, ""),
        (("in",), "", 60.0, True, ": no room is left for its secrets"),
    ],
)
def test_who_is_let_in_is_up_and_prepared_once(
    monkeypatch: pytest.MonkeyPatch, answers: tuple[str, ...], console: str, patience: float, up: bool, broken: str
) -> None:
    monkeypatch.setattr(host_watch, "LOGIN_SECONDS", patience)
    host: Any = SimpleNamespace(
        instance_id="i-1",
        instance=SimpleNamespace(group="servers"),
        ssh=Ssh(*answers),
        run=lambda *_, **__: CommandResult(0, "", ""),
        discover=dict,
        unit_states=Mock(side_effect=HostError("it reboots")),
        known_agents={},
    )
    prepare = Mock(side_effect=HostError("no room is left for its secrets") if up and broken else None)
    watch = host_watch.HostWatch(Deadline.after(60), prepare, lambda _: console)
    watch.add(host)
    eventually("a verdict", lambda: watch.broken if broken else prepare.called or host.ssh.tries > 5)
    watch.stop()
    assert (watch.is_up(host), prepare.call_count) == (up, up)
    assert broken in ("" if watch.broken is None else watch.broken.reason)
    assert (watch.broken is not None) == bool(broken)


MEMBERS = [
    {"Addr": "172.31.0.4", "Status": 1},
    {"Addr": "172.31.0.5", "Status": 1},
    {"Addr": "172.31.0.6", "Status": 4},
]
NODES = [{"Address": "172.31.0.6", "Status": "ready"}, {"Address": "172.31.0.7", "Status": "initializing"}]


def server(number: int, group: str = "servers", *, answers: bool = True, leader: str = "172.31.0.4:4647") -> Any:
    told = {"members": MEMBERS, "leader": leader, "peers": ["172.31.0.4:4647"], "nodes": NODES}
    agents = Mock(**{f"{name}.return_value": answer for name, answer in told.items()})
    if not answers:
        agents.members.side_effect = AgentApiError("consul", "http://127.31.0.4:8500", None, "connection refused")
        agents.leader.side_effect = agents.members.side_effect
    instance = Instance(f"i-{number}", group, "running", f"172.31.0.{number}", "", "us-east-1a", "ami-1")
    return SimpleNamespace(instance=instance, instance_id=instance.instance_id, consul=agents, nomad=agents)


def test_what_a_server_knows_of_the_others() -> None:
    assert list(joined_consul(server(4))) == ["172.31.0.4", "172.31.0.5"]
    assert list(ready_in_nomad(server(4))) == ["172.31.0.4", "172.31.0.6"]
    assert list(ready_in_nomad(server(4, leader=""))) == []


def test_another_server_is_asked_where_one_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "_AGENTS_INTERVAL", 0.001)
    hosts = [server(5, answers=False), server(4), server(6, "clients")]
    roles = Roles(("servers",), ("servers",), ("clients",))
    boot = Boot("a cluster", Deadline.after(600), say=lambda line: None, roles=roles)
    boot.see([host.instance for host in hosts])
    wanted = {"i-4": NOMAD_READY, "i-5": CONSUL_JOINED, "i-6": NOMAD_READY}
    with Readiness(provisioner(Mock()), boot, roles, host_of) as wait_for:
        wait_for._up = hosts
        eventually("what the servers see", lambda: {host.instance_id: host.phase for host in boot.timeline()} == wanted)
    assert hosts[2].consul.members.call_count == 0, "clients are not asked"


@pytest.mark.parametrize(("clause", "last"), [("it waits in `x`", "it waits in `x`, after"), ("", "; consul logs: no")])
def test_a_wait_shows_its_causes_from_its_first_line_to_its_error(fake: Any, clause: str, last: str) -> None:
    now, lines, seen = 0.0, list[str](), f"no leader{', not yet' * 30}"

    def probe() -> Pending:
        nonlocal now
        now += HEARTBEAT_SECONDS
        return Pending(seen)

    fake(readiness, stuck_hosts=lambda *_: "", own_error=lambda _: "consul logs: no")
    fake(waiting_user_data, describe=lambda _: [clause])
    fake(auto_join, empty_lookups=lambda *_: ["no instance has its tag"])
    instance = Instance("i-1", "servers", "running", "172.31.0.4", "", "us-east-1a", "ami-1")
    boot = Boot("a cluster", Deadline.after(20, clock=lambda: now), say=lines.append)
    wait_for = Readiness(provisioner(MagicMock(), lambda: [instance]), boot, Roles(), host_of)
    wait_for._up.append(server := host_of(instance))
    server.unit_state.return_value.active = "activating" if clause else "active"
    boot.see([instance])
    with pytest.raises(WaitTimeout) as caught:
        wait_for.phase("Consul leader", probe)
    assert lines[0].endswith(f"{seen}; on servers-0, {clause}" if clause else seen)
    assert f"s more: no instance has its tag; {seen}" in lines[0]
    assert caught.value.cause.startswith("Consul leader: no instance has its tag; ")
    assert last in caught.value.cause
    assert ("consul logs" in caught.value.cause) == (not clause)
