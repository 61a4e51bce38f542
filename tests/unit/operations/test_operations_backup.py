"""A backup that cannot be used is refused before anything is sent, and its keys are shown to nobody."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.fakes.snapshots import snapshot

from nomad_testkit.agents.credentials import Credentials
from nomad_testkit.errors import UsageError
from nomad_testkit.operations import Backup, restore
from nomad_testkit.operations.backup import _agents, _purge
from nomad_testkit.wait import Ok, Pending

STATE = b"root_keys KeyID WrappedKeys"  # of Nomad 1.9 and newer
BACKUP = Backup("nt-old", snapshot(), snapshot(), {"a.nks.json": b'{"Meta": "secret"}'})


def cluster(*, acl: bool = False, run_id: str = "nt-new", agents: tuple[str, ...] = ("consul", "nomad")) -> Any:
    """Make a cluster that has nothing else, so that whatever touches it fails."""
    secrets = SimpleNamespace(access=Credentials(nomad_token="token" if acl else None))
    return SimpleNamespace(
        run_id=run_id, require_faults_allowed=lambda: None, secrets=secrets, agents=agents, has=agents.__contains__
    )


@pytest.mark.parametrize(
    ("backup", "said"),
    [
        (replace(BACKUP, consul=b"none"), "4 bytes is damaged.*of a consul client"),
        (replace(BACKUP, nomad=snapshot()[:-9]), "is damaged.*of a nomad client"),
        (replace(BACKUP, keys={"a.nks.json": b'{"Meta": "sec'}), "key a.nks.json of the backup of nt-old is damaged"),
        (replace(BACKUP, consul=b""), "nt-old has no snapshot of Consul, and nt-new runs it; expected a cluster with"),
        (replace(BACKUP, keys={}), "nt-old has no key of Nomad's keyring; expected a backup by save"),
    ],
)
def test_what_is_damaged_is_refused(backup: Backup, said: str) -> None:
    with pytest.raises(UsageError, match=said) as caught:
        restore(cluster(), backup)
    assert "sec" not in str(caught.value)


def test_tokens_of_another_cluster_are_refused_and_what_can_be_used_goes_on_to_the_hosts() -> None:
    with pytest.raises(
        UsageError, match="nt-new has ACLs, and the backup is of nt-old: its own tokens would no longer work"
    ):
        restore(cluster(acl=True), BACKUP)
    without_files = replace(BACKUP, keys={}, nomad=snapshot(STATE, sum_of=STATE))
    for usable, backup in (
        (cluster(), BACKUP),
        (cluster(), without_files),
        (cluster(agents=("nomad",)), replace(BACKUP, consul=b"")),
        (cluster(acl=True, run_id="nt-old"), BACKUP),
    ):
        with pytest.raises(AttributeError, match="nomad_clients"):
            restore(usable, backup)


def test_nobody_is_shown_what_is_in_it() -> None:
    assert repr(BACKUP) == "Backup(run_id='nt-old')"


def test_a_snapshot_of_an_agent_that_the_cluster_lacks_is_refused() -> None:
    with pytest.raises(UsageError, match="nt-old has a snapshot of Consul, and nt-new does not run it"):
        restore(cluster(agents=("nomad",)), BACKUP)


def test_a_lost_client_with_the_name_and_address_of_a_new_one_is_purged() -> None:
    fresh = Mock()
    old, new = ({"ID": node, "Name": "ip-10-0-0-5", "Address": "10.0.0.5"} for node in ("old", "new"))
    fresh.nomad.nodes.side_effect = [[old, new], [], [new]]
    assert [type(_purge(fresh, {"new"})) for _ in range(3)] == [Pending, Pending, Ok]
    fresh.nomad.put.assert_called_once_with("/v1/node/old/purge", None)


def test_a_lost_consul_node_with_the_name_of_a_new_agent_is_deregistered() -> None:
    fresh = Mock()
    fresh.consul.members.return_value = [{"Name": "ip-10-0-0-5", "Status": 1, "Tags": {"id": "new"}}]
    fresh.consul.get.return_value = [{"Node": "ip-10-0-0-5", "CheckID": "serfHealth"}]
    external = {"Node": "outside", "ID": ""}
    fresh.consul.nodes.side_effect = [[{"Node": "ip-10-0-0-5", "ID": node}, external] for node in ("old", "new")]
    assert [type(_agents(fresh)) for _ in range(2)] == [Pending, Ok]
    fresh.consul.put.assert_called_once_with("/v1/catalog/deregister", {"Node": "ip-10-0-0-5"})
