"""After an upgrade, the host that a group launches next has to equal one of a fresh deployment.

A fresh deployment's launch template has a single version, with all that the configuration says. In the upgraded cluster
that is the newest version, plus what `ignore_changes` has withheld. So both sides have the same ids and secrets.

A cause that the earlier configuration had too is only a warning: such a team may update its groups with another tool.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.faults.scaling import scaling_group
from nomad_testkit.provision.terraform.changes.ignored_changes import withheld
from nomad_testkit.provision.terraform.changes.launch_sources import LaunchSource, launch_sources
from nomad_testkit.provision.terraform.changes.regrouping import groups_by_address
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.results.result import CHECK, DEFECT, FAILED, WARNED, Result
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws.scaling_groups import (
    DEFAULT,
    can_launch,
    launch_settings,
    outdated_settings,
    template_of,
)
from nomad_testkit.targets.base import as_target
from nomad_testkit.words import in_a_row, short_list

NEXT_HOST = "the next host"
"""The subject of all failures."""
_ESSENTIAL = {"image_id", "user_data", "user_data_base64", "launch_configuration"}
"""To begin ignoring one of these is a defect even before it changes."""
_NOUNS = {
    "ImageId": "AMI",
    "UserData": "user data",
    "InstanceType": "instance type",
    "IamInstanceProfile": "instance profile",
    "SecurityGroupIds": "security groups",
    "SecurityGroups": "security groups",
    "NetworkInterfaces": "network interfaces",
    "BlockDeviceMappings": "volumes",
    "MetadataOptions": "metadata options",
    "TagSpecifications": "tags",
    "KeyName": "key pair",
}
_MOST_LISTED = 3


@dataclass(frozen=True)
class NextHost:
    """How the host that a group launches now differs from one of a fresh deployment."""

    source: LaunchSource
    version: str = ""
    """The version of its launch template, as the group specifies it."""
    outdated: Sequence[str] = ()
    """The keys of the launch template's data that its newest version has changed."""
    withheld: Collection[str] = ()
    """The arguments whose change Terraform has ignored."""
    has_old_ami: bool = False
    has_template: bool = True


def applied_state(cluster: Cluster) -> tuple[Workspace, State]:
    """Return the workspace and the state of a cluster's last apply. Raise TerraformError."""
    workspace = Workspace.load(Run.find(cluster.run_id).folder)
    assert workspace is not None
    with running_again(workspace, cluster.run_id, as_target(cluster.target), {}) as runner:
        return workspace, workspace.state(runner)


def sources_of(cluster: Cluster) -> dict[str, LaunchSource]:
    """Describe a cluster's auto scaling groups by their names in the example. Raise AWS_ERRORS and TerraformError."""
    workspace, state = applied_state(cluster)
    names = groups_by_address(cluster, state)
    sources = launch_sources(state, workspace.modules(), cluster.example.variables if cluster.example else {})
    return {names[address]: source for address, source in sources.items() if names.get(address) in cluster.sizes}


def observe_next_host(
    cluster: Cluster, source: LaunchSource, old_amis: Collection[str], fresh_plan: Callable[[], Mapping[str, Any]]
) -> NextHost:
    """Query what a group launches; `fresh_plan` ignores no change. Raise AWS_ERRORS and TestkitError."""
    client, group = as_target(cluster.target).client, scaling_group(cluster, source.asg_name)
    if not can_launch(client, group):
        return NextHost(source, has_template=False)
    return NextHost(
        source,
        version=(template_of(group) or {}).get("Version") or DEFAULT,
        # A fresh deployment would find another owner's template as it is.
        outdated=outdated_settings(client, group) if source.is_managed else (),
        withheld=withheld(fresh_plan(), source.ignored) if source.ignored_arguments else (),
        has_old_ami=source.is_managed and launch_settings(client, group).get("ImageId") in old_amis,
    )


def judge_next_hosts(hosts: Mapping[str, NextHost], earlier: Mapping[str, LaunchSource]) -> list[Result]:
    """Return the failures and warnings; both arguments are by group, and `earlier` is from before the upgrade."""
    groups: dict[Result, list[str]] = {}
    for name, host in hosts.items():
        # A new group may do what the others have always done.
        for result in _judge(host, [earlier[name]] if name in earlier else list(earlier.values())):
            groups.setdefault(result, []).append(name)
    return [replace(result, hosts=tuple(names)) for result, names in groups.items()]


def _judge(host: NextHost, earlier: Sequence[LaunchSource]) -> Iterator[Result]:
    if not host.has_template:
        cause = "the group's launch template or configuration is gone after the upgrade, so it cannot replace a host"
        yield failure(cause, "Let the group refer to the new one.", "has no launch template")
    was_stuck = any(one.stuck_on for one in earlier)
    if was_stuck and host.outdated:
        yield _as_warning(_stuck(host))
    elif not was_stuck and (host.outdated or host.source.stuck_on):
        yield _stuck(host)
    known = {name for one in earlier for name in one.ignored_arguments}
    if as_before := known.intersection(host.withheld):
        yield _as_warning(_ignoring(host, as_before))
    if new := {*host.withheld, *(host.source.ignored_arguments & _ESSENTIAL)} - known:
        yield _ignoring(host, new)
    if host.has_old_ami and not (host.outdated or host.withheld):
        cause = "the group still launches the old AMI after the upgrade, unlike a fresh deployment"
        yield failure(cause, "Let an apply pass the AMI to its launch template.", "launches the old AMI")


def _stuck(host: NextHost) -> Result:
    effect = "no later AMI or user data will reach new hosts"
    if host.outdated:
        nouns = list(dict.fromkeys(noun for key, noun in _NOUNS.items() if key in host.outdated))
        effect = f"new hosts get the old {in_a_row(nouns) or 'settings'}"
    cause = f"launch template version {host.version} does not follow the template's changes, so {effect}"
    remedy = "Set the group's version to the template's latest_version, and keep it out of ignore_changes."
    if host.source.stuck_on == DEFAULT:
        remedy = "Set the group's version to the template's latest_version, or set update_default_version = true."
    # The item leaves out the effect, so a review's acceptance also covers the night, which brings a new AMI.
    return failure(cause, remedy, "does not follow its launch template")


def _ignoring(host: NextHost, ignored: set[str]) -> Result:
    effect = "no change will reach new hosts" if ignored.isdisjoint(host.withheld) else "new hosts keep the old value"
    cause = f"ignore_changes covers {short_list(sorted(ignored), _MOST_LISTED)}, so {effect}"
    blocks = dict.fromkeys(_in_module(address) for address, names in host.source.ignored.items() if names & ignored)
    remedy = f"Remove that from ignore_changes of {', '.join(blocks)}."
    return failure(cause, remedy, *(f"ignores changes of {name}" for name in sorted(ignored)))


def _as_warning(defect: Result) -> Result:
    """A night shows only new warnings. The subject has the effect, so that each further one is shown too."""
    return Result(CHECK, f"{NEXT_HOST}: {defect.cause}", WARNED, f"{defect.cause}. {defect.remedy}")


def failure(cause: str, remedy: str, *values: str) -> Result:
    """Return a failure of the next host."""
    return Result(DEFECT, NEXT_HOST, FAILED, cause, remedy, values, is_of_plan=True)


def _in_module(address: str) -> str:
    return ".".join(without_indices(address).split(".")[-2:])
