"""Keep hosts in their groups across applies: what replaces a resource gets the group of its predecessor."""

import json
import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import DeployError
from nomad_testkit.files.locks import FileLock
from nomad_testkit.provision.terraform.hosts.adoption import adopt
from nomad_testkit.provision.terraform.hosts.groups import Group, holders
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import STATE, Workspace
from nomad_testkit.runs.tags import EXPIRES_TAG, GROUP_TAG, RUN_TAG, tag_value
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.base import as_target, find_instances, group_of
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.runs.run import Run

logger = logging.getLogger(__name__)

UNGROUPED = ""
"""The group of a host that the provider has tagged for the run, and the run not yet for its group."""
_OWN_GROUP = "aws:autoscaling:groupName"


def unfinished(run: Run) -> Path:
    """Return the file with the groups by address, which exists until an apply has tagged all hosts."""
    return run.folder / FOLDER / "unfinished.json"


def apply_lock(run: Run) -> FileLock:
    """Return the lock of the process that applies a run's configuration again."""
    return FileLock(run.folder / FOLDER / "apply.lock")


def run_tags(cluster: Cluster) -> dict[str, str]:
    """Return the tags of all that belongs to a cluster, besides the run's id."""
    return {EXPIRES_TAG: cluster.expires} if cluster.expires else {}


def reshape(cluster: Cluster, **fields: object) -> None:
    """Change the fields of a cluster in place: tests keep the object that they have."""
    for name, value in fields.items():
        object.__setattr__(cluster, name, value)


def groups_by_address(cluster: Cluster, state: State) -> dict[str, str]:
    """Return the group of each instance and auto scaling group in a state that has one. Raise AWS_ERRORS."""
    names: dict[str, str] = {}
    for instance_id, facts in find_instances(
        as_target(cluster.target).client("ec2"), {f"tag:{RUN_TAG}": [cluster.run_id]}
    ).items():
        if group := group_of(facts):
            # Where outputs name hosts by a tag, only the members have the run's tags.
            names |= {instance_id: group, tag_value(facts["Tags"], _OWN_GROUP): group}
    for described in scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id):
        names[described["AutoScalingGroupName"]] = tag_value(described["Tags"], GROUP_TAG)
    found = {address: names.get(one.asg_name or one.instance_ids[0]) for address, one in holders(state).items()}
    return {address: group for address, group in found.items() if group}


def named(state: State, names: Mapping[str, str]) -> Iterator[Group]:
    """Yield the instances and auto scaling groups of a state whose addresses have a name, under that name."""
    return (replace(one, name=names[address]) for address, one in holders(state).items() if address in names)


def tag_at_once(cluster: Cluster, group: Group) -> bool:
    """Tag a group and the hosts that it has now; False if it is gone, or has not all its hosts yet."""
    try:
        adopt(
            [group],
            run_id=cluster.run_id,
            target=as_target(cluster.target),
            tags=run_tags(cluster),
            deadline=Deadline.after(0),
        )
    except DeployError as error:
        logger.debug("%s", error)
        return False
    return True


def state_so_far(workspace: Workspace) -> State:
    """Read the state of an apply that may still run; empty if it is being written, or is encrypted."""
    with suppress(OSError, ValueError, KeyError):
        return State.parse((workspace.directory / STATE).read_text())
    return State()


def regroup_after_kill(run: Run, cluster: Cluster) -> None:
    """Tag the hosts that an apply of a killed process has launched; nothing happens for any other run."""
    lock = apply_lock(run)
    if not unfinished(run).exists() or not lock.try_acquire():
        return
    try:
        workspace = Workspace.load(run.folder)
        assert workspace is not None
        still_runs = (workspace.directory / f".{STATE}.lock.info").exists()
        groups = named(state_so_far(workspace), json.loads(unfinished(run).read_text()))
        tagged = [tag_at_once(cluster, group) for group in groups]
        cluster.refresh()
        run.amend(cluster.describe())
        if all(tagged) and not still_runs:
            unfinished(run).unlink()
    finally:
        lock.release()
