"""What the rollout suite starts from, and what it applies."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write

from nomad_testkit.errors import CheckFailed, UsageError
from nomad_testkit.examples.example import Example
from nomad_testkit.results.acceptances import accept_command
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.scenarios.rollout import change as rollout_change
from nomad_testkit.scenarios.rollout.change import Change, Impossible, starting_settings
from nomad_testkit.settings import Settings

NEW = {"server": "ami-3", "client": "ami-4"}
MAIN = 'resource "aws_instance" "server" { ami = "a" }\nresource "aws_instance" "client" { ami = "b" }\n'


def change_of(folder: Path, main: str = MAIN, **given: Any) -> Change:
    ec2 = SimpleNamespace(describe_images=lambda **_: {"Images": [{}]})
    target: Any = SimpleNamespace(client=lambda _: ec2)
    after = Settings(**given)
    return Change.of(starting_settings(after), after, Example.load(write(folder / "new", main=main)), target)


def cluster_of(*images: str) -> Any:
    hosts = [SimpleNamespace(instance_id=one, instance=SimpleNamespace(image_id=one, group=one)) for one in images]
    return SimpleNamespace(hosts=hosts, agents=[], nomad_clients=[])


@pytest.mark.parametrize(
    ("given", "pairs"),
    [
        ({"amis": NEW, "from_amis": {"server": "ami-1", "client": "ami-2"}}, "1>3 2>4"),
        ({"amis": NEW, "from_amis": {"server": "ami-1", "gone": "ami-2"}}, "1>3"),
        ({"amis": NEW, "from_ami": "ami-1"}, "1>3 1>4"),
        ({"ami": "ami-3", "from_amis": {"server": "ami-1", "client": "ami-2"}}, "1>3 2>3"),
        ({"ami": "ami-3", "from_ami": "ami-1"}, "1>3"),
    ],
)
def test_each_role_gets_its_new_ami(tmp_path: Path, given: dict[str, Any], pairs: str) -> None:
    assert " ".join(f"{old[-1]}>{new[-1]}" for old, new in change_of(tmp_path, **given).pairs) == pairs


def test_the_same_set_is_an_error_and_another_is_skipped(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="found ami-3, ami-4 twice") as raised:
        change_of(tmp_path, amis=NEW, from_amis=NEW)
    assert not isinstance(raised.value, Impossible)
    with pytest.raises(Impossible, match="no earlier AMI"):
        change_of(tmp_path, amis=NEW, from_amis={"other": "ami-1"})


def test_a_host_that_keeps_its_old_ami_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollout_change, "renew", lambda *_: None)
    monkeypatch.setattr(rollout_change, "ungrouped", lambda *_: [])
    change, cluster = change_of(tmp_path, amis=NEW, from_amis={"server": "ami-1"}), cluster_of("ami-1", "ami-4")
    assert change.outdated(cluster) == cluster.hosts[:1]
    with pytest.raises(CheckFailed, match="runs ami-1"):
        change.replace_hosts(cluster, cluster.hosts[:1])


def test_a_new_configuration_also_replaces_a_group_with_its_own_ami(tmp_path: Path) -> None:
    old, cluster = write(tmp_path / "old", main=MAIN), cluster_of("ami-1", "ami-gpu")
    assert change_of(tmp_path, ami="ami-3", from_ami="ami-1", from_example=old).outdated(cluster) == cluster.hosts


def test_a_new_variable_reaches_only_the_new_configuration(tmp_path: Path) -> None:
    old = write(tmp_path / "old", main=MAIN)
    change = change_of(tmp_path, MAIN + 'variable "size" {}\n', from_example=old, var={"size": "big"})
    assert (change.earlier.folder, change.before.var) == (old, {})
    inputs = change.upgrade(cluster_of()).inputs
    assert (inputs.variables, inputs.directory) == ({"size": "big"}, tmp_path / "new")


def test_an_earlier_configuration_that_cannot_be_applied_is_an_acceptable_failure(tmp_path: Path) -> None:
    with pytest.raises(CheckFailed, match=r"can no longer be applied: .* no value for 1 required variable") as raised:
        change_of(tmp_path, from_example=write(tmp_path / "old", main=MAIN + 'variable "gone" {}\n'))
    assert accept_command(failures_of(raised.value, "the rollout"))
