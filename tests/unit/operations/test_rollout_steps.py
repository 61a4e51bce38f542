"""The steps that move hosts: what each refuses, changes, and plans to undo. tests/hosts/rollout takes real ones."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, repairs, stub

from nomad_testkit.errors import AgentApiError, DeployError, UsageError
from nomad_testkit.operations import drain, joining
from nomad_testkit.operations.aging import used_cluster
from nomad_testkit.operations.aging.objects import Objects, Stored
from nomad_testkit.operations.rollout import balancing, replacement, rolling, zones
from nomad_testkit.wait import Deadline, Ok, Pending

CLIENT = host(**{"instance.availability_zone": "a"})


@pytest.mark.parametrize(
    ("ami", "image", "error"),
    [
        ("web", {}, "expected an id"),
        ("ami-1", None, "found no AMI"),
        ("ami-1", {"State": "pending"}, "which is pending"),
    ],
)
def test_an_ami_has_to_be_available(fake: Any, ami: str, image: Any, error: str) -> None:
    fake(rolling, find_image=lambda *_: image, remedy_for_ami=lambda *_: "")
    with pytest.raises(UsageError, match=error):
        rolling.require_image(stub(), ami)


def test_all_groups_are_rolled_unless_some_are_listed() -> None:
    cluster = stub(sizes={"servers": 3, "clients": 2})
    assert rolling._chosen(cluster, None) == ["servers", "clients"]
    with pytest.raises(UsageError, match="expected a list"):
        rolling._chosen(cluster, "clients")


@pytest.mark.parametrize(("servers", "error"), [(1, "two or more Consul servers"), (3, "need certificates")])
def test_hosts_whose_successors_could_not_join_are_not_rolled(servers: int, error: str) -> None:
    cluster = cluster_of([host("servers-0")] * servers, [], **{"secrets.can_equip_hosts": False})
    with pytest.raises(UsageError, match=error):
        rolling._require_rollable(cluster, ["servers"])


def test_a_launch_configuration_keeps_its_address_role_and_price() -> None:
    given = {"AssociatePublicIpAddress": False, "SecurityGroups": ["sg-1"], "IamInstanceProfile": "a", "SpotPrice": "1"}
    assert rolling.as_template(given) == {
        "NetworkInterfaces": [{"DeviceIndex": 0, "AssociatePublicIpAddress": False, "Groups": ["sg-1"]}],
        "IamInstanceProfile": {"Name": "a"},
        "InstanceMarketOptions": {"MarketType": "spot", "SpotOptions": {"MaxPrice": "1"}},
    }


def test_a_mixed_group_keeps_its_policy_and_needs_one_template() -> None:
    own = {"LaunchTemplateSpecification": {"LaunchTemplateId": "lt-1", "Version": "1"}}
    group = {"AutoScalingGroupName": "clients", "MixedInstancesPolicy": {"LaunchTemplate": own | {"Overrides": [own]}}}
    new = {"LaunchTemplateId": "lt-2", "Version": "1"}
    assert rolling.source_of(group, new)["MixedInstancesPolicy"]["LaunchTemplate"]["LaunchTemplateSpecification"] == new
    with pytest.raises(UsageError, match="single instance types"):
        rolling.launch_data(stub(), group)


@pytest.mark.parametrize("fails", [True, False])
def test_a_group_gets_its_template_back_after_a_failure(fake: Any, fails: bool) -> None:
    fake(rolling, Repairs=repairs, as_target=stub(), source_of=stub(), _use_new_template=stub(), restore_source=stub())
    group = {"AutoScalingGroupName": "clients", "Tags": []}
    with pytest.raises(DeployError) if fails else nullcontext(), rolling.launching(stub(), group, {}):
        if fails:
            raise DeployError("it does not join")
    assert rolling.restore_source.called == fails


@pytest.mark.parametrize(
    ("group", "place"),
    [
        ({"VPCZoneIdentifier": "subnet-1, subnet-2"}, [{"VPCZoneIdentifier": "subnet-2"}]),
        ({"VPCZoneIdentifier": "subnet-1"}, []),
        ({"AvailabilityZones": ["a", "b"]}, [{"AvailabilityZones": ["a"]}]),
    ],
)
def test_a_successor_is_launched_in_its_predecessors_place(fake: Any, group: Any, place: Any) -> None:
    facts = {CLIENT.instance_id: {"SubnetId": "subnet-2", "Placement": {"AvailabilityZone": "a"}}}
    fake(zones, Repairs=repairs, as_target=stub(), find_instances=lambda *_, **__: facts)
    fake(zones, update=stub(), await_launch=lambda *_: False, logger=stub())
    zones.launch_successors(stub(), {"AutoScalingGroupName": "a", "DesiredCapacity": 1, "MaxSize": 1} | group, [CLIENT])
    assert [call.kwargs for call in zones.update.call_args_list] == [*place, {"DesiredCapacity": 2, "MaxSize": 2}]
    assert zones.logger.warning.called == bool(place)


@pytest.mark.parametrize("is_member", [True, False])
def test_only_a_balancers_own_targets_leave_it_and_are_replaced_in_it(fake: Any, is_member: bool) -> None:
    states = {CLIENT.instance_id if is_member else "i-other": "healthy"}
    fake(balancing, balancers=(api := stub(target_states=lambda *_: states)), step=stub(), suspend=stub())
    group = {"AutoScalingGroupName": "clients", "HealthCheckType": "ELB"}
    handover, undo = balancing.Handover(stub(), group, [CLIENT], {"web": states}), stub()
    handover.leave(undo)
    handover.await_all(1)
    assert balancing.suspend.call_args.args[2] == ["HealthCheck"]
    assert undo.plan.called == api.deregister.called == api.await_healthy_targets.called == is_member
    assert balancing.step.called == is_member


@pytest.mark.parametrize(("eligibility", "undo"), [("eligible", "make_eligible"), ("ineligible", "keep_ineligible")])
def test_a_drained_client_is_left_as_eligible_as_it_was(fake: Any, eligibility: str, undo: str) -> None:
    planned = stub()
    fake(drain, Repairs=lambda: nullcontext(planned), node_ids_of=lambda *_: ["n1"], drain_nodes=stub())
    cluster = cluster_of([], [CLIENT], **{"nomad.node": lambda _: {"SchedulingEligibility": eligibility}})
    with drain.drained(cluster, CLIENT):
        assert planned.plan.call_args.args[1] is getattr(drain, undo)


@pytest.mark.parametrize(("clients", "error"), [([], "expected one of the cluster's"), ([CLIENT], "is not draining")])
def test_a_stranger_or_a_draining_client_is_not_drained(fake: Any, clients: Any, error: str) -> None:
    fake(drain, node_ids_of=lambda *_: ["n1"], drain_nodes=stub(), Repairs=repairs)
    cluster = cluster_of([], clients, **{"nomad.node": lambda _: {"DrainStrategy": {"Deadline": 1}}})
    with pytest.raises(UsageError, match=error), drain.drained(cluster, CLIENT):
        pass


@pytest.mark.parametrize("lacking", ["ssh", "agents", "equipment", ""])
def test_a_new_host_has_joined_once_it_lacks_nothing(fake: Any, lacking: str) -> None:
    def verdict(step: str) -> Any:
        return Pending(step) if step == lacking else Ok("")

    fake(joining, as_target=stub(), HostWatch=lambda *_: stub(is_up=lambda _: lacking != "ssh"))
    fake(
        joining, without_ssh=lambda _: verdict("ssh"), HostsJoined=lambda *_: stub(verdict=lambda _: verdict("agents"))
    )
    fake(joining, equipped=lambda _: verdict("equipment"), verdicts=lambda *_: [Ok("")], server_checks=stub())
    waiting = joining.Joining(stub(), Deadline.after(1), ())
    fake(waiting, hosts=[CLIENT], _grace=stub(applied_to=lambda found, _: found))
    assert getattr(waiting.verdict(), "seen", "") == lacking


def test_only_an_object_that_the_agent_lacks_or_forbids_is_left_out() -> None:
    objects = Objects(stub())
    for status in (403, 404):
        with objects.if_supported("a node pool"):
            raise refusal(status)
    assert objects.refused == ["a node pool"]
    with pytest.raises(AgentApiError), objects.if_supported("a node pool"):
        raise refusal(500)


@pytest.mark.parametrize(
    ("advances", "is_replaced", "checks"),
    [
        ([True], True, ["StateKept", "SnapshotLoaded"]),
        ([True], False, ["StateKept"]),
        ([False], True, ["StateKept"]),
        (refusal(403), True, ["StateKept"]),
    ],
)
def test_new_servers_have_to_load_a_snapshot_if_the_log_is_gone(
    fake: Any, advances: Any, is_replaced: bool, checks: Any
) -> None:
    versions = {host("servers-0"): "1.11.3"}
    fake(
        used_cluster, advance_index=stub(side_effect=advances), write_snapshots=lambda *_: {"a": 9}, _not_judged=stub()
    )
    fake(
        used_cluster,
        Objects=lambda _: stub(stored=[stub()], refused=[]),
        fill_nomad=stub(),
        _versions=lambda *_: dict(versions),
    )
    with used_cluster.aged(cluster := stub(agents=["nomad"])):
        assert cluster.require.call_count == 1
        if is_replaced:
            versions[host("servers-1")] = "1.11.3"
    assert cluster.require.call_count == 2
    assert [type(check).__name__ for check in cluster.require.call_args.args] == checks
    assert used_cluster._not_judged.called == (advances != [True])


@pytest.mark.parametrize(("control", "kept"), [({}, 2), (refusal(404), 1)])
def test_a_stopped_job_is_not_missed_after_the_garbage_collector(fake: Any, control: Any, kept: int) -> None:
    stored = [stub(what=used_cluster.STOPPED_JOB), stub()]
    fake(
        used_cluster,
        _advance=lambda *_: False,
        stop_a_job=lambda *_: "/v1/job/a",
        _not_judged=stub(),
        fill_nomad=stub(),
    )
    fake(used_cluster, Objects=lambda _: stub(stored=stored, refused=["a token"]), _versions=lambda *_: {})
    with used_cluster.aged(cluster := stub(agents=["nomad"], **{"nomad.get.side_effect": [control]})):
        assert "may write a token" in used_cluster._not_judged.call_args.args[2]
    assert len(cluster.require.call_args.args[0].objects) == kept


def test_all_that_was_written_is_deleted_while_there_is_a_leader() -> None:
    objects = Objects(stub(return_value=(api := stub())))
    objects.write("/v1/a", {}, delete="/v1/a")
    objects.keep("b", "/v1/b", dict.fromkeys, delete=True)
    objects.delete()
    assert [call.args[0] for call in api.delete.call_args_list] == ["/v1/b", "/v1/a"]
    api.delete.side_effect = refusal(500, "No cluster leader")
    objects.delete()
    assert api.delete.call_count == 3


def test_a_silent_server_has_not_lost_an_object() -> None:
    with pytest.raises(AgentApiError):
        Stored("a key", "/v1/a", {}, dict).defect(stub(stale={}, **{"get.side_effect": refusal(None)}))


@pytest.mark.parametrize(("drains", "fails"), [(True, False), (False, False), (True, True)])
def test_old_clients_are_drained_and_after_a_failure_the_new_ones(fake: Any, drains: bool, fails: bool) -> None:
    @contextmanager
    def undoing() -> Iterator[Any]:
        with ExitStack() as stack:
            yield stub(add=lambda _, undo: stack.callback(undo) if fails else None)

    group, new = {"DesiredCapacity": 1, "MaxSize": 1}, host("clients-1")
    for name in ("Gossip", "Handover", "suspend", "step", "launch_successors", "_warn_of_versions", "server_checks"):
        fake(replacement, **{name: stub()})
    fake(replacement, scale_in=stub(), await_termination=stub(), ask_within=stub(), drain_nodes=stub(), Repairs=undoing)
    fake(replacement, in_order=lambda _, hosts: hosts, running_on=lambda *_: [], running_jobs=lambda *_: [])
    fake(replacement, members=lambda _: [], scaling_group=stub(side_effect=[group, group | {"DesiredCapacity": 2}]))
    made = stub(drain=drains, _nodes=dict.fromkeys, _await_new_hosts=lambda *_: [new])
    replacement.Replacer.replace(made, "clients", [CLIENT], 1)
    assert made._move_jobs.called == drains
    assert [list(call.args[1]) for call in replacement.drain_nodes.call_args_list] == [[new]] * fails
