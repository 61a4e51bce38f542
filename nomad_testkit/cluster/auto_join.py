"""Find the agents whose cloud auto-join selects no instance, by their configuration and the tags that EC2 reports.

An agent's log would tell late or never: Consul tries every 30 s, and names its tag only at the level INFO.
These are observations, and end no wait: user data may still add the tag.
"""

import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments, option_values, read_files
from nomad_testkit.agents.installation import survey
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.cluster.waiting_user_data import FIRST_LOOK_SECONDS, LOOK_SECONDS
from nomad_testkit.errors import HostError
from nomad_testkit.redaction import redact
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import Target, find_instances
from nomad_testkit.wait import Clock
from nomad_testkit.words import in_a_row

_BOUND_SECONDS = 10.0
_SECOND_LOOK_SECONDS = 4.0
"""After the first look, and still before a deployment's first line: on a busy machine the agents start late."""
_WAYS_TO_JOIN = ("retry_join", "start_join", "client.servers")
_PAIR = re.compile(r'(\w+)=("[^"]*"|\S*)')

Query = Mapping[str, str]
"""The keys and values of one auto-join. They may include credentials."""


class AutoJoinWatch:
    """Watches the auto-join of some hosts during one wait. One host stands for its group."""

    def __init__(self, target: Target, clock: Clock = time.monotonic) -> None:
        self._target, self._clock = target, clock
        self._next_look = clock() + FIRST_LOOK_SECONDS
        self._pause = _SECOND_LOOK_SECONDS
        self.seen = ""
        """What the last look has found; empty if each auto-join selects an instance."""

    def look(self, late: Iterable[Host], members: Sequence[Host], *, now: bool = False) -> None:
        """Look at the hosts that are late, if that is due; `members` are all of the cluster. Never raises."""
        if not now and self._clock() < self._next_look:
            return
        chosen = {host.instance.group: host for host in sorted(late, key=lambda host: host.instance_id)}
        questions = {group: partial(empty_lookups, host, self._target, members) for group, host in chosen.items()}
        answers, problems = ask_within(_BOUND_SECONDS, questions)
        found = sorted({clause for clauses in answers.values() for clause in clauses})
        if found or not problems:
            self.seen = "; ".join(found)
        self._next_look, self._pause = self._clock() + self._pause, LOOK_SECONDS


def empty_lookups(host: Host, target: Target, members: Sequence[Host]) -> list[str]:
    """Describe each running agent of a host that has only auto-joins which select no instance."""
    clauses: list[str] = []
    with suppress(HostError, *AWS_ERRORS):  # it only explains a wait
        running = [agent for agent in survey(host.ssh, timeout=_BOUND_SECONDS).agents.values() if agent.pid]
        files = read_files(host.ssh, [path for agent in running for path in agent.config_paths], timeout=_BOUND_SECONDS)
        for agent in running:
            reasons = [_why_empty(query, target.client("ec2"), members) for query in _queries(agent, files)]
            if all(reasons):
                clauses += [redact(f"{agent.name.capitalize()}'s auto-join {why}") for why in dict.fromkeys(reasons)]
    return clauses


def _queries(agent: Agent, files: Mapping[str, str]) -> Iterator[Query]:
    """Yield each of an agent's ways to its cluster; that of a fixed address is empty."""
    configured = [value for path, value in assignments(agent, files) if path.endswith(_WAYS_TO_JOIN)]
    for join in [*configured, *option_values(agent.arguments, "retry-join", "join", "servers")]:
        yield {name: value.strip('"') for name, value in _PAIR.findall(join.replace('\\"', '"'))}


def _why_empty(query: Query, ec2: Any, members: Sequence[Host]) -> str:
    """Say why a query selects no instance; empty if it does, or if it is none for EC2. Raises boto3's errors."""
    key, value = query.get("tag_key"), query.get("tag_value", "")
    if query.get("provider") != "aws" or query.get("service", "ec2") != "ec2" or not key:
        return ""
    region = query.get("region") or ec2.meta.region_name
    if region != ec2.meta.region_name:
        return f"looks for the tag {key}={value} in {region}, but the hosts are in {ec2.meta.region_name}"
    if find_instances(ec2, {f"tag:{key}": [value], "instance-state-name": ["pending", "running"]}):
        return ""
    return f"finds no instance with the tag {key}={value}{_similar_tags(ec2, key, value, members)}"


def _similar_tags(ec2: Any, key: str, value: str, members: Sequence[Host]) -> str:
    """Name the cluster's tags with that key, or else those with that value. Raises boto3's errors."""
    groups = {host.instance_id: host.instance.group for host in members}
    described = find_instances(ec2, ids=list(groups)) if groups else {}
    tags = {
        (groups[instance_id], tag["Key"], tag["Value"])
        for instance_id, instance in described.items()
        for tag in instance.get("Tags", ())
    }
    similar = [tag for tag in tags if tag[1].lower() == key.lower()] or [tag for tag in tags if tag[2] == value]
    shown = [f"{name}={given} on {group}" for group, name, given in sorted(similar)]
    return f", only {in_a_row(shown[:3])}" if shown else ""
