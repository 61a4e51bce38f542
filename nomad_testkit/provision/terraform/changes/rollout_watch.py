"""Watch a cluster while its own configuration replaces hosts: who comes, who goes, and whether the quorum holds."""

import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import LaunchFailures
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.cluster.steps import draining, note_hosts, step
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.provision.terraform.changes.new_servers import NewServers
from nomad_testkit.provision.terraform.changes.regrouping import tag_at_once
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.targets.aws.capacity import capacity_of
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of
from nomad_testkit.targets.aws.scaling_groups import scaling_groups_named
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Broken, Ok, Pending, repeating

logger = logging.getLogger(__name__)

INTERVAL = 1.5
"""Seconds between two looks."""
_ANSWER_SECONDS = 5.0
"""A server that is booting or shutting down must not hold up a look; the next one asks it again."""
_REFRESHING = ("Pending", "InProgress", "Baking", "Cancelling", "RollbackInProgress")
_CHANGING = ("pending", "shutting-down", "stopping")


class RolloutWatch:
    """Keeps `cluster` up to date, and reports each change as progress and as a step.

    `groups` returns the instances and auto scaling groups that exist now, each under the name of its group.
    """

    def __init__(self, cluster: Cluster, groups: Callable[[], Sequence[Group]], progress: Progress) -> None:
        self.cluster, self.groups, self._progress = cluster, groups, progress
        self.before = {host.instance_id: host for host in cluster.hosts}
        self.quorum_lost: dict[AgentName, str] = {}
        """For each agent that has lost its quorum at some time, what was seen."""
        self.refreshed: set[str] = set()
        """The auto scaling groups whose instance refresh has started since."""
        self.new_servers = NewServers(cluster, self.before)
        self._seen = dict(self.before)
        self._tagged: set[Group] = set()
        self._steps: dict[tuple[str, str], ExitStack] = {}
        self._with_leader: dict[AgentName, Host | None] = {}
        self._launches = LaunchFailures(as_target(cluster.target).client, cluster.run_id, time.monotonic)
        self._scaling: Any = as_target(cluster.target).client("autoscaling")
        self._earlier = {self._refresh(group.asg_name).get("InstanceRefreshId") for group in groups() if group.asg_name}

    def __enter__(self) -> RolloutWatch:
        note_hosts(self.cluster, leaders=True)  # the elections in a server's journal go with the server
        return self

    def __exit__(self, *_: object) -> None:
        while self._steps:
            self._steps.popitem()[1].close()

    def in_background(self) -> AbstractContextManager[None]:
        """Keep looking while the block runs, such as an apply."""

        def watch() -> None:
            try:
                self.look()
            except (TestkitError, *AWS_ERRORS) as error:  # the next look in the foreground reports it
                logger.debug("the rollout cannot be watched: %s", error)

        return repeating(watch, INTERVAL, "watch rollout")

    def look(self) -> Ok[None] | Pending | Broken:
        """Look once; Ok if all groups have settled, Broken if an instance refresh has failed. Raise AWS_ERRORS."""
        groups = self.groups()
        self.tag(groups)
        names = {group.asg_name: group.name for group in groups if group.asg_name}
        # In this order: a refresh that has ended leaves nothing for the later requests to miss.
        refreshes = {name: self._refresh(name) for name in names}
        for name, refresh in refreshes.items():
            if refresh and refresh["InstanceRefreshId"] not in self._earlier:
                self.refreshed.add(name)
        described = list(scaling_groups_named(self._scaling, names))
        states = {one["InstanceId"]: one["LifecycleState"] for group in described for one in group["Instances"]}
        self.cluster.refresh()
        self.new_servers.look(_ANSWER_SECONDS)
        self._check_quorum()
        self._follow(states)
        waits = [
            f"{self._name(one.instance_id)} is {one.state}" for one in self.cluster.stopped if one.state in _CHANGING
        ]
        for group in described:
            name, refresh = names[group["AutoScalingGroupName"]], refreshes[group["AutoScalingGroupName"]]
            said = f"the instance refresh of {name} is {refresh.get('Status')}"
            said += f" ({refresh['StatusReason']})" if refresh.get("StatusReason") else ""
            if refresh.get("Status") in _REFRESHING:
                waits.append(said)
            elif refresh and refresh["InstanceRefreshId"] not in self._earlier and refresh["Status"] != "Successful":
                return Broken(said)
            waits += self._unsettled(name, group)
        return Pending("; ".join(waits)) if waits else Ok(None)

    def tag(self, groups: Sequence[Group]) -> None:
        """Tag what is new; an auto scaling group passes the tags on, but hosts that outputs name by a tag get none."""
        for group in groups:
            if (group.tag or group not in self._tagged) and tag_at_once(self.cluster, group):
                self._tagged.add(group)

    def _refresh(self, asg_name: str) -> Mapping[str, Any]:
        """Return the latest instance refresh of a group; empty if it has none, or the apply has just deleted it."""
        try:
            found = self._scaling.describe_instance_refreshes(AutoScalingGroupName=asg_name)["InstanceRefreshes"]
        except AWS_ERRORS as error:
            if code_of(error) != "ValidationError":
                raise
            return {}
        return dict(found[0]) if found else {}

    def _unsettled(self, name: str, group: Mapping[str, Any]) -> Iterator[str]:
        members = group["Instances"]
        for member in (member for member in members if member["LifecycleState"] != "InService"):
            state = member["LifecycleState"]
            yield f"{self._name(member['InstanceId'])} is {state}{self._hooks(group, state)}"
        if (present := capacity_of(members)) < group["DesiredCapacity"]:
            unit = "hosts" if present == len(members) else "units of capacity"
            yield f"{name} has {present} of {group['DesiredCapacity']} {unit}{self._launches.why([name])}"

    def _hooks(self, group: Mapping[str, Any], state: str) -> str:
        """Name the hooks that a member in this state waits for."""
        if not state.endswith(":Wait"):
            return ""
        hooks = self._scaling.describe_lifecycle_hooks(AutoScalingGroupName=group["AutoScalingGroupName"])
        ending = "TERMINATING" if "Terminating" in state else "LAUNCHING"
        return "".join(
            f", until its hook {hook['LifecycleHookName']} is completed or {hook['HeartbeatTimeout']} s have passed"
            for hook in hooks["LifecycleHooks"]
            if hook["LifecycleTransition"].endswith(ending)
        )

    def _name(self, instance_id: str) -> str:
        return self.cluster.names.get(instance_id, instance_id)

    def _follow(self, states: Mapping[str, str]) -> None:
        """Report new hosts, and keep a step open for each host that is leaving or draining."""
        running = {host.instance_id: host for host in self.cluster.hosts}
        if new := [host for instance_id, host in running.items() if instance_id not in self._seen]:
            self._seen |= running
            note_hosts(self.cluster)
        for host in new:
            self._progress(f"{host} has been launched from {host.instance.image_id}")
        ending = {one.instance_id for one in self.cluster.stopped if one.state in ("shutting-down", "stopping")}
        ending |= {instance_id for instance_id, state in states.items() if state.startswith("Terminating")}
        wanted = {("terminate", instance_id) for instance_id in ending & self._seen.keys()}
        wanted |= {("drain", host.instance_id) for host in self._draining()}
        # A host may have gone between two looks; it gets a step without a duration.
        missed = {("terminate", one) for one in self._seen.keys() - running.keys()} - self._steps.keys()
        for what, instance_id in sorted((wanted | missed) - self._steps.keys()):
            host, stack = self._seen[instance_id], ExitStack()
            self._steps[what, instance_id] = stack
            self._progress(f"{host} is {'draining' if what == 'drain' else 'leaving'}")
            block = draining(self.cluster, host) if what == "drain" else step(self.cluster, f"{what} {host}", host)
            stack.enter_context(block)
        for what, instance_id in sorted(self._steps.keys() - wanted):
            self._steps.pop((what, instance_id)).close()
            if what == "terminate" and instance_id not in running:
                self._progress(f"{self._seen.pop(instance_id)} is gone")

    def _draining(self) -> list[Host]:
        server = self._with_leader.get("nomad")
        answers, _ = ask_within(_ANSWER_SECONDS, {server.instance_id: lambda: server.nomad.nodes()} if server else {})
        addresses = {node["Address"] for nodes in answers.values() for node in nodes if node.get("Drain")}
        return [host for host in self._seen.values() if addresses & host.addresses]

    def _check_quorum(self) -> None:
        """Note a quorum that is lost: no leader, and most voters gone. An election alone says nothing, however long."""
        for agent in self.cluster.agents:
            servers = {server.instance_id: server for server in servers_of(self.cluster, agent)}
            answers, _ = ask_within(
                _ANSWER_SECONDS, {name: partial(_voters, one, agent) for name, one in servers.items()}
            )
            led = [name for name, voters in answers.items() if any(voters.values())]
            self._with_leader[agent] = servers[led[0]] if led else None
            addresses = {address for host in self.cluster.hosts for address in host.addresses}
            # A server that has not joined yet knows no voters.
            counts = [(len(addresses & voters.keys()), len(voters)) for voters in answers.values() if voters]
            lost = not led and counts and all(running <= total // 2 for running, total in counts)
            if (lost or not servers) and agent not in self.quorum_lost:
                seen = "{} of its {} voters run".format(*counts[0]) if counts else "none of its servers runs"
                self.quorum_lost[agent] = f"{agent.title()} has lost its quorum: {seen}"
                self._progress(self.quorum_lost[agent])


def _voters(server: Host, agent: AgentName) -> dict[str, bool]:
    """Return the addresses of the voters that a server knows, each with whether it leads."""
    peers = server.api(agent).get("/v1/operator/raft/configuration", stale="")["Servers"] or ()
    return {peer["Address"].rpartition(":")[0]: peer["Leader"] for peer in peers if peer["Voter"]}
