"""Which steps a change of the configuration takes, and which hosts it launches.

tests/hosts/terraform takes real ones.
"""

from contextlib import nullcontext
from operator import attrgetter
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, repairs, stub

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import FILES, Group, Record
from nomad_testkit.errors import CheckFailed, TerraformError
from nomad_testkit.scenarios import sizes, views
from nomad_testkit.scenarios.reboot import hosts
from nomad_testkit.scenarios.rollout import change, extra_hosts, upgrade
from nomad_testkit.scenarios.rollout.upgrade import Upgrade
from nomad_testkit.scenarios.views import require_no_leak, standing_leaks
from nomad_testkit.wait import Ok, Pending


def upgrading(*, obstacles: Any = (), **attributes: Any) -> tuple[Any, Any]:
    """Return a stand-in for an Upgrade, and its next apply."""
    next_apply = stub(**{"context.settings.apply_first": ()})
    made = stub(obstacles=lambda _: obstacles, prepare=lambda: (next_apply, {}), **attributes)
    made._next_apply = lambda: nullcontext(next_apply)
    return made, next_apply


@pytest.mark.parametrize(
    ("reaches_hosts", "obstacles", "loses_grant", "is_applied", "is_done"),
    [
        (False, [], False, True, True),
        (False, [], True, True, False),
        (False, ["it destroys a bucket"], False, False, True),
        (True, [], False, False, False),
    ],
)
def test_a_plan_that_gives_hosts_nothing_new_needs_no_rollout(
    fake: Any, reaches_hosts: bool, obstacles: Any, loses_grant: bool, is_applied: bool, is_done: bool
) -> None:
    fake(
        upgrade, plan_reaches_hosts=lambda _: reaches_hosts, may_lose_grant=lambda *_: loses_grant, compare_views=stub()
    )
    (made, next_apply), start_over = upgrading(obstacles=obstacles), stub()
    assert Upgrade.apply_around_hosts(made, bool, start_over) == is_done
    assert (next_apply.apply.called, start_over.called) == (is_applied, loses_grant)


@pytest.mark.parametrize("obstacles", [[], ["it destroys a bucket"]])
def test_a_small_cluster_gets_a_plan_without_obstacles_at_once(fake: Any, obstacles: Any) -> None:
    fake(upgrade, host_losses=lambda *_: [], holders=lambda _: [])
    made, next_apply = upgrading(obstacles=obstacles)
    Upgrade.apply_at_once(made, bool)
    assert next_apply.apply.called != bool(obstacles)


def test_only_a_configuration_in_stages_may_lack_a_whole_plan() -> None:
    refuse = stub(side_effect=TerraformError("unknown count"))
    made, next_apply = upgrading()
    next_apply.first_plan.side_effect = lambda in_stages=True: "stage" if in_stages else refuse()
    with pytest.raises(TerraformError):
        Upgrade._whole_plan(made, next_apply)
    next_apply.context.settings.apply_first = ["module.network"]
    assert Upgrade._whole_plan(made, next_apply) == "stage"


@pytest.mark.parametrize(
    ("actions", "ami", "count"), [(["update"], "old", 1), (["update"], "new", 0), (["delete"], "old", 0)]
)
def test_an_outdated_instance_is_replaced_alone(fake: Any, actions: list[str], ami: str, count: int) -> None:
    server = host("servers-0", **{"instance.image_id": ami})
    fake(upgrade, instance_of=lambda _: server.instance_id, renewals=lambda _: (), _is_attached=lambda *_: False)
    plan = {"resource_changes": [{"address": "aws_instance.a", "change": {"actions": actions}}]}
    singles = Upgrade._singles(stub(cluster=cluster_of([server], []), old_amis={"old"}), plan)
    assert list(singles.values()) == [["-replace=aws_instance.a", "-target=aws_instance.a"]] * count


@pytest.mark.parametrize(
    ("has_settled", "why", "launched", "stated"), [(True, "small", 1, 0), (True, "", 0, 0), (False, "small", 0, 1)]
)
def test_groups_launch_a_host_only_if_no_rollout_will(
    fake: Any, has_settled: bool, why: str, launched: int, stated: int
) -> None:
    fake(upgrade, sources_of=lambda _: {"clients": stub()}, observe_next_host=stub(), judge_next_hosts=lambda *_: [])
    fake(upgrade, try_extra_hosts=lambda *_: ["a failure"], not_launched=stub())
    made = stub(_sources=None, _has_settled=has_settled, why_too_small=why)
    assert list(Upgrade.next_hosts(made)) == []
    Upgrade._note_sources(made)
    assert (len(list(Upgrade.next_hosts(made))), upgrade.not_launched.call_count) == (launched, stated)


@pytest.mark.parametrize(
    ("name", "facts", "outcome"),
    [
        ("clients", {}, "it joins"),
        ("servers", {}, "it is discarded"),
        ("clients", {"SuspendedProcesses": [{"ProcessName": "Launch"}]}, "is now suspended"),
        ("clients", {"SuspendedProcesses": [{"ProcessName": "Terminate"}]}, "has suspended Terminate"),
        ("clients", {"Instances": []}, "has no hosts"),
        ("clients", {"template": None}, "has no launch template"),
        ("clients", {"template": {"NetworkInterfaces": [{"PrivateIpAddress": "10.0.0.5"}]}}, "a fixed address"),
    ],
)
def test_a_group_launches_one_more_host_or_says_why_not(fake: Any, name: str, facts: Any, outcome: str) -> None:
    member = {"InstanceId": "i-1", "LifecycleState": "InService"}
    group = {"AutoScalingGroupName": name, "DesiredCapacity": 1, "MaxSize": 1, "Instances": [member], "template": {}}
    group |= facts
    told: list[str] = []
    fake(extra_hosts, as_target=stub(), scaling_groups=lambda *_: [group], group_of=lambda _: name, Repairs=repairs)
    fake(extra_hosts, can_launch=lambda *_: group["template"] is not None, launch_settings=lambda *_: group["template"])
    fake(extra_hosts, step=stub(), suspend=stub(), update=stub(), not_launched=lambda _, why: told.append(why))
    fake(extra_hosts, await_new_hosts=lambda *_, **__: told.append("it joins"))
    fake(extra_hosts, _discard=lambda _, __, new: told.append(f"it is discarded: {new}"))
    fake(
        extra_hosts,
        scaling_group=lambda *_: {"Instances": [member, member | {"InstanceId": "i-2"}]},
        LaunchFailures=stub(),
    )
    cluster = stub(sizes={name: 1}, roles=stub(nomad_servers=["servers"], consul_servers=[]))
    told += [one.cause for one in list(extra_hosts.try_extra_hosts(cluster, []))]
    assert [outcome in line for line in told] == [True]


@pytest.mark.parametrize(
    ("servers", "clients", "why"), [(1, 2, "three Consul servers"), (3, 1, "two clients"), (3, 2, "")]
)
def test_a_rollout_needs_hosts_to_spare(fake: Any, servers: int, clients: int, why: str) -> None:
    fake(change, ungrouped=lambda _, some: some)
    found = change.why_too_small(cluster_of([host()] * servers, [host()] * clients))
    assert (bool(found), why in found) == (bool(why), True)


@pytest.mark.parametrize(
    ("launch", "can_equip", "response", "why"),
    [
        ("", True, Ok(""), ""),
        ("its group has suspended Launch", True, Ok(""), "suspended Launch"),
        ("", False, Ok(""), "certificates"),
        ("", True, Pending("refused"), "servers-0 is down"),
    ],
)
def test_a_client_is_only_ended_if_it_can_be_replaced(
    fake: Any, launch: str, can_equip: bool, response: Any, why: str
) -> None:
    fake(hosts, why_no_launch=lambda _: launch, group_with=stub(), nodes_of=stub(), response_of=lambda *_: response)
    cluster = cluster_of([host("servers-0")], [], **{"secrets.can_equip_hosts": can_equip})
    found = hosts.irreplaceable(cluster, host())
    assert (bool(found), why in found) == (bool(why), True)


def test_servers_and_ineligible_clients_are_not_disturbed(fake: Any) -> None:
    server, drained, client = host("servers-2"), host("clients-1"), host()
    fake(hosts, nodes_of=lambda _: {drained.instance_id: {"SchedulingEligibility": "ineligible"}})
    assert hosts.client_groups(cluster_of([server], [server, drained, client])) == {"clients": [client]}


def test_a_configuration_has_to_deploy_the_size_that_it_is_given(fake: Any) -> None:
    example = stub(
        current_sizes={"nomad_clients": 3}, size_variable_of=lambda _: "workers", **{"sizes.nomad_clients": 1}
    )
    assert sizes.missing_hosts(cluster_of([], [], example=example)) == []
    fake(sizes, TerraformExample=type(example))
    (failure,) = sizes.missing_hosts(cluster_of([], [], example=example))
    assert (failure.values, failure.cause.endswith("the variable workers")) == (("1 of 3",), True)


@pytest.mark.parametrize(
    ("log", "console", "leaks"),
    [("", "", []), ("swordfish-0123456789", "", ["the log"]), ("", "swordfish-0123456789", ["the console"])],
)
def test_a_secret_in_a_boots_output_is_a_leak(fake: Any, log: str, console: str, leaks: list[str]) -> None:
    fake(views, as_target=lambda _: stub(console=lambda _: console), secrets_of_agents=lambda _: [{}])
    client = host(**{"run.return_value.stdout": f"\036the log\n{log}\n\036end\n"})
    cluster = cluster_of([], [client], **{"secrets.values": {"consul.token": "swordfish-0123456789"}})
    found = views._leaks(cluster, client, views._known_secrets(cluster, None))
    assert list(found) == [f"the secret of consul.token in {place}" for place in leaks]
    client.run.return_value.stdout = ""
    with pytest.raises(views.HostError, match="needs root"):
        list(views._leaks(cluster, client, {"a": "b"}))


def test_a_secret_in_a_boot_log_fails_with_any_baseline_and_needs_one_acceptance() -> None:
    def record(*leaks: str) -> Record:
        return Record({}, views={FILES: {"servers": Group({"leaks": dict.fromkeys(leaks, True)})}})

    clean, leaking = record(), record("the secret of consul.token in the console")
    (regression,) = compare(clean, leaking).losses
    assert standing_leaks(clean.views, []) == standing_leaks(leaking.views, [regression]) == []
    (standing,) = standing_leaks(leaking.views, compare(leaking, leaking).differences)
    assert (standing.outcome, standing.is_loss) == ("failed", False)
    assert (standing.id, standing.values, standing.hosts) == attrgetter("id", "values", "hosts")(regression.result())
    require_no_leak([])
    with pytest.raises(CheckFailed, match=r"found the secret of consul\.token in the console on servers"):
        require_no_leak([standing])
