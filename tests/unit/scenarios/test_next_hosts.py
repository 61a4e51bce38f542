"""Which upgrades keep a group from launching the host of a fresh deployment."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.configurations import write

from nomad_testkit.provision.terraform.changes.ignored_changes import (
    CONFIGURATION,
    GROUP,
    TEMPLATE,
    stop_ignoring,
    withheld,
)
from nomad_testkit.provision.terraform.changes.launch_sources import LaunchSource, launch_sources
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.scenarios.rollout.next_hosts import NextHost, judge_next_hosts

MAIN = """
locals {{ version = var.pin == null ? aws_launch_template.this[0].latest_version : var.pin }}
resource "aws_launch_template" "this" {{
  count = 1
  lifecycle {{ ignore_changes = {of_template} }}
}}
resource "aws_autoscaling_group" "this" {{
  dynamic "launch_template" {{
    for_each = [1]
    content {{ version = {version} }}
  }}
  lifecycle {{ ignore_changes = {of_group} }}
}}
"""
FOLLOWS, STUCK = LaunchSource("a"), LaunchSource("a", stuck_on="$Default")
NEW_TAG = {"key": "a", "propagate_at_launch": True}


def configure(folder: Path, version: str = "local.version", of_group: str = "[]", of_template: str = "[]") -> Path:
    return write(folder, main=MAIN.format(version=version, of_group=of_group, of_template=of_template))


def source_in(folder: Path, applied: str = "1", moves_default: bool = False) -> LaunchSource:
    template = Resource("", TEMPLATE, "this", 0, {"id": "lt-1", "update_default_version": moves_default})
    group = Resource("", GROUP, "this", None, {"name": "a", "launch_template": [{"id": "lt-1", "version": applied}]})
    return launch_sources(State((template, group)), Module.read(folder), {"pin": None, "one": 1})[group.address]


def ignoring(*names: str) -> LaunchSource:
    return LaunchSource("a", ignored={f"{TEMPLATE}.this": set(names)})


@pytest.mark.parametrize(
    ("version", "applied", "moves_default", "ignored", "stuck_on"),
    [
        ("local.version", "1", False, "[desired_capacity]", ""),
        ("local.version", "1", False, "[launch_template[0].version]", "1"),
        ("local.version", "1", False, "all", "1"),
        ('"$Latest"', "$Latest", False, "[launch_template]", ""),
        ('"$Default"', "$Default", False, "[]", "$Default"),
        ('"$Default"', "$Default", True, "[]", ""),
        ("null", "", False, "[]", "$Default"),
        ("aws_launch_template.this[0].default_version", "1", False, "[]", "$Default"),
        ("aws_launch_template.this[0].default_version", "1", True, "[]", ""),
        ("tostring(aws_launch_template.this[0].latest_version)", "1", False, "[]", ""),
        ("var.one", "1", True, "[]", "1"),
        ("var.unknown", "1", False, "[]", ""),
    ],
)
def test_which_versions_follow_the_template(
    tmp_path: Path, version: str, applied: str, moves_default: bool, ignored: str, stuck_on: str
) -> None:
    assert source_in(configure(tmp_path, version, ignored), applied, moves_default).stuck_on == stuck_on


@pytest.mark.parametrize(
    ("written", "ignored"),
    [
        ('[tags["user_data"], description, default_version]', set()),
        ('["image_id", metadata_options[0].http_tokens]', {"image_id", "metadata_options"}),
    ],
)
def test_ignored_arguments_are_found_and_lifted(tmp_path: Path, written: str, ignored: set[str]) -> None:
    assert source_in(configure(tmp_path, of_template=written)).ignored_arguments == ignored
    stop_ignoring(Mock(modules=lambda: Module.read(tmp_path)))
    assert (source_in(tmp_path).ignored_arguments, Module.read(tmp_path).errors) == (set(), {})


@pytest.mark.parametrize(
    ("type_", "name", "before", "after", "more", "is_withheld"),
    [
        (TEMPLATE, "user_data", "a", "b", {}, True),
        (TEMPLATE, "user_data", "", None, {}, False),
        (TEMPLATE, "user_data", "a", None, {"after_unknown": {"user_data": True}}, False),
        (CONFIGURATION, "image_id", "a", "b", {"replace_paths": [["image_id"]]}, True),
        (CONFIGURATION, "root_block_device", [{"iops": 1}], [{}], {"replace_paths": [["image_id"]]}, False),
        (GROUP, "tag", [], [NEW_TAG], {}, True),
        (GROUP, "tag", [NEW_TAG], [{"key": "b"}], {}, False),
    ],
)
def test_what_a_plan_shows_as_withheld(
    type_: str, name: str, before: Any, after: Any, more: dict[str, Any], is_withheld: bool
) -> None:
    change = {"before": {name: before}, "after": {name: after}, **more}
    plan = {"resource_changes": [{"address": "a", "type": type_, "mode": "managed", "change": change}]}
    assert bool(withheld(plan, {"a": {name}})) == is_withheld


@pytest.mark.parametrize(
    ("earlier", "host", "expected"),
    [
        (STUCK, NextHost(FOLLOWS), []),
        (STUCK, NextHost(STUCK), []),
        (FOLLOWS, NextHost(STUCK), ["does not follow its launch template"]),
        (STUCK, NextHost(STUCK, outdated=["ImageId"], has_old_ami=True), ["warned"]),
        (FOLLOWS, NextHost(STUCK, outdated=["ImageId"], has_old_ami=True), ["does not follow its launch template"]),
        (FOLLOWS, NextHost(FOLLOWS, has_old_ami=True), ["launches the old AMI"]),
        (FOLLOWS, NextHost(FOLLOWS, has_template=False), ["has no launch template"]),
        (FOLLOWS, NextHost(ignoring("image_id", "tag")), ["ignores changes of image_id"]),
        (ignoring("user_data"), NextHost(ignoring("user_data")), []),
        (FOLLOWS, NextHost(ignoring("tag"), withheld={"tag"}), ["ignores changes of tag"]),
        (ignoring("image_id"), NextHost(ignoring("image_id"), withheld={"image_id"}, has_old_ami=True), ["warned"]),
    ],
)
def test_a_defect_is_one_result_for_all_groups(earlier: LaunchSource, host: NextHost, expected: list[str]) -> None:
    results = judge_next_hosts({"old": host, "new": host}, {"old": earlier})
    assert [value for one in results for value in one.values or (one.outcome,)] == expected
    assert all(one.hosts == ("old", "new") for one in results)


def test_the_cause_begins_with_the_version() -> None:
    (result,) = judge_next_hosts({"a": NextHost(STUCK, "$Default", ["ImageId", "UserData"])}, {})
    assert result.cause == (
        "launch template version $Default does not follow the template's changes, "
        "so new hosts get the old AMI and user data"
    )


def test_a_group_on_the_default_version_may_also_move_that() -> None:
    (result,) = judge_next_hosts({"a": NextHost(STUCK)}, {"a": FOLLOWS})
    assert "update_default_version" in result.remedy
