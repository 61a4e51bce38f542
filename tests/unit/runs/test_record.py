"""The record of a run: other releases may have written it with more or fewer fields."""

import json
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call
from support.fakes.account_run import AccountTarget, account_of_its_own, left_up

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.timeline import HostTimeline
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.runs import record
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.network import Instance


@pytest.fixture(autouse=True)
def account(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Any:
    with account_of_its_own(monkeypatch, tmp_path) as made:
        yield made


def change(run: Run, **facts: Any) -> None:
    """Change the file as another release may have written it."""
    path = run.folder / "run.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), **facts}))


def test_each_field_of_a_cluster_has_a_default() -> None:
    """A new field needs one, since the records of earlier releases lack it."""
    assert record.HOST.keys() == {one.name for one in fields(Instance)} | {"address", "ssh_port"}
    assert record.ROLES.keys() == {one.name for one in fields(Roles)}
    assert record.TIMELINE.keys() == {one.name for one in fields(HostTimeline)}


def test_fields_of_a_later_release_are_ignored_and_kept(account: AccountTarget) -> None:
    run = left_up("dev")
    before = run.description()
    timeline = [{"instance_id": "i-1", "entered": {"pending": 1.0}, "later": 1}]
    hosts = [{**host, "later": 1} for host in before["hosts"]]
    change(run, later=1, hosts=hosts, roles={**before["roles"], "vault_servers": ["servers"]}, timeline=timeline)
    cluster = Cluster.from_description(run.description(), target=account)
    assert [host.instance_id for host in cluster.hosts] == [host["instance_id"] for host in before["hosts"]]
    assert cluster.timeline == [HostTimeline("i-1", "", "", "", {"pending": 1.0})]
    run.leave_up()
    assert json.loads((run.folder / "run.json").read_text())["later"] == 1


def test_fields_that_an_earlier_release_lacks_have_defaults(account: AccountTarget) -> None:
    run = left_up("dev")
    needed = {"instance_id", "group", "private_ip", "address"}
    hosts = [{name: host[name] for name in needed} for host in run.description()["hosts"]]
    roles = {"consul_servers": ["servers"]}
    (run.folder / "run.json").write_text(
        json.dumps({"target": account.here, "hosts": hosts, "roles": roles, "kept": True})
    )
    cluster = Cluster.from_description(run.description(), target=account)
    assert (cluster.run_id, cluster.key_path, cluster.ssh_user) == (run.run_id, run.key_path, "admin")
    assert (len(cluster.consul_servers), cluster.nomad_servers) == (2, [])
    assert call("down", "dev").exit_code == 0


def test_a_record_of_a_later_format_is_not_written_over() -> None:
    run = left_up("dev")
    change(run, format=2, release="0.9.0")
    before = (run.folder / "run.json").read_bytes()
    with pytest.raises(TestkitError, match=r"run\.json has format 2, .* install nomad_testkit 0\.9\.0 or later"):
        run.leave_up()
    assert (run.folder / "run.json").read_bytes() == before
