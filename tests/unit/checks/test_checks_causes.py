"""The causes and remedies that are added to Nomad's own reasons."""

from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.verdicts import broken, pending
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit import Example
from nomad_testkit.checks import AllocationsRunning, BatchCompleted
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.errors import HostError
from nomad_testkit.jobs.job import Job
from nomad_testkit.ssh import CommandResult


def with_event(name: str, kind: str, message: str, status: str = "failed") -> RecordedCluster:
    """Load a recording whose tasks have only one event."""
    cluster = recorded(name)
    for path, by_host in cluster.answers["nomad"].items():
        for alloc in by_host["*"]["body"] if "/allocations" in path else ():
            alloc["ClientStatus"] = status
            for state in alloc["TaskStates"].values():
                state["Events"] = [{"Type": kind, "DisplayMessage": message}]
    return cluster


def test_an_out_of_memory_kill_names_the_limit() -> None:
    cluster = recorded("batch-out-of-memory")
    assert BatchCompleted(cluster.job).verdict(cluster) == broken(
        "(out of memory: killed at its memory limit of 32 MB)"
    )


@pytest.mark.parametrize(
    ("before", "details", "end"),
    [
        (["Started"], {"signal": "9"}, "(probably out of memory: killed at its memory limit of 32 MB)"),
        (["Restart Signaled", "Terminated", "Started"], {"exit_code": "137"}, "memory limit of 32 MB)"),
        (["Started", "Killing"], {"signal": "9"}, "Terminated"),  # after the kill_timeout
        (["Started"], {"exit_code": "1", "oom_killed": "false"}, "Terminated"),
    ],
)
def test_only_a_sigkill_that_nomad_did_not_send_suggests_memory(before: list[str], details: Any, end: str) -> None:
    events = [*({"Type": kind} for kind in before), {"Type": "Terminated", "Details": details}]
    facts = dict.fromkeys(("ID", "Name", "TaskGroup", "NodeID", "DesiredStatus", "ClientStatus"), "x")
    group = {"Tasks": [{"Name": "t", "Resources": {"MemoryMB": 32}}]}
    assert ParsedAllocation.parse(facts | {"TaskStates": {"t": {"Events": events}}}, group).event.endswith(end)


@pytest.mark.parametrize(
    ("volume", "expected"),
    [
        ({"Name": "disk", "State": "pending"}, pending("waits for host volumes: 'disk' is pending")),
        ({"Name": "disk[0]", "State": "pending"}, pending("'disk[0]' is pending")),
        ({"Name": "disk", "State": "ready", "ModifyIndex": 10**6}, pending("'disk' is ready")),
        ({"Name": "disk", "State": "ready", "ModifyIndex": 1}, broken("host volumes 'disk' are not on")),
        ({"Name": "other", "State": "pending"}, broken("host volumes 'disk' are not on")),
    ],
)
def test_a_host_volume_is_awaited_until_the_scheduler_has_seen_it(volume: dict[str, Any], expected: object) -> None:
    cluster = recorded("unplaceable-volume").with_answer("nomad", "/v1/volumes?type=host", [volume])
    assert AllocationsRunning(cluster.job).verdict(cluster) == expected


@pytest.mark.parametrize(
    ("name", "example", "remedy"),
    [
        ("unplaceable-datacenter", "colocated", "--var datacenter=dc1`"),
        ("system-no-datacenter", "docker", "--var datacenter=far`"),
        ("unplaceable-docker", "colocated", "the example nomad-consul-docker-cluster has Docker"),
        ("unplaceable-docker", "docker", ""),
        ("unplaceable-memory", "colocated", ""),
        ("unplaceable-docker", None, ""),
        ("unplaceable-datacenter", None, ""),
    ],
)
def test_an_example_is_suggested_only_where_it_helps(name: str, example: str | None, remedy: str) -> None:
    cluster = recorded(name)
    object.__setattr__(cluster, "example", example and Example.load(f"nomad-consul-{example}-cluster"))
    verdict = AllocationsRunning(cluster.job).verdict(cluster)
    assert verdict == broken("cannot be placed", remedy)
    assert ("the example" in str(verdict)) is bool(remedy)


@pytest.mark.parametrize("target", ["embedded", "aws"])
@pytest.mark.parametrize(
    "message",
    [
        "Docker privileged mode is disabled on this Nomad agent",
        "unable to apply caps: operation not permitted",
        'error gathering device information while adding custom device "/dev/fuse": no such file or directory',
        "error setting rlimit type 8: operation not permitted",
        "unable to setup user: invalid argument",
    ],
)
def test_limits_are_named_only_on_the_embedded_target(message: str, target: str) -> None:
    cluster = with_event("batch-out-of-memory", "Driver Failure", message)
    object.__setattr__(cluster, "target", SimpleNamespace(name=target))
    verdict = BatchCompleted(cluster.job).verdict(cluster)
    assert verdict == broken(message)
    assert ("a limit of the embedded target" in str(verdict)) is (target == "embedded")


def test_a_refused_namespace_mode_names_the_setting_of_nomad_2() -> None:
    message = 'Failed to create container configuration for image "a": cannot apply "pid_mode" configuration'
    cluster = with_event("batch-out-of-memory", "Driver Failure", message)
    assert BatchCompleted(cluster.job).verdict(cluster) == broken("allowed_modes.pid")


VAULT_LOG = """agent: (view) vault.read(secret/data/PATH): vault.read(secret/data/PATH): Error making API request.
URL: GET http://vault:8200/v1/secret/data/PATH
Code: 403. Errors:
* 1 error occurred:
\t* permission denied
 (retry attempt 1 after "250ms")
"""


@pytest.mark.parametrize(
    ("path", "log", "is_denied", "blames_id"),
    [
        ("default/shop", VAULT_LOG, True, True),
        ("default/shopping", VAULT_LOG, True, False),
        ("default/shop", VAULT_LOG.replace("PATH", "another"), False, False),
        ("default/shop", None, False, True),
    ],
)
def test_a_template_that_waits_shows_the_error_in_the_clients_log(
    path: str, log: str | None, is_denied: bool, blames_id: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = with_event("batch-out-of-memory", "Template", f"Missing: vault.read(secret/data/{path})", "pending")

    def run(*_: Any, **__: Any) -> CommandResult:
        if log is None:
            raise HostError("no SSH")
        return CommandResult(0, log.replace("PATH", path), "")

    for host in cluster.clients:
        monkeypatch.setattr(host, "run", run)
    seen = str(BatchCompleted(Job(cluster.job.nomad, cluster.job.spec, original_id="shop")).verdict(cluster))
    assert ("Code: 403. Errors: * 1 error occurred: * permission denied" in seen) is is_denied
    assert ("keep_id=True" in seen) is blames_id
    assert "keep_id" not in str(BatchCompleted(cluster.job).verdict(cluster))


def test_the_error_of_a_failed_template_is_shown_instead_of_its_wait() -> None:
    variable = "nomad.var.block(nomad/jobs/shop@default.global)"
    cluster = with_event("batch-out-of-memory", "Template", f"Missing: {variable}")
    killing = {"Type": "Killing", "DisplayMessage": f"Template failed: {variable}: Unexpected response code: 403"}
    (path,) = (path for path in cluster.answers["nomad"] if "/allocations" in path)
    cluster.answers["nomad"][path]["*"]["body"][0]["TaskStates"]["t"]["Events"].append(killing)
    renamed = Job(cluster.job.nomad, cluster.job.spec, original_id="shop")
    assert BatchCompleted(renamed).verdict(cluster) == broken("response code: 403", "keep_id=True")
