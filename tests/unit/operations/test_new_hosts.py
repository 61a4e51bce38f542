"""What hosts get when they are added or restored, and what is refused before. tests/hosts/operations has real ones."""

from typing import Any

import pytest
from support.detectors.case import cluster_of, host, shell, stub

from nomad_testkit.errors import Lacking, UsageError
from nomad_testkit.operations import Backup, backup, equipment, hosts, vault
from nomad_testkit.operations.rollout import new_hosts, rolling
from nomad_testkit.runs.tags import GROUP_TAG

FILE = "/etc/nomad.d/vault.hcl"


@pytest.mark.parametrize(
    ("name", "answers", "restarts"),
    [
        ("clients-1", {"systemctl show": "MainPID=0"}, False),
        ("clients-1", {"systemctl show": "MainPID=7"}, True),
        ("clients-1", {"systemctl show": "MainPID=0", "test -d": 1}, True),
        ("others-1", {}, True),
    ],
)
def test_nomad_is_restarted_unless_it_got_its_file_before_its_start(
    fake: Any, name: str, answers: Any, restarts: bool
) -> None:
    old, new = host(), host(name, run=shell(answers), unit_states=lambda _: [stub(active="active")])
    fake(equipment, config_files=lambda *_: {new.instance_id: ("nomad", FILE)}, add_config=stub())
    equipper = equipment.Equipper(cluster_of([], [old]), {old.instance_id: ("nomad", FILE)}, "", stub(), str)
    equipper._after_start(new, equipper._before_start(new).value)
    assert equipment.add_config.called == restarts


def test_vault_gets_nomads_keys_once_and_only_clients_have_to_reach_it(fake: Any) -> None:
    fake(vault, _pem=lambda _: "pem", node_of=lambda *_: {"Attributes": {}})
    cluster = stub(**{"nomad.get.return_value": {"keys": [{"kty": "RSA"}]}, "roles.nomad_clients": ["clients"]})
    server, trusted = stub(), list[str]()
    for _ in range(2):
        vault._follow_keys(cluster, server, trusted)
    server.request.assert_called_once()
    assert [bool(vault._lacks(cluster, host(name))) for name in ("clients-0", "servers-0")] == [True, False]


def test_only_a_running_successor_has_to_join() -> None:
    launches = stub(**{"_cluster.hosts": [host(), new := host("clients-1")]})
    new_hosts._Launches._add_running(launches, [new.instance_id])
    launches._joining.add.assert_called_once_with(new)


@pytest.mark.parametrize(("group", "error"), [("clients", Lacking), ("cleints", UsageError)])
def test_only_an_auto_scaling_group_is_scaled(fake: Any, group: str, error: Any) -> None:
    fake(hosts, as_target=stub(), scaling_groups=lambda *_: [])
    with pytest.raises(error, match="only instances" if error is Lacking else "there is no group"):
        hosts.scale(stub(sizes={"clients": 1}), group, 2)


def test_servers_are_replaced_in_turn(fake: Any) -> None:
    fake(hosts, instance_faults=stub(), step=stub(), require_healthy=stub())
    with pytest.raises(UsageError, match="found none"):
        hosts.replace_servers(cluster_of([], []))
    hosts.replace_servers(cluster_of([host(), host()], []), between=(between := stub()))
    assert between.call_count == 2


def test_a_group_that_is_still_scaling_is_not_rolled(fake: Any) -> None:
    member = {"InstanceId": host().instance_id, "LifecycleState": "InService"}
    group = {"AutoScalingGroupName": "a", "DesiredCapacity": 2, "Instances": [member]}
    group["Tags"] = [{"Key": GROUP_TAG, "Value": "clients"}]
    fake(rolling, as_target=stub(), scaling_groups=lambda *_: [group])
    with pytest.raises(UsageError, match="2"):
        rolling._scaling_groups(stub(in_groups=lambda _: [host()]), ["clients"])


@pytest.mark.parametrize(("servers", "error"), [([], "found none that run"), ([host()], "could not be restored")])
def test_no_backup_is_made_that_could_not_be_restored(fake: Any, servers: Any, error: str) -> None:
    fake(
        backup, await_leader=lambda *_: host(run=shell({})), _keystore=lambda _: "/keys", contains_keys=lambda _: False
    )
    with pytest.raises(UsageError, match=error):
        backup.save(cluster_of(servers, []))


@pytest.mark.parametrize("has_key", [True, False])
def test_a_restore_brings_missing_keys_and_waits_for_the_old_agents_to_go(fake: Any, has_key: bool) -> None:
    server = host("servers-0", run=stub(side_effect=shell({"ls -A": "a.json" * has_key})), unit_of=str)
    fake(backup, _check_backup=stub(), await_leader=stub(), _keystore=lambda _: "/keys", node_ids_of=lambda *_: [])
    fake(backup, wait_until=stub(), require_healthy=stub())
    backup.restore(cluster_of([server], []), Backup("nt-0", b"", b"", {"a.json": b"key"}))
    assert server.put.called == ("systemctl restart" in server.run.call_args.args[0]) != has_key
    assert [call.args[0].split()[0] for call in backup.wait_until.call_args_list] == ["Nomad", "Consul"]
