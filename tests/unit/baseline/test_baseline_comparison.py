"""Which differences between two records are losses."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.audit import Finding
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.baseline.comparison import compare, has_finding
from nomad_testkit.baseline.difference import lines, require_no_loss
from nomad_testkit.baseline.merging import HostFacts, as_group
from nomad_testkit.baseline.record import AT_TIMES, MASKED, VARIES, Group, Record
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.baseline.sources.agents import configuration
from nomad_testkit.baseline.sources.findings import facts_of, not_checked
from nomad_testkit.baseline.sources.host import ANYWHERE, INHERITED
from nomad_testkit.errors import CheckFailed, UsageError
from nomad_testkit.scenarios.rollout.rehearsal import new_findings

LOSS, LISTED, SAME = "loss", "listed", "same"
ABSENT = object()


def record(
    sections: Any, hosts: int = 1, group: str = "clients", roles: Any = ("nomad_clients",), **unseen: str
) -> Record:
    return Record({group: Group(sections, hosts, roles, unseen)}, "embedded", "Terraform")


def outcome(old: Record, new: Record) -> str:
    found = compare(old, new)
    return LOSS if found.losses else LISTED if found.differences else SAME


@pytest.mark.parametrize(
    ("section", "key", "old", "new", "expected"),
    [
        ("node", "node_class", "web", "", LOSS),
        ("node", "node_class", "web", "db", LISTED),
        ("node", "node_class", "", "web", LISTED),
        ("node", "node_pool", "gpu", "default", LOSS),
        ("node", "meta.role", "(hidden:4b)", ABSENT, LOSS),
        ("node", "meta.role", "(hidden:4b)", "null", LOSS),
        ("node", "meta.role", VARIES, "(hidden:4b)", SAME),
        ("node", "meta.role", VARIES, "", LOSS),
        ("node", "meta.unused", "", ABSENT, SAME),
        ("node", "driver docker is healthy", True, False, LOSS),
        ("config nomad", "Telemetry.PrometheusMetrics", True, False, LOSS),
        ("config nomad", "Client.Reserved.MemoryMB", 512, 0, LOSS),
        ("config nomad", "Server.EnabledSchedulers", ["batch", "service"], ["batch"], LOSS),
        ("config nomad", "Client.Servers", ["a"], ["b"], LISTED),
        ("config consul", "HTTPMaxConnsPerClient", 5000, 200, LOSS),
        ("config consul", "HTTPMaxConnsPerClient", 5000, 4000, LISTED),
        ("config consul", "HTTPMaxConnsPerClient", 5000, 8000, LISTED),
        ("config consul", "HTTPMaxConnsPerClient", 5000, -1, LISTED),
        ("config nomad", "Client.TemplateConfig.MaxStale", 900, 10, LISTED),
        ("config nomad", "Client.MaxDynamicPort", 64000, 30000, LISTED),
        ("config nomad", "Client.GCDiskUsageThreshold", 90.0, 10.0, LISTED),
        ("config nomad", "Client.GCDiskUsageThreshold", 70.0, 80.0, LOSS),
        ("limits nomad", "limit of open files", 8192, 256, LOSS),
        ("limits nomad", "limit of open files", f"20000{INHERITED}", 1024, LOSS),
        ("limits nomad", "limit of tasks", f"90000{INHERITED}", f"9000{INHERITED}", SAME),
        ("limits nomad", "limit of memory", "unlimited", 2**28, LOSS),
        ("limits nomad", "limit of tasks", 4096, "unlimited", LISTED),
        ("host", "sysctl vm.swappiness", 60, 0, LISTED),
        ("host", "sysctl vm.max_map_count", 262144, 65530, LOSS),
        ("host", "sysctl vm.swappiness", 1, ABSENT, LOSS),
        ("node", "host_volume.data writers", ["nobody", "root"], ["root"], LOSS),
        ("firewall", "ip filter INPUT", ["-j DROP", "-p icmp -j ACCEPT"], ["-j DROP"], LOSS),
        ("firewall", "ip filter INPUT", ["-p tcp -j ACCEPT"], ["-p udp -j ACCEPT"], LISTED),
        ("ports", "tcp 4646", [ANYWHERE], ["loopback"], LOSS),
        ("ports", "tcp 4646", ["loopback"], [ANYWHERE], LISTED),
        ("ports", "tcp 9100", [ANYWHERE], ABSENT, LOSS),
        ("metrics nomad", "nomad.client.allocs.memory.rss", True, ABSENT, LOSS),
        ("metrics nomad", "nomad.client.allocs.memory.rss", True, AT_TIMES, SAME),
        ("metrics nomad", "nomad.client.allocs.memory.rss", AT_TIMES, ABSENT, SAME),
        ("errors sweeper.service", "a failure", ABSENT, True, LOSS),
        ("errors sweeper.service", "a failure", AT_TIMES, True, SAME),
        ("errors sweeper.service", "a failure", True, ABSENT, LISTED),
        ("warnings nomad", "[WARN] deprecated", ABSENT, True, LISTED),
        ("jobs", "web: /", 200, 503, LOSS),
        ("jobs", "web: /", 200, ABSENT, LISTED),
    ],
)
def test_a_change_is_judged_by_its_kind(section: Any, key: Any, old: Any, new: Any, expected: Any) -> None:
    before, after = (record({section: {"other": 1} | ({} if it is ABSENT else {key: it})}) for it in (old, new))
    assert outcome(before, after) == expected


@pytest.mark.parametrize(
    ("rule", "old", "new", "is_new"),
    [
        ("open-files-limit", "nomad may open 8192 files", "nomad may open 256 files", True),
        ("open-files-limit", "nomad may open 256 files", "nomad may open 8192 files", False),
        ("process-limit", "nomad.service has TasksMax=512", "nomad.service has TasksMax=16", True),
        ("disk-space", "/ is 80% full, with 4000 MiB free", "/ is 99% full, with 20 MiB free", True),
        ("disk-space", "/ is 80% full, with 4000 MiB free", "/ is 82% full, with 3600 MiB free", False),
        ("unit-failed", "motd-news.service has failed", "s3-sync.service has failed", True),
        ("unit-failed", "s3-sync.service has failed", "s3-copy.service has failed", True),
        ("unit-failed", "a.service, b.service have failed", "a.service has failed", False),
        ("closed", "no rule of sg-0a1b2c3d (web-shy-cat)", "no rule of sg-4e5f6a7b (web-calm-dog)", False),
        ("no-drain", "shop-214d2396-clients has no hook", "shop-6497ec40-clients has no hook", False),
        ("token-expires", "the token expires on 2027-01-03", "the token expires on 2027-01-04", False),
    ],
)
def test_a_night_and_a_rollout_agree_on_new_findings(rule: Any, old: Any, new: Any, is_new: Any) -> None:
    before, after = (record({"findings": facts_of([(rule, text)])}) for text in (old, new))
    assert bool(compare(before, after).losses) == is_new
    assert has_finding(before, Finding(rule, "warning", (), new, "")) != is_new
    assert len(new_findings(*([Finding(rule, "warning", (), text, "")] for text in (old, new)))) == is_new


def test_a_rule_that_could_not_look_has_no_new_finding_but_hides_no_warning() -> None:
    before = record({"findings": not_checked("imdsv1")})
    assert outcome(before, record({"findings": facts_of([("imdsv1", "HttpTokens is optional")])})) == SAME
    assert not has_finding(before, Finding("imdsv1", "warning", (), "HttpTokens is optional", ""))


@pytest.mark.parametrize(
    ("key", "now", "expected"),
    [
        ("Vault.Token", {"Vault.Addr": "a"}, LISTED),
        ("Vault.Token", {"Vault.Token": ""}, LOSS),
        ("Client.Drain.Deadline", {"Client.Drain": None}, LOSS),
        ("Client.Meta.role", {"Client.Meta.rack": "a"}, LOSS),
        ("Plugins.docker.Config.on", {"Plugins.exec.Name": "a"}, LOSS),
    ],
)
def test_a_setting_that_a_new_version_lacks_is_no_loss(key: Any, now: Any, expected: Any) -> None:
    old, new = ({"config nomad": facts} for facts in ({"Version": "1.9.7", key: "x"}, {"Version": "1.11.3", **now}))
    assert outcome(record(old), record(new)) == expected


def test_a_renamed_group_is_compared_and_a_missing_one_is_lost() -> None:
    old = record({"node": {"node_class": "web"}})
    assert outcome(old, record({"node": {"node_class": "web"}}, group="workers")) == SAME
    assert outcome(old, record({"node": {"node_class": ""}}, group="workers")) == LOSS
    assert lines(compare(old, record({}, group="servers", roles=("nomad_servers",))).losses) == [
        "the group clients no longer exists"
    ]


def test_servers_that_begin_to_run_jobs_are_a_loss() -> None:
    alone, both = (record({}, roles=("nomad_servers", *more)) for more in ((), ("nomad_clients",)))
    assert [outcome(alone, both), outcome(both, both)] == [LOSS, SAME]


def test_a_task_that_does_not_start_is_one_loss() -> None:
    old = record({"task exec": {"OOM score": 0, "file /bin": True, "it starts": True}})
    found = compare(old, record({"task exec": {"it starts": False}}))
    assert lines(found.differences) == ["exec tasks no longer start on clients"]


def test_what_can_no_longer_be_observed_is_a_loss() -> None:
    seen, unseen = record({"ports": {"tcp 22": [ANYWHERE]}}), record({}, ports="needs `ss` on the host")
    found = compare(seen, unseen)
    assert lines(found.losses) == ["ports can no longer be observed on clients: needs `ss` on the host"]
    assert found.not_compared == ["ports on clients: needs `ss` on the host"]
    assert [Acceptance(baseline=one).covers(found.losses[0]) for one in (seen, unseen)] == [False, True]
    at_times = record({"ports": {"tcp 22": AT_TIMES}})
    assert [outcome(unseen, seen), outcome(unseen, unseen), outcome(at_times, unseen)] == [SAME, SAME, SAME]


def test_a_baseline_of_another_example_fails_and_one_of_another_target_is_left_alone() -> None:
    old = record({})
    assert [outcome(old, replace(old, example="other")), outcome(old, replace(old, target="aws"))] == [LOSS, SAME]
    assert "of the target embedded, not of aws" in compare(old, replace(old, target="aws")).not_compared[0]


def test_the_error_has_each_loss_as_a_line_and_a_cause() -> None:
    old = record({"metrics nomad": dict.fromkeys("abcd", True), "node": {"node_class": "web"}})
    with pytest.raises(CheckFailed) as caught:
        require_no_loss(compare(old, record({"node": {"node_class": ""}})).losses, "the baseline")
    assert str(caught.value).splitlines()[:2] == [
        (
            "lost since the baseline: nomad no longer publishes the metric a on clients "
            "(likewise b, c and 1 more) (and 1 more)"
        ),
        "- the node's node_class changed from web to empty on clients",
    ]
    assert ("loss", "node: node_class") in [cause.key for cause in caught.value.causes]


def test_a_rollout_accepts_what_the_reviewed_baseline_has_lost_too() -> None:
    old, new = (record({"node": {"node_class": name}}) for name in ("web", ""))
    (loss,) = compare(old, new).losses
    accepting = (Acceptance(), Acceptance(baseline=old), Acceptance(baseline=new), Acceptance(everything=True))
    assert [one.covers(loss) for one in accepting] == [False, False, True, True]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ([{"enabled": True}], {"enabled": True, "selinuxlabel": None}, SAME),
        ({"enabled": True}, [{"enabled": True}], SAME),
        ([{"inner": [{"enabled": True}]}], {"inner": {"enabled": True}}, SAME),
        ([{"enabled": True}], {"enabled": False}, LOSS),
        ([{"enabled": True}], None, LOSS),
        ([{"enabled": True}, {"enabled": True}], {"enabled": True}, LOSS),
    ],
)
def test_a_list_with_one_block_equals_that_block(old: object, new: object, expected: str) -> None:
    def reported(block: object) -> Record:
        answer = {"config": {"Version": "2.0.3", "Plugins": [{"Name": "docker", "Config": {"volumes": block}}]}}
        return record({"config nomad": configuration("nomad", answer, str)})

    assert outcome(reported(old), reported(new)) == expected


def test_a_record_is_read_as_it_was_written(tmp_path: Path) -> None:
    written = record({"node": {"a": [1], "b": None}}, routes="needs `ip`")
    write_record(replace(written, details={("clients", "node", "a"): "a line of a log"}), file := tmp_path / "a/b.json")
    assert (read_record(file), json.loads(file.read_text())["format"]) == (written, 1)
    assert "a line of a log" not in file.read_text()
    file.write_bytes(b"\xef\xbb\xbf" + file.read_bytes().replace(b"\n", b"\r\n"))
    assert read_record(file) == written


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "expected a baseline"),
        ("<<<<<<< HEAD", "expected a baseline"),
        ("[]", "expected a baseline"),
        pytest.param("[" * 200_000, "nested too deeply", id="deep"),
        ('{"groups": {"a": {"sections": {"node": {"b": [[]]}}}}}', "a nested value in the section 'node'"),
        ('{"groups": {"a": {"sections": {}, "hosts": 1e999}}}', "expected a baseline"),
        ("{}", "found no 'groups'"),
        ('{"groups": {}}', "no group of hosts"),
        ('{"format": 2, "release": "0.9"}', "has format 2, expected at most 1; install nomad_testkit 0.9"),
    ],
)
def test_a_damaged_record_is_refused(tmp_path: Path, text: str, error: str) -> None:
    (file := tmp_path / "baseline.json").write_text(text)
    with pytest.raises(UsageError, match=error) as caught:
        read_record(file)
    assert str(file) in str(caught.value)


def test_an_oversized_record_is_not_read(tmp_path: Path) -> None:
    with (file := tmp_path / "baseline.json").open("wb") as opened:
        opened.truncate(17 << 20)
    with pytest.raises(UsageError, match="found more than 16 MiB"):
        read_record(file)


def of_hosts(*hosts: Any, **definitions: str) -> Record:
    facts = {f"web-{number}": HostFacts(one, definitions=definitions) for number, one in enumerate(hosts)}
    return Record({"web": as_group(facts, ("nomad_clients",))})


@pytest.mark.parametrize(
    ("section", "had", "has", "is_lost"),
    [
        ("units", True, None, True),
        ("units", True, AT_TIMES, False),
        ("node", "payments", "", True),
        ("node", "payments", "billing", False),
        ("ports", [ANYWHERE], ["loopback"], True),
        ("config nomad", True, False, True),
        ("metrics nomad", True, None, False),
    ],
)
def test_a_loss_on_some_hosts_names_them(section: str, had: Any, has: Any, is_lost: bool) -> None:
    sound, other = {section: {"a": had}}, {section: {} if has is None else {"a": has}}
    before, after = of_hosts(sound, sound, sound), of_hosts(other, sound, other)
    losses = compare(Record.from_description(before.describe()), after).losses
    assert [loss.hosts for loss in losses] == ([("web-0", "web-2")] if is_lost else [])
    assert compare(Record.from_description(after.describe()), of_hosts(sound, other, other)).differences == []


@pytest.mark.parametrize(
    ("units", "definitions", "expected"),
    [
        ({"b": True}, {"b": "1f"}, LISTED),
        ({"b": True}, {"b": "2e"}, LOSS),
        ({}, {"b": "1f"}, LOSS),
        ({}, {"a": MASKED}, LISTED),
        ({}, {}, LOSS),
    ],
)
def test_a_renamed_unit_or_a_masked_timer_is_no_loss(units: Any, definitions: Any, expected: str) -> None:
    assert outcome(of_hosts({"units": {"a": True}}, a="1f"), of_hosts({"units": units}, **definitions)) == expected


def test_two_lost_groups_need_two_acceptances() -> None:
    old = Record({name: Group({}) for name in ("web", "gpu")})
    assert len({loss.result().values for loss in compare(old, Record({})).losses}) == 2


def test_a_finding_that_names_a_renamed_group_is_not_new() -> None:
    old, new = (
        Record({name: Group({"findings": {f"closed: {name} cannot reach db": True}})}) for name in ("web", "app")
    )
    assert compare(old, new).differences == []
