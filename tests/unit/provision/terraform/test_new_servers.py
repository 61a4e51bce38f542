"""What a lost quorum says about the servers that an apply has launched."""

from typing import Any

import pytest
from support.detectors.case import cluster_of, host, stub
from support.fakes.fake_clock import Clock

from nomad_testkit.cluster.log_lines import Level, Message
from nomad_testkit.errors import BrokenError, full_message
from nomad_testkit.provision.terraform.changes import new_servers, settling
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.result import Result
from nomad_testkit.wait import Deadline

REFUSAL = "[ERROR] memberlist: No installed keys could decrypt the message from=10.0.0.3:41"
LAUNCHED = 1000.0


class Rollout:
    """The server 0 is left of the earlier ones."""

    def __init__(self, fake: Any) -> None:
        self.clock, self.servers = Clock(), [self._server(0)]
        self.alive = {"consul": {0}, "nomad": {0}}
        self.logs: dict[tuple[str, str], list[Message]] = {}
        self.cluster = cluster_of(self.servers, [], timeline=(), stopped=(), former_hosts={})
        self.cluster.hosts = self.servers
        self.watched = new_servers.NewServers(self.cluster, [self.servers[0].instance_id], self.clock)
        fake(new_servers, last_messages=lambda one, agent: self.logs.get((one.name, agent), []))
        fake(new_servers, stuck_hosts=lambda hosts, _: f"\n{hosts[0][0]} says", as_target=stub())
        fake(new_servers, describe=lambda _: ["it waits in `a`"], empty_lookups=lambda *_: [])
        fake(settling, diagnosis=lambda _: "", step=stub())

    def _server(self, number: int) -> Any:
        def api(agent: str) -> Any:
            listed = self.alive[agent] if number in self.alive[agent] or not number else {number}
            return stub(members=lambda: [{"Name": f"i-0a1b2c3d{one}", "Status": "alive"} for one in listed])

        facts = {"instance.launched": "1970-01-01 00:16:40+00:00", "aliases": frozenset(), "api": api}
        return host(f"servers-{number}", private_ip=f"10.0.0.{number}", addresses={f"10.0.0.{number}"}, **facts)

    def launch(self, number: int, seconds: float, *joins: str) -> None:
        self.servers.append(self._server(number))
        self.watched.look(600)
        self.clock.sleep(seconds)
        for agent in joins:
            self.alive[agent].add(number)
        self.watched.look(600)

    def lose_quorum(self) -> tuple[Result, str]:
        watch = stub(cluster=self.cluster, new_servers=self.watched, quorum_lost={"nomad": "Nomad has lost its quorum"})
        with pytest.raises(BrokenError) as caught:
            settling._await_groups(watch, stub(), Deadline.after(600), allow_quorum_loss=False)
        (failure,) = failures_of(caught.value, "the test")
        return failure, full_message(caught.value)


@pytest.fixture
def rollout(fake: Any) -> Rollout:
    return Rollout(fake)


def test_a_refused_server_is_named_with_the_errors_of_both_sides(rollout: Rollout) -> None:
    rollout.launch(3, 20)
    rollout.logs["servers-3", "consul"] = [
        Message("[WARN] agent: Failed to join 10.0.0.0:8301", Level.WARNING, LAUNCHED),
        Message("[ERROR] agent: Failed to check for updates", Level.ERROR, LAUNCHED),
    ]
    rollout.logs["servers-0", "consul"] = [
        Message("[ERROR] of the last host with the address 10.0.0.3", Level.ERROR, LAUNCHED - 1),
        Message(REFUSAL, Level.ERROR, LAUNCHED + 1),
        Message("[ERROR] of another host, 10.0.0.31", Level.ERROR, LAUNCHED + 2),
    ]
    failure, message = rollout.lose_quorum()
    assert failure.cause.split("; ") == [
        "the new server servers-3 never became a member of Consul in 20 s",
        f"Consul on servers-0 logs about it: {REFUSAL}",
        "its Consul logs: [WARN] agent: Failed to join 10.0.0.0:8301",
        "Nomad has lost its quorum",
    ]
    assert message.splitlines()[1:] == ["servers-3 says", "Consul on servers-0 logs about servers-3:", f"    {REFUSAL}"]
    assert failure.remedy == ""


@pytest.mark.parametrize(("seconds", "is_advised"), [(120, False), (20, True)])
def test_more_time_is_only_advised_for_a_server_that_had_little(
    rollout: Rollout, seconds: int, is_advised: bool
) -> None:
    rollout.launch(3, seconds, "consul")
    rollout.servers[1].unit_state.return_value.active = "activating"
    failure, _ = rollout.lose_quorum()
    assert f"a member of Nomad in {seconds} s; its user data still runs; it waits in `a`; " in failure.cause
    assert ("instance_warmup" in failure.cause, "instance_warmup" in failure.remedy) == (False, is_advised)


@pytest.mark.parametrize("why", ["it has joined", "a later one still boots", "ACLs hide all members"])
def test_nothing_else_is_blamed_on_a_new_server(rollout: Rollout, why: str) -> None:
    if why == "ACLs hide all members":
        rollout.alive = {"consul": set(), "nomad": set()}
        rollout.launch(3, 120)
    else:
        rollout.launch(3, 120, "consul", "nomad")
    if why == "a later one still boots":
        rollout.launch(4, 5)
    assert "Servers went before their replacements could vote" in rollout.lose_quorum()[0].cause


def test_an_acceptance_of_the_lost_quorum_still_fits(rollout: Rollout) -> None:
    earlier, _ = rollout.lose_quorum()
    rollout.launch(3, 120)
    now, _ = rollout.lose_quorum()
    assert (now.id, now.values, now.sentences) == (earlier.id, earlier.values, earlier.sentences)
    assert now.cause != earlier.cause
