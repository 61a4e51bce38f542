"""What `ignore_changes` keeps from the hosts that a group launches. A fresh deployment ignores nothing."""

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

from nomad_testkit.files.private import replace_private
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.provision.terraform.changes.holdings import forcing
from nomad_testkit.provision.terraform.config.module_tree import source_files
from nomad_testkit.provision.terraform.planned import UNKNOWN, Planned, values_at
from nomad_testkit.provision.terraform.workspace import Workspace

GROUP, TEMPLATE, CONFIGURATION = "aws_autoscaling_group", "aws_launch_template", "aws_launch_configuration"
_MIXED_TEMPLATE = "mixed_instances_policy.launch_template.launch_template_specification"
VERSIONS = ("launch_template.version", f"{_MIXED_TEMPLATE}.version")
"""The arguments with which a group chooses the version of its launch template."""
_OF_BOTH = ("image_id", "user_data", "instance_type", "iam_instance_profile", "key_name", "metadata_options")
_OF_HOSTS = {
    GROUP: (
        *("launch_configuration", "launch_template.id", f"{_MIXED_TEMPLATE}.launch_template_id", *VERSIONS),
        *("mixed_instances_policy.launch_template.override.instance_type", "tag"),
    ),
    TEMPLATE: (
        *_OF_BOTH,
        *("vpc_security_group_ids", "security_group_names", "network_interfaces"),
        *("block_device_mappings", "tag_specifications"),
    ),
    CONFIGURATION: (*_OF_BOTH, "user_data_base64", "security_groups", "root_block_device", "ebs_block_device"),
}
"""The arguments that decide what a new host gets."""


def ignored_arguments(block: Block) -> set[str]:
    """Return the arguments for new hosts whose changes a resource ignores, in whole or in part."""
    written = " ".join(str(one.body.get("ignore_changes", "")) for one in block.nested("lifecycle"))
    without_keys = re.sub(r"(?<=\w)\[[^\]]*\]|\.\d+", "", written)
    paths = re.findall(r"[\w.]+", without_keys)
    return {one for one in _OF_HOSTS[block.labels[0]] if any(_overlap(path, one) for path in paths)}


def _overlap(path: str, argument: str) -> bool:
    return path in ("all", argument) or argument.startswith(f"{path}.") or path.startswith(f"{argument}.")


def stop_ignoring(workspace: Workspace) -> None:
    """Remove `ignore_changes` from the groups and their templates, in a copy that is only planned.

    An override file cannot do that: Terraform takes an empty list for a missing one.
    """
    folders = {module.folder for module in workspace.modules().walk() if workspace.contains(module.folder)}
    for file in (file for folder in folders for file in source_files(folder)):
        text = file.read_text("utf-8-sig", errors="replace")
        if "ignore_changes" in text:
            with suppress(ValueError):  # `ignored_arguments` has not seen its blocks either
                replace_private(file, _without_ignoring(Block.parse(text, file.name, is_json=file.suffix == ".json")))


def _without_ignoring(file: Block) -> str:
    for block in file.nested("resource", 2):
        if block.labels[0] in _OF_HOSTS:
            for lifecycle in block.nested("lifecycle"):
                lifecycle.source.remove("ignore_changes")
    return file.source.edited({})


def withheld(plan: Mapping[str, Any], ignored: Mapping[str, Collection[str]]) -> set[str]:
    """Return those `ignored` arguments, given by address, that a plan changes after `stop_ignoring`."""
    return {name for one in Planned.every(plan) for name in ignored.get(one.address, ()) if _changes(one, name)}


def _changes(resource: Planned, argument: str) -> bool:
    before, after = values_at(resource.change.get("before") or {}, argument), resource.values(argument)
    if UNKNOWN in after:  # such as user data with a timestamp
        return False
    if resource.type == CONFIGURATION:  # any change replaces it, and its blocks then lose their computed parts
        return argument in forcing(resource.change)
    if argument == "tag":
        return any(tag.get("propagate_at_launch") and tag not in before for tag in after)
    return before != after
