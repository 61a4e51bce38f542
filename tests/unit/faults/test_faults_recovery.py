"""Another process finds the faults of a killed one in the run's folder, and undoes them."""

import json
import os
import shutil
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of, recording_hosts

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import FaultError
from nomad_testkit.faults import Fault, Faults
from nomad_testkit.faults.journal import FOLDER, RECOVERY_LOCK, FaultJournal
from nomad_testkit.faults.recovery import recover, require_recovered
from nomad_testkit.faults.repairs import UNDO, Repairs
from nomad_testkit.files.locks import FileLock
from nomad_testkit.operations.hosts import _protected
from nomad_testkit.slips import collected_blocks
from nomad_testkit.targets import as_target

ACTIVE = "ActiveState=active\nSubState=running\nResult=success\n\n1.00 1.00\n"


@pytest.fixture
def hosts() -> list[RecordingHost]:
    made = recording_hosts(servers=1, clients=2)
    for host in made:
        host.answers = {
            "systemctl show": ACTIVE,
            "stat -f": "1 1\n",
            "date +%s": "1.0\n",
            "unit=": "T\n",
            "systemd-detect-virt": "none\n",
        }
    made[1].answers["tc qdisc show"] = "nomad-testkit: netem works\n"
    return made


@pytest.fixture
def cluster(hosts: list[RecordingHost], monkeypatch: pytest.MonkeyPatch) -> Cluster:
    found = [host.instance for host in hosts]
    monkeypatch.setattr(Cluster, "refresh", lambda _: None)
    return cluster_of(hosts, MagicMock(**{"instances.return_value": found}))


@pytest.fixture
def faults(cluster: Cluster) -> Faults:
    return Faults(cluster)


def die(cluster: Cluster) -> None:
    """Release the lock of this process's faults, as the kernel does when a process is killed."""
    journal = FaultJournal.of(cluster)
    assert journal._lock is not None
    journal._lock.release()
    FaultJournal._of.clear()


def journals(cluster: Cluster) -> list[Path]:
    return sorted((cluster.key_path.parent / FOLDER).glob("*.jsonl"))


KINDS: dict[str, Callable[[Faults, list[RecordingHost]], Fault]] = {
    "stop": lambda f, h: f.stop("consul", h[0]),
    "kill": lambda f, h: f.kill("nomad", h[0], respawn=True),
    "freeze": lambda f, h: f.freeze("nomad", h[0]),
    "reboot_instance": lambda f, h: f.reboot_instance(h[0]),
    "stop_instance": lambda f, h: f.stop_instance(h[0]),
    "terminate_instance": lambda f, h: f.terminate_instance(h[0]),
    "spot_interruption": lambda f, h: f.spot_interruption(h[0]),
    "partition": lambda f, h: f.partition(h[:1], h[1:]),
    "isolate": lambda f, h: f.isolate(h[0]),
    "block_port": lambda f, h: f.block_port(4647, h[0]),
    "lose": lambda f, h: f.lose(0.5, h[0]),
    "throttle": lambda f, h: f.throttle(10, h[0]),
    "delay": lambda f, h: f.delay(0.1, h[0]),
    "delay by netem": lambda f, h: f.delay(0.1, h[1]),
    "fill_disk": lambda f, h: f.fill_disk(h[0], "/opt"),
    "shift_clock": lambda f, h: f.shift_clock(60, h[0]),
}


def test_every_fault_there_is_is_in_the_table() -> None:
    assert {name.split()[0] for name in KINDS} == {name for name in vars(Faults) if not name.startswith("_")} - {"undo"}


@pytest.mark.parametrize("kind", KINDS)
@collected_blocks()  # the fault is not entered
def test_another_process_finds_what_undoes_it(
    kind: str, faults: Faults, hosts: list[RecordingHost], cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("nomad_testkit.faults.instances._await_states", lambda *_: None)
    monkeypatch.setattr("nomad_testkit.faults.instances._await_down", lambda *_: None)
    monkeypatch.setattr("nomad_testkit.faults.instances._groups", lambda *_: ["group"])
    with suppress(FaultError):  # such as a full disk that is none: it is about what is known by then
        KINDS[kind](faults, hosts)._make(Repairs())
    (journal,) = journals(cluster)
    entries = [json.loads(line) for line in journal.read_text().splitlines()]
    assert {one["kind"] for one in entries} <= UNDO.keys()
    assert {state.state for state in recover(cluster)} == {"held"}
    assert journals(cluster) == [journal]
    die(cluster)
    ran: list[Any] = []
    for one in entries:
        name = one["kind"]
        run = partial(lambda name, _, on, **facts: ran.append((name, on, facts)), name)
        monkeypatch.setitem(UNDO, name, replace(UNDO[name], run=run))
    assert [(one.state, one.undo) for one in recover(cluster)] == [
        ("undone", one["facts"]["what"]) for one in reversed(entries)
    ]
    assert [(name, [host.instance_id for host in on], facts) for name, on, facts in ran] == [
        (one["kind"], one["facts"]["hosts"], one["facts"]["undo"]) for one in reversed(entries)
    ]
    assert list((cluster.key_path.parent / FOLDER).glob("*-*")) == []
    assert recover(cluster) == []


@pytest.mark.parametrize("processes", [1, 2])
def test_what_others_need_is_undone_first_whatever_was_done_first(
    processes: int, hosts: list[RecordingHost], cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    order = "start instances, remove nftables table, remove netem, thaw agent, start agent, make node eligible"
    for number, kind in enumerate(sorted(order.split(", "))):
        monkeypatch.setitem(UNDO, kind, replace(UNDO[kind], run=lambda *_: None))
        Repairs().plan(kind, UNDO[kind], cluster, hosts[:1])
        if processes == 2 and number == 2:
            die(cluster)
            os.utime(journals(cluster)[0], (1, 1))  # clearly before the other one
    die(cluster)
    assert len(journals(cluster)) == processes
    assert ", ".join(one.undo for one in recover(cluster)) == order
    assert journals(cluster) == []


@pytest.fixture
def blocked(faults: Faults, hosts: list[RecordingHost], cluster: Cluster) -> RecordingHost:
    """A host with a port that a killed process has left blocked."""
    faults.block_port(4647, hosts[0]).__enter__()
    die(cluster)
    return hosts[0]


def test_what_fails_stays_for_another_try(faults: Faults, hosts: list[RecordingHost], cluster: Cluster) -> None:
    for host in hosts[:2]:
        faults.block_port(4647, host).__enter__()
    die(cluster)
    hosts[1].failing = "nft delete"
    with pytest.raises(
        FaultError, match=r"has left faults in nt-1 that cannot be undone:\n- remove the .* on clients-0 \(i-2, "
    ):
        require_recovered(cluster)
    assert hosts[0].commands[-1].startswith("nft delete")
    hosts[1].failing = "nothing"
    assert [(one.state, "i-2" in one.undo) for one in require_recovered(cluster)] == [("undone", True)]
    assert journals(cluster) == []


def test_a_host_that_is_gone_needs_no_undo(
    blocked: RecordingHost, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocked.failing = "nft"
    monkeypatch.setattr(cluster.target, "instances", lambda _: [])
    assert [one.state for one in recover(cluster)] == ["undone"]


@pytest.mark.usefixtures("blocked")
def test_an_undo_of_another_version_is_left_and_told(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(UNDO, "remove nftables table")
    (found,) = recover(cluster)
    assert (found.state, "does not know 'remove nftables table'" in found.why) == ("left", True)
    assert len(journals(cluster)) == 1


def test_nothing_is_undone_in_a_run_that_is_to_be_destroyed(blocked: RecordingHost, cluster: Cluster) -> None:
    blocked.commands.clear()
    assert [one.state for one in recover(cluster, dry_run=True)] == ["left"]
    assert (blocked.commands, len(journals(cluster))) == ([], 1)


@pytest.mark.usefixtures("blocked")
def test_of_several_that_look_at_once_only_one_undoes(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    under_way, go_on, undone = threading.Event(), threading.Event(), threading.Event()

    def slow(*_: Any, **__: Any) -> None:
        under_way.set()
        assert go_on.wait(60)
        undone.set()

    name = "remove nftables table"
    monkeypatch.setitem(UNDO, name, replace(UNDO[name], run=slow))
    with ThreadPoolExecutor(2) as pool:
        pool.submit(recover, cluster)
        assert under_way.wait(60)
        second = pool.submit(lambda: (recover(cluster), undone.is_set()))
        go_on.set()
        assert second.result() == ([], True)


@pytest.mark.parametrize("state", ["held", "left", "no lock", "no turn", "forgotten"])
def test_looking_makes_no_file(
    state: str, faults: Faults, hosts: list[RecordingHost], cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    faults.block_port(4647, hosts[0]).__enter__()
    folder = cluster.key_path.parent
    if state != "held":
        die(cluster)
    if state == "no lock":
        journals(cluster)[0].with_suffix(".lock").unlink()
    if state == "no turn":
        (folder / RECOVERY_LOCK).unlink()
    if state == "forgotten":

        def forgotten(*_: Any) -> None:  # after it was seen that there are journals
            shutil.rmtree(folder)
            raise FileNotFoundError

        monkeypatch.setattr(FileLock, "acquire", forgotten)
    before = set(folder.rglob("*"))
    found = recover(cluster, dry_run=True)
    assert [one.state for one in found] == {"held": ["held"], "forgotten": []}.get(state, ["left"])
    assert set(folder.rglob("*")) == (set() if state == "forgotten" else before)
    assert folder.exists() == (state != "forgotten")


def test_a_fault_is_recorded_with_its_run_wherever_the_ssh_key_is(
    hosts: list[RecordingHost], cluster: Cluster, tmp_path: Path
) -> None:
    """An example can name the user's own key, which clusters may share."""
    with Faults(replace(cluster, key_path=tmp_path / "home/.ssh/id")).block_port(4647, hosts[0]):
        assert len(journals(cluster)) == 1
    assert not (tmp_path / "home").exists()


def test_what_an_operator_has_suspended_or_protected_stays_so(
    faults: Faults, hosts: list[RecordingHost], cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("nomad_testkit.faults.instances._await_states", lambda *_: None)
    monkeypatch.setattr("nomad_testkit.faults.instances._groups", lambda *_: ["group"])
    monkeypatch.setitem(UNDO, "start instances", replace(UNDO["start instances"], run=lambda *_: None))
    monkeypatch.setattr("nomad_testkit.faults.instances._start", UNDO["start instances"])
    autoscaling: Any = as_target(cluster.target).client("autoscaling")
    group = {
        "AutoScalingGroupName": "group",
        "SuspendedProcesses": [{"ProcessName": "ReplaceUnhealthy"}],
        "Instances": [{"InstanceId": "i-1", "ProtectedFromScaleIn": True}, {"InstanceId": "i-2"}],
    }
    autoscaling.describe_auto_scaling_groups.return_value = {"AutoScalingGroups": [group]}
    with faults.stop_instance(hosts[0]), _protected(cluster, group, hosts[:2]):
        pass
    autoscaling.resume_processes.assert_called_once_with(AutoScalingGroupName="group", ScalingProcesses=["HealthCheck"])
    assert [call.kwargs["InstanceIds"] for call in autoscaling.set_instance_protection.call_args_list] == [["i-2"]] * 2
